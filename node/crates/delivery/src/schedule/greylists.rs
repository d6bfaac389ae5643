//! Learns how long each server greylists mail, so that a retry comes neither too early to be
//! accepted nor much later than necessary. No I/O.
//!
//! All times are *ages*, measured from a recipient's first attempt. Until a server has accepted a
//! retry, its mail is retried at the ages in `retry-after-greylisting`, except those at which it
//! has already refused other mail. Afterwards, mail waits for the age that has worked, while one
//! recipient at a time tests whether a lower age works too. If results contradict each other, the
//! latest one counts.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::serial::Mutex;

use crate::bounded_map::BoundedMap;

/// A server's delay is learned again after this long, in case it has become shorter.
const LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The stored time of a first attempt is that of its commit, so ages can be this much too low.
const INACCURACY: Duration = Duration::from_millis(250);
/// No lower age is tested once the delay is known to within this part of it.
const PRECISION_DIVISOR: u32 = 4;
/// A recipient that is so many times as old as the last step has waited for other reasons too, and
/// says nothing about the delay.
const STALE_FACTOR: u32 = 2;

/// The bounds on one server's delay.
#[derive(Debug)]
struct Delay {
    refused_at: Duration,
    accepted_at: Option<Duration>,
    /// When the recipient that tests a lower age is due.
    tested_until: Instant,
    expires: Instant,
}

/// The delays of the servers that have greylisted mail from this node.
#[derive(Debug, Default)]
pub(crate) struct Greylists(Mutex<BoundedMap<IpAddr, Delay>>);

impl Greylists {
    /// Records that `server` has greylisted a recipient at `age`, and returns how long that should
    /// wait. `None` if no age of `steps` is left and none is known to work.
    pub(crate) fn refused(
        &self,
        server: IpAddr,
        age: Duration,
        steps: &[Duration],
        now: Instant,
    ) -> Option<Duration> {
        let (first, last, reached) = (*steps.first()?, *steps.last()?, age + INACCURACY);
        if age > last * STALE_FACTOR {
            return None;
        }
        let new = || Delay {
            refused_at: Duration::ZERO,
            accepted_at: None,
            tested_until: now,
            expires: now + LIFETIME,
        };
        let mut all = self.0.lock();
        let delay = all.get_or_insert_with(server, new);
        if delay.expires <= now {
            *delay = new();
        }
        delay.refused_at = delay.refused_at.max(reached);
        delay.accepted_at.take_if(|accepted_at| *accepted_at <= reached);
        let next = match delay.accepted_at {
            None => steps.iter().copied().find(|step| *step > delay.refused_at).unwrap_or(last),
            Some(accepted_at) => {
                let unknown = accepted_at.saturating_sub(delay.refused_at);
                let is_vague = unknown > first.max(accepted_at / PRECISION_DIVISOR);
                let lower = accepted_at - unknown / 2;
                if is_vague && delay.tested_until <= now {
                    delay.tested_until = now + (lower - age);
                    lower
                } else {
                    accepted_at
                }
            }
        };
        (next > reached).then(|| next - age)
    }

    /// Records that `server` has accepted a greylisted recipient at `age`.
    pub(crate) fn accepted(&self, server: IpAddr, age: Duration) {
        if let Some(delay) = self.0.lock().get_mut(&server) {
            delay.accepted_at = Some(delay.accepted_at.map_or(age, |known| known.min(age)));
            if delay.refused_at >= age {
                delay.refused_at = Duration::ZERO;
            }
        }
    }

    /// Whether `server` is known to greylist for longer than `age`.
    pub(crate) fn outlasts(&self, server: IpAddr, age: Duration) -> bool {
        self.0.lock().get(&server).is_some_and(|delay| delay.refused_at > age)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use convoy_base::clock::monotonic;

    use super::*;

    const SERVER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const STEPS: [Duration; 3] = [seconds(5), seconds(60), seconds(300)];
    const RETRY_AFTER: Duration = seconds(600);

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    /// Sends a recipient every 10 s to a server that greylists for `delay`. Returns, for each, the
    /// age at which it was accepted and its number of attempts.
    fn run(table: &Greylists, delay: Duration, start: Instant) -> Vec<(Duration, u32)> {
        let first = |n: usize| seconds(10 * n as u64);
        let mut due: BTreeSet<_> = (0..600).map(|n| (first(n), n)).collect();
        let mut results = vec![(Duration::ZERO, 0); due.len()];
        while let Some((at, n)) = due.pop_first() {
            let age = at - first(n);
            results[n] = (age, results[n].1 + 1);
            if age >= delay {
                table.accepted(SERVER, age);
            } else {
                let wait = table.refused(SERVER, age, &STEPS, start + at);
                due.insert((at + wait.unwrap_or(RETRY_AFTER).min(RETRY_AFTER), n));
            }
        }
        results
    }

    fn assert_learned(results: &[(Duration, u32)], delay: Duration) {
        for (age, attempts) in &results[500..] {
            assert!(*age <= (delay * 4 / 3).max(delay + STEPS[0]), "{age:?} for {delay:?}");
            assert_eq!(*attempts, 2, "{delay:?}");
        }
    }

    #[test]
    fn any_delay_is_learned_with_few_wasted_attempts() {
        for delay in (1..=580).step_by(7).map(seconds) {
            let results = run(&Greylists::default(), delay, monotonic());
            assert_learned(&results, delay);
            let wasted: u32 = results.iter().map(|(_, attempts)| attempts - 2).sum();
            assert!(wasted <= 100, "{wasted} of 600 for {delay:?}");
            assert!(results.iter().all(|(age, _)| *age <= delay + RETRY_AFTER), "{delay:?}");
        }
    }

    #[test]
    fn a_longer_delay_is_followed_at_once_and_a_shorter_one_within_a_day() {
        let (table, start) = (Greylists::default(), monotonic());
        for (delay, hours) in [(60, 0), (240, 2), (30, 25)] {
            let results = run(&table, seconds(delay), start + seconds(hours * 3600));
            assert_learned(&results, seconds(delay));
        }
    }

    #[test]
    fn a_recipient_that_is_never_accepted_does_not_end_the_early_retries_of_others() {
        let (table, now) = (Greylists::default(), monotonic());
        assert_eq!(table.refused(SERVER, seconds(7200), &STEPS, now), None);
        assert_eq!(table.refused(SERVER, Duration::ZERO, &STEPS, now), Some(STEPS[0]));
        assert_learned(&run(&table, seconds(60), now), seconds(60));
        assert_eq!(table.refused(SERVER, seconds(7800), &STEPS, now), None);
        assert!(table.refused(SERVER, Duration::ZERO, &STEPS, now) <= Some(seconds(80)));
        assert_eq!(table.refused(SERVER, Duration::ZERO, &[], now), None);
    }
}
