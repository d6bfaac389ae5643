//! The table of outcomes: counts of accepted, delivered, deferred and bounced mail, from which
//! reports are read. It is part of the accounting group's state from format 5 on.
//!
//! Reports cover months, so the table stores sums and not single events. Each event has *labels*,
//! such as its provider, source address and job, and a *cell* counts the events whose labels have
//! the same values. All combinations would be too many, so the table has several *projections*.
//! Each keeps only some of the labels but counts all events, so all have the same totals. A *block*
//! is one database row: the cells of one projection, period and tenant.
//!
//! Rewriting blocks is costly, so a log entry only appends its cells to a journal, which is added
//! to the blocks about once a minute. Readers add the journal themselves. A block that reaches its
//! size limit merges its rare values into "others": it loses detail, but no event.

pub mod block;
pub mod complaints;
pub mod facts;
pub mod fold;
pub mod inconclusive;
pub mod layout;
mod plan;
pub mod read;
mod rollups;
mod scan;
#[cfg(test)]
mod storage_tests;
pub mod transfer;
mod trim;
pub mod views;
pub mod writer;
