//! Decides when a queue opens another connection, and obtains permission for it from the limits.
//!
//! A new connection must pass three checks in this order: the queue's own waiting times and
//! connection rate, the node's [pacer](crate::content::pacing), and the limits on concurrent
//! connections. The queue asks for one connection at a time.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_config::settings::{DeliveryType, Sign};
use convoy_state::activity::EventKind;
use convoy_state::blocker::WaitFor;
use convoy_state::lane::Lane;
use futures_util::FutureExt as _;
use futures_util::future::Shared;
use tokio::sync::{Notify, oneshot};

use super::lanes::Lanes;
use super::pool::{SessionPool, is_on_standby};
use super::ramp_up::RampUp;
use super::refusals::Refusals;
use crate::content::pacing::{Choice, Need, Signing, TICK, Ticket};
use crate::limits::{Applicant, Owner, Permit, REFUND_POLL};
use crate::queue_context::QueueContext;

/// A queue's connections wait mostly for the network if a batch takes more than this many times as
/// long as its signing job.
const NETWORK_BOUND: u32 = 2;
/// How long a request keeps its tenant while the queue has working connections. They serve a tenant
/// with little mail within this time, so its mail takes no connection from another queue.
const REVIEW_INTERVAL: Duration = Duration::from_secs(1);
/// After waiting this long for a permit, the queue records an event for operators.
const REPORT_WAIT_AFTER: Duration = Duration::from_secs(60);
/// How long a queue keeps a connection slot while its node has no share of the connection rate.
/// This outlasts the demand of a node that holds the rate and waits for the slot.
const CONNECT_SHARE_WAIT: Duration = Duration::from_secs(7);
/// How long a hold for a server's limit outlasts the queue's last connection.
const AFTER_SERVER_LIMIT: Duration = Duration::from_secs(1);

/// Resolves when the pacer has admitted a request.
type Admission = Shared<oneshot::Receiver<()>>;

/// The pacer's answer.
pub(super) enum Pacing {
    /// The connection may be opened. Mail that is not paced has no ticket.
    Admitted(Option<Ticket>),
    /// The queue has joined a line.
    Queued(Admission),
    Waiting,
}

/// A request at the pacer. Dropping it leaves the line.
struct PacerRequest {
    ticket: Ticket,
    admission: Admission,
    lane: Lane,
    /// What the queue asked for, and with which priority.
    terms: (Need, u8),
}

#[derive(Default)]
pub(super) struct Connector {
    /// No further connection is opened before this time.
    hold: Option<Instant>,
    /// Whether `hold` ends with the last session.
    is_at_server_limit: bool,
    ramp_up: RampUp,
    at_pacer: Option<PacerRequest>,
    /// The tenant of the pending request for a permit, and when to review that choice.
    request: Option<(Owner, Instant)>,
    /// Notified when that request must be made again, or is not needed.
    changed: Arc<Notify>,
}

impl Connector {
    /// Opens no connection before `until`. `None` lifts the hold.
    pub(super) const fn hold(&mut self, until: Option<Instant>) {
        self.hold = until;
    }

    /// Records that a server has refused a connection because the queue has others to it.
    pub(super) const fn reach_server_limit(&mut self) {
        self.is_at_server_limit = true;
    }

    pub(super) fn last_session_ended(&mut self) {
        if std::mem::take(&mut self.is_at_server_limit) {
            self.hold = self.hold.min(Some(monotonic() + AFTER_SERVER_LIMIT));
        }
    }

    /// Whether the queue's holds and rates allow it to ask for a connection now. It has `ready`
    /// batches, and could use `more` connections. A request that a rate makes useless could
    /// needlessly preempt a connection of lower priority.
    pub(super) fn may_ask(
        &mut self,
        queue: &QueueContext,
        sessions: &SessionPool,
        (ready, more): (usize, usize),
        refusals: &mut Refusals,
    ) -> bool {
        let (QueueContext { shared, settings, limits, .. }, now) = (queue, monotonic());
        let is_served =
            settings.delivery_type == DeliveryType::Smtp && ready > 0 && sessions.working() > 0;
        let ramp = self.ramp_up.hold(ready, is_served, now).filter(|_| more > 0);
        refusals.retry(ramp);
        // A connection that waits for the shaped rate of its address says nothing about the others.
        let lacks_rate = refusals.first == Some(WaitFor::Rate)
            && !(settings.adaptive_shaping.is_some() && queue.sources().len() > 1);
        let is_wanted = more > 0 && self.request.is_none() && ramp.is_none() && !lacks_rate;
        self.hold.take_if(|hold| *hold <= now);
        if is_wanted && self.hold.is_none() {
            self.hold = shared.limits.ready(&limits.charged_upfront, now).err();
        }
        if self.hold.is_some() {
            refusals.add(WaitFor::NewConnection, self.hold.filter(|_| ready > 0));
        }
        if !is_wanted || self.hold.is_some() {
            return false;
        }
        let volumes = shared.limits.ready(&limits.volumes, now);
        let volumes = volumes.map_err(|when| when.min(now + REFUND_POLL));
        let Err(when) = shared.limits.ready(&limits.messages, now).and(volumes) else {
            return true;
        };
        refusals.add(WaitFor::Rate, Some(when));
        // Connect ahead of the turn, or the rate would go unused during the handshakes.
        sessions.len() == 0 && is_on_standby(queue, ready)
    }

