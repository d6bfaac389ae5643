//! The replicated queue: model, commands, their application, and Raft over one RocksDB.
//!
//! `door` is what the rest of the node sees; `model` are the values that go through it; [`Queue`]
//! opens all of it. Inside: `command` and `codec` make entries, `proposer` gathers them, `packing`
//! makes them shorter, `raft` replicates them, `store` keeps them, `apply` and `meta` say what they
//! change, `index` counts, and `fresh` keeps what is about to be sent.
//! Only `raft` knows openraft, and only `store` knows RocksDB.

pub mod activity;
mod apply;
pub mod audit;
pub mod backup;
mod barrier;
pub mod cluster;
pub mod codec;
mod command;
pub mod damage;
mod distrust;
pub mod door;
mod doubt;
mod examine;
pub mod format;
mod fresh;
mod housekeeping;
mod inbox;
mod index;
mod inspect;
mod leaders;
mod leaving;
mod level;
mod local;
pub mod machine;
mod membership;
mod meta;
pub mod model;
mod open;
mod packing;
pub mod pattern;
mod progress;
mod proposer;
pub mod raft;
mod reads;
mod remote;
pub mod repair;
pub mod restraint;
mod room;
mod rows;
pub mod salvage;
mod standing;
pub mod store;
mod survivor;
pub mod switch;
mod work;

pub use format::{FORMAT, FORMATS, Formats, OLDEST_FORMAT};
pub use housekeeping::REMEMBERED;
pub use local::{Queue, QueueError, QueueOptions};
pub use remote::PeerService;
pub use standing::{Space, space};
pub use survivor::survive;

#[cfg(test)]
mod crash_test;
#[cfg(test)]
mod damage_test;
#[cfg(test)]
pub(crate) mod fixture;
#[cfg(test)]
mod queue_test;
