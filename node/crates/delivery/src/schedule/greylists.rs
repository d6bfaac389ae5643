//! Learns how long each server defers new mail, so that a retry comes neither too early to be
//! accepted nor much later than necessary. No I/O.
//!
//! It covers greylisting, and deferrals of unknown cause, which may be greylisting in other words.
//! All times are *ages*, measured from a recipient's first attempt. The *steps* are those of
//! `retry-after-greylisting`.
//!
//! 1. One recipient at a time is the *probe*. It is retried at each step, except those at which the
//!    server has already refused other mail. The others wait for the last step. Each other
//!    partition has a *deputy*, which is retried at a few ages only. It becomes a probe if another
//!    node has taken the partition over.
//! 2. Once the server lets a retry pass, the others are *released*: they become due at that age.
//! 3. Later mail waits for the age that has worked, while a probe tests whether a lower one works
//!    too. If results contradict each other, the latest one counts.

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::{GroupId, QueueName};
use convoy_base::serial::Mutex;
use tokio::sync::Notify;

use crate::bounded_map::BoundedMap;
use crate::outcome::judge::Deferral;
use crate::outcome::retry::INACCURACY;

/// No lower age is tested once the delay is known to within this part of it.
const PRECISION_DIVISOR: u32 = 4;
/// A recipient that is so many times as old as the last step has waited for other reasons too, and
/// says nothing about the delay.
const STALE_FACTOR: u32 = 2;
/// A probe that is this late has been deleted, paused or moved, and another takes its place.
const PROBE_TIMEOUT: Duration = Duration::from_secs(30);
/// The first age of a deputy, and the factor between its ages. It thus wastes at most two attempts
/// on the usual delay of five minutes.
const DEPUTY_AGE: Duration = Duration::from_secs(60);
const DEPUTY_FACTOR: f64 = 2.5;
/// How many queues a server's acceptance releases. Further ones wait for the last step.
const QUEUES_MAX: usize = 256;

/// The time after which a delay is learned again. Greylisting is a setting of the server, whereas
/// the other deferrals may come from an outage.
const fn lifetime(kind: Deferral) -> Duration {
    Duration::from_hours(if matches!(kind, Deferral::Greylisting) { 24 } else { 1 })
}

/// A server's address, and the kind of its deferrals.
type Key = (IpAddr, Deferral);

#[derive(Debug)]
struct Probe {
    /// The age and the time at which it is due.
    age: Duration,
    due: Instant,
    is_deputy: bool,
}

/// The bounds on one server's delay.
#[derive(Debug)]
struct Delay {
    refused_at: Duration,
    accepted_at: Option<Duration>,
    /// The probe and the deputies.
    probes: HashMap<GroupId, Probe>,
    /// The partitions whose mail has passed.
    passed: HashSet<GroupId>,
    /// The queues whose mail has been deferred.
    queues: HashSet<QueueName>,
    expires: Instant,
}

/// The delays of the servers that have deferred mail from this node.
#[derive(Debug, Default)]
pub(crate) struct Greylists {
    delays: Mutex<BoundedMap<Key, Delay>>,
    /// The age at which the waiting mail of a queue is to become due.
    releases: Mutex<HashMap<(QueueName, Deferral), Duration>>,
    has_releases: Notify,
}

