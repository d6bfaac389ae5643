//! Connection and rate limits that are shared between queues and between nodes.
//!
//! `total-max-smtp-out` and the learned limits of `servers` apply to this node alone. All other
//! limits are cluster-wide: `LimitAllocator` determines this node's share, and the usage table
//! enforces it. When queues wait for a connection, the one with the highest priority gets the next
//! slot, and the connection that has been idle longest is closed to free it. Among queues of equal
//! priority, tenants share the slots by weight.

mod accounts;
mod preempt;
mod servers;
mod usage;
mod volume;
mod wait_queue;

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::descriptors::{self, Consumer, Lease};
use convoy_base::serial::Mutex;
use convoy_config::Config;
use convoy_config::settings::Interruption;
use convoy_outbound::limits::shared_rate::Backlog;
pub(crate) use convoy_outbound::limits::{
    LimitAllocator, LimitKey, LimitSpec, LocalAllocator, shared_rate,
};
use tokio::sync::oneshot;

pub(crate) use self::accounts::Owner;
pub(crate) use self::preempt::{Activity, Applicant, PreemptStage, STALL};
use self::preempt::{Predecessor, Preemption};
pub(crate) use self::servers::Ends;
use self::servers::{Servers, is_of_server};
use self::usage::{Slot, UsageTable};
pub(crate) use self::volume::{REFUND_POLL, VolumeCharge};

/// How often a request that waits for a file descriptor evicts an idle connection.
const DESCRIPTOR_POLL: Duration = Duration::from_millis(100);
/// How often a request checks whether the connection that it has evicted is closed.
const EVICTION_POLL: Duration = Duration::from_millis(50);
/// Maximum number of those checks.
const EVICTION_POLLS_MAX: usize = 6;
/// How long a session waits for another tenant to give way under a limit of the remote host.
const RECLAIM_WAIT: Duration = Duration::from_secs(4);

/// The permission to hold one connection. Released on drop.
#[derive(Debug)]
pub(crate) struct Permit {
    preemption: Arc<Preemption<Slot>>,
    slots: Mutex<Vec<Slot>>,
    total: Arc<Mutex<Vec<Slot>>>,
    /// The limits that had no slot for [`Limits::extend`] in the current connection attempt.
    refused: Mutex<Vec<LimitKey>>,
    /// The limit of each slot that a racing connection attempt shares with an earlier one.
    shared: Mutex<Vec<LimitKey>>,
    socket: Mutex<Option<Lease>>,
}

/// Marks a permit's connection as idle, and so as one to evict, until it is dropped.
pub(crate) struct IdleMark<'a>(&'a Permit);

impl Drop for IdleMark<'_> {
    fn drop(&mut self) {
        self.0.set_idle(false);
    }
}

