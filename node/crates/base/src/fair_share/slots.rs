//! The connection slots of a listener: who gets one, and when a connection has to give its own up.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::ledger::{Policy, Use};
use super::party::Party;
use super::pool::{Permit, Pool, Request};
use crate::clock::{Instant, monotonic};

/// How long a revoked connection may continue its transaction, or send the reply to its last one.
pub const GRACE: Duration = Duration::from_secs(2);
/// The age from which an idle connection that has not logged in can be replaced by a newcomer.
const LOGIN_TIME: Duration = Duration::from_secs(2);
/// How long such a connection may keep the server waiting for its next command or request.
const SILENCE: Duration = Duration::from_millis(250);
/// How long a newcomer waits for a slot.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Maximum number of newcomers that wait without a promise.
const MAX_WAITING: u64 = 64;
/// How often a waiting newcomer or a revoked connection checks the time.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The slots of one or more listeners.
#[derive(Debug)]
pub struct Slots {
    open: Pool,
    /// Has a unit for each newcomer that waits without a promise.
    waiting: Pool,
}

impl Slots {
    /// Creates `capacity` slots.
    #[must_use]
    pub fn new(capacity: u64) -> Self {
        Self {
            open: Pool::new(capacity, Policy::Revocation),
            waiting: Pool::new(capacity.min(MAX_WAITING), Policy::Revocation),
        }
    }

    /// Changes the number of slots.
    pub fn set_capacity(&self, capacity: u64) {
        self.open.set_capacity(capacity);
        self.waiting.set_capacity(capacity.min(MAX_WAITING));
    }

    /// The number of slots in use.
    #[must_use]
    pub fn used(&self) -> u64 {
        self.open.used()
    }

    /// Requests a slot. If none is free, the party that holds most may have to give one up.
    #[must_use]
    pub fn arrive(&self, party: Party) -> Newcomer<'_> {
        Newcomer { slots: self, request: self.open.request(&party, 1), party }
    }

    /// A slot that does not count and is never revoked, for a connection with a reservation.
    #[must_use]
    pub fn exempt(&self, party: Party) -> Slot {
        Slot::new(self.open.try_acquire(&party, 0).expect("no units are always granted"), party)
    }
}

/// A connection that has requested a slot.
#[derive(Debug)]
pub struct Newcomer<'a> {
    slots: &'a Slots,
    party: Party,
    request: Request,
}

impl Newcomer<'_> {
    /// Whether a slot is free, or a connection has been revoked to free one.
    #[must_use]
    pub fn is_promised(&self) -> bool {
        self.request.is_promised()
    }

    /// Revokes connections that have not logged in and are silent or out of time, in favour of the
    /// newcomers from this address.
    pub fn replace_idle(&self) {
        if let Some(cutoff) = monotonic().checked_sub(LOGIN_TIME) {
            self.slots.open.replace_idle(&self.party, cutoff);
        }
    }

    /// Waits briefly, and returns whether the slot is granted.
    pub async fn is_ready_soon(&self) -> bool {
        timeout(POLL_INTERVAL, self.request.ready()).await.is_ok()
    }

    /// Waits for the slot, however long that takes.
    pub async fn slot(self) -> Slot {
        while !self.is_ready_soon().await {
            self.replace_idle();
        }
        Slot::new(self.request.granted().await, self.party)
    }

    /// Waits for the slot for a few seconds. If too many newcomers wait, the earliest one of the
    /// address with most gives up.
    pub async fn slot_in_time(self) -> Option<Slot> {
        if !self.is_promised() {
            self.replace_idle();
        }
        let seat = if self.is_promised() { None } else { Some(self.seat().await?) };
        let deadline = monotonic() + MAX_WAIT;
        while !self.is_ready_soon().await {
            self.replace_idle();
            let is_displaced = seat.as_ref().is_some_and(Permit::is_revoked) && !self.is_promised();
            if is_displaced || monotonic() >= deadline {
                return None;
            }
        }
        Some(self.slot().await)
    }

    async fn seat(&self) -> Option<Permit> {
        let (waiting, now) = (&self.slots.waiting, monotonic());
        let request = waiting.request(&self.party, 1);
        waiting.replace_idle(&self.party, now);
        let seat = request.is_promised().then_some(request)?.granted().await;
        seat.set_use(Use::Idle(now));
        Some(seat)
    }
}

