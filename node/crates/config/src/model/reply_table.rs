//! The reply table, which gives the cause and the scope of a negative SMTP reply.
//!
//! The entries of `reply-cause` come first and see the whole reply. The built-in entries see it
//! without the text that it may echo from the message.

mod builtin;
mod echoes;
pub(crate) mod entry;
pub(crate) mod masking;
mod reading;

pub use self::echoes::Echoes;
use self::entry::Entry;
pub use self::reading::{Cause, NO_SCOPE, Reading, Scope, Throttle, is_negative};
use crate::syntax::regex_set::OrderedRegexSet;

/// The configured entries.
#[derive(Clone, Debug)]
pub(crate) struct ReplyTable {
    entries: Vec<Entry>,
    patterns: OrderedRegexSet,
}

/// How the table has arrived at a reading.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// The result, as from [`crate::Config::read_reply`].
    pub reading: Reading,
    /// The entry that matched, as the arguments of `reply-cause`.
    pub entry: Option<String>,
    /// The text that the built-in entries saw; `None` if a configured entry matched.
    pub masked: Option<String>,
}

/// The entry that matches a reply, and the masked reply if the built-in entries were searched.
pub(crate) type Found<'a> = (Option<&'a Entry>, Option<String>);

impl ReplyTable {
    /// Builds the table from entries whose patterns are valid.
    pub(crate) fn new(entries: Vec<Entry>) -> Self {
        let patterns = entries.iter().map(|entry| entry.pattern.as_str()).enumerate();
        Self { patterns: OrderedRegexSet::new(patterns), entries }
    }

    pub(crate) fn find(&self, reply: &str, echoes: &Echoes) -> Found<'_> {
        if !is_negative(reply) {
            return (None, None);
        }
        if let Some(number) = self.patterns.first(reply) {
            return (Some(&self.entries[number]), None);
        }
        Self::find_builtin(reply, echoes)
    }

    /// Searches only the built-in entries, for a negative reply.
    pub(crate) fn find_builtin(reply: &str, echoes: &Echoes) -> Found<'static> {
        let text = masking::normalized(reply);
        let find = |text: &str| {
            let masked = masking::without_names(text);
            (builtin::find(&masked), Some(masked))
        };
        let plain = find(&text);
        let Some(masked) = echoes.mask(&text, builtin::names_a_cause) else { return plain };
        // An echo can equal the server's own words. A subject such as `DKIM domain` must not remove
        // the words that confine a throttle to its sender.
        let masked = find(&masked);
        let reach_of = |found: &Found<'_>| reach(reading_of(found.0, reply));
        if reach_of(&masked) > reach_of(&plain) { plain } else { masked }
    }
}

/// The reply in the text `status;type;reply` of a failure.
pub(crate) fn reply_in(text: &str) -> &str {
    text.splitn(3, ';').nth(2).unwrap_or_default().trim_start()
}

pub(crate) fn reading_of(entry: Option<&Entry>, reply: &str) -> Reading {
    let stated = entry.map(|entry| entry.reading).unwrap_or_default();
    let is_deferral = is_negative(reply) && reply.starts_with('4');
    Reading { is_temporary: stated.is_temporary || is_deferral, ..stated }
}

/// Ranks a reading by how much other mail the reaction to it affects.
const fn reach(reading: Reading) -> u8 {
    match reading.throttling() {
        _ if reading.blocks_address() => 4,
        Some(Throttle::Rate(Some(Scope::SourceAddress)) | Throttle::Connections) => 3,
        Some(Throttle::Rate(None)) => 2,
        Some(Throttle::Rate(Some(_)) | Throttle::MessagesPerConnection) => 1,
        None => 0,
    }
}

#[cfg(test)]
mod tests;
