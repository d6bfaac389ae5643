//! Cluster membership: joining, replica placement, and the reconciler that applies it.

pub mod duplicates;
pub mod join_client;
pub mod join_service;
pub mod placement;
mod probation;
mod quorum_log;
mod reachability;
pub mod reconciler;
mod stall_detector;
pub mod token;