impl Permit {
    pub(crate) fn mark_idle(&self) -> IdleMark<'_> {
        self.set_idle(true);
        IdleMark(self)
    }

    fn set_idle(&self, is_idle: bool) {
        let (slots, total) = (self.slots.lock(), self.total.lock());
        slots.iter().chain(&*total).for_each(|slot| slot.set_idle(is_idle));
    }

    /// Grants the slot from which this connection was evicted to the next waiter, whose
    /// [`Self::predecessor`] becomes `offer`. The waiter must use or close this connection before
    /// it opens one. The result resolves if the waiter drops its permit, and is `None` if no slot
    /// was passed on.
    pub(crate) fn pass_on(&self, offer: u64) -> Option<oneshot::Receiver<()>> {
        let (_wanted, abandoned) = oneshot::channel();
        let total = Arc::downgrade(&self.total);
        let (mut predecessor, now) = (Some(Predecessor { offer, total, _wanted }), monotonic());
        // The waiter needs the descriptor lease too, and opens no socket while this one is open.
        let socket = self.socket.lock().take();
        let (slots, total) = (self.slots.lock(), self.total.lock());
        // A waiter for the total comes first, because it already has all its other slots.
        if total.iter().chain(&*slots).any(|slot| slot.pass_on(&mut predecessor, now)) {
            return Some(abandoned);
        }
        *self.socket.lock() = socket;
        None
    }

    /// The offer of the connection that passed a slot on to this permit.
    pub(crate) fn predecessor(&self) -> Option<u64> {
        self.preemption.predecessor.lock().as_ref().map(|predecessor| predecessor.offer)
    }

    /// Starts a connection attempt, for which [`Limits::make_room`] ignores earlier refusals.
    pub(crate) fn forget_refusals(&self) {
        self.refused.lock().clear();
    }

    /// Moves the slots under `bounds` to the permit that takes over the connection.
    pub(crate) fn move_slots(&self, bounds: &[LimitSpec], to: &Self) {
        let mut moved = self.remove_slots(bounds);
        moved.iter_mut().for_each(|slot| slot.move_to(&to.preemption));
        to.slots.lock().extend(moved);
    }

    /// Ends one shared use of the slot under a limit. Returns false if the slot is not shared.
    fn unshare(&self, key: &LimitKey) -> bool {
        let mut shared = self.shared.lock();
        let position = shared.iter().position(|other| other == key);
        position.map(|position| shared.swap_remove(position)).is_some()
    }

    fn remove_slots(&self, bounds: &[LimitSpec]) -> Vec<Slot> {
        let of_bounds = |place: &Slot| bounds.iter().any(|bound| place.is_of(&bound.key));
        self.slots.lock().extract_if(.., |place| of_bounds(place)).collect()
    }

    /// Resolves when the connection must close after its current message.
    pub(crate) async fn preempted(&self) {
        self.preemption.raised(PreemptStage::Finish).await;
    }

    /// Resolves when the connection must close immediately, without sending another final dot.
    pub(crate) async fn aborted(&self) {
        self.preemption.raised(PreemptStage::Stop).await;
    }

    /// Resolves when the connection must not wait any longer for the reply to a final dot.
    pub(crate) async fn abandoned(&self) {
        self.preemption.raised(PreemptStage::Abandon).await;
    }

    /// Resolves when the current transaction must end, before or after its final dot.
    pub(crate) async fn interrupted(&self, has_sent_dot: bool) {
        if has_sent_dot { self.abandoned().await } else { self.aborted().await }
    }

    /// Records what the connection is doing, which decides how it gives way to another tenant.
    pub(crate) fn set_activity(&self, activity: Activity) {
        *self.preemption.activity.lock() = activity;
    }

    /// Records that the connection carries a message of `tenant`, whom `owner` describes.
    pub(crate) fn carry(&self, tenant: &str, owner: impl FnOnce() -> Owner) {
        if self.preemption.carry(tenant, owner, monotonic()) {
            let (slots, total) = (self.slots.lock(), self.total.lock());
            slots.iter().chain(&*total).for_each(Slot::follow_owner);
        }
    }

    /// Asks the connection to give way to a tenant that has `waited` for its memory.
    pub(crate) fn give_way(&self, waited: Duration) {
        if self.preemption.priority.interruption != Interruption::Never
            && let Some(way) = self.preemption.way_to_give(waited, monotonic())
        {
            self.preemption.raise(way.stage());
        }
    }

    /// Whether the connection has been asked to close after its current message.
    pub(crate) fn is_preempted(&self) -> bool {
        self.preemption.stage() > PreemptStage::Stay
    }

    /// Re-evaluates every limit under which the permit holds a slot, and returns whether and how
    /// soon the connection must close. Because of the re-evaluation, the result is up to date even
    /// if this process has just resumed from being suspended.
    pub(crate) fn stage(&self) -> PreemptStage {
        let now = monotonic();
        for place in &*self.slots.lock() {
            place.recheck(now);
        }
        self.preemption.stage()
    }
}

/// The limit `total-max-smtp-out`, lowered to the file descriptor budget if necessary. With 0,
/// nothing is sent.
fn total(config: &Config) -> LimitSpec {
    let most = descriptors::budget().map_or(u32::MAX, |budget| budget.most(Consumer::Outbound));
    let units = u64::from(config.server.total_max_smtp_out.min(most));
    LimitSpec { units, ..LimitSpec::connections(LimitKey::from_text("total-max-smtp-out"), 1) }
}

