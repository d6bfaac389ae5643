//! Shortens the wait of recipients that the server may accept soon: those that were greylisted or
//! deferred for an unknown cause, and those that were throttled while adaptive shaping sets the pace.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_message::Class;

use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::{Deferral, Verdict};
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;

/// Sets the early retry of each verdict that has one, and learns the server's greylisting delay. In
/// back-off mode, only `backoff-retry-after` applies.
pub(super) fn apply(
    session: &SessionContext,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    verdicts: &mut [(usize, Verdict)],
) {
    let shared = &session.shared;
    let server = || path.destination_ip.parse::<IpAddr>().ok();
    let is_backoff = || shared.backoff.is_backoff(&session.queue, &session.settings);
    let greylists = &shared.schedule.greylists;
    let mail = |server, kind| ((server, kind), &session.queue, loaded.stored.locator.group);
    for (i, verdict) in verdicts {
        match (verdict.outcome.class, verdict.probed_as(&session.settings)) {
            // A server refuses an unknown user only after the greylisting.
            (Class::Delivered | Class::Bounced, _) if !verdict.outcome.reply.is_empty() => {
                if let Some((kind, age)) = last_deferral(session, loaded, *i)
                    && let Some(server) = server()
                {
                    greylists.accepted(mail(server, kind), age);
                }
            }
            (Class::Deferred, _) if is_backoff() => {}
            (_, Some(kind)) => {
                let steps = &session.settings.retry_after_greylisting;
                let age = last_deferral(session, loaded, *i).map(|it| it.1).unwrap_or_default();
                let refused = |it| greylists.refused(mail(it, kind), age, steps, monotonic());
                verdict.early_retry = server().and_then(refused);
            }
            (Class::Deferred, None)
                if verdict.throttle.is_some()
                    && shared.shaping.interval(&session.settings).is_some() =>
            {
                let waits = &session.settings.retry_after_throttling;
                verdict.early_retry = waits.get(loaded.waiting[*i].attempts as usize).copied();
            }
            _ => {}
        }
    }
}

/// The kind of a recipient's last deferral if it is probed, and the time since its first attempt.
fn last_deferral(
    session: &SessionContext,
    loaded: &LoadedBatch,
    i: usize,
) -> Option<(Deferral, Duration)> {
    let waiting = &loaded.waiting[i];
    let (last, first_attempt_at) = waiting.last.as_ref().zip(waiting.first_attempt_at)?;
    let verdict = Verdict::recalled(&session.config, last.clone(), &loaded.echoes(i..i + 1));
    Some((verdict.probed_as(&session.settings)?, Timestamp::now().since(first_attempt_at)))
}