    /// Asks the pacer for a connection.
    pub(super) fn pace(
        &mut self,
        queue: &QueueContext,
        lanes: &Lanes,
        sessions: &SessionPool,
        refusals: &mut Refusals,
    ) -> Pacing {
        if let Some(ticket) = self.take_ticket() {
            return Pacing::Admitted(Some(ticket));
        }
        let Some(Choice { lane, backlog_latency, line_length }) = paced_lane(queue, lanes) else {
            self.at_pacer = None;
            return Pacing::Admitted(None);
        };
        let (pacer, now) = (&queue.shared.content.pacer, monotonic());
        let has_session = sessions.working() + sessions.available() > 0;
        let need = if has_session { Need::Further } else { Need::First };
        let terms = (need, queue.settings.priority.level);
        // A request keeps its position, and moves only to a much shorter line.
        self.at_pacer.take_if(|it| {
            it.terms != terms || (it.lane != lane && 2 * line_length < pacer.line_length(&it.lane))
        });
        let waits_for_cpu = |latency: Duration| sessions.batch_time(now) <= latency * NETWORK_BOUND;
        let answer = if self.at_pacer.is_some() {
            Pacing::Waiting
        } else if has_session && backlog_latency.is_some_and(waits_for_cpu) {
            refusals.retry(Some(now + TICK));
            Pacing::Waiting
        } else {
            let (ticket, mut admission) = pacer.request(lane.clone(), need, terms.1);
            if admission.try_recv().is_ok() {
                return Pacing::Admitted(Some(ticket));
            }
            let request = PacerRequest { ticket, admission: admission.shared(), lane, terms };
            Pacing::Queued(self.at_pacer.insert(request).admission.clone())
        };
        if backlog_latency.is_some() {
            refusals.add(WaitFor::Signers, None);
        }
        answer
    }

    /// Takes the ticket of a request that the pacer has admitted.
    pub(super) fn take_ticket(&mut self) -> Option<Ticket> {
        self.at_pacer.take_if(|it| it.admission.peek().is_some()).map(|it| it.ticket)
    }

    /// What ready mail waits for if no limit has refused it.
    pub(super) fn waits_for(&self, queue: &QueueContext, sessions: &SessionPool) -> WaitFor {
        match (sessions.len(), &self.at_pacer) {
            (0, Some(it)) if queue.shared.content.pacer.has_late_commits(&it.lane) => {
                WaitFor::Commits
            }
            (0, Some(_)) => WaitFor::Signers,
            (0, None) => WaitFor::Slot,
            _ if sessions.working() == 0 => WaitFor::Greeting,
            _ => WaitFor::EarlierMail,
        }
    }

    /// Waits for a permit for the destination `number`, which could use `more` connections. Yields
    /// `None` if the request is withdrawn. The caller must then call [`Self::acquired`].
    pub(super) fn acquire(
        &mut self,
        queue: Arc<QueueContext>,
        lanes: &mut Lanes,
        number: u64,
        more: usize,
    ) -> impl Future<Output = Option<Permit>> + use<> {
        let first = lanes.first_tenant().unwrap_or_default();
        let owner = needier_tenant(&queue, lanes, &first).unwrap_or(first);
        self.request = Some((owner.clone(), monotonic() + REVIEW_INTERVAL));
        let (priority, may_cancel) =
            (queue.settings.priority, queue.settings.allow_cancel_during_transfer);
        let applicant = Applicant { priority, may_cancel, owner, queue: number };
        let changed = Arc::clone(&self.changed);
        async move {
            tokio::select! {
                biased;
                permit = await_slot(&queue, more as u64, &applicant) => {
                    await_connect_shares(&queue).await;
                    Some(permit)
                }
                () = changed.notified() => None,
            }
        }
    }

