//! Per-recipient counters: when each message was due, accepted and delivered, and whether it
//! arrived exactly once.

use std::ops::Range;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::{Result, bail, ensure};
use tokio::time::{Instant, sleep};

/// If nothing arrives for this long, the remaining recipients count as lost.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// The interval between checks for completion. It does not affect the results.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Timestamps in microseconds since the start; 0 means not yet.
#[derive(Debug, Default)]
struct Timestamps {
    due: AtomicU32,
    accepted: AtomicU32,
    delivered: AtomicU32,
}

/// Tracks all recipients sent through one instance of a system. Recipients are numbered from 0.
#[derive(Debug)]
pub struct RecipientCounters {
    start: Instant,
    marks: Box<[Timestamps]>,
    next: AtomicU32,
    delivered: AtomicU32,
    repeated: AtomicU32,
    unknown: AtomicU32,
    /// What was wrong with the first message that the target found faulty.
    fault: OnceLock<String>,
    left_queued: AtomicU32,
}

impl RecipientCounters {
    /// Creates counters for up to `capacity` recipients.
    #[must_use]
    pub fn new(capacity: u32) -> Self {
        Self {
            start: Instant::now(),
            marks: (0..capacity).map(|_| Timestamps::default()).collect(),
            next: AtomicU32::new(0),
            delivered: AtomicU32::new(0),
            repeated: AtomicU32::new(0),
            unknown: AtomicU32::new(0),
            fault: OnceLock::new(),
            left_queued: AtomicU32::new(0),
        }
    }

    /// Allocates recipient numbers for the next message; `None` if the capacity is exhausted.
    pub fn allocate(&self, count: u32) -> Option<Range<u32>> {
        let end =
            |start: u32| start.checked_add(count).filter(|end| *end as usize <= self.marks.len());
        let start = self.next.try_update(Ordering::Relaxed, Ordering::Relaxed, end).ok()?;
        Some(start..start + count)
    }

    /// How many recipient numbers have been allocated.
    #[must_use]
    pub fn allocated(&self) -> u32 {
        self.next.load(Ordering::Relaxed)
    }

    fn stamp(&self, at: Instant) -> u32 {
        u32::try_from(at.saturating_duration_since(self.start).as_micros())
            .unwrap_or(u32::MAX)
            .max(1)
    }

    /// Records that a message that was due at `due` was accepted at `now`.
    pub fn accepted(&self, to: Range<u32>, due: Instant, now: Instant) {
        let (due, now) = (self.stamp(due), self.stamp(now));
        for marks in &self.marks[to.start as usize..to.end as usize] {
            marks.due.store(due, Ordering::Relaxed);
            marks.accepted.store(now, Ordering::Relaxed);
        }
    }

