//! The commands that rescue the store or the mail of a stopped node.

pub(crate) mod export;
pub(crate) mod force_new_cluster;
mod pickup_files;
pub(crate) mod salvage;