/// All shared limits of a node.
#[derive(Debug)]
pub(crate) struct Limits {
    shared_usage: Arc<UsageTable>,
    /// The usage of the limits that are not shared with other nodes: `total` and `servers`.
    local_usage: Arc<UsageTable>,
    /// The limit `total-max-smtp-out`.
    total: Mutex<LimitSpec>,
    servers: Servers,
}

impl Limits {
    pub(crate) fn new(config: &Config, shared: Arc<dyn LimitAllocator>) -> Self {
        Self {
            shared_usage: Arc::new(UsageTable::new(shared)),
            local_usage: Arc::new(UsageTable::new(Arc::new(LocalAllocator::default()))),
            total: Mutex::new(total(config)),
            servers: Servers::default(),
        }
    }

    fn usage_of(&self, key: &LimitKey) -> &Arc<UsageTable> {
        if is_of_server(key) { &self.local_usage } else { &self.shared_usage }
    }

    /// The number of connections that this node has under a limit.
    pub(crate) fn taken(&self, key: &LimitKey) -> u64 {
        self.usage_of(key).taken(key)
    }

    /// The limit on this node's connections to a server, for a queue with this control period.
    pub(crate) fn of_server(&self, ends: Ends, period: Duration) -> LimitSpec {
        self.servers.limit(ends, period, monotonic())
    }

    /// Records that a server has refused a permit's connection as one too many. Returns the number
    /// of the node's other connections to it, which become its limit if there are any.
    pub(crate) fn refused_by_server(&self, permit: &Permit, ends: Ends) -> u64 {
        // The connection must not count as accepted when the next one is refused.
        drop(permit.remove_slots(&[LimitSpec::connections(ends.key(), 1)]));
        let others = self.taken(&ends.key());
        if others > 0 {
            self.servers.learn(ends, u32::try_from(others).unwrap_or(u32::MAX), monotonic());
        }
        others
    }

    /// Whether a request is waiting for a slot.
    #[cfg(test)]
    pub(crate) fn has_waiters(&self) -> bool {
        self.shared_usage.has_waiters() || self.local_usage.has_waiters()
    }

    /// Applies the node's limit from a new configuration; excess connections close after their
    /// current message. Per-queue limits need no update, because callers pass them with every
    /// request.
    pub(crate) fn reconfigure(&self, config: &Config) {
        let total = total(config);
        self.local_usage.resize(&total, monotonic());
        *self.total.lock() = total;
    }

    /// Applies a new size to a cluster-wide connection limit. Excess connections are closed.
    pub(crate) fn resize(&self, bound: &LimitSpec) {
        self.shared_usage.resize(bound, monotonic());
    }

    /// A watch that changes when shares have changed and `rebalance` should be called.
    pub(crate) fn changed(&self) -> tokio::sync::watch::Receiver<u64> {
        self.shared_usage.shared().changed()
    }

    /// Applies changed shares and serves waiting requests. Must be called every second.
    pub(crate) fn rebalance(&self) {
        let now = monotonic();
        self.shared_usage.rebalance(now);
        self.local_usage.rebalance(now);
    }

    /// Waits for a connection permit under all of `bounds`. `more` is how many connections the
    /// caller could use now.
    pub(crate) async fn acquire(
        &self,
        bounds: &[LimitSpec],
        more: u64,
        applicant: &Applicant,
    ) -> Permit {
        loop {
            let recall = Arc::new(Preemption::new(applicant));
            let places = self.acquire_slots(&self.shared_usage, bounds, &recall, more).await;
            // Always take the slot under `total-max-smtp-out` last. It is the scarcest kind of
            // slot, so it must not be held while waiting for slots under the other limits.
            let total = tokio::select! {
                biased;
                total = self.total_slot(&recall) => total,
                // If preempted while waiting, release the slots for the higher-priority queue and
                // start over.
                () = recall.raised(PreemptStage::Finish) => continue,
            };
            let socket = tokio::select! {
                biased;
                socket = self.socket() => socket,
                () = recall.raised(PreemptStage::Finish) => continue,
            };
            if recall.stage() == PreemptStage::Stay {
                return Permit {
                    preemption: recall,
                    slots: Mutex::new(places),
                    total: Arc::new(Mutex::new(total)),
                    refused: Mutex::default(),
                    shared: Mutex::default(),
                    socket: Mutex::new(Some(socket)),
                };
            }
        }
    }

