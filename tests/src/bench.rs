//! `make bench`: how fast servers take mail and pass it on, and what that costs them.
//!
//! A [source] sends numbered messages through a [system](systems) to a [target]; the [tally] knows
//! when each was due, accepted and delivered, and whether all came exactly once. A run that lost or
//! repeated a message has no result. How to read the figures is in `docs/performance.md`.

pub mod backlog;
pub mod counters;
pub mod flow;
pub mod goals;
pub mod handshakes;
pub mod latency;
pub mod message;
pub mod plots;
pub mod report;
pub mod results;
pub mod scenarios;
pub mod slow_disk;
pub mod source;
pub mod stage;
pub mod statistics;
pub mod systems;
pub mod target;
pub mod usage;
pub mod wire;
