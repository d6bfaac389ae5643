//! Admin commands for the cluster: bootstrap, members, quorum, CA rotation, upgrade and audit.

pub(crate) mod audit;
pub(crate) mod bootstrap;
pub(crate) mod ca;
pub(crate) mod members;
mod quorum;
pub(crate) mod upgrade;
