//! Collects the limits that have kept a queue from sending in one pass of its actor. It keeps the
//! one to report as the cause of the wait, and the earliest time to try again.

use convoy_base::clock::Instant;
use convoy_state::blocker::WaitFor;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Refusals {
    /// The refusal that takes precedence.
    pub(super) first: Option<WaitFor>,
    /// The earliest time at which any limit may allow more.
    pub(super) retry_at: Option<Instant>,
}

impl Refusals {
    pub(super) fn add(&mut self, limit: WaitFor, until: Option<Instant>) {
        self.first = Some(self.first.map_or(limit, |first| first.min(limit)));
        self.retry(until);
    }

    /// Asks for another round at the latest at this time.
    pub(super) fn retry(&mut self, at: Option<Instant>) {
        self.retry_at = self.retry_at.into_iter().chain(at).min();
    }
}
