//! The message history: what happened to each recipient, in the accounting group's state.
//!
//! Events are appended in chunks, and consecutive chunks form a segment. Each segment has an index
//! from hashed search terms to its chunks, so a search reads one row per segment and term. A
//! segment is removed as a whole, unless only the largest tenants must make room (`shares`).
//!
//! Searches read the history backwards, as timelines. Webhooks and tenants read it forwards, as
//! message events.

mod annotations;
mod attribution;
mod chunk;
pub mod delays;
mod deliveries;
mod details;
pub(crate) mod erasure;
mod event;
mod filter;
mod index;
mod keys;
mod message_events;
mod reader;
mod search;
mod shares;
mod term;
#[cfg(test)]
mod tests;
mod thinning;
mod timeline;
pub mod traffic;
mod writer;

pub use self::annotations::annotations;
pub use self::deliveries::DeliveryLookup;
pub(crate) use self::details::{event_type, is_processor_queue};
pub use self::event::{NewEvents, header_message_id, without_type};
pub(crate) use self::event::{is_late, kind_of, reported_message_id};
pub use self::message_events::{EventQuery, EventsError, read_events};
pub use self::reader::LAYOUT_KEY;
pub use self::search::{Query, indexed_messages, search};
pub use self::writer::Writer;
pub use crate::search_error::SearchError;