    /// The connections that a tenant has on this node, relative to its weight.
    pub(crate) fn load(&self, owner: &Owner) -> u64 {
        let total = self.total.lock().key.clone();
        self.local_usage.load(&total, owner)
    }

    /// Takes the predecessor's slot under `total-max-smtp-out`, or else waits for one.
    async fn total_slot(&self, recall: &Arc<Preemption<Slot>>) -> Vec<Slot> {
        let offered = recall.predecessor.lock().as_ref().and_then(|from| from.total.upgrade());
        if let Some(mut slot) = offered.and_then(|slots| slots.lock().pop()) {
            slot.move_to(recall);
            // A waiter that had evicted the predecessor must evict another connection.
            slot.recheck(monotonic());
            return vec![slot];
        }
        let total = [self.total.lock().clone()];
        self.acquire_slots(&self.local_usage, &total, recall, 1).await
    }

    /// Waits for a file descriptor, and evicts idle connections until one is free.
    async fn socket(&self) -> Lease {
        if let Some(lease) = descriptors::try_lease(Consumer::Outbound) {
            return lease;
        }
        let total = self.total.lock().key.clone();
        let mut leasing = pin!(descriptors::lease(Consumer::Outbound));
        loop {
            self.local_usage.evict_one(&total);
            if let Ok(lease) = tokio::time::timeout(DESCRIPTOR_POLL, &mut leasing).await {
                return lease;
            }
        }
    }

    /// Waits for a slot under each of `bounds`.
    async fn acquire_slots(
        &self,
        table: &Arc<UsageTable>,
        bounds: &[LimitSpec],
        recall: &Arc<Preemption<Slot>>,
        more: u64,
    ) -> Vec<Slot> {
        let mut held = None;
        loop {
            let was_granted = Option::is_some(&held);
            let wait = match table.take(bounds, held, recall, more, monotonic()) {
                Ok(places) => return places,
                Err(wait) => wait,
            };
            if was_granted {
                // The granted slot has been released, so the connection that had it must close.
                *recall.predecessor.lock() = None;
            }
            held = wait.granted().await;
        }
    }

    /// Adds slots under `bounds`, the limits of the chosen source address, to an existing permit.
    /// A slot that the permit has already is shared, and must be released once more. Returns false
    /// if one of those limits has no free slot.
    pub(crate) fn extend(&self, permit: &Permit, bounds: &[LimitSpec]) -> bool {
        let has = |bound: &LimitSpec| permit.slots.lock().iter().any(|slot| slot.is_of(&bound.key));
        let (held, missing): (Vec<_>, Vec<_>) = bounds.iter().cloned().partition(has);
        let (own, shared): (Vec<_>, Vec<_>) =
            missing.into_iter().partition(|bound| is_of_server(&bound.key));
        let take = |table: &Arc<UsageTable>, bounds: &[LimitSpec]| {
            table.try_take(bounds, &permit.preemption, monotonic())
        };
        let taken = take(&self.local_usage, &own)
            .and_then(|own| Ok(own.into_iter().chain(take(&self.shared_usage, &shared)?)));
        match taken {
            Ok(places) => {
                permit.slots.lock().extend(places);
                permit.shared.lock().extend(held.into_iter().map(|bound| bound.key));
                true
            }
            Err(full) => {
                permit.refused.lock().push(full);
                false
            }
        }
    }

