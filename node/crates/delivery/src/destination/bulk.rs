//! Bulk operations on a whole queue: bouncing its messages or moving them to other queues.

use std::sync::Arc;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_base::clock::{Timestamp, monotonic};
use convoy_message::{Class, Outcome};
use convoy_state::activity::EventKind;
use convoy_state::dependencies::{Target, Trouble};
use futures_util::FutureExt as _;

use super::{Destination, PAUSE, Reachability};
use crate::bulk::no_source_ip::NoSourceScan;
use crate::bulk::other_family::has_others;
use crate::bulk::scan::{SecondOpinion, Sweep, SweepResult};
use crate::bulk::unreachable_delay_dsn::DelayNotifier;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify::QueueFailure;
use crate::route::plan;
use crate::schedule::stalls::Reach;

impl Destination {
    /// After a queue failure, bounces the affected and the expired messages, and sends delay DSNs
    /// for the rest.
    pub(super) fn sweep(
        &mut self,
        failure: &QueueFailure,
        path: Box<DeliveryPath>,
        ctx: &mut Context<Self>,
    ) {
        self.lanes.restart(|_| false);
        self.sweeping = true;
        let second_opinion = self.second_opinion(failure.outcome(), &path);
        let has_no_source = matches!(failure, QueueFailure::NoSource(_)) && !path.lacks_family;
        let awaits_address = has_no_source && !path.is_unconfirmed;
        let moves = path.lacks_family && has_others(&self.config, &self.queue.vmta);
        if moves {
            self.shared.schedule.memory(&self.queue, |it| it.lack_source(failure.outcome(), true));
        }
        let (bounces_all, is_ordered) = (failure.bounces_all(), failure.is_from_pattern());
        let sweep = Sweep::after_failure(
            failure,
            Arc::clone(&self.shared.store),
            Arc::clone(&self.config),
            Arc::clone(&self.settings),
            self.queue.clone(),
            path,
        );
        let sweep = sweep.asking(second_opinion);
        let mut no_source_scan = (has_no_source || moves)
            .then(|| NoSourceScan::new(&self.shared, &self.queue, failure.outcome().clone()));
        let delay_notifier = DelayNotifier {
            store: Arc::clone(&self.shared.store),
            schedule: Arc::clone(&self.shared.schedule),
            config: Arc::clone(&self.config),
            settings: Arc::clone(&self.settings),
            queue: self.queue.clone(),
            outcome: failure.while_waiting(),
            wait: self.reachability.until().unwrap_or_default().since(Timestamp::now()),
        };
        let groups = self.lanes.groups();
        let decides = matches!(failure, QueueFailure::Bounce { .. } | QueueFailure::BounceQueue(_));
        let is_due = decides || self.sweep_hold.is_none_or(|hold| hold <= monotonic());
        let is_due = is_due && !(awaits_address && self.floats());
        let running = async move {
            // Mail that another virtual MTA can send must not expire here.
            if let Some(scan) = no_source_scan.take_if(|_| moves) {
                scan.run().await;
            }
            let swept =
                if is_due { sweep.run(groups.clone()).await } else { SweepResult::default() };
            if !bounces_all {
                delay_notifier.run(groups).await;
            }
            if let Some(no_source_scan) = no_source_scan {
                no_source_scan.run().await;
            }
            swept
        };
        ctx.spawn(running.into_actor(self).map(move |swept, this, ctx| {
            this.sweeping = false;
            this.sweep_hold = this.sweep_hold.max(Some(monotonic() + swept.pause));
            if bounces_all && (swept.done > 0 || is_ordered) {
                // All waiting mail has bounced, so do not leave the queue deferred: each new
                // message gets its own attempt.
                this.reachability = Reachability::Probing;
                this.failures = 0;
            }
            this.pump(ctx);
        }));
    }

