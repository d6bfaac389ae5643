//! What only the data of formats before [`OLDEST_LEVEL`](crate::format::OLDEST_LEVEL) needs.
//!
//! A node that was killed, `mtad --export-mail`, `mtad --salvage` and a new member still apply old
//! log entries, so the state machines keep the rules of every format. The rest of the node serves
//! only after the level has been raised, and needs nothing from here.

pub(crate) mod carry;
pub(crate) mod daily_counters;
mod feature;
pub(crate) mod reason;
pub(crate) mod report_counters;

pub use self::feature::Feature;
pub(crate) use self::feature::level_of_meta_command;
pub use self::reason::complete_reason;