    /// Takes a slot from another tenant under the limit that last refused [`Self::extend`], if that
    /// tenant must give way. Returns the limit, under which the permit then has a slot.
    pub(crate) async fn reclaim(&self, permit: &Permit) -> Option<LimitSpec> {
        let key = permit.refused.lock().last().filter(|key| key.spans_queues())?.clone();
        let (bound, wait) =
            self.usage_of(&key).wait_if_owed(&key, &permit.preemption, monotonic())?;
        let slot = tokio::time::timeout(RECLAIM_WAIT, wait.granted()).await.ok()??;
        permit.slots.lock().push(slot);
        Some(bound)
    }

    /// Evicts one idle connection under the first limit that refused [`Self::extend`] and has one,
    /// and waits for it to close. Returns false if none of those limits has an idle connection.
    pub(crate) async fn make_room(&self, permit: &Permit) -> bool {
        let refused = std::mem::take(&mut *permit.refused.lock());
        let Some(key) = refused.iter().find(|key| self.usage_of(key).evict_one(key)) else {
            return false;
        };
        // An earlier retry would evict a second connection.
        for _ in 0..EVICTION_POLLS_MAX {
            tokio::time::sleep(EVICTION_POLL).await;
            if !self.usage_of(key).is_evicting(key) {
                break;
            }
        }
        true
    }

    /// Releases a permit's slots under `bounds`, after a connection attempt has ended.
    pub(crate) fn release_slots(&self, permit: &Permit, bounds: &[LimitSpec]) {
        let mut unused = bounds.to_vec();
        unused.retain(|bound| !permit.unshare(&bound.key));
        // Drop the slots outside the lock, because releasing a slot re-evaluates its limit.
        drop(permit.remove_slots(&unused));
    }

    /// Charges `events` to each of `bounds`, or returns the time to try again.
    pub(crate) fn spend(
        &self,
        bounds: &[LimitSpec],
        events: u32,
        now: Instant,
    ) -> Result<(), Instant> {
        self.shared_usage.spend(bounds, events, Backlog::Empty, now)
    }

    /// Like [`Self::spend`], for a caller that has more events waiting.
    pub(crate) fn spend_from_backlog(
        &self,
        bounds: &[LimitSpec],
        events: u32,
        now: Instant,
    ) -> Result<(), Instant> {
        self.shared_usage.spend(bounds, events, Backlog::Remains, now)
    }

    /// Whether the last check of a rate found that other nodes hold all of it.
    pub(crate) fn lacks_share(&self, bound: &LimitSpec) -> bool {
        self.shared_usage.lacks_share(bound)
    }

    /// Reports how many of the connections under a limit are idle.
    pub(crate) fn set_idle_connections(&self, key: &LimitKey, idle: u64) {
        self.shared_usage.shared().set_idle(key, idle);
    }

    /// Refunds `events` that were charged to each of `bounds` but did not happen.
    pub(crate) fn refund(&self, bounds: &[LimitSpec], events: u32) {
        self.shared_usage.refund(bounds, events);
    }

    /// Checks whether [`Self::spend`] would succeed now, without charging anything. If not, returns
    /// the time to try again.
    pub(crate) fn ready(&self, bounds: &[LimitSpec], now: Instant) -> Result<(), Instant> {
        self.shared_usage.spend(bounds, 0, Backlog::Remains, now)
    }

    /// Charges a message's bytes like [`Self::spend`]. Returns `None` if `bounds` is empty. The
    /// retry time in an error is at most `REFUND_POLL` away, because a refund for an undelivered
    /// message may free the allowance early.
    pub(crate) fn charge(
        &self,
        bounds: Vec<LimitSpec>,
        bytes: u32,
        now: Instant,
    ) -> Result<Option<VolumeCharge>, Instant> {
        if bounds.is_empty() {
            return Ok(None);
        }
        let spent = self.shared_usage.spend(&bounds, bytes, Backlog::Empty, now);
        spent.map_err(|when| when.min(now + REFUND_POLL))?;
        Ok(Some(VolumeCharge::new(Arc::clone(&self.shared_usage), bounds, bytes)))
    }
}

#[cfg(test)]
mod tests;
