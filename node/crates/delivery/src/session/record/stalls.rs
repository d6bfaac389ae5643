//! Reports an attempt that has failed only after a long wait, so that `schedule::stalls` can
//! recognise a server that hangs.

use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_message::{Class, Status};

use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::schedule::stalls::Stall;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;

/// A failure after this time counts like a timeout. A hung server may give up before we do.
const SLOW_FAILURE: Duration = Duration::from_secs(30);

/// Whether an attempt that began at `began` and has just failed was slow enough to be a stall.
pub(crate) fn is_slow(session: &SessionContext, began: Instant) -> bool {
    let limit = SLOW_FAILURE.min(session.settings.smtp_data_termination_timeout);
    monotonic().saturating_duration_since(began) >= limit
}

/// Counts a stall since `began`, which `why` describes, against the domain of the first recipient.
pub(crate) fn note(
    session: &SessionContext,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    began: Instant,
    why: &str,
) {
    let reason = format!("message expired behind other mail that stalled: {why}");
    let stall = Stall {
        at: monotonic(),
        lasted: monotonic().saturating_duration_since(began),
        domain: loaded.address(0).domain_key(),
        message: loaded.stored.envelope.id,
        outcome: classify::local_outcome(Class::Deferred, Status(4, 4, 2), reason),
        path: Box::new(path.clone()),
    };
    session.memory(|it| it.stalls.record(stall));
}
