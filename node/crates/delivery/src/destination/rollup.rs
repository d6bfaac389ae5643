//! Does a queue's mail stay in it? Where a domain's mail exchangers are those of a rollup, it goes on
//! in the queue of the rollup before any of it is sent: whose limits hold for all of it.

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

/// While nobody knows where a queue belongs and its sessions work, it is asked again after this time.
const AGAIN_AFTER: Duration = Duration::from_secs(10);

/// What is known.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Home {
    /// It stays, whatever its exchangers are.
    Here,
    /// It stays; other exchangers may be known after this time.
    HereUntil(Instant),
    Unknown,
    /// Somebody is finding out.
    Asked,
}

impl Destination {
    /// May messages be sent from here? If that is not known, it is found out first.
    pub(super) fn is_home(&mut self, ctx: &mut Context<Self>) -> bool {
        match self.home {
            Home::Here => true,
            Home::HereUntil(until) if monotonic() < until => true,
            // There is nothing to send.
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

    /// Moves all mail into the queue of a rollup, what waits for a later time included.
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
        self.move_all(sweep, format!("in the queue of {to}"), ctx);
    }
}
