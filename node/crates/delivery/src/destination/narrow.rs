//! Applies the *narrow* limits of adaptive shaping: those for a single sender domain or recipient
//! domain, as opposed to a whole source address.
//!
//! A throttled domain must not delay the other mail in its queue, so these limits are checked
//! before all others. While the provider has one, every message that is read is checked (`screen`).
//! Throttled mail waits in memory, or is postponed in the store, until its limit admits it. Until
//! then it takes no connection, no part of the queue's rates and no turn from other mail.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_message::ScheduleState;
use convoy_message::sender_domains::SenderDomains;
use convoy_state::lane::Lane;
use convoy_state::model::{AttemptReport, Excerpt, OpenRecipient};

use super::lanes::Lanes;
use super::throttled::{Rates, ThrottledMail};
use crate::bulk::postpone::{self, Change, Rescheduled};
use crate::bulk::scan::reroute_report;
use crate::limits::shared_rate::Backlog;
use crate::messages::Batch;
use crate::outcome::retry;
use crate::queue_context::QueueContext;
use crate::queue_limits::narrow::{NarrowLimits, ShapedRate, Subject};
use crate::shaping::MAX_RATE_WAIT;

/// The outcome of screening the pages of one read.
#[derive(Default)]
pub(super) struct Sorted {
    pub(super) ready: Vec<Batch>,
    pub(super) rescheduled: Vec<Rescheduled>,
}

impl Sorted {
    /// Decides whether the due recipients of a batch are ready, wait for `limits`, or leave.
    pub(super) fn add(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        limits: &NarrowLimits,
        mut batch: Batch,
        (mut stored, senders): (Excerpt, SenderDomains),
    ) {
        let now = Timestamp::now();
        // Back-off mode must not expose other addresses to a sender that the provider throttles.
        let is_throttled = limits.throttles(&senders);
        let targets = if is_throttled { &queue.permanent_targets } else { &queue.reroute_targets };
        if !targets.is_empty() {
            let report =
                reroute_report(&queue.config, &queue.name, targets, &stored, &stored.waiting);
            let change = Change::Report(Box::new(report));
            return self.rescheduled.push(Rescheduled { batch, change });
        }
        // A session reschedules mail that is outside its schedule, which needs no limit.
        if stored.envelope.schedule.as_ref().is_some_and(|it| it.turn(now) != ScheduleState::Now) {
            return self.ready.push(batch);
        }
        let mut by_subjects = BTreeMap::<_, Vec<_>>::new();
        for one in std::mem::take(&mut stored.waiting) {
            let domain = stored.recipient(one.recipient).address.domain_key();
            by_subjects.entry(limits.subjects(&senders, &domain)).or_default().push(one);
        }
        for (mut others, recipients) in by_subjects {
            let Some(slowest) = others.pop() else { continue };
            let part = batch.split_off(&numbers(&recipients));
            let (limit, mail) = ((&slowest, limits.rate(&slowest)), (&stored, &recipients[..]));
            self.rescheduled.extend(throttle(queue, lanes.throttled(), part, mail, limit, &others));
        }
        if !batch.claim.recipients.is_empty() {
            self.ready.push(batch);
        }
    }
}

/// Lets as many recipients of a batch wait in memory as fit, and returns the others.
fn throttle(
    queue: &QueueContext,
    throttled: &mut ThrottledMail,
    mut batch: Batch,
    (stored, recipients): (&Excerpt, &[OpenRecipient]),
    (subject, rate): (&Subject, ShapedRate),
    others: &[Subject],
) -> Option<Rescheduled> {
    let now = monotonic();
    let mut overflow: Vec<(&OpenRecipient, Duration)> = Vec::new();
    for part in recipients.chunks(rate.batch_max()) {
        // Postponing would erase the record of an attempt with an unknown result.
        let delay = match part.iter().any(|one| one.unknown.is_some()) {
            true => None,
            false => throttled.delay_for((subject, rate), &batch.lane, part.len(), now),
        };
        let Some(delay) = delay else {
            throttled.push(batch.split_off(&numbers(part)), subject.clone(), others.to_vec());
            continue;
        };
        // The rest of a long backlog is spread out, so that it never comes due all at once.
        let delay = delay.min(rate.max_delay().mul_f64(rand::random_range(0.5..1.0)));
        overflow.extend(part.iter().map(|one| (one, delay)));
    }
    if overflow.is_empty() {
        return None;
    }
    let (now, end) = (Timestamp::now(), retry::expires_at(&queue.settings, &stored.envelope));
    let subject = subject.to_string();
    let change = if end <= now {
        let mut stored = Box::new(stored.clone());
        stored.waiting = overflow.into_iter().map(|(one, _)| one.clone()).collect();
        Change::Expiry { stored, subject }
    } else {
        let result =
            |(one, delay): (_, Duration)| postpone::result(one, &subject, now + delay, end);
        let results = overflow.into_iter().map(result).collect();
        Change::Report(Box::new(AttemptReport::of(stored.locator, results)))
    };
    Some(Rescheduled { batch, change })
}

/// Moves the waiting batches that their limits allow into their lanes. Returns whether there were
/// any.
pub(super) fn admit(queue: &QueueContext, lanes: &mut Lanes, limits: &NarrowLimits) -> bool {
    let now = monotonic();
    let mut rates = ClusterRates { queue, limits, now, has_unsendable: false };
    let admitted = lanes.throttled().admit(&mut rates, now);
    let has_admitted = !admitted.is_empty();
    admitted.into_iter().for_each(|(batch, ahead)| lanes.insert_admitted(batch, ahead));
    if rates.has_unsendable {
        lanes.restart(|batch| queue.may_begin(batch));
    }
    has_admitted
}

fn numbers(recipients: &[OpenRecipient]) -> Vec<u16> {
    recipients.iter().map(|one| one.recipient).collect()
}

/// The narrow limits, as this node shares them with the others.
struct ClusterRates<'a> {
    queue: &'a QueueContext,
    limits: &'a NarrowLimits,
    now: Instant,
    /// Whether a batch was refused because this node may not send for its partition.
    has_unsendable: bool,
}

impl Rates for ClusterRates<'_> {
    fn rate(&self, subject: &Subject) -> ShapedRate {
        self.limits.rate(subject)
    }

    fn weight(&self, lane: &Lane) -> u32 {
        lane.weight(&self.queue.shared.store.metadata.borrow().directory)
    }

    fn spend(
        &mut self,
        subject: &Subject,
        batch: &Batch,
        recipients: usize,
        backlog: Backlog,
    ) -> Result<(), Instant> {
        let latest = self.now + MAX_RATE_WAIT;
        if !self.queue.may_begin(batch) {
            self.has_unsendable = true;
            return Err(latest);
        }
        let (limits, bound) = (&self.queue.shared.limits, self.limits.limit(subject));
        let count = u32::try_from(recipients).unwrap_or(u32::MAX);
        let spent = match backlog {
            Backlog::Remains => limits.spend_from_backlog(bound.as_slice(), count, self.now),
            Backlog::Empty => limits.spend(bound.as_slice(), count, self.now),
        };
        spent.map_err(|when| when.min(latest))
    }
}
