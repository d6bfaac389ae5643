//! Forwarding of proposals to the node that leads their group.

pub(crate) mod leader_cache;
pub(crate) mod proposals;
