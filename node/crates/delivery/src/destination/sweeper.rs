//! Scans of a whole queue, which bounce its messages or move them to other queues. The queue sends
//! nothing while one runs.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_config::settings::SourceHost;
use convoy_message::{Class, Outcome};
use convoy_state::activity::EventKind;
use convoy_state::dependencies::{Target, Trouble};
use futures_util::FutureExt as _;

use super::lanes::Lanes;
use crate::bulk::no_source_ip::NoSourceScan;
use crate::bulk::other_family::has_others;
use crate::bulk::scan::{SecondOpinion, Sweep, SweepAction, SweepResult};
use crate::bulk::unreachable_delay_dsn::DelayNotifier;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::queue_context::QueueContext;
use crate::schedule::stalls::Reach;

/// The caller must run each future that a method returns, and then call [`Self::ended`].
pub(super) struct Sweeper {
    is_running: bool,
    /// The queue is not scanned for expired messages before this time.
    hold: Option<Instant>,
    /// Whether a rerouted queue needs a sweep even with no batch ready, to move messages that are
    /// not yet due.
    must_move: bool,
}

impl Sweeper {
    pub(super) const fn new(hold: Option<Instant>) -> Self {
        Self { is_running: false, hold, must_move: true }
    }

    pub(super) const fn is_running(&self) -> bool {
        self.is_running
    }

    pub(super) const fn hold(&self) -> Option<Instant> {
        self.hold
    }

    /// Records that the queue may have mail that the last reroute sweep has not moved.
    pub(super) const fn move_again(&mut self) {
        self.must_move = true;
    }

    fn begin(&mut self, lanes: &mut Lanes) {
        lanes.restart(|_| false);
        self.is_running = true;
    }

    pub(super) fn ended(&mut self, swept: SweepResult) {
        self.is_running = false;
        self.hold = self.hold.max(Some(monotonic() + swept.pause));
    }

    fn is_due(&self) -> bool {
        self.hold.is_none_or(|hold| hold <= monotonic())
    }

    /// After a failure that defers the queue for `wait`, bounces the affected and the expired
    /// messages, and sends delay DSNs for the rest.
    pub(super) fn after_failure(
        &mut self,
        queue: &Arc<QueueContext>,
        lanes: &mut Lanes,
        (failure, path): (&QueueFailure, Box<DeliveryPath>),
        wait: Duration,
    ) -> impl Future<Output = SweepResult> + use<> {
        self.begin(lanes);
        let has_no_source = failure.kind == FailureKind::NoSource && !path.lacks_family;
        // Mail does not expire while its source address can move to a node that reaches its hosts.
        let floats = |source: &SourceHost| queue.shared.routing.egress.fails_over(source.address);
        let awaits_move =
            has_no_source && !path.is_unconfirmed && queue.sources().iter().any(floats);
        let decides = failure.bounces() || failure.bounces_all();
        let is_due = (decides || self.is_due()) && !awaits_move;
        let moves = path.lacks_family && has_others(&queue.config, &queue.name.vmta);
        if moves {
            queue.memory(|it| it.lack_source(failure.outcome(), true));
        }
        let second_opinion = second_opinion(queue, failure.outcome(), &path);
        let sweep = Sweep::after_failure(queue, failure, path, second_opinion);
        let mut scan = (has_no_source || moves)
            .then(|| NoSourceScan::new(&queue.shared, &queue.name, failure.outcome().clone()));
        let notifier = (!failure.bounces_all()).then(|| DelayNotifier {
            queue: Arc::clone(queue),
            outcome: failure.while_waiting().outcome,
            wait,
        });
        let groups = lanes.groups();
        async move {
            // Mail that another virtual MTA can send must not expire here.
            if let Some(scan) = scan.take_if(|_| moves) {
                scan.run().await;
            }
            let swept =
                if is_due { sweep.run(groups.clone()).await } else { SweepResult::default() };
            if let Some(notifier) = notifier {
                notifier.run(groups).await;
            }
            if let Some(scan) = scan {
                scan.run().await;
            }
            swept
        }
    }

    /// After a stall, bounces the expired messages within its [`Reach`]. The queue is not
    /// deferred, because the server may still take other mail.
    pub(super) fn after_stall(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
    ) -> Option<impl Future<Output = SweepResult> + use<>> {
        let (stall, reach) = self.is_due().then(|| queue.memory(|it| it.stalls.take()))??;
        let (domains, since) = match reach {
            Reach::Queue => (None, Timestamp(0)),
            Reach::Domains(domains) => (Some(domains), Timestamp(0)),
            Reach::Waiting => {
                let ago = monotonic().saturating_duration_since(stall.at) + stall.lasted;
                (Some([stall.domain].into()), Timestamp::now() - ago)
            }
        };
        self.begin(lanes);
        let second_opinion = second_opinion(queue, &stall.outcome, &stall.path);
        let failure = QueueFailure::new(FailureKind::Retry, stall.outcome);
        let sweep = Sweep::after_failure(queue, &failure, stall.path, second_opinion);
        Some(sweep.within(domains, since).run(lanes.groups()))
    }

    /// Whether a rerouted queue has mail to move.
    pub(super) fn must_move(&mut self, lanes: &Lanes) -> bool {
        std::mem::take(&mut self.must_move) || lanes.ready() > 0
    }

    /// Moves all mail, including messages that are not yet due, to the queue of `rollup` or else to
    /// the reroute targets.
    pub(super) fn move_all(
        &mut self,
        queue: Arc<QueueContext>,
        lanes: &mut Lanes,
        rollup: Option<String>,
    ) -> impl Future<Output = SweepResult> + use<> {
        self.begin(lanes);
        queue.memory(|it| it.regain_source());
        let to = queue.reroute_targets.clone();
        let (target, action) = match rollup {
            Some(rollup) => (format!("the queue of {rollup}"), SweepAction::Join { rollup }),
            None => (format!("virtual MTA {}", to.join(", ")), SweepAction::Move { to }),
        };
        Sweep::new(&queue, action).run(lanes.groups()).map(move |SweepResult { done, .. }| {
            if done > 0 {
                let (text, now) = (format!("{done} messages moved to {target}"), Timestamp::now());
                queue.shared.observer.status.event(&queue.name, EventKind::Mode, now, &text);
            }
            // A move does not delay the next scan for expired messages.
            SweepResult { done, pause: Duration::ZERO }
        })
    }
}

/// Finds out whether a failure may be that of one node, unless a second node has had it.
fn second_opinion(
    queue: &QueueContext,
    outcome: &Outcome,
    path: &DeliveryPath,
) -> Option<SecondOpinion> {
    let (routing, name) = (Arc::clone(&queue.shared.routing), queue.name.clone());
    // Only the leader connects to a proxy, so another node can try only by taking over.
    if outcome.reply.is_empty()
        && outcome.class == Class::Deferred
        && routing.has_peers()
        && queue.sources().iter().any(|source| source.way.is_some())
    {
        let dependencies = Arc::clone(routing.dependencies.get()?);
        let trouble = Trouble::with(Target::Queue(name));
        return Some(async move { dependencies.compare(trouble).await.is_some() }.boxed().shared());
    }
    let host = path.destination_ip.parse().ok();
    let asking = async move { !routing.confirms_alone(&name.domain, host).await };
    path.is_unconfirmed.then(|| asking.boxed().shared())
}
