//! The list of a webhook's skipped events, and when they are posted again. Performs no I/O.
//!
//! The list is replicated, so it must be short, but a full list may neither lose an event nor block
//! the webhook. It merges two neighbours instead, of which the second is then only counted. The
//! webhook reaches such events by moving its position back, which repeats accepted events too.

use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp};
use convoy_proto::webhooks::SkippedEvent;
use convoy_state::webhook_policy::{Backoff, Failure, Fault};

pub(super) const MAX_LISTED: usize = 100;
const BACKOFF: Backoff =
    Backoff { first: Duration::from_secs(1), longest: Duration::from_secs(300) };
/// Other events wait during a retry, so the pause after a failed one is this many times as long.
const PAUSE_PER_DURATION: u32 = 10;

/// Skipped events, in the order of the history.
pub(super) struct Skipped(pub(super) Vec<SkippedEvent>);

impl Skipped {
    /// The number of events, listed or not.
    pub(super) fn count(&self) -> u64 {
        self.0.iter().map(|it| 1 + it.unlisted).sum()
    }

    pub(super) fn push(&mut self, event: SkippedEvent) {
        self.0.push(event);
        if self.0.len() > MAX_LISTED {
            // The newer half stays listed, because those events have had the fewest retries.
            let size = |index: &usize| self.0[index - 1].unlisted + self.0[*index].unlisted;
            let index = (1..MAX_LISTED / 2).min_by_key(size).unwrap_or(1);
            let merged = self.0.remove(index);
            self.0[index - 1].unlisted += 1 + merged.unlisted;
        }
    }

    /// Chooses the event to retry, round-robin with new ones first, and returns its index.
    pub(super) fn choose(&mut self, now: Timestamp) -> Option<usize> {
        let latest = self.0.iter().map(|it| it.retried_at).max()?;
        let (index, event) = self.0.iter_mut().enumerate().min_by_key(|(_, it)| it.retried_at)?;
        event.retried_at = now.0.max(latest + 1);
        Some(index)
    }

    /// Removes an event that needs no further request and ends at the position `end`. If unlisted
    /// events are to be posted now, returns the position to go back to, and forgets all after it.
    pub(super) fn finish(&mut self, index: usize, end: String) -> Option<String> {
        let end = (self.0.remove(index).unlisted > 0).then_some(end);
        if end.is_some() {
            self.0.truncate(index);
        }
        // Once all would fit into the list, none has to wait for a neighbour that is refused.
        let fits = self.count() <= MAX_LISTED as u64;
        let Some(first) = self.0.iter().position(|it| fits && it.unlisted > 0) else { return end };
        self.0.drain(first..).next().map(|it| it.after)
    }

    /// Removes events, each with the unlisted ones that follow it, and returns their number.
    pub(super) fn discard(&mut self, is_lost: impl Fn(&SkippedEvent) -> bool) -> u64 {
        let before = self.count();
        self.0.retain(|it| !is_lost(it));
        before - self.count()
    }
}

/// When the next skipped event is posted.
pub(super) struct Schedule {
    due: Instant,
    failures: u32,
    /// The retries that do not wait for `due`. They do not postpone it either: an endpoint with a
    /// rate limit may refuse every request that follows an accepted one.
    extra: usize,
    /// Whether the latest request for other events has failed.
    is_interrupted: bool,
}

impl Schedule {
    /// Begins with one retry for each listed event.
    pub(super) const fn new(listed: usize, now: Instant) -> Self {
        Self { due: now, failures: 0, extra: listed, is_interrupted: false }
    }

    pub(super) fn is_due(&self, now: Instant) -> bool {
        self.extra > 0 || self.due <= now
    }

    /// Notes the result of a request for other events. A recovery is followed by a retry.
    pub(super) fn observe(&mut self, is_accepted: bool) {
        self.extra = self.extra.max(usize::from(is_accepted && self.is_interrupted));
        self.is_interrupted = !is_accepted;
    }

    /// Starts the back-off again, for an event that has just been skipped.
    pub(super) fn restart(&mut self, now: Instant) {
        (self.failures, self.due) = (0, now + BACKOFF.first);
    }

    /// Notes that an event has left the list. The next one follows at once.
    pub(super) const fn finished(&mut self, now: Instant) {
        (self.failures, self.due, self.extra) = (0, now, self.extra.saturating_sub(1));
    }

    /// Notes that a retry has failed.
    pub(super) fn failed(&mut self, failure: &Failure, took: Duration, now: Instant) {
        let asked = failure.retry_after;
        let goes_on = matches!(failure.fault, Fault::Refused | Fault::Unclear) && asked.is_none();
        self.extra = if goes_on { self.extra.saturating_sub(1) } else { 0 };
        if self.due <= now {
            self.failures = self.failures.saturating_add(1);
            self.due = now + BACKOFF.pause(self.failures, asked).max(took * PAUSE_PER_DURATION);
        }
    }
}
