//! Admin commands for the shared configuration: push, history and diff.

pub(crate) mod basis;
mod bundles;
pub(crate) mod diff;
pub(crate) mod edit;
pub(crate) mod effects;
pub mod floating;
pub mod ineffective;
pub(crate) mod parts;
pub(crate) mod push;
pub mod references;
pub mod shared_files;
pub(crate) mod versions;
