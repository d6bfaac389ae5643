//! MX rollup check: if a domain's MX hosts belong to a rollup, its mail is moved to the rollup's
//! queue before any is sent, so that the rollup's limits apply to all of it.

use std::sync::Arc;
use std::time::Duration;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_base::clock::{Instant, monotonic};
use convoy_dns::mx_cache::FRESH;
use convoy_dns::mx_route::RouteError;

use super::Destination;
use crate::bulk::scan::Sweep;
use crate::outcome::classify;
use crate::outcome::record::Path;

/// How soon a failed MX lookup is retried while the queue's sessions are working.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// Whether the queue's mail is known to stay in this queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    /// The mail stays, regardless of the domain's MX records.
    Here,
    /// The mail stays; the MX records must be checked again after this time.
    HereUntil(Instant),
    Unknown,
    /// An MX lookup is in progress.
    Asked,
}

impl Destination {
    /// Whether messages may be sent from this queue. If that is unknown, starts an MX lookup and
    /// returns false.
    pub(super) fn is_home(&mut self, ctx: &mut Context<Self>) -> bool {
        match self.home {
            Home::Here => true,
            Home::HereUntil(until) if monotonic() < until => true,
            // No lookup is needed while there is nothing to send.
            Home::HereUntil(_) | Home::Unknown if self.ready.is_empty() => true,
            Home::HereUntil(_) | Home::Unknown => {
                self.find_home(ctx);
                false
            }
            Home::Asked => false,
        }
    }

    fn find_home(&mut self, ctx: &mut Context<Self>) {
        self.home = Home::Asked;
        let (env, config) = (Arc::clone(&self.env), Arc::clone(&self.config));
        let queue = self.queue.clone();
        let finding =
            async move { env.exchangers.rollup(&config, &queue.domain, &queue.vmta).await };
        ctx.spawn(finding.into_actor(self).map(|found, this, ctx| {
            match found {
                Ok(Some(rollup)) => {
                    this.home = Home::Unknown;
                    this.join(rollup, ctx);
                }
                Ok(None) => this.home = Home::HereUntil(monotonic() + FRESH),
                Err(_) if this.slots.working() > 0 => {
                    this.home = Home::HereUntil(monotonic() + AGAIN_AFTER);
                }
                Err(text) => {
                    this.home = Home::Unknown;
                    let failure = classify::route(&RouteError::Temporary(text), &this.settings);
                    let path = Path { dlv_type: "smtp", ..Path::default() };
                    this.failed(failure, Box::new(path), ctx);
                }
            }
            this.pump(ctx);
        }));
    }

    /// Moves all mail, including messages that are not yet due, to the rollup's queue.
    fn join(&mut self, rollup: String, ctx: &mut Context<Self>) {
        let to = rollup.clone();
        let sweep = Sweep::joining(
            rollup,
            Arc::clone(&self.env),
            Arc::clone(&self.config),
            Arc::clone(&self.settings),
            self.queue.clone(),
        );
        self.slots.let_go(Duration::ZERO, monotonic());
        self.move_all(sweep, format!("to the queue of {to}"), ctx);
    }
}
