//! The replicated queue: model, commands, their application, and Raft over one RocksDB.
//!
//! `door` is what the rest of the node sees; `model` are the values that go through it; [`Queue`]
//! opens all of it. Inside: `command` and `codec` make entries, `proposer` gathers them, `packing`
//! makes them shorter, `raft` replicates them, `store` keeps them, `apply` and `meta` say what they
//! change, `index` counts, and `fresh` keeps what is about to be sent.
//! Only `raft` knows openraft, and only `store` knows RocksDB.

mod api;
mod compression;
pub mod db;
mod forward;
mod maintenance;
mod open;
mod proposer;
mod queue;
pub mod raft;
pub mod repair;
pub mod salvage;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use self::api::status::{Space, space};
pub use self::forward::proposals::PeerService;
pub use self::maintenance::force_new_cluster::survive;
pub use self::queue::{Queue, QueueError, QueueOptions};

#[cfg(test)]
mod tests;
