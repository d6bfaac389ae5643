//! The retry schedule: when to retry and when to give up. The current time and the jitter are
//! arguments.

pub(crate) mod greylisting;

use std::time::Duration;

use convoy_base::clock::{self, Timestamp};
use convoy_config::DomainSettings;
use convoy_message::{Envelope, Schedule, ScheduleState};

/// What happens next to a deferred recipient.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// Retry at this time.
    Retry(Timestamp),
    /// The message has reached `bounce-after`.
    Expired,
}

/// Jitter adds up to this fraction of an interval, capped at [`JITTER_MAX`], so that messages that
/// failed together are not all retried together.
const JITTER_SHARE: f64 = 0.05;
const JITTER_MAX: Duration = Duration::from_secs(60);
/// How long after `bounce-after` mail expires if only one node has seen it fail.
pub(crate) const UNCONFIRMED_GRACE: Duration = Duration::from_secs(60 * 60);
/// The stored time of a first attempt is that of its commit, so ages can be this much too low.
pub(crate) const INACCURACY: Duration = Duration::from_millis(250);
/// How often a 5xx reply is deferred for a reason that `is_limited`.
pub(crate) const LIMITED_DEFERRALS: u32 = 3;
/// The time in which a floating address from which nothing leaves has moved to another node.
pub(crate) const ADDRESS_MOVE: Duration = Duration::from_secs(25);

/// The interval after `failures` consecutive failures (at least one), taken from the `retry-after`
/// list, whose last value repeats.
fn interval(settings: &DomainSettings, failures: u32) -> Duration {
    let list = &settings.retry_after;
    let index = usize::try_from(failures.saturating_sub(1)).unwrap_or(usize::MAX);
    list.get(index).or(list.last()).copied().unwrap_or(Duration::from_secs(600))
}

/// Adds jitter to an interval. `jitter` is between 0 and 1.
fn with_jitter(interval: Duration, jitter: f64) -> Duration {
    let max_jitter = interval.mul_f64(JITTER_SHARE).min(JITTER_MAX);
    interval + max_jitter.mul_f64(jitter.clamp(0.0, 1.0))
}

/// How long a whole queue is deferred after `failures` consecutive failures to reach its hosts.
pub(crate) fn queue_wait(settings: &DomainSettings, failures: u32, jitter: f64) -> Duration {
    with_jitter(interval(settings, failures), jitter)
}

/// The time between two ages of `retry-after-greylisting`, for a queue whose connections have been
/// greylisted `failures` times in a row (at least once).
pub(crate) fn greylisting_wait(ages: &[Duration], failures: u32) -> Option<Duration> {
    let (age, earlier) = ages.get(..failures as usize)?.split_last()?;
    Some(age.saturating_sub(earlier.last().copied().unwrap_or_default()))
}

/// Whether mail that was first tried `age` ago may still be greylisted in unknown words.
pub(crate) fn is_probed(settings: &DomainSettings, age: Duration) -> bool {
    let last = settings.retry_after_greylisting.last();
    settings.probes_unknown_deferrals && last.is_some_and(|last| age + INACCURACY < *last)
}

/// The same for a queue whose connections have failed so many times in a row.
pub(crate) fn is_queue_probed(settings: &DomainSettings, failures: u32) -> bool {
    settings.probes_unknown_deferrals
        && (failures as usize) < settings.retry_after_greylisting.len()
}

/// How long a queue waits after name resolution failed.
pub(crate) fn dns_wait(settings: &DomainSettings, jitter: f64) -> Duration {
    with_jitter(settings.retry_after_dns_error, jitter)
}

/// When a message reaches `age`. Time that a correction of the clock has skipped does not count.
pub(crate) fn reaches_age(received_at: Timestamp, age: Duration) -> Timestamp {
    received_at + age + clock::skipped_since(received_at)
}

/// When a message expires: after `bounce-after`, or at the end of its schedule.
pub(crate) fn expires_at(settings: &DomainSettings, envelope: &Envelope) -> Timestamp {
    match &envelope.schedule {
        None => reaches_age(envelope.received_at, settings.bounce_after),
        Some(schedule) => schedule.end(),
    }
}

/// Decides what happens to a recipient that was deferred in attempt number `attempts` (counted from
/// 1), and waits no longer than `early`. The message expires at `end`, and a last attempt is made at
/// that time if its schedule allows.
pub(crate) fn recipient(
    settings: &DomainSettings,
    now: Timestamp,
    (end, schedule): (Timestamp, Option<&Schedule>),
    (attempts, early): (u32, Option<Duration>),
    jitter: f64,
) -> Next {
    if end <= now {
        return Next::Expired;
    }
    let wait = interval(settings, attempts).max(settings.retry_recipients_after);
    let at = (now + with_jitter(wait, jitter).min(early.unwrap_or(Duration::MAX))).min(end);
    match schedule.map(|schedule| schedule.turn(at)) {
        Some(ScheduleState::From(later)) => Next::Retry(later),
        Some(ScheduleState::Now | ScheduleState::Over) | None => Next::Retry(at),
    }
}

#[cfg(test)]
mod tests {
    use convoy_config::Config;
    use convoy_message::Span;

    use super::*;

    const MINUTE: u64 = 60_000;

    fn settings(text: &str) -> DomainSettings {
        let config = Config::from_text(&format!("<domain *>\n{text}\n</domain>\n")).unwrap();
        config.queue("x.example", "{default}").as_ref().clone()
    }

    #[test]
    fn intervals_follow_the_retry_after_list_and_the_last_one_repeats() {
        let settings = settings("retry-after 1m, 5m, 1h");
        for (failures, minutes) in [(0, 1), (1, 1), (2, 5), (3, 60), (4, 60), (u32::MAX, 60)] {
            let expected = Duration::from_millis(minutes * MINUTE);
            assert_eq!(queue_wait(&settings, failures, 0.0), expected, "{failures}");
        }
        let jittered = queue_wait(&settings, 3, 1.0);
        assert_eq!(jittered, Duration::from_secs(3600 + 60), "at most a minute is added");
    }

    #[test]
    fn a_recipient_waits_at_least_retry_recipients_after_and_finally_expires() {
        let text = "retry-after 1m, 30m\nretry-recipients-after 10m\nbounce-after 1h";
        let settings = settings(text);
        let check = |now: u64, attempts, expected| {
            let now = Timestamp(now * MINUTE);
            let end = Timestamp(0) + settings.bounce_after;
            let next = recipient(&settings, now, (end, None), (attempts, None), 0.0);
            assert_eq!(next, expected, "{now:?} {attempts}");
        };
        let at = |minute: u64| Next::Retry(Timestamp(minute * MINUTE));
        check(0, 1, at(10));
        check(10, 2, at(40));
        check(40, 3, at(60));
        check(59, 4, at(60));
        check(60, 5, Next::Expired);
        check(500, 6, Next::Expired);
    }

    #[test]
    fn a_recipient_is_tried_again_when_its_schedule_allows_it() {
        let settings = settings("retry-after 30m\nbounce-after 1h");
        let at = |minute: u64| Timestamp(minute * MINUTE);
        let span = |from, until| Span { from: at(from), until: at(until) };
        let schedule = Schedule::new(vec![span(0, 60), span(600, 620)]).unwrap();
        for (now, expected) in [
            (0, Next::Retry(at(30))),
            (40, Next::Retry(at(600))),
            (600, Next::Retry(at(620))),
            (620, Next::Expired),
        ] {
            let limits = (schedule.end(), Some(&schedule));
            assert_eq!(recipient(&settings, at(now), limits, (1, None), 0.0), expected, "{now}");
        }
    }
}
