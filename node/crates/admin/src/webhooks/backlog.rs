//! The backlog of one webhook: which events wait, which are dropped, and when to retry. Performs no
//! I/O.
//!
//! The events stay in the history. The backlog has only the size, age and end of each batch, so it
//! can drop a batch and count its events after the history has removed them.

use std::collections::VecDeque;
use std::mem::take;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::events::MessageEventPage;
use convoy_proto::webhooks::{SkippedEvent, WebhookAttempt, WebhookStatus};
use convoy_state::webhook_policy::Backoff;

use super::skipped::Skipped;

/// The most events in one request.
pub(super) const MAX_BATCH: u64 = 500;
/// How many accepted requests the status lists, and how many failed ones.
const LISTED_ATTEMPTS: usize = 5;
pub(super) const BACKOFF: Backoff =
    Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(60) };

/// `webhook-max-backlog` and `webhook-max-backlog-age`.
#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) events: u64,
    pub(super) age: Duration,
}

impl Limits {
    /// The size of a batch. A batch is dropped whole, so it is a small part of the limit.
    pub(super) fn batch(self) -> u64 {
        (self.events / 10).clamp(1, MAX_BATCH)
    }
}

/// What is replicated of a backlog.
#[derive(Clone, Debug, Default)]
pub(super) struct Progress {
    /// All events up to here are posted, skipped or dropped.
    pub(super) position: String,
    pub(super) status: WebhookStatus,
}

struct Batch {
    events: u64,
    oldest: Timestamp,
    newest: Timestamp,
    end: String,
}

/// The events after a webhook's position, as far as they have been counted.
pub(super) struct Backlog {
    progress: Progress,
    pub(super) skipped: Skipped,
    batches: VecDeque<Batch>,
    waiting: u64,
    /// Whether the count has once reached the end of the history.
    is_counted: bool,
    failures: u32,
}

impl Backlog {
    /// Continues at `progress`. The events that wait have to be counted again.
    pub(super) fn new(mut progress: Progress) -> Self {
        let skipped = Skipped(take(&mut progress.status.skipped_events));
        let batches = VecDeque::new();
        Self { progress, skipped, batches, waiting: 0, is_counted: false, failures: 0 }
    }

    /// The position and the status. While it counts again, it keeps the earlier figures.
    pub(super) fn progress(&self) -> Progress {
        let mut progress = self.progress.clone();
        progress.status.skipped = self.skipped.count();
        progress.status.skipped_events.clone_from(&self.skipped.0);
        if self.is_counted || self.waiting > progress.status.waiting {
            progress.status.waiting = self.waiting;
            progress.status.waiting_since = self.batches.front().map_or(0, |batch| batch.oldest.0);
        }
        progress
    }

    pub(super) const fn is_failing(&self) -> bool {
        self.progress.status.failing_since > 0
    }

    /// The position after which the count continues.
    pub(super) fn counted_to(&self) -> &str {
        self.batches.back().map_or(&self.progress.position, |batch| &batch.end)
    }

    /// Adds the page that follows [`Self::counted_to`], and returns whether a batch was dropped.
    pub(super) fn count(&mut self, page: MessageEventPage, limits: Limits, now: Timestamp) -> bool {
        self.drop_skipped(|it| now.since(Timestamp(it.at)) > limits.age, now);
        let dropped = self.progress.status.dropped;
        if page.missed {
            while self.drop_first(now) {}
            self.progress.status.dropped_at = now.0;
        }
        self.is_counted |= !page.more && !page.missed;
        let events = page.events.len() as u64;
        let times = || page.events.iter().map(|event| Timestamp(event.at_ms));
        let (oldest, newest) =
            (times().min().unwrap_or(now), times().max().unwrap_or(Timestamp(0)));
        // The first batch may have been posted, and a retry must have the same events.
        let may_grow = self.batches.len() > 1;
        self.waiting += events;
        match self.batches.back_mut() {
            Some(last) if events == 0 || may_grow && last.events + events <= limits.batch() => {
                last.events += events;
                last.newest = last.newest.max(newest);
                last.end = page.position;
            }
            None if events == 0 => self.progress.position = page.position,
            _ => self.batches.push_back(Batch { events, oldest, newest, end: page.position }),
        }
        while let Some(first) = self.batches.front()
            && (self.waiting > limits.events || now.since(first.newest) > limits.age)
        {
            self.drop_first(now);
        }
        self.progress.status.dropped > dropped
    }

