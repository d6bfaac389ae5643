//! TLS reports (RFC 8460): what all nodes count of encryption, told to the domains once a day.
//!
//! - `counter`: what this node counts, handed to the meta group every few seconds.
//! - `writer`: a day's counts as a report.
//! - `maker`: the leader of the meta group sends the reports of days that are over.

pub mod builder;
pub mod counter;
pub mod sender;
mod transport;

/// Between two tellings of what was counted: what a crash loses at most.
pub const TELL_EVERY: std::time::Duration = std::time::Duration::from_secs(5);