    /// After a stall, bounces the expired messages within its [`Reach`]. The queue is not
    /// deferred, because the server may still take other mail.
    pub(super) fn sweep_if_stalled(&mut self, ctx: &mut Context<Self>) {
        if !self.may_work() || self.sweep_hold.is_some_and(|hold| hold > monotonic()) {
            return;
        }
        let Some((stall, reach)) = self.shared.schedule.memory(&self.queue, |it| it.stalls.take())
        else {
            return;
        };
        let (domains, since) = match reach {
            Reach::Queue => (None, Timestamp(0)),
            Reach::Domains(domains) => (Some(domains), Timestamp(0)),
            Reach::Waiting => {
                let ago = monotonic().saturating_duration_since(stall.at) + stall.lasted;
                (Some([stall.domain].into()), Timestamp::now() - ago)
            }
        };
        self.lanes.restart(|_| false);
        self.sweeping = true;
        let second_opinion = self.second_opinion(&stall.outcome, &stall.path);
        let sweep = Sweep::after_failure(
            &QueueFailure::Retry(stall.outcome),
            Arc::clone(&self.shared.store),
            Arc::clone(&self.config),
            Arc::clone(&self.settings),
            self.queue.clone(),
            stall.path,
        );
        let sweep = sweep.asking(second_opinion).within(domains, since);
        let running = sweep.run(self.lanes.groups()).into_actor(self);
        ctx.spawn(running.map(|swept, this, ctx| {
            this.sweeping = false;
            this.sweep_hold = this.sweep_hold.max(Some(monotonic() + swept.pause));
            this.pump(ctx);
        }));
    }

    /// Whether the queue has a source address that can move to a node that reaches its hosts.
    fn floats(&self) -> bool {
        let sources = plan::sources(&self.config, &self.queue.vmta).unwrap_or_default();
        sources.iter().any(|source| self.shared.routing.egress.fails_over(source.address))
    }

    /// Finds out whether a failure may be that of one node, unless a second node has had it.
    fn second_opinion(&self, outcome: &Outcome, path: &DeliveryPath) -> Option<SecondOpinion> {
        let (routing, queue) = (Arc::clone(&self.shared.routing), self.queue.clone());
        let sources = plan::sources(&self.config, &queue.vmta).unwrap_or_default();
        // Only the leader connects to a proxy, so another node can try only by taking over.
        if outcome.reply.is_empty()
            && outcome.class == Class::Deferred
            && routing.has_peers()
            && sources.iter().any(|source| source.way.is_some())
        {
            let dependencies = Arc::clone(routing.dependencies.get()?);
            let trouble = Trouble::with(Target::Queue(queue));
            return Some(
                async move { dependencies.compare(trouble).await.is_some() }.boxed().shared(),
            );
        }
        let host = path.destination_ip.parse().ok();
        let asking = async move { !routing.confirms_alone(&queue.domain, host).await };
        path.is_unconfirmed.then(|| asking.boxed().shared())
    }

    /// Moves all mail, including messages that are not yet due, to the reroute targets.
    pub(super) fn reroute(&mut self, ctx: &mut Context<Self>) {
        if !std::mem::take(&mut self.must_move) && self.lanes.ready() == 0 {
            return;
        }
        let sweep = Sweep::rerouting(
            self.reroute_targets.clone(),
            Arc::clone(&self.shared.store),
            Arc::clone(&self.config),
            Arc::clone(&self.settings),
            self.queue.clone(),
        );
        self.move_all(sweep, format!("to virtual MTA {}", self.reroute_targets.join(", ")), ctx);
    }

    /// Runs a sweep that moves mail. `how` describes the target in the queue event that operators
    /// see.
    pub(super) fn move_all(&mut self, sweep: Sweep, how: String, ctx: &mut Context<Self>) {
        self.lanes.restart(|_| false);
        self.shared.schedule.memory(&self.queue, |it| it.regain_source());
        self.sweeping = true;
        let moving = sweep.run(self.lanes.groups()).into_actor(self);
        ctx.spawn(moving.map(move |SweepResult { done: moved, .. }, this, ctx| {
            this.sweeping = false;
            if moved == 0 {
                this.read_hold = Some(monotonic() + PAUSE);
            } else {
                let text = format!("{moved} messages moved {how}");
                this.shared.observer.status.event(
                    &this.queue,
                    EventKind::Mode,
                    Timestamp::now(),
                    &text,
                );
            }
            this.pump(ctx);
        }));
    }
}
