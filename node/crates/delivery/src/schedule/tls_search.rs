//! The progress of the search for messages with `TLS-Required: no` in a queue that a TLS policy
//! blocks. It lets `tls_optional_search` continue without reading the queue again.

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;

#[derive(Debug, Default)]
pub(crate) struct TlsSearch {
    /// Whether a search of new mail is already scheduled.
    pub(crate) is_scheduled: bool,
    positions: BTreeMap<GroupId, SearchPosition>,
}

/// How far a partition has been searched.
#[derive(Debug, Default)]
struct SearchPosition {
    term: u64,
    /// Rows due before this time have been searched.
    next: Timestamp,
    /// The earliest due time of any work added since the last page was requested. That page may not
    /// contain the work.
    noted: Option<Timestamp>,
    /// The due time of the first message that was found but not sent. The next attempt resumes
    /// there.
    first_unsent: Option<Timestamp>,
}

fn earlier(known: Option<Timestamp>, due: Timestamp) -> Option<Timestamp> {
    Some(known.map_or(due, |known| known.min(due)))
}

impl SearchPosition {
    fn note(&mut self, due: Timestamp) {
        self.next = self.next.min(due);
        self.noted = earlier(self.noted, due);
    }
}

impl TlsSearch {
    /// Goes back to the messages that were found but not sent.
    pub(crate) fn rewind(&mut self) {
        for place in self.positions.values_mut() {
            if let Some(left) = place.first_unsent.take() {
                place.note(left);
            }
        }
    }

    pub(super) fn add_work(&mut self, group: GroupId, due: Timestamp) {
        self.positions.entry(group).or_default().note(due);
    }

    /// The due time at which the next page starts.
    pub(crate) fn next(&mut self, group: GroupId, term: u64) -> Timestamp {
        let place = self.positions.entry(group).or_default();
        if place.term != term {
            *place = SearchPosition { term, ..SearchPosition::default() };
        }
        place.noted = None;
        place.next
    }

    /// Advances the search position after a page has been examined.
    pub(crate) fn advance(&mut self, group: GroupId, to: Timestamp) {
        let place = self.positions.entry(group).or_default();
        place.next = place.noted.map_or(to, |noted| noted.min(to));
    }

    /// Records that a message was found but not sent.
    pub(crate) fn mark_unsent(&mut self, group: GroupId, due: Timestamp) {
        let place = self.positions.entry(group).or_default();
        place.first_unsent = earlier(place.first_unsent, due);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId(2);

    #[test]
    fn the_search_neither_repeats_nor_misses_rows() {
        let mut search = TlsSearch::default();
        assert_eq!(search.next(GROUP, 1), Timestamp(0));
        search.advance(GROUP, Timestamp(100));
        assert_eq!(search.next(GROUP, 1), Timestamp(100));
        // Work arrives during the page read, with a due time inside that page.
        search.add_work(GROUP, Timestamp(150));
        search.add_work(GROUP, Timestamp(160));
        search.advance(GROUP, Timestamp(200));
        assert_eq!(search.next(GROUP, 1), Timestamp(150));
        search.advance(GROUP, Timestamp(200));
        search.add_work(GROUP, Timestamp(120));
        assert_eq!(search.next(GROUP, 1), Timestamp(120));
        assert_eq!(search.next(GROUP, 2), Timestamp(0), "a new term restarts the search");
    }

    #[test]
    fn unsent_messages_are_found_again_only_by_the_next_attempt() {
        let mut search = TlsSearch::default();
        search.next(GROUP, 1);
        search.advance(GROUP, Timestamp(200));
        search.mark_unsent(GROUP, Timestamp(70));
        search.mark_unsent(GROUP, Timestamp(90));
        assert_eq!(search.next(GROUP, 1), Timestamp(200));
        search.rewind();
        assert_eq!(search.next(GROUP, 1), Timestamp(70));
    }
}
