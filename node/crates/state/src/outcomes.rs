//! The table of outcomes in the accounting group's state, from which reports are read. Format 5.
//!
//! A *cell* counts the events that have the same values in their labels. A *projection* sums all
//! events and keeps some of the labels, so all projections have the same totals. A *block* is one
//! stored row: the cells of one projection, period and tenant.
//!
//! A log entry only appends its cells to a journal, which is folded into the blocks about once a
//! minute. Readers add the journal to the blocks. A full block sums its rare values as others, and
//! never drops an event.

pub mod block;
mod carry;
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
