//! The queue's interface, values and replicated state machines, independent of Raft and RocksDB.

pub mod activity;
pub mod api;
pub mod codec;
pub mod command;
pub mod damage;
pub mod dependencies;
pub mod durable;
pub mod erasure;
pub mod events;
pub mod floating;
pub mod format;
pub mod health;
pub mod history;
pub mod idempotency;
pub mod lane;
pub mod learning;
pub mod local_address;
pub mod machine;
pub mod meta;
pub mod model;
pub mod partition;
pub mod planned;
pub mod preview;
pub mod privacy;
pub mod released;
pub mod sample;
pub mod senders;
pub mod sharing;
pub mod statistics;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod undecodable;
pub mod watchdog;
pub mod webhook_policy;

#[doc(hidden)]
pub use self::released::excerpt;