/// The slot of an open connection, which begins idle. Dropping it frees the slot.
#[derive(Debug)]
pub struct Slot {
    permit: Permit,
    opened: Instant,
    state: Mutex<State>,
}

#[derive(Debug)]
struct State {
    party: Party,
    usage: Use,
    /// When the last transaction ended.
    finished: Option<Instant>,
    /// When the connection learnt of its revocation.
    revoked: Option<Instant>,
}

/// A transaction or request in progress. Dropping it makes the connection idle.
#[must_use]
pub struct Activity<'a>(&'a Slot);

impl Drop for Activity<'_> {
    fn drop(&mut self) {
        self.0.set_busy(false);
    }
}

impl Slot {
    fn new(permit: Permit, party: Party) -> Self {
        let opened = monotonic();
        let usage = Use::Idle(opened);
        permit.set_use(usage);
        let state = Mutex::new(State { party, usage, finished: None, revoked: None });
        Self { permit, opened, state }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the connection counts against its client's address.
    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.state().party.is_address()
    }

    /// Counts the connection against `party` from now on.
    pub fn assign(&self, party: Party) {
        let mut state = self.state();
        if state.party != party {
            self.permit.reassign(&party);
            state.party = party;
        }
    }

    /// Records whether a transaction is in progress.
    pub fn set_busy(&self, is_busy: bool) {
        let mut state = self.state();
        state.usage = match (state.usage, is_busy) {
            (Use::Idle(_), false) | (Use::Busy, true) => return,
            (Use::Idle(_) | Use::Finishing | Use::Pinned, true) => Use::Busy,
            (Use::Busy | Use::Finishing | Use::Pinned, false) => {
                let now = monotonic();
                state.finished = Some(now);
                // Otherwise cheap requests would keep a connection from being replaced.
                Use::Idle(if state.party.is_address() { self.opened } else { now })
            }
        };
        self.permit.set_use(state.usage);
    }

    /// Records that it is the client's turn to send. If the connection has not logged in, a
    /// newcomer can replace it after a short silence.
    pub fn expect_input(&self) {
        let backdated = monotonic().checked_sub(LOGIN_TIME.saturating_sub(SILENCE));
        self.set_anonymous_idle(backdated.map_or(self.opened, |since| since.min(self.opened)));
    }

    /// Ends the silence that [`Slot::expect_input`] began. The server's own delays, such as a
    /// password check, count only against the time to log in.
    pub fn received_input(&self) {
        self.set_anonymous_idle(self.opened);
    }

    fn set_anonymous_idle(&self, since: Instant) {
        let mut state = self.state();
        if state.party.is_address() && matches!(state.usage, Use::Idle(old) if old != since) {
            state.usage = Use::Idle(since);
            self.permit.set_use(state.usage);
        }
    }

