//! Shortens the wait of recipients that the server will accept soon: those that were greylisted, and
//! those that were throttled while adaptive shaping sets the pace.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::model::reply_table::Cause;
use convoy_message::Class;

use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::Verdict;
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
    for (i, verdict) in verdicts {
        let age = || greylisted_for(session, loaded, *i);
        match verdict.outcome.class {
            Class::Delivered => {
                if let Some((age, server)) = age().and_then(|age| Some((age, server()?))) {
                    shared.schedule.greylists.accepted(server, age);
                }
            }
            Class::Deferred if is_backoff() => {}
            Class::Deferred if verdict.reading.cause == Cause::Greylisting => {
                let steps = &session.settings.retry_after_greylisting;
                let (greylists, age) = (&shared.schedule.greylists, age().unwrap_or_default());
                verdict.early_retry =
                    server().and_then(|it| greylists.refused(it, age, steps, monotonic()));
            }
            Class::Deferred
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

/// The time since a recipient's first attempt, if its last one was greylisted.
fn greylisted_for(session: &SessionContext, loaded: &LoadedBatch, i: usize) -> Option<Duration> {
    let waiting = &loaded.waiting[i];
    let (last, first_attempt_at) = waiting.last.as_ref().zip(waiting.first_attempt_at)?;
    let cause = session.config.read_reply(&last.reply, &loaded.echoes(i..i + 1)).cause;
    (cause == Cause::Greylisting).then(|| Timestamp::now().since(first_attempt_at))
}
