//! Asks the node's [pacer](crate::content::pacing) before a queue opens a connection.

use std::time::Duration;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_base::clock::Instant;
use convoy_config::settings::{DeliveryType, Sign};

use super::Destination;
use super::pacer_request::{Pacing, Request};
use crate::content::pacing::{Choice, Need, Signing, TICK};

/// A queue's connections wait mostly for the network if a batch takes more than this many times as
/// long as its signing job.
const NETWORK_BOUND: u32 = 2;

impl Destination {
    /// Whether the queue may open a connection now. Otherwise it is pumped when that may change.
    pub(super) fn is_admitted(&mut self, ctx: &mut Context<Self>, now: Instant) -> bool {
        let has_session = self.sessions.working() + self.sessions.available() > 0;
        let need = if has_session { Need::Further } else { Need::First };
        let (choice, terms) = (self.paced_lane(), (need, self.settings.priority.level));
        self.awaits_signers = choice.as_ref().is_some_and(|it| it.backlog_latency.is_some());
        match &self.pacing {
            Pacing::Admitted(_) => return true,
            Pacing::Waiting(request) if self.still_fits(request, choice.as_ref(), terms) => {
                return false;
            }
            Pacing::Waiting(request) => _ = ctx.cancel_future(request.handle),
            Pacing::Idle => {}
        }
        self.pacing = Pacing::Idle;
        let Some(Choice { lane, backlog_latency, .. }) = choice else { return true };
        let waits_for_cpu =
            |latency: Duration| self.sessions.batch_time(now) <= latency * NETWORK_BOUND;
        if has_session && backlog_latency.is_some_and(waits_for_cpu) {
            self.ramp_hold = Some(now + TICK);
            return false;
        }
        let (ticket, mut admitted) = self.shared.content.pacer.request(lane.clone(), need, terms.1);
        if admitted.try_recv().is_ok() {
            self.pacing = Pacing::Admitted(ticket);
            return true;
        }
        let handle = ctx.spawn(admitted.into_actor(self).map(|_, this, ctx| {
            this.pacing = Pacing::Admitted(ticket);
            this.pump(ctx);
            // The queue may not need the connection any more.
            this.pacing.take_ticket();
        }));
        self.pacing = Pacing::Waiting(Request { handle, lane, terms });
        false
    }

    /// Whether a request should keep its position. It moves only to a much shorter line.
    fn still_fits(&self, request: &Request, choice: Option<&Choice>, terms: (Need, u8)) -> bool {
        let is_as_good = |choice: &Choice| {
            choice.lane == request.lane
                || 2 * choice.line_length >= self.shared.content.pacer.line_length(&request.lane)
        };
        request.terms == terms && choice.is_some_and(is_as_good)
    }

    fn paced_lane(&self) -> Option<Choice> {
        if self.settings.delivery_type != DeliveryType::Smtp || self.lanes.probes() > 0 {
            return None;
        }
        let signing = self.settings.signatures.iter().map(|settings| match settings.sign {
            Sign::Never => Signing::Never,
            Sign::WhenAsked => Signing::Sometimes,
            Sign::Always => Signing::Always,
        });
        let signing = signing.max().unwrap_or(Signing::Never);
        self.shared.content.pacer.choose(self.lanes.with_mail(), signing)
    }
}
