//! What delivery and the cluster share about outbound connections: how one is opened, which node
//! has its source address, and a node's share of a cluster-wide limit.
//!
//! Delivery calls the traits and the cluster implements them, so neither depends on the other.

pub mod connection;
pub mod egress;
pub mod limits;
pub mod nodes;
