//! Retry scheduling for webhook batches: decides which batch is posted next, and when. It does no
//! I/O.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_state::webhook_policy::{Backoff, Failure, Fault};

use super::parts::Parts;

/// The backoff after the first failure. It doubles with each further failure.
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
/// A listing of the directory is used for one second per this many pending batches.
const BATCHES_PER_SECOND_OF_LISTING: u64 = 1000;

/// Whether later batches may overtake one that has had the last of so many failures in a row. When
/// a failure persists that a record may have caused, a few batches are tried between two pauses.
pub(super) const fn may_overtake(failures: u32, failure: &Failure) -> bool {
    match failure.fault {
        Fault::Refused => true,
        Fault::Slow | Fault::Unclear => {
            failure.retry_after.is_none() && failures > 2 && !failures.is_multiple_of(8)
        }
        Fault::Unavailable => false,
    }
}

/// The backoff after `failures` consecutive failures: at most `longest`, unless the server asked
/// for more.
pub(super) fn pause(failures: u32, longest: Duration, asked: Option<Duration>) -> Duration {
    Backoff { first: INITIAL_BACKOFF, longest }.pause(failures, asked)
}

/// The pending batches, oldest first.
#[derive(Debug, Default)]
pub(super) struct Backlog {
    batches: Vec<Waiting>,
    listed_at: Option<Instant>,
}

#[derive(Debug)]
struct Waiting {
    name: String,
    bytes: u64,
    /// How often the batch was rejected, and when it may be retried.
    rejected: Option<(u32, Instant)>,
    /// What is left of the batch, once an attempt has failed.
    parts: Option<Box<Parts>>,
}

impl Backlog {
    /// Replaces the list of batches and their sizes, keeping the retry state of those that remain.
    pub(super) fn replace(&mut self, names: Vec<(String, u64)>, now: Instant) {
        let known = self.batches.drain(..).filter(|it| it.rejected.is_some() || it.parts.is_some());
        let mut known: HashMap<_, _> = known.map(|it| (it.name, (it.rejected, it.parts))).collect();
        let waiting = |(name, bytes): (String, u64)| {
            let (rejected, parts) = known.remove(&name).unwrap_or_default();
            Waiting { name, bytes, rejected, parts }
        };
        self.batches = names.into_iter().map(waiting).collect();
        self.listed_at = Some(now);
    }

    /// Whether the directory may be listed again. With a new batch every second, listing a long
    /// backlog each time would leave no time to post it.
    pub(super) fn may_list(&self, now: Instant) -> bool {
        let pause = Duration::from_secs(self.len() / BATCHES_PER_SECOND_OF_LISTING);
        self.listed_at.is_none_or(|at| at + pause <= now)
    }

    /// The oldest batch that may be posted now.
    pub(super) fn next(&self, now: Instant) -> Option<&str> {
        let ready = |batch: &&Waiting| batch.rejected.is_none_or(|(_, until)| until <= now);
        self.batches.iter().find(ready).map(|batch| batch.name.as_str())
    }

    /// What is left of a batch.
    pub(super) fn parts(&mut self, name: &str) -> Option<&mut Parts> {
        let batch = self.batches.iter_mut().find(|batch| batch.name == name)?;
        Some(&mut **batch.parts.get_or_insert_default())
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.batches.retain(|batch| batch.name != name);
    }

    /// Defers a rejected batch, so that others can overtake it. Returns the delay.
    pub(super) fn defer(&mut self, name: &str, now: Instant, longest: Duration) -> Duration {
        let Some(batch) = self.batches.iter_mut().find(|batch| batch.name == name) else {
            return Duration::ZERO;
        };
        let times = batch.rejected.map_or(0, |(times, _)| times) + 1;
        let pause = pause(times, longest, None);
        batch.rejected = Some((times, now + pause));
        pause
    }

    /// Whether any pending batch has been rejected.
    pub(super) fn has_rejected(&self) -> bool {
        self.batches.iter().any(|batch| batch.rejected.is_some())
    }

    pub(super) fn bytes(&self) -> u64 {
        self.batches.iter().map(|batch| batch.bytes).sum()
    }

    /// The batch to drop, if the batches are larger than `max_bytes`.
    pub(super) fn excess(&self, max_bytes: u64) -> Option<String> {
        self.batches.first().filter(|_| self.bytes() > max_bytes).map(|batch| batch.name.clone())
    }

    pub(super) fn len(&self) -> u64 {
        self.batches.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;
    use convoy_state::webhook_policy::classify;

    use super::*;

    const LONGEST: Duration = Duration::from_secs(300);

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn only_a_failure_that_a_record_may_cause_lets_later_batches_overtake() {
        let overtakes = |status| {
            let failure = classify(status, String::new(), None).unwrap_err();
            [1, 2, 3, 7, 8, 9].map(|n| may_overtake(n, &failure))
        };
        for status in [403, 500, 502, 504] {
            assert_eq!(overtakes(status), [false, false, true, true, false, true]);
        }
        assert_eq!(overtakes(422), [true; 6]);
        assert_eq!(overtakes(503), [false; 6]);
    }

    #[test]
    fn backoff_grows_to_the_maximum_and_honours_retry_after() {
        let pauses = |asked| [1, 2, 3, 7, 99].map(|failures| pause(failures, LONGEST, asked));
        assert_eq!(pauses(None), [5, 10, 20, 300, 300].map(seconds));
        assert_eq!(pauses(Some(seconds(30))), [30, 30, 30, 300, 300].map(seconds));
        assert_eq!(pauses(Some(seconds(99_999))), [3600; 5].map(seconds));
        assert_eq!(pause(1, seconds(1), None), seconds(1));
    }

    #[test]
    fn only_a_long_backlog_delays_the_next_listing() {
        let (mut backlog, now) = (Backlog::default(), monotonic());
        backlog.replace((0..999).map(|n| (n.to_string(), 1)).collect(), now);
        assert!(backlog.may_list(now));
        backlog.replace((0..86_400).map(|n| (n.to_string(), 1)).collect(), now);
        assert!(!backlog.may_list(now + seconds(85)) && backlog.may_list(now + seconds(86)));
    }

    #[test]
    fn rejected_batch_is_overtaken_and_retried_later() {
        let now = monotonic();
        let names = |all: &[&str]| all.iter().map(|it| ((*it).to_owned(), 10)).collect();
        let mut backlog = Backlog::default();
        assert_eq!(backlog.next(now), None);
        backlog.replace(names(&["a", "b"]), now);
        assert_eq!((backlog.excess(20), backlog.excess(19)), (None, Some("a".to_owned())));
        assert_eq!(backlog.next(now), Some("a"));
        assert_eq!(backlog.defer("a", now, LONGEST), seconds(5));
        assert_eq!(backlog.next(now), Some("b"));
        backlog.remove("b");
        assert_eq!(backlog.next(now), None);
        backlog.replace(names(&["a", "c"]), now);
        assert_eq!((backlog.next(now), backlog.len()), (Some("c"), 2));
        assert_eq!(backlog.next(now + seconds(5)), Some("a"));
        assert_eq!(backlog.defer("a", now, LONGEST), seconds(10));
        backlog.replace(names(&["c"]), now);
        backlog.replace(names(&["a", "c"]), now);
        assert_eq!(
            backlog.next(now),
            Some("a"),
            "a batch that left the list has lost its retry state"
        );
    }
}
