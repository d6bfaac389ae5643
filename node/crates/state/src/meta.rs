//! The state machine of the meta group: members, CA, configuration, pause rules and back-off state.

pub mod acme;
pub mod actions;
pub mod apply;
pub mod breakers;
mod change;
pub mod config_parts;
pub mod directory;
pub mod diversions;
pub mod floating;
pub mod force_new_cluster;
pub mod learning;
pub mod model;
pub mod own_pauses;
pub mod pause;
pub mod queue_pattern;
pub mod shaping;
pub mod suppression;
pub mod throttle;
pub mod waves;
pub mod webhooks;
mod wildcard;
