//! The queue's interface, values and replicated state machines, independent of Raft and RocksDB.
//!
//! Modules import each other in one direction only. The layers, from the top down:
//!
//! 1. `learning`, and the traits of `api` that it uses.
//! 2. `erasure`, which spans the groups.
//! 3. `partition`, `command` and the state of the accounting group: `outcomes`, `history`,
//!    `statistics`, `senders` and `events`.
//! 4. Values: `model`, `codec`, `mail`, `lane` and `blocker`.
//! 5. `meta`, the state of the meta group.
//! 6. What all groups use, such as `person`, `machine` and `format`.
//!
//! `legacy` is outside the layers. It has the parts of each state machine that only old data needs.

pub mod activity;
pub mod api;
pub mod blocker;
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
pub mod legacy;
pub mod local_address;
pub mod machine;
mod mail;
pub mod meta;
pub mod model;
pub mod outcomes;
pub mod partition;
mod person;
pub mod pipes;
pub mod planned;
pub mod preview;
pub mod privacy;
pub mod sample;
mod search_error;
pub mod senders;
pub mod sharing;
pub mod statistics;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
mod undecodable;
pub mod watchdog;
pub mod webhook_policy;
