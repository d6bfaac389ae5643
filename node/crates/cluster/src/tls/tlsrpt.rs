//! SMTP TLS reporting (TLSRPT, RFC 8460): all nodes count TLS successes and failures, and each
//! recipient domain gets a daily report.
//!
//! - The counter counts this node's sessions and flushes the counts to the meta group every few
//!   seconds.
//! - The builder turns a day's counts into a report.
//! - The sender runs on the leader of the meta group and sends the reports of completed days.

pub mod builder;
pub mod counter;
pub mod sender;
mod transport;

/// Interval between flushes of the counts to the meta group. A crash loses the counts of at most
/// one interval.
pub const FLUSH_INTERVAL: std::time::Duration = std::time::Duration::from_secs(5);