impl Greylists {
    /// Records that a server has deferred a recipient at `age`, and returns how long that should
    /// wait. `None` if no step is left and no age is known to work.
    pub(crate) fn refused(
        &self,
        (key, queue, group): (Key, &QueueName, GroupId),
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
            probes: HashMap::new(),
            passed: HashSet::new(),
            queues: HashSet::new(),
            expires: now + lifetime(key.1),
        };
        let mut all = self.delays.lock();
        let delay = all.get_or_insert_with(key, new);
        if delay.expires <= now {
            *delay = new();
        }
        delay.refused_at = delay.refused_at.max(reached);
        delay.accepted_at.take_if(|accepted_at| *accepted_at <= reached);
        delay
            .probes
            .retain(|of, it| (*of != group || reached < it.age) && now < it.due + PROBE_TIMEOUT);
        let step = steps.iter().copied().find(|step| *step > delay.refused_at);
        let test = delay.accepted_at.map_or(step, |accepted_at| {
            let unknown = accepted_at.saturating_sub(delay.refused_at);
            let middle = accepted_at - unknown / 2;
            let is_vague = unknown > first.max(accepted_at / PRECISION_DIVISOR);
            is_vague.then(|| step.map_or(middle, |step| step.min(middle)))
        });
        let next = delay.accepted_at.unwrap_or(last);
        let is_deputy = delay.probes.values().any(|it| !it.is_deputy);
        let as_deputy = Some(DEPUTY_AGE.max(age.mul_f64(DEPUTY_FACTOR))).filter(|at| *at < next);
        let test = if is_deputy { as_deputy.filter(|_| delay.accepted_at.is_none()) } else { test };
        if delay.queues.len() < QUEUES_MAX && !delay.queues.contains(queue) {
            delay.queues.insert(queue.clone());
        }
        if let Some(at) = test.filter(|_| !is_deputy || !delay.probes.contains_key(&group)) {
            delay.probes.insert(group, Probe { age: at, due: now + (at - age), is_deputy });
            return Some(at - age);
        }
        (next > reached).then(|| next - age)
    }

    /// Records that a server has let a deferred recipient pass at `age`.
    pub(crate) fn accepted(&self, (key, queue, group): (Key, &QueueName, GroupId), age: Duration) {
        let mut all = self.delays.lock();
        // The probe may have been refused by another host of its domain, or from another node.
        let mut queues = vec![queue.clone()];
        if let Some(delay) = all.get_mut(&key) {
            let known = delay.accepted_at;
            delay.accepted_at = Some(known.map_or(age, |known| known.min(age)));
            delay.probes.retain(|_, it| age + INACCURACY < it.age || it.age + PROBE_TIMEOUT <= age);
            if delay.refused_at >= age {
                delay.refused_at = Duration::ZERO;
            }
            // A release reads all deferred mail of its queues, so it must gain something.
            let is_new = delay.passed.insert(group);
            if !is_new && known.is_some_and(|known| age + known / (2 * PRECISION_DIVISOR) >= known)
            {
                return;
            }
            queues.extend(delay.queues.iter().cloned());
        }
        drop(all);
        let mut releases = self.releases.lock();
        for queue in queues {
            let lowest = releases.entry((queue, key.1)).or_insert(age);
            *lowest = age.min(*lowest);
        }
        self.has_releases.notify_one();
    }

    /// Waits for releases, and takes them.
    pub(crate) async fn releases(&self) -> HashMap<(QueueName, Deferral), Duration> {
        self.has_releases.notified().await;
        std::mem::take(&mut self.releases.lock())
    }

    /// Whether a server is known to let mail pass after a delay.
    pub(crate) fn is_known(&self, key: Key) -> bool {
        self.delays.lock().get(&key).is_some_and(|delay| delay.accepted_at.is_some())
    }

    /// Whether a server is known to defer mail for longer than `age`.
    pub(crate) fn outlasts(&self, key: Key, age: Duration) -> bool {
        self.delays.lock().get(&key).is_some_and(|delay| delay.refused_at > age)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use convoy_base::clock::monotonic;
    use convoy_config::Config;

    use super::*;

    const SERVER: Key = (IpAddr::V4(std::net::Ipv4Addr::LOCALHOST), Deferral::Greylisting);
    const GROUP: GroupId = GroupId::partition(0);
    const RETRY_AFTER: Duration = seconds(600);

    const fn seconds(count: u64) -> Duration {
        Duration::from_secs(count)
    }

    fn queue() -> QueueName {
        QueueName { domain: "a.test".into(), vmta: "{default}".into() }
    }

    fn default_steps() -> Vec<Duration> {
        Config::from_text("").unwrap().queue("a.test", "{default}").retry_after_greylisting.clone()
    }

    /// Sends a recipient every 10 s to a server that greylists for `delay`. Returns, for each, the
    /// age at which it was accepted and its number of attempts.
    fn run(
        table: &Greylists,
        steps: &[Duration],
        delay: Duration,
        start: Instant,
    ) -> Vec<(Duration, u32)> {
        let (first, queue) = (|n: usize| seconds(10 * n as u64), queue());
        let mut due: BTreeSet<_> = (0..600).map(|n| (first(n), n)).collect();
        let mut results = vec![(Duration::ZERO, 0); due.len()];
        while let Some((at, n)) = due.pop_first() {
            let age = at - first(n);
            results[n] = (age, results[n].1 + 1);
            if age >= delay {
                table.accepted((SERVER, &queue, GROUP), age);
            } else {
                let wait = table.refused((SERVER, &queue, GROUP), age, steps, start + at);
                due.insert((at + wait.unwrap_or(RETRY_AFTER).min(RETRY_AFTER), n));
            }
            for (_, age) in table.releases.lock().drain() {
                let release = |(old, n): (Duration, usize)| (old.min(at.max(first(n) + age)), n);
                due = due.into_iter().map(release).collect();
            }
        }
        results
    }

    fn assert_learned(results: &[(Duration, u32)], delay: Duration) {
        for (age, attempts) in &results[500..] {
            assert!(*age <= (delay * 4 / 3).max(delay + seconds(5)), "{age:?} for {delay:?}");
            assert_eq!(*attempts, 2, "{delay:?}");
        }
    }

    #[test]
    fn all_mail_passes_soon_after_any_delay_and_only_probes_waste_attempts() {
        let steps = default_steps();
        for delay in (1..=600).step_by(7).map(seconds) {
            let results = run(&Greylists::default(), &steps, delay, monotonic());
            assert_learned(&results, delay);
            let wasted: u32 = results.iter().map(|(_, attempts)| attempts - 2).sum();
            assert!(wasted <= 20, "{wasted} of 600 for {delay:?}");
            let bound = delay * 5 / 4 + seconds(15);
            assert!(results.iter().all(|(age, _)| *age <= bound), "{delay:?}");
        }
    }

    #[test]
    fn a_delay_between_written_steps_is_narrowed() {
        for delay in (1..=580).step_by(29).map(seconds) {
            let steps = [5, 60, 300].map(seconds);
            assert_learned(&run(&Greylists::default(), &steps, delay, monotonic()), delay);
        }
    }

    #[test]
    fn a_longer_delay_is_followed_at_once_and_a_shorter_one_within_a_day() {
        let (table, steps, start) = (Greylists::default(), default_steps(), monotonic());
        for (delay, hours) in [(60, 0), (240, 2), (30, 25)] {
            let results = run(&table, &steps, seconds(delay), start + seconds(hours * 3600));
            assert_learned(&results, seconds(delay));
        }
    }

    #[test]
    fn a_partition_that_is_taken_over_brings_its_deputy_and_is_released() {
        let (table, steps, queue) = (Greylists::default(), default_steps(), queue());
        let all = [0, 1].map(|n| (SERVER, &queue, GroupId::partition(n)));
        let waits = all.map(|it| table.refused(it, Duration::ZERO, &steps, monotonic()));
        assert_eq!(waits, [Some(steps[0]), Some(DEPUTY_AGE)]);
        for (mail, releases) in [(all[0], 1), (all[0], 0), (all[1], 1)] {
            table.accepted(mail, steps[0]);
            assert_eq!(table.releases.lock().drain().count(), releases);
        }
    }

    #[test]
    fn a_lost_or_hopeless_probe_does_not_end_the_early_retries_of_others() {
        let (table, steps, now) = (Greylists::default(), default_steps(), monotonic());
        let refused = |age, at| table.refused((SERVER, &queue(), GROUP), seconds(age), &steps, at);
        assert_eq!(refused(7200, now), None);
        assert_eq!([refused(0, now), refused(0, now)], [Some(steps[0]), Some(RETRY_AFTER)]);
        assert_eq!(refused(0, now + seconds(60)), Some(steps[0]));
        assert_eq!(table.refused((SERVER, &queue(), GROUP), Duration::ZERO, &[], now), None);
    }
}
