//! Hands a queue's ready batches to its sessions, as far as its rates of recipients and bytes
//! allow.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::settings::DeliveryType;
use convoy_state::blocker::WaitFor;

use super::lanes::Lanes;
use super::pool::{SLOW_BATCH, SessionPool};
use super::ramp_up::BACKLOG_BATCHES;
use super::reader::Reader;
use super::refusals::Refusals;
use crate::limits::LimitSpec;
use crate::messages::Batch;
use crate::queue_context::QueueContext;

/// Gives batches to idle sessions. With a backlog, busy sessions get batches too, so that they can
/// pipeline the next message. That does not happen while `is_narrowed`, because the limits of
/// sender and recipient domains are charged earlier.
pub(super) fn assign(
    queue: &QueueContext,
    (lanes, reader): (&mut Lanes, &Reader),
    sessions: &mut SessionPool,
    is_narrowed: bool,
    refusals: &mut Refusals,
) {
    drop_unsendable(queue, lanes);
    if lanes.ready() == 0 {
        return;
    }
    for (number, source) in sessions.idle() {
        let Some(mut batch) = lanes.pop() else { return };
        match queue.charge(&mut batch, source, || reader.has_due_mail(lanes)) {
            Ok(()) => give(lanes, sessions, number, batch),
            // A session with a different source address may still be within its limits.
            Err(when) => {
                refusals.add(WaitFor::Rate, Some(when));
                lanes.put_back(batch);
            }
        }
    }
    let is_backlog = lanes.ready() >= BACKLOG_BATCHES.max(sessions.len());
    let is_limited = is_narrowed || refusals.first == Some(WaitFor::Rate);
    if !is_backlog || is_limited || !queue.settings.pipeline_messages {
        return;
    }
    let (busy, batch_time) = (sessions.len(), sessions.batch_time(monotonic()));
    for (number, source) in sessions.prefetchable(queue.settings.max_msg_per_connection) {
        if may_work_ahead(queue, source, busy, batch_time) {
            let Some(batch) = lanes.pop() else { return };
            give(lanes, sessions, number, Batch { is_charged: false, ..batch });
        }
    }
}

/// Whether one of so many `sessions` may hold batches in advance. If a rate binds, they would wait
/// for it there, and urgent mail behind them. Only SMTP sessions charge batches themselves.
fn may_work_ahead(
    queue: &QueueContext,
    source: Option<IpAddr>,
    sessions: usize,
    batch_time: Duration,
) -> bool {
    let limits = &queue.limits;
    if queue.settings.delivery_type != DeliveryType::Smtp {
        return limits.messages.is_empty() && !limits.needs_sizes && batch_time <= SLOW_BATCH;
    }
    let of_source = source.map(|it| queue.source_limits().messages(it)).unwrap_or_default();
    let round = |rate: &LimitSpec| rate.period.mul_f64(sessions as f64 / rate.units as f64);
    limits.messages.iter().chain(&of_source).all(|rate| round(rate) <= batch_time.max(SLOW_BATCH))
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
