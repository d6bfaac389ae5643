//! Which batch is posted next, and when. Pure.

use std::time::Duration;

use convoy_base::clock::Instant;

/// The pause after a first failure; each further one doubles it.
const FIRST_PAUSE: Duration = Duration::from_secs(5);
/// No web server is left alone for longer, whatever it says.
const PAUSE_MAX: Duration = Duration::from_secs(3600);

/// What an answer says of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verdict {
    /// It has the batch.
    Taken,
    /// It does not want this batch: others may go before it.
    Refused,
    /// It takes none now.
    Unable,
}

impl Verdict {
    pub(super) const fn of(status: u16) -> Self {
        match status {
            200..=299 => Self::Taken,
            // Bad request, content too large, unprocessable content.
            400 | 413 | 422 => Self::Refused,
            _ => Self::Unable,
        }
    }
}

/// The pause after so many failures in a row.
pub(super) fn pause(failures: u32, longest: Duration, asked: Option<Duration>) -> Duration {
    let doubled = FIRST_PAUSE.saturating_mul(1 << failures.saturating_sub(1).min(16));
    doubled.min(longest).max(asked.unwrap_or_default().min(PAUSE_MAX))
}

/// Batches that wait, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Backlog(Vec<Waiting>);

#[derive(Clone, Debug)]
struct Waiting {
    name: String,
    /// How often it was refused, and until when it waits for that.
    refused: Option<(u32, Instant)>,
}

impl Backlog {
    /// Takes what there is now; what is known of batches that stay is kept.
    pub(super) fn replace(&mut self, names: Vec<String>) {
        let mut known = std::mem::take(&mut self.0);
        known.retain(|batch| batch.refused.is_some());
        let waiting = |name: String| {
            let before = known.iter().find(|batch| batch.name == name);
            before.cloned().unwrap_or(Waiting { name, refused: None })
        };
        self.0 = names.into_iter().map(waiting).collect();
    }

    /// The oldest one that may be posted now.
    pub(super) fn next(&self, now: Instant) -> Option<&str> {
        let ready = |batch: &&Waiting| batch.refused.is_none_or(|(_, until)| until <= now);
        self.0.iter().find(ready).map(|batch| batch.name.as_str())
    }

    pub(super) fn remove(&mut self, name: &str) {
        self.0.retain(|batch| batch.name != name);
    }

    /// Lets others go before this one. Tells for how long.
    pub(super) fn refuse(&mut self, name: &str, now: Instant, longest: Duration) -> Duration {
        let Some(batch) = self.0.iter_mut().find(|batch| batch.name == name) else {
            return Duration::ZERO;
        };
        let times = batch.refused.map_or(0, |(times, _)| times) + 1;
        let pause = pause(times, longest, None);
        batch.refused = Some((times, now + pause));
        pause
    }

    /// Does one wait because it was refused?
    pub(super) fn has_refused(&self) -> bool {
        self.0.iter().any(|batch| batch.refused.is_some())
    }

    pub(super) fn len(&self) -> u64 {
        self.0.len() as u64
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    const LONGEST: Duration = Duration::from_secs(300);

    fn seconds(n: u64) -> Duration {
        Duration::from_secs(n)
    }

    #[test]
    fn statuses_say_who_has_to_wait() {
        for (status, verdict) in [
            (200, Verdict::Taken),
            (202, Verdict::Taken),
            (204, Verdict::Taken),
            (301, Verdict::Unable),
            (400, Verdict::Refused),
            (401, Verdict::Unable),
            (404, Verdict::Unable),
            (413, Verdict::Refused),
            (422, Verdict::Refused),
            (429, Verdict::Unable),
            (500, Verdict::Unable),
            (503, Verdict::Unable),
        ] {
            assert_eq!(Verdict::of(status), verdict, "{status}");
        }
    }

    #[test]
    fn pauses_grow_up_to_the_longest_or_as_the_server_asks() {
        let pauses = |asked| [1, 2, 3, 7, 99].map(|failures| pause(failures, LONGEST, asked));
        assert_eq!(pauses(None), [5, 10, 20, 300, 300].map(seconds));
        assert_eq!(pauses(Some(seconds(30))), [30, 30, 30, 300, 300].map(seconds));
        assert_eq!(pauses(Some(seconds(99_999))), [3600; 5].map(seconds));
        assert_eq!(pause(1, seconds(1), None), seconds(1));
    }

    #[test]
    fn a_batch_that_is_refused_lets_others_pass_and_comes_again() {
        let now = monotonic();
        let names = |names: &[&str]| names.iter().map(|name| (*name).to_owned()).collect();
        let mut backlog = Backlog::default();
        assert_eq!(backlog.next(now), None);
        backlog.replace(names(&["a", "b"]));
        assert_eq!(backlog.next(now), Some("a"));
        assert_eq!(backlog.refuse("a", now, LONGEST), seconds(5));
        assert_eq!(backlog.next(now), Some("b"));
        backlog.remove("b");
        assert_eq!(backlog.next(now), None);
        backlog.replace(names(&["a", "c"]));
        assert_eq!((backlog.next(now), backlog.len()), (Some("c"), 2));
        assert_eq!(backlog.next(now + seconds(5)), Some("a"));
        assert_eq!(backlog.refuse("a", now, LONGEST), seconds(10));
        backlog.replace(names(&["c"]));
        backlog.replace(names(&["a", "c"]));
        assert_eq!(backlog.next(now), Some("a"), "another life");
    }
}
