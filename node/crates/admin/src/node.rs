//! The status, health checks, metrics and control commands of one node.

pub(crate) mod control;
pub mod health;
mod metrics;
pub mod probes;
pub mod process_metrics;
pub mod sampler;
pub(crate) mod status;

pub use crate::ports::window;
