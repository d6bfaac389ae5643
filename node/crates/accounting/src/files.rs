//! Accounting files on disk: naming, rotation, checkpoints, search, verification and repair.

pub(crate) mod checkpoint;
pub(crate) mod disk;
pub(crate) mod fetch;
pub(crate) mod integrity;
pub mod naming;
pub(crate) mod output;
pub(crate) mod rewind;
pub(crate) mod rotation;
pub(crate) mod scrub;
pub(crate) mod search;
mod snapshot;
pub(crate) mod webhook_batches;
pub(crate) mod writer;

#[cfg(test)]
pub(crate) mod memory_disk;