    /// Begins a request that may be cut off.
    pub fn busy(&self) -> Activity<'_> {
        self.set_busy(true);
        Activity(self)
    }

    /// Begins the part of a transaction that is never cut off, such as a commit. The slot can still
    /// be revoked, after the party's other ones, so that long work ends at its next safe point.
    pub fn pin(&self) -> Activity<'_> {
        self.state().usage = Use::Finishing;
        self.permit.set_use(Use::Finishing);
        Activity(self)
    }

    /// Whether the connection must not begin another transaction.
    #[must_use]
    pub fn is_revoked(&self) -> bool {
        self.permit.is_revoked()
    }

    /// Resolves once the connection must not begin another transaction.
    pub async fn revoked(&self) {
        self.permit.revoked().await;
    }

    /// Resolves when a revoked connection has to be closed whatever its client does: `grace` after
    /// the revocation if it is busy, and `grace` after its last transaction if it is idle.
    pub async fn overdue(&self, grace: Duration) {
        self.revoked().await;
        while !self.is_overdue(grace) {
            sleep(POLL_INTERVAL).await;
        }
    }

    fn is_overdue(&self, grace: Duration) -> bool {
        let (mut state, now) = (self.state(), monotonic());
        let revoked = *state.revoked.get_or_insert(now);
        match state.usage {
            Use::Idle(_) => state.finished.is_none_or(|finished| now >= finished + grace),
            Use::Busy => now >= revoked + grace,
            Use::Finishing | Use::Pinned => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    fn address(host: u8) -> Party {
        Party::address([192, 0, 2, host].into())
    }

    async fn fill<const N: usize>(slots: &Slots, party: &Party) -> [Slot; N] {
        let all = join_all((0..N).map(|_| slots.arrive(party.clone()).slot())).await;
        all.try_into().unwrap()
    }

    /// Holds a slot until it is overdue, and returns how long that took.
    async fn hold(slot: Slot) -> Duration {
        let start = monotonic();
        slot.overdue(GRACE).await;
        monotonic() - start
    }

    #[tokio::test(start_paused = true)]
    async fn an_unused_connection_gives_way_at_once_and_a_busy_one_after_the_grace() {
        let slots = Slots::new(4);
        let [busy, idle, pinned, also_pinned] = fill(&slots, &Party::of(Some("a"))).await;
        busy.set_busy(true);
        let _commits = (pinned.pin(), also_pinned.pin());
        let first = slots.arrive(address(1));
        assert!(idle.is_revoked() && !busy.is_revoked());
        assert_eq!(hold(idle).await, Duration::ZERO);
        let _first = first.slot_in_time().await.unwrap();
        let (waited, second) = tokio::join!(hold(busy), slots.arrive(address(2)).slot_in_time());
        assert!(second.is_some() && waited >= GRACE && !pinned.is_revoked());
    }

    #[tokio::test(start_paused = true)]
    async fn a_commit_and_its_reply_are_not_cut_off() {
        let slots = Slots::new(2);
        let [other, slot] = fill(&slots, &Party::Operator).await;
        let (_earlier, commit) = (other.pin(), slot.pin());
        let _newcomer = slots.arrive(address(1));
        assert!(slot.is_revoked());
        assert!(timeout(100 * GRACE, slot.overdue(GRACE)).await.is_err());
        drop(commit);
        assert!(hold(slot).await >= GRACE);
    }

    #[tokio::test(start_paused = true)]
    async fn the_last_newcomer_from_the_address_of_a_flood_gets_the_slot_of_an_idle_connection() {
        let slots = &Slots::new(2);
        let [user, idle] = fill(slots, &address(1)).await;
        user.assign(Party::of(Some("b")));
        let arrive = |turn: u64| async move {
            sleep(Duration::from_millis(200 * turn)).await;
            slots.arrive(address(1)).slot_in_time().await
        };
        let (held, newcomers) = tokio::join!(hold(idle), join_all((0..5).map(arrive)));
        let served: Vec<_> = newcomers.iter().map(Option::is_some).collect();
        assert_eq!(served[..4], [false, false, false, true]);
        assert!(held >= LOGIN_TIME && !user.is_revoked());
    }

    #[tokio::test(start_paused = true)]
    async fn a_newcomer_replaces_a_silent_connection_at_once_and_spares_one_that_is_logging_in() {
        let slots = Slots::new(3);
        let [checked, talking, silent] = fill(&slots, &address(1)).await;
        for slot in [&checked, &talking, &silent] {
            slot.expect_input();
        }
        checked.received_input();
        sleep(SILENCE).await;
        talking.expect_input();
        let (start, arrival) = (monotonic(), || slots.arrive(address(1)).slot_in_time());
        let (_, first) = tokio::join!(hold(silent), arrival());
        assert!(first.is_some() && monotonic() == start && !talking.is_revoked());
        let (held, second) = tokio::join!(hold(talking), arrival());
        assert!(second.is_some() && held >= SILENCE && !checked.is_revoked());
    }

    #[tokio::test(start_paused = true)]
    async fn an_exempt_slot_is_not_counted() {
        let slots = Slots::new(0);
        let slot = slots.exempt(address(1));
        assert!(slots.arrive(address(2)).slot_in_time().await.is_none());
        assert!(!slot.is_revoked() && slots.used() == 0);
    }
}