    /// Ends the request. Returns the permit if the connection rates can be charged for it.
    pub(super) fn acquired(&mut self, queue: &QueueContext, got: Option<Permit>) -> Option<Permit> {
        self.request = None;
        let permit = got?;
        let spent = queue.shared.limits.spend(&queue.limits.charged_upfront, 1, monotonic());
        self.hold = spent.err().or(self.hold);
        spent.is_ok().then_some(permit)
    }

    pub(super) const fn is_acquiring(&self) -> bool {
        self.request.is_some()
    }

    /// Withdraws the pending request, so that it is made again with the queue's new limits.
    pub(super) fn ask_again(&self) {
        if self.is_acquiring() {
            self.changed.notify_one();
        }
    }

    /// Withdraws the pending request if the queue has no work, or should ask for another tenant.
    /// Returns the time of the next review.
    pub(super) fn review(
        &mut self,
        queue: &QueueContext,
        lanes: &Lanes,
        sessions: &SessionPool,
        has_work: bool,
    ) -> Option<Instant> {
        let ((owner, review_at), now) = (self.request.as_mut()?, monotonic());
        if !has_work {
            // A request that stayed in line would evict a connection for nothing.
            self.changed.notify_waiters();
        }
        if lanes.tenancy().is_shared() && (*review_at <= now || sessions.working() == 0) {
            *review_at = now + REVIEW_INTERVAL;
            if needier_tenant(queue, lanes, owner).is_some() {
                self.changed.notify_one();
            }
        }
        lanes.tenancy().is_shared().then_some(*review_at)
    }
}

fn paced_lane(queue: &QueueContext, lanes: &Lanes) -> Option<Choice> {
    if queue.settings.delivery_type != DeliveryType::Smtp || lanes.probes() > 0 {
        return None;
    }
    let signing = queue.settings.signatures.iter().map(|settings| match settings.sign {
        Sign::Never => Signing::Never,
        Sign::WhenAsked => Signing::Sometimes,
        Sign::Always => Signing::Always,
        Sign::IfKeyMatches if queue.config.domain_keys.of(&queue.name.vmta).next().is_some() => {
            Signing::Always
        }
        Sign::IfKeyMatches => Signing::Sometimes,
    });
    queue.shared.content.pacer.choose(lanes.with_mail(), signing.max().unwrap_or(Signing::Never))
}

/// The tenant that holds fewest connections, if it holds less than half as many as `current`. A
/// request waits behind the others of its tenant, but a smaller difference is not worth its
/// position in the wait queue.
fn needier_tenant(queue: &QueueContext, lanes: &Lanes, current: &Owner) -> Option<Owner> {
    if !lanes.tenancy().is_shared() {
        return None;
    }
    let limits = &queue.shared.limits;
    let loads = lanes.tenants().into_iter().map(|owner| (limits.load(&owner), owner));
    let (load, owner) = loads.min_by_key(|(load, _)| *load)?;
    (2 * load < limits.load(current)).then_some(owner)
}

/// Waits for a slot under each of the queue's limits on connections.
async fn await_slot(queue: &QueueContext, more: u64, applicant: &Applicant) -> Permit {
    let QueueContext { shared, limits, .. } = queue;
    let mut acquiring = pin!(shared.limits.acquire(&limits.connections, more, applicant));
    if let Ok(permit) = tokio::time::timeout(REPORT_WAIT_AFTER, &mut acquiring).await {
        return permit;
    }
    let level = applicant.priority.level;
    let text = format!(
        "no connection was free for a minute: all slots are used by this queue or by others \
         (queue-priority {level})"
    );
    shared.observer.status.event(&queue.name, EventKind::Queue, Timestamp::now(), &text);
    acquiring.await
}

/// Waits until this node has a share of each of the queue's connection rates. The caller holds a
/// connection slot meanwhile: if it gave the slot up, it might never have both at the same time.
async fn await_connect_shares(queue: &QueueContext) {
    let (limits, bounds) = (&queue.shared.limits, &queue.limits.charged_upfront);
    let end = monotonic() + CONNECT_SHARE_WAIT;
    while let Err(when) = limits.ready(bounds, monotonic())
        && when < end
        && bounds.iter().any(|bound| limits.lacks_share(bound))
    {
        tokio::time::sleep_until(when.into()).await;
    }
}
