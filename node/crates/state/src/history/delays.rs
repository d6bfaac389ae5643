//! What has delayed mail between the events of its timelines. Format 3.
//!
//! A delay is an interval, which is stored once for its subject, such as a queue. A
//! reader joins it to the recipients that waited at the time, so a dead host costs the same with a
//! million recipients as with one. Each subject has one row for each day with reports.

mod fold;
mod join;
pub mod report;
mod rows;
#[cfg(test)]
mod tests;

pub use self::join::read;
pub(super) use self::rows::{remove_before, store};
