//! The status, health checks, metrics and control commands of one node.

mod breakdown;
pub(crate) mod control;
pub mod health;
mod metrics;
pub mod probes;
pub mod process_metrics;
mod queue_ages;
mod queue_states;
pub mod sampler;
pub(crate) mod status;
pub(crate) mod support;

pub use crate::ports::window;
