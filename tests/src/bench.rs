//! The benchmark (`make bench`): how fast mail servers accept and relay mail, and what resources
//! they use.
//!
//! A [source] sends numbered messages through a [system](systems) under test to a [target].
//! Per-recipient counters record when each message was due, accepted and delivered, and whether it
//! arrived exactly once. A run that lost or duplicated a message has no result.
//! `docs/development/benchmark.md` explains the metrics.

pub mod backlog;
pub mod campaign;
pub mod counters;
pub mod counts;
mod distant;
mod features;
pub mod floor;
pub mod flow;
pub mod goals;
pub mod handshakes;
pub mod hosts;
pub mod internet;
pub mod latency;
mod lookups;
pub mod message;
mod noisy;
pub mod objects;
pub mod plots;
pub mod priority;
pub mod rates;
pub mod report;
mod reports;
pub mod results;
pub mod scaling;
pub mod scenarios;
pub mod serial;
pub mod slow_disk;
pub mod source;
pub mod statistics;
mod submission;
pub mod systems;
pub mod target;
mod tenant_keys;
pub mod testbed;
pub mod traffic;
pub mod usage;
mod virtual_mtas;
pub mod wire;