    /// The position after which the next request begins, and the number of its events.
    pub(super) fn next_request(&self, max_events: u64) -> Option<(&str, u64)> {
        let events = self.batches.front()?.events.min(max_events);
        Some((self.progress.position.as_str(), events))
    }

    /// Gives up the first batch, and returns whether there was one.
    pub(super) fn drop_first(&mut self, now: Timestamp) -> bool {
        let Some(batch) = self.batches.pop_front() else { return false };
        self.waiting -= batch.events;
        self.progress.position = batch.end;
        self.progress.status.dropped += batch.events;
        self.progress.status.dropped_at = now.0;
        true
    }

    /// Moves past the page of [`Self::next_request`], which needs no further request.
    pub(super) fn advance(&mut self, page: MessageEventPage) {
        self.progress.position = page.position;
        let Some(first) = self.batches.front_mut().filter(|_| !page.events.is_empty()) else {
            return;
        };
        let events = (page.events.len() as u64).min(first.events);
        first.events -= events;
        if first.events == 0 {
            self.batches.pop_front();
        }
        self.waiting -= events;
    }

    /// Skips the only event of this page, whose latest request has got this status.
    pub(super) fn skip(&mut self, page: MessageEventPage, status: u16) {
        for event in &page.events {
            self.skipped.push(SkippedEvent {
                id: event.id.clone(),
                at: event.at_ms,
                after: self.progress.position.clone(),
                status: status.into(),
                ..SkippedEvent::default()
            });
        }
        self.advance(page);
        if let Some(latest) = self.progress.status.attempts.first_mut() {
            latest.skipped = true;
        }
        self.recover();
    }

    /// Gives up skipped events.
    pub(super) fn drop_skipped(&mut self, is_lost: impl Fn(&SkippedEvent) -> bool, now: Timestamp) {
        let events = self.skipped.discard(is_lost);
        if events > 0 {
            self.progress.status.dropped += events;
            self.progress.status.dropped_at = now.0;
        }
    }

    /// Goes back to an earlier position. The events after it have to be counted again.
    pub(super) fn rewind(&mut self, position: String) {
        self.progress.position = position;
        self.batches.clear();
        self.waiting = 0;
    }

    /// Counts events that the endpoint has accepted.
    pub(super) fn posted(&mut self, events: u64, now: Timestamp) {
        self.progress.status.posted += events;
        self.progress.status.posted_at = now.0;
        self.recover();
    }

    /// The ids of the `pause` events that the endpoint has accepted.
    pub(super) const fn posted_pauses(&mut self) -> &mut Vec<String> {
        &mut self.progress.status.posted_pauses
    }

    /// Adds an attempt to the status. Successes do not displace failures.
    pub(super) fn list(&mut self, attempt: WebhookAttempt) {
        let (is_accepted, mut alike) = (attempt.error.is_empty(), 0);
        self.progress.status.attempts.insert(0, attempt);
        self.progress.status.attempts.retain(|it| {
            let is_alike = it.error.is_empty() == is_accepted;
            alike += usize::from(is_alike);
            !is_alike || alike <= LISTED_ATTEMPTS
        });
    }

    /// Ends a series of failures.
    pub(super) fn recover(&mut self) {
        self.failures = 0;
        self.progress.status.failing_since = 0;
        self.progress.status.error.clear();
    }

    /// Makes the next pause the shortest one.
    pub(super) const fn hurry(&mut self) {
        self.failures = 0;
    }