    /// Records the delivery of a message to these recipients.
    pub fn delivered(&self, to: &[u32], now: Instant) {
        let (now, taken) = (self.stamp(now), self.allocated());
        for &number in to {
            if number >= taken {
                self.record_corrupted();
                continue;
            }
            let first = self.marks[number as usize].delivered.swap(now, Ordering::Relaxed) == 0;
            let count = if first { &self.delivered } else { &self.repeated };
            count.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Records a delivery that does not match anything that was sent.
    pub fn record_corrupted(&self) {
        self.unknown.fetch_add(1, Ordering::Relaxed);
    }

    /// Records a delivery that the target refused as faulty. It ends the run, because the server
    /// would only send it again.
    pub fn record_faulty(&self, why: String) {
        self.record_corrupted();
        self.fault.get_or_init(|| why);
    }

    /// Records that this many recipients are in the server's queue and will not be delivered.
    pub fn leave_queued(&self, count: u32) {
        self.left_queued.store(count, Ordering::Relaxed);
    }

    /// How many recipients have been delivered to so far.
    #[must_use]
    pub fn delivered_count(&self) -> u32 {
        self.delivered.load(Ordering::Relaxed)
    }

    /// Waits until all recipients allocated so far are delivered.
    ///
    /// # Errors
    ///
    /// Fails if a faulty message arrives, or nothing arrives for a minute.
    pub async fn wait_delivered(&self) -> Result<()> {
        let (mut last, mut at) = (0, Instant::now());
        loop {
            if let Some(why) = self.fault.get() {
                bail!("the target refused a message: {why}");
            }
            let (reached, wanted) = (self.delivered_count(), self.allocated());
            if reached >= wanted {
                return Ok(());
            }
            if reached != last {
                (last, at) = (reached, Instant::now());
            }
            ensure!(
                at.elapsed() < STALL_TIMEOUT,
                "{} of {wanted} recipients are lost",
                wanted - reached
            );
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Checks that everything was delivered exactly once and intact.
    ///
    /// # Errors
    ///
    /// Reports the numbers of lost, duplicated and corrupted deliveries.
    pub fn check_exactly_once(&self) -> Result<()> {
        let known = self.delivered_count() + self.left_queued.load(Ordering::Relaxed);
        let lost = self.allocated().saturating_sub(known);
        let [repeated, unknown] =
            [&self.repeated, &self.unknown].map(|count| count.load(Ordering::Relaxed));
        let good = lost + repeated + unknown == 0;
        ensure!(good, "lost {lost}, duplicated {repeated}, corrupted {unknown}: no result");
        Ok(())
    }

    /// The latencies of these recipients.
    #[must_use]
    pub fn times(&self, of: Range<u32>) -> Times {
        let marks = &self.marks[of.start as usize..of.end as usize];
        let mut times = Times::default();
        for marks in marks {
            let [due, accepted, delivered] = [&marks.due, &marks.accepted, &marks.delivered]
                .map(|mark| mark.load(Ordering::Relaxed));
            times.accept.push(accepted.saturating_sub(due));
            times.deliver.push(delivered.saturating_sub(accepted));
            times.total.push(delivered.saturating_sub(due));
            times.last_accepted = times.last_accepted.max(accepted);
            times.last_delivered = times.last_delivered.max(delivered);
        }
        times.accept.sort_unstable();
        times.deliver.sort_unstable();
        times.total.sort_unstable();
        times
    }

    /// Converts an instant to microseconds since the start, as used in [`Times`].
    #[must_use]
    pub fn micros_since_start(&self, at: Instant) -> u32 {
        self.stamp(at)
    }
}

/// Sorted latencies and final timestamps of a range of recipients, in microseconds.
#[derive(Clone, Debug, Default)]
pub struct Times {
    /// From each message's due time to its `250` reply.
    pub accept: Vec<u32>,
    /// From the `250` reply to delivery; 0 if the delivery came first.
    pub deliver: Vec<u32>,
    /// From each message's due time to its delivery.
    pub total: Vec<u32>,
    /// When the last message was accepted.
    pub last_accepted: u32,
    /// When the last message was delivered.
    pub last_delivered: u32,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn each_recipient_must_arrive_exactly_once() {
        let (tally, now) = (RecipientCounters::new(5), Instant::now());
        let to = tally.allocate(2).expect("the capacity suffices");
        assert_eq!(to, 0..2);
        tally.accepted(to, now, now);
        assert!(tally.check_exactly_once().is_err(), "nothing was delivered");
        tally.delivered(&[0, 1], now);
        tally.wait_delivered().await.expect("everything was delivered");
        tally.check_exactly_once().expect("everything was delivered exactly once");
        tally.delivered(&[1], now);
        let error =
            tally.check_exactly_once().expect_err("one recipient was delivered twice").to_string();
        assert_eq!(error, "lost 0, duplicated 1, corrupted 0: no result");
    }

    #[test]
    fn delivery_to_an_unknown_recipient_fails_the_run() {
        let tally = RecipientCounters::new(9);
        tally.delivered(&[7], Instant::now());
        assert!(tally.check_exactly_once().is_err());
    }

    #[test]
    fn allocation_is_limited_to_the_capacity() {
        let tally = RecipientCounters::new(5);
        assert!(tally.allocate(3).is_some());
        assert!(tally.allocate(3).is_none());
        assert_eq!(tally.allocated(), 3, "a failed allocation must not be counted");
    }

    #[test]
    fn latency_is_measured_from_the_due_time() {
        let tally = RecipientCounters::new(1);
        let at = |ms| tally.start + Duration::from_millis(ms);
        let to = tally.allocate(1).expect("the capacity suffices");
        tally.accepted(to.clone(), at(1), at(4));
        tally.delivered(&[0], at(8));
        let times = tally.times(to);
        assert_eq!((times.accept, times.deliver), (vec![3000], vec![4000]));
        assert_eq!(times.total, [7000]);
        assert_eq!((times.last_accepted, times.last_delivered), (4000, 8000));
    }
}
