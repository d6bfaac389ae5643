//! Delivery's use of a node's share in the simulation. Rates go through delivery's own
//! [`SharedRate`], and retry when it tells them to.

use convoy_base::clock::Instant;
use convoy_outbound::limits::shared_rate::{Backlog, SharedRate};
use convoy_outbound::limits::{LimitKind, LimitSpec, Usage};

use super::{END_MS, Rng};
use crate::limits::lessee::Lessee;

/// A `demand` of at least this much for a rate never runs out.
const ENDLESS: u64 = 30;
/// How long a queued message occupies a connection.
pub(super) const MESSAGE_MS: u64 = 200;
/// How long a connection stays open without mail.
const IDLE_MS: u64 = 2_000;

pub(super) struct Connection {
    /// When the current message is finished.
    busy_until_ms: u64,
    ends_ms: u64,
    closing: bool,
}

/// One node's use of one limit.
#[derive(Default)]
pub(super) struct LimitUse {
    /// The number of connections to keep open, or the size of one burst of events.
    pub(super) demand: u64,
    /// The number of waiting messages, in simulations that count them.
    pub(super) queued: Option<u64>,
    pub(super) open: Vec<Connection>,
    pub(super) rate: Option<SharedRate>,
    pub(super) retry_at: Option<Instant>,
}

/// Opens as many connections as allowed, and closes those above the allowance.
pub(super) fn connect(
    lessee: &mut Lessee,
    bound: &LimitSpec,
    line: &mut LimitUse,
    now: Instant,
    now_ms: u64,
    rng: &mut Rng,
) {
    line.open.retain(|connection| connection.ends_ms > now_ms);
    loop {
        let used = line.open.len() as u64;
        let wanted = line.demand.max(used);
        let usage = Usage { used, wanted, wanted_until: None, busy_until: None };
        let share = lessee.share(bound, usage, now);
        lessee.set_idle(&bound.key, used.saturating_sub(line.demand), now);
        let beyond = used.saturating_sub(share.units) as usize;
        for connection in line.open.iter_mut().rev().take(beyond).filter(|c| !c.closing) {
            // The connection closes after its current message.
            connection.ends_ms = connection.ends_ms.min(now_ms + rng.below(4000));
            connection.closing = true;
        }
        let beyond = used.saturating_sub(share.held) as usize;
        for connection in line.open.iter_mut().rev().take(beyond) {
            connection.ends_ms = connection.ends_ms.min(now_ms + rng.below(END_MS));
        }
        if used >= share.units || used >= line.demand {
            return;
        }
        let ends_ms = now_ms + 100 + rng.below(8000);
        line.open.push(Connection { busy_until_ms: ends_ms, ends_ms, closing: false });
    }
}

/// Sends the queued messages under a connection limit.
pub(super) fn transfer(
    lessee: &mut Lessee,
    bound: &LimitSpec,
    line: &mut LimitUse,
    now: Instant,
    now_ms: u64,
) {
    let before = line.queued.unwrap_or(0);
    line.open.retain(|connection| connection.ends_ms > now_ms);
    let mut report = |used: u64, queued: u64| {
        let wanted = (used + queued).min(bound.units);
        lessee.share(bound, Usage { used, wanted, wanted_until: None, busy_until: None }, now).units
    };
    let units = report(line.open.len() as u64, before);
    for connection in line.open.iter_mut().skip(units as usize) {
        (connection.ends_ms, connection.closing) = (connection.busy_until_ms, true);
    }
    let is_idle = |c: &Connection| !c.closing && c.busy_until_ms <= now_ms;
    let count_idle = |open: &[Connection]| open.iter().filter(|c| is_idle(c)).count() as u64;
    while (line.open.len() as u64) < units && count_idle(&line.open) < before {
        line.open.push(Connection { busy_until_ms: now_ms, ends_ms: now_ms, closing: false });
    }
    let mut queued = before;
    for connection in line.open.iter_mut().filter(|c| is_idle(c)).take(before as usize) {
        connection.busy_until_ms = now_ms + MESSAGE_MS;
        connection.ends_ms = connection.busy_until_ms + IDLE_MS;
        queued -= 1;
    }
    report(line.open.len() as u64, queued);
    lessee.set_idle(&bound.key, count_idle(&line.open), now);
    line.queued = Some(queued);
}

/// Sends as many messages as the rate allows, and returns their number.
pub(super) fn send(
    lessee: &mut Lessee,
    bound: &LimitSpec,
    line: &mut LimitUse,
    now: Instant,
) -> u64 {
    let LimitKind::Events { step, .. } = bound.measure else { return 0 };
    let share = &mut |bound: &LimitSpec, usage| lessee.share(bound, usage, now);
    let rate = line.rate.get_or_insert_with(|| SharedRate::new(bound, now));
    rate.follow_share(now, share);
    let is_endless = line.queued.is_none() && line.demand >= ENDLESS;
    let waiting = line.queued.as_mut().unwrap_or(&mut line.demand);
    let mut sent = 0;
    while *waiting > 0 && line.retry_at.is_none_or(|at| at <= now) {
        line.retry_at = rate.ready(bound, now, share).err();
        if line.retry_at.is_none() {
            let events = step.min(*waiting);
            *waiting -= if is_endless { 0 } else { events };
            let backlog = if *waiting > 0 { Backlog::Remains } else { Backlog::Empty };
            rate.charge(u32::try_from(events).unwrap(), backlog, now, share);
            sent += events;
        }
    }
    sent
}