    /// Records a failure, and returns the pause before the next attempt.
    pub(super) fn fail(
        &mut self,
        error: String,
        asked: Option<Duration>,
        now: Timestamp,
    ) -> Duration {
        if !self.is_failing() {
            self.progress.status.failing_since = now.0;
        }
        self.progress.status.error = error;
        self.failures = self.failures.saturating_add(1);
        BACKOFF.pause(self.failures, asked)
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use convoy_proto::events::MessageEvent;

    use super::*;

    const LIMITS: Limits = Limits { events: 100, age: Duration::from_secs(60) };
    const NOW: Timestamp = Timestamp(1000);

    /// The events with these numbers, which are also their times. A position is the next number.
    fn page(numbers: Range<u64>) -> MessageEventPage {
        let position = numbers.end.to_string();
        let events = numbers.map(|at_ms| MessageEvent { at_ms, ..Default::default() }).collect();
        MessageEventPage { events, position, ..MessageEventPage::default() }
    }

    fn with_pages(ends: impl IntoIterator<Item = u64>) -> Backlog {
        let mut backlog = Backlog::new(Progress { position: "1".into(), ..Progress::default() });
        for end in ends {
            let start = backlog.counted_to().parse().unwrap();
            backlog.count(page(start..end), LIMITS, NOW);
        }
        backlog
    }

    /// The position, and the numbers of events that are posted, waiting and dropped.
    fn figures(backlog: &Backlog) -> (u64, [u64; 3]) {
        let Progress { position, status } = backlog.progress();
        (position.parse().unwrap(), [status.posted, status.waiting, status.dropped])
    }

    #[test]
    fn a_retry_has_the_same_events_and_later_ones_are_combined() {
        let mut backlog = with_pages([3, 4, 4, 8]);
        assert_eq!(backlog.next_request(9), Some(("1", 2)));
        assert_eq!(backlog.progress().status.waiting_since, 1);
        backlog.advance(page(1..3));
        assert_eq!(backlog.next_request(9), Some(("3", 5)));
        assert_eq!(backlog.next_request(2), Some(("3", 2)));
        backlog.advance(page(3..5));
        backlog.posted(4, NOW);
        assert_eq!(figures(&backlog), (5, [4, 3, 0]));
        backlog.skip(page(5..6), 422);
        assert_eq!((figures(&backlog), backlog.skipped.count()), ((6, [4, 2, 0]), 1));
        backlog.count(page(8..8), LIMITS, Timestamp(60_006));
        assert_eq!(backlog.skipped.count(), 0, "only its age drops a skipped event");
        assert_eq!(figures(&backlog), (6, [4, 2, 1]));
    }

    #[test]
    fn successes_do_not_displace_a_failed_attempt() {
        let mut backlog = with_pages([]);
        for at in 1..=9 {
            let error = if at == 2 { "500".to_owned() } else { String::new() };
            backlog.list(WebhookAttempt { at, error, ..WebhookAttempt::default() });
        }
        let listed: Vec<u64> = backlog.progress.status.attempts.iter().map(|it| it.at).collect();
        assert_eq!(listed, [9, 8, 7, 6, 5, 2]);
    }

    #[test]
    fn an_idle_webhook_follows_the_history() {
        let mut backlog = with_pages([]);
        backlog.count(page(50..50), LIMITS, NOW);
        assert_eq!((figures(&backlog), backlog.next_request(9)), ((50, [0, 0, 0]), None));
    }

    #[test]
    fn the_oldest_events_are_dropped_beyond_either_limit() {
        let mut backlog = with_pages((1..=12).map(|n| 1 + 10 * n));
        assert_eq!(figures(&backlog), (21, [0, 100, 20]));
        backlog.count(page(121..121), LIMITS, Timestamp(60_045));
        assert_eq!(figures(&backlog), (41, [0, 80, 40]));
    }

    #[test]
    fn a_gap_in_the_history_drops_what_has_been_counted_and_is_always_noted() {
        for (ends, dropped) in [(vec![6], 5), (vec![], 0)] {
            let mut backlog = with_pages(ends);
            backlog.count(MessageEventPage { missed: true, ..page(90..90) }, LIMITS, NOW);
            assert_eq!(figures(&backlog), (90, [0, 0, dropped]));
            assert_eq!(backlog.progress().status.dropped_at, NOW.0);
        }
    }

    #[test]
    fn a_new_collector_shows_the_old_backlog_until_it_has_counted() {
        let mut backlog = Backlog::new(with_pages([11, 21]).progress());
        backlog.count(MessageEventPage { more: true, ..page(1..11) }, LIMITS, NOW);
        assert_eq!(figures(&backlog), (1, [0, 20, 0]));
        backlog.count(page(11..16), LIMITS, NOW);
        assert_eq!(figures(&backlog), (1, [0, 15, 0]));
    }

    #[test]
    fn the_pause_doubles_until_a_request_succeeds() {
        let mut backlog = with_pages([2]);
        let asked = [0, 0, 30, 0, 0, 0, 0, 99_999].map(|s| Some(Duration::from_secs(s)));
        let pauses = asked.map(|asked| backlog.fail("503".into(), asked, NOW).as_secs());
        assert_eq!(pauses, [1, 2, 30, 8, 16, 32, 60, 3600]);
        backlog.posted(1, NOW);
        assert!(!backlog.is_failing() && backlog.progress().status.error.is_empty());
        assert_eq!(backlog.fail("503".into(), None, NOW), BACKOFF.first);
    }
}
