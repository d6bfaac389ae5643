//! The rates of one sender, and the decision whether they are unusual. Times are milliseconds.
//!
//! A burst keeps the usual rate that applied when it began. Its own mail would otherwise raise the
//! average within minutes on a young cluster, and the burst would seem to be over.
//!
//! On a new cluster, the start of every sender's ordinary mail is stored as a burst. Such a burst
//! is judged when it is read, so replicas of all versions store the same rows.

use std::collections::BTreeMap;

use convoy_proto::senders::{Burst, Sender, SenderStep, StoredSender};

const MINUTE_MS: u64 = 60_000;
const HOUR_MS: u64 = 60 * MINUTE_MS;
const DAY_MS: u64 = 24 * HOUR_MS;

/// The least time from which a usual rate is computed.
const MIN_USUAL_MS: u64 = 30_000;
/// A burst has at least this many recipients in a minute, this multiple of the usual rate, and more
/// than this multiple of the busiest minute of the earlier days. A weekly newsletter is thus usual.
const MIN_BURST_PER_MINUTE: u64 = 50;
const TIMES_USUAL: u64 = 10;
const TIMES_PEAK: u64 = 2;
/// A burst ends after this time at a lower rate, and becomes the sender's usual mail after a day.
const BURST_GAP_MS: u64 = 15 * MINUTE_MS;
const MAX_BURST_MS: u64 = DAY_MS;
/// Until counting has run for this long, a low average does not show that a sender is quiet.
const LEARNING_MS: u64 = DAY_MS;
/// A burst in that time is listed without a past, as unconfirmed, if it has reached this rate.
const MIN_UNCONFIRMED_PER_MINUTE: u64 = 200;

/// A sliding window. Its last step has not ended yet.
struct Window {
    step_ms: u64,
    steps: u64,
}

const MINUTE: Window = Window { step_ms: MINUTE_MS / 12, steps: 12 };
const HOUR: Window = Window { step_ms: HOUR_MS / 12, steps: 12 };
const WEEK: Window = Window { step_ms: DAY_MS, steps: 8 };

impl Window {
    const fn first_step(&self, now: u64) -> u64 {
        (now / self.step_ms).saturating_sub(self.steps - 1)
    }

    fn add(&self, steps: &mut Vec<SenderStep>, at: u64, counts: &SenderStep, now: u64) {
        let number = at / self.step_ms;
        match steps.iter_mut().find(|step| step.number == number) {
            Some(step) => add_counts(step, counts),
            None => steps.push(SenderStep { number, ..*counts }),
        }
        let kept = self.first_step(now)..=now / self.step_ms;
        steps.retain(|step| kept.contains(&step.number));
    }

    fn sum(&self, steps: &[SenderStep], now: u64) -> SenderStep {
        let mut sum = SenderStep::default();
        let current = steps.iter().filter(|step| step.number >= self.first_step(now));
        current.for_each(|step| add_counts(&mut sum, step));
        sum
    }
}

pub(super) const fn day_of(time: u64) -> u64 {
    time / DAY_MS
}

/// The start of the shortest step that contains `time`.
pub(super) const fn step_start(time: u64) -> u64 {
    time - time % MINUTE.step_ms
}

pub(super) const fn add_counts(sum: &mut SenderStep, more: &SenderStep) {
    sum.accepted += more.accepted;
    sum.bounced += more.bounced;
    sum.complaints += more.complaints;
}

/// Adds counts by their times. Counting has begun at `began`.
pub(super) fn add(row: &mut StoredSender, new: BTreeMap<u64, SenderStep>, began: u64, now: u64) {
    for (at, counts) in new {
        MINUTE.add(&mut row.minute, at, &counts, now);
        HOUR.add(&mut row.hour, at, &counts, now);
        WEEK.add(&mut row.week, at, &counts, now);
    }
    let last_minute = MINUTE.sum(&row.minute, now).accepted;
    if let Some(today) = row.week.iter_mut().find(|step| step.number == day_of(now)) {
        today.peak = today.peak.max(last_minute);
    }
    row.burst = match current_burst(row, now) {
        Some(burst) if exceeds(last_minute, burst.usual_per_hour) => {
            Some(Burst { last_ms: now, ..burst })
        }
        Some(burst) => Some(burst),
        None => new_burst(row, last_minute, began, now),
    };
}

