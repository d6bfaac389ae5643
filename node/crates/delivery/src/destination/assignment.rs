//! Hands a queue's ready batches to its sessions, as far as its rates of recipients and bytes
//! allow.

use std::net::IpAddr;

use convoy_base::clock::{Instant, monotonic};
use convoy_state::blocker::WaitFor;

use super::lanes::Lanes;
use super::pool::SessionPool;
use super::ramp_up::BACKLOG_BATCHES;
use super::reader::Reader;
use super::refusals::Refusals;
use crate::limits::LimitSpec;
use crate::messages::Batch;
use crate::queue_context::QueueContext;
use crate::queue_limits::SourceLimits;
use crate::shaping::MAX_RATE_WAIT;

/// Gives batches to idle sessions. With a backlog, busy sessions get batches too, so that they can
/// pipeline the next message.
pub(super) fn assign(
    queue: &QueueContext,
    (lanes, reader): (&mut Lanes, &Reader),
    sessions: &mut SessionPool,
    refusals: &mut Refusals,
) {
    drop_unsendable(queue, lanes);
    if lanes.ready() == 0 {
        return;
    }
    let mut offer = |lanes: &mut Lanes, sessions: &mut SessionPool, takers: Vec<_>| {
        let now = monotonic();
        for (number, source) in takers {
            let Some(mut batch) = lanes.pop() else { return };
            match charge(queue, &mut batch, source, || reader.has_due_mail(lanes), now) {
                Ok(()) => give(lanes, sessions, number, batch),
                // A session with a different source address may still be within its limits.
                Err(when) => {
                    refusals.add(WaitFor::Rate, Some(when));
                    lanes.put_back(batch);
                }
            }
        }
    };
    let idle = sessions.idle();
    offer(lanes, sessions, idle);
    let is_backlog = lanes.ready() >= BACKLOG_BATCHES.max(sessions.len());
    // Do not assign batches in advance under a rate limit. A batch is charged to the limit when it
    // is assigned, so it must be sent at that moment.
    if is_backlog && queue.limits.messages.is_empty() && !queue.limits.needs_sizes {
        let busy = sessions.prefetchable(queue.settings.max_msg_per_connection);
        offer(lanes, sessions, busy);
    }
}

/// Drops the ready batches that must not be sent as they are, if the next is one of them.
fn drop_unsendable(queue: &QueueContext, lanes: &mut Lanes) {
    // After a change of leader, a session would refuse them too, but only after each had cost a
    // connection, a signature and part of the rate.
    if lanes.peek().is_some_and(|batch| !queue.may_begin(batch)) {
        lanes.restart(|batch| queue.may_begin(batch));
    }
    // After adaptive shaping has cut the rate, one large batch could use up hours of it.
    let size = |batch: &Batch| batch.claim.recipients.len();
    if queue.settings.adaptive_shaping.is_some()
        && lanes.peek().map(size).is_some_and(|next| next > 1 && next > queue.batch_max())
    {
        let max = queue.batch_max();
        lanes.restart(|batch| size(batch) <= max);
    }
}

/// Charges a batch to the rate limits if they allow it now. Otherwise returns the time to try
/// again. `has_more` says whether further mail is due.
fn charge(
    queue: &QueueContext,
    batch: &mut Batch,
    source: Option<IpAddr>,
    has_more: impl Fn() -> bool,
    now: Instant,
) -> Result<(), Instant> {
    let QueueContext { shared, settings, limits, .. } = queue;
    let count = u32::try_from(batch.claim.recipients.len()).unwrap_or(u32::MAX);
    let of_sources = SourceLimits::new(settings, &queue.name);
    let of_sources = of_sources.shaped_by(&shared.shaping).for_probe(batch.is_probe);
    if limits.needs_sizes {
        let of_source = source.map(|source| of_sources.volumes(source)).unwrap_or_default();
        let bounds = limits.volumes.iter().cloned().chain(of_source).collect();
        batch.volumes.extend(shared.limits.charge(bounds, batch.size_bytes, now)?);
    }
    let of_source = source.map(|source| of_sources.messages(source)).unwrap_or_default();
    let spend = |bounds: &[LimitSpec]| match bounds.is_empty() || has_more() {
        true => shared.limits.spend_from_backlog(bounds, count, now),
        false => shared.limits.spend(bounds, count, now),
    };
    let spent = if of_source.is_empty() {
        spend(&limits.messages)
    } else {
        spend(&limits.messages.iter().cloned().chain(of_source).collect::<Vec<_>>())
    };
    if spent.is_err() {
        batch.volumes.clear();
    }
    let is_shaped = settings.adaptive_shaping.is_some();
    spent.map_err(|when| if is_shaped { when.min(now + MAX_RATE_WAIT) } else { when })
}

fn give(lanes: &mut Lanes, sessions: &mut SessionPool, number: u64, mut batch: Batch) {
    batch.admissions.clear();
    let (lane, recipients) = (batch.lane.clone(), batch.claim.recipients.len());
    let takes_turn = !batch.is_probe;
    if let Err(mut batch) = sessions.give(number, batch) {
        // The session is closing. Refund the batch's volume charges; it is charged again when
        // another session takes it.
        batch.volumes.clear();
        lanes.put_back(batch);
    } else if takes_turn {
        lanes.end_turn(&lane, recipients);
    }
}