const fn exceeds(last_minute: u64, usual_per_hour: u64) -> bool {
    last_minute >= MIN_BURST_PER_MINUTE && last_minute * 60 >= TIMES_USUAL * usual_per_hour
}

fn new_burst(row: &StoredSender, last_minute: u64, began: u64, now: u64) -> Option<Burst> {
    let usual_per_hour = average(row, began, now)?;
    let earlier = row.week.iter().filter(|step| step.number < day_of(now));
    let peak = earlier.map(|step| step.peak).max().unwrap_or(0);
    let is_unusual = exceeds(last_minute, usual_per_hour) && last_minute > TIMES_PEAK * peak;
    is_unusual.then_some(Burst { since_ms: now, last_ms: now, usual_per_hour })
}

fn current_burst(row: &StoredSender, now: u64) -> Option<Burst> {
    row.burst.filter(|it| now < it.last_ms + BURST_GAP_MS && now < it.since_ms + MAX_BURST_MS)
}

/// The start of the period of the averages.
pub(super) fn usual_since(began: u64, now: u64) -> u64 {
    began.max(WEEK.first_step(now) * DAY_MS)
}

/// The recipients per hour before the last minute.
fn average(row: &StoredSender, began: u64, now: u64) -> Option<u64> {
    let period = (MINUTE.first_step(now) * MINUTE.step_ms).checked_sub(usual_since(began, now))?;
    let last_minute = MINUTE.sum(&row.minute, now).accepted;
    let earlier = WEEK.sum(&row.week, now).accepted.saturating_sub(last_minute);
    (period >= MIN_USUAL_MS).then(|| earlier.saturating_mul(HOUR_MS) / period)
}

/// The recipients per hour with which the sender began the last hour: those of the busiest of its
/// first steps. The other ones must have some mail too, so that neither a few test messages nor
/// a step that the sender has only partly filled set the rate.
fn initial_rate(row: &StoredSender, now: u64) -> Option<u64> {
    let ended = HOUR.first_step(now)..now / HOUR.step_ms;
    let mut steps: Vec<_> = row.hour.iter().filter(|step| ended.contains(&step.number)).collect();
    steps.sort_by_key(|step| step.number);
    let (mut sum, mut busiest) = (0_u64, 0_u64);
    for step in steps {
        sum += step.accepted;
        busiest = step.accepted.max(busiest);
        if sum - busiest >= MIN_BURST_PER_MINUTE {
            return Some(busiest * HOUR.steps);
        }
    }
    None
}

/// The burst to list, and whether it is confirmed by a past to compare it with.
fn listed_burst(row: &StoredSender, began: u64, now: u64) -> Option<(Burst, bool)> {
    let burst = current_burst(row, now)?;
    if burst.since_ms >= began + LEARNING_MS {
        return Some((burst, true));
    }
    let last_minute = MINUTE.sum(&row.minute, now).accepted;
    if let Some(usual_per_hour) = initial_rate(row, now).filter(|it| exceeds(last_minute, *it)) {
        return Some((Burst { usual_per_hour, ..burst }, true));
    }
    row.week.iter().any(|day| day.peak >= MIN_UNCONFIRMED_PER_MINUTE).then_some((burst, false))
}

/// How much the row matters, or `None` if it has no recent mail.
pub(super) fn weight(row: &StoredSender, now: u64) -> Option<(bool, u64)> {
    let week = WEEK.sum(&row.week, now);
    (week != SenderStep::default()).then(|| (current_burst(row, now).is_some(), week.accepted))
}

/// The sender's figures, unless nothing has happened in the last hour.
pub(super) fn listed(row: StoredSender, began: u64, now: u64) -> Option<Sender> {
    let hour = Some(HOUR.sum(&row.hour, now)).filter(|sum| *sum != SenderStep::default())?;
    let (burst, is_confirmed) = listed_burst(&row, began, now).unzip();
    Some(Sender {
        last_minute: MINUTE.sum(&row.minute, now).accepted,
        usual_per_hour: burst.map(|it| it.usual_per_hour).or_else(|| average(&row, began, now)),
        unusual_since_ms: burst.map_or(0, |it| it.since_ms),
        is_unconfirmed: is_confirmed == Some(false),
        last_hour: hour.accepted,
        bounced: Some(hour.bounced),
        complaints: hour.complaints,
        tenant: row.tenant,
        ..Sender::default()
    })
}
