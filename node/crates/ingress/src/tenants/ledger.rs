//! Enforces a tenant's limits across the cluster, by tracking the mail that this node has admitted
//! and that the replicated counters do not include yet.
//!
//! Without this, simultaneous submissions could all pass the same check and exceed the limit. Room
//! for a message is reserved before it is proposed. Once committed, it stays in the ledger until
//! the counters reach its log entry. Ledger and counters are read together, so every message counts
//! exactly once.
//!
//! Asking the other nodes costs a round trip, so a node decides alone while it uses only a small
//! share of the remaining room. Any other reservation is first recorded here and then confirmed
//! against the ledgers of all nodes. Of two simultaneous reservations, the one with the later
//! Lamport timestamp counts the other.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::Locator;
use convoy_base::serial::Mutex;
use convoy_proto::objects::Tenant;
use convoy_proto::peer::{TenantLedgerReply, TenantLedgerRequest};
use convoy_state::api::TenantLedger;
use convoy_state::meta::directory::Directory;
use convoy_state::model::{Accepted, SubmitError};
use convoy_state::partition::tenants::{TenantIndex, Volume};

use super::account::Account;
use super::refusal::Refusal;
use super::standing::Standing;

/// The shares of all nodes add up to the remaining room divided by this. Each node computes its
/// share from counters that lag by one period, and a quarter is the largest fraction per period
/// with which the room can never become negative.
const SHARE_DIVISOR: u64 = 4;
/// The least time between two searches for accounts that are no longer needed.
const SWEEP_PERIOD: Duration = Duration::from_secs(60);

/// The answer to a request for room.
pub(super) enum Grant {
    Granted(Reservation),
    /// The answer depends on the outcome of other submissions.
    Undecided(Refusal),
    Refused(Refusal),
}

impl Grant {
    /// The verdict for `wanted`, if there is no room for it. `reserved` includes `wanted`.
    fn against(
        standing: &Standing,
        tenant: &Tenant,
        wanted: Volume,
        reserved: Volume,
    ) -> Option<Self> {
        let refusal = |volume| Some(standing.exceeded(tenant, volume, 1)?.refusal(tenant, wanted));
        refusal(wanted).map(Self::Refused).or_else(|| refusal(reserved).map(Self::Undecided))
    }
}

/// The answer of this node alone.
pub(super) enum LocalVerdict {
    Final(Grant),
    /// The reservation must go to [`Ledger::confirm`], with the other nodes' replies to the request.
    Unconfirmed(Reservation, TenantLedgerRequest),
}

type Accounts = HashMap<String, Account>;

fn created_at(tenant: &Tenant) -> u64 {
    tenant.revision.unwrap_or_default().created_at
}

/// The accounts of all tenants.
pub(super) struct Ledger {
    counters: Arc<TenantIndex>,
    directory: Directory,
    accounts: Mutex<Accounts>,
    swept_at: Mutex<Instant>,
    /// The Lamport clock. It changes only while `accounts` is locked.
    clock: AtomicU64,
}

impl TenantLedger for Ledger {
    fn answer(&self, request: &TenantLedgerRequest) -> TenantLedgerReply {
        self.sweep(monotonic());
        let mut accounts = self.accounts.lock();
        let now = self.clock.fetch_max(request.ticket, Ordering::Relaxed).max(request.ticket);
        if request.exceeds_share {
            accounts.entry(request.tenant.clone()).or_default().contended_at = Some(now);
        }
        self.report(&accounts, request)
    }
}

impl Ledger {
    pub(super) fn new(counters: Arc<TenantIndex>, directory: Directory) -> Self {
        let (accounts, swept_at) = (Mutex::default(), Mutex::new(monotonic()));
        Self { counters, directory, accounts, swept_at, clock: AtomicU64::default() }
    }

    /// Removes the accounts of tenants that have stopped sending, at most once per period.
    fn sweep(&self, now: Instant) {
        let mut swept_at = self.swept_at.lock();
        if now < *swept_at + SWEEP_PERIOD {
            return;
        }
        *swept_at = now;
        drop(swept_at);
        self.accounts.lock().retain(|tenant, account| {
            // Another node may know a new tenant first, so one sweep does not prove a deletion.
            let is_unknown = self.directory.get::<Tenant>(tenant).is_none();
            if std::mem::replace(&mut account.was_unknown, is_unknown) && is_unknown {
                account.contended_at = None;
            }
            account.prune(&self.counters.view());
            !account.is_empty()
        });
    }

    fn standing(&self, accounts: &mut Accounts, tenant: &Tenant) -> Standing {
        let counters = self.counters.view();
        let usage = counters.usage_since(&tenant.name, created_at(tenant), Timestamp::now());
        let Some(account) = accounts.get_mut(&tenant.name) else {
            return Standing { usage, ..Standing::default() };
        };
        account.prune(&counters);
        Standing { usage, unapplied: account.unapplied_sum, reserved: account.reserved }
    }

    fn report(&self, accounts: &Accounts, request: &TenantLedgerRequest) -> TenantLedgerReply {
        let admitted = accounts.get(&request.tenant).map(|account| account.report(request.ticket));
        let partitions = self.counters.view().rows(&request.tenant);
        TenantLedgerReply { partitions, ..admitted.unwrap_or_default() }
    }

    /// Checks that the stored mail leaves room for `wanted`. Reservations may yet be released, so
    /// they are no reason to refuse.
    pub(super) fn check(&self, tenant: &Tenant, wanted: Volume) -> Result<(), Refusal> {
        let standing = self.standing(&mut self.accounts.lock(), tenant);
        standing
            .exceeded(tenant, wanted, 1)
            .map_or(Ok(()), |limit| Err(limit.refusal(tenant, wanted)))
    }

    /// Reserves `wanted` on one of `nodes` nodes.
    pub(super) fn reserve(
        self: &Arc<Self>,
        tenant: &Tenant,
        wanted: Volume,
        nodes: u64,
    ) -> LocalVerdict {
        self.sweep(monotonic());
        let mut accounts = self.accounts.lock();
        let standing = self.standing(&mut accounts, tenant);
        let reserved = standing.reserved.plus(wanted);
        if let Some(verdict) = Grant::against(&standing, tenant, wanted, reserved) {
            return LocalVerdict::Final(verdict);
        }
        let account = accounts.entry(tenant.name.clone()).or_default();
        account.reserved = reserved;
        if nodes <= 1 {
            return LocalVerdict::Final(Grant::Granted(self.reservation(tenant, wanted, None)));
        }
        let shares = SHARE_DIVISOR * nodes;
        let exceeds_share = standing.exceeded(tenant, account.share_used(), shares).is_some();
        if !exceeds_share && account.contended_at.is_none() {
            account.add_recent(wanted);
            return LocalVerdict::Final(Grant::Granted(self.reservation(tenant, wanted, None)));
        }
        // Reservations with equal tickets wait for each other, which a random step makes rare.
        let step = u64::from(rand::random::<u16>()) + 1;
        let ticket = self.clock.fetch_add(step, Ordering::Relaxed) + step;
        account.unconfirmed.insert(ticket, wanted);
        let request = TenantLedgerRequest { tenant: tenant.name.clone(), ticket, exceeds_share };
        LocalVerdict::Unconfirmed(self.reservation(tenant, wanted, Some(ticket)), request)
    }

    fn reservation(
        self: &Arc<Self>,
        tenant: &Tenant,
        wanted: Volume,
        ticket: Option<u64>,
    ) -> Reservation {
        let (ledger, tenant) = (Arc::clone(self), tenant.name.clone());
        Reservation(Some(Box::new(Room { ledger, tenant, ticket, left: wanted.into() })))
    }

    /// Decides on an unconfirmed reservation, given the ledgers of the other nodes.
    pub(super) fn confirm(
        &self,
        tenant: &Tenant,
        reservation: Reservation,
        request: &TenantLedgerRequest,
        mut ledgers: Vec<TenantLedgerReply>,
    ) -> Grant {
        let mut accounts = self.accounts.lock();
        let known = self.standing(&mut accounts, tenant);
        ledgers.push(self.report(&accounts, request));
        let whole = Standing::of_ledgers(&ledgers, created_at(tenant), Timestamp::now());
        let account = accounts.entry(tenant.name.clone()).or_default();
        let wanted = account.unconfirmed.get(&request.ticket).copied().unwrap_or_default();
        if let Some(verdict) = Grant::against(&whole, tenant, wanted, whole.reserved) {
            // Dropping the reservation takes the lock.
            drop(accounts);
            return verdict;
        }
        account.unconfirmed.remove(&request.ticket);
        account.add_recent(wanted);
        account
            .contended_at
            .take_if(|at| *at < request.ticket && known.is_close_to(&whole, tenant));
        Grant::Granted(reservation)
    }

    fn update(&self, tenant: &str, change: impl FnOnce(&mut Account)) {
        let mut accounts = self.accounts.lock();
        let account = accounts.entry(tenant.to_owned()).or_default();
        change(account);
        account.prune(&self.counters.view());
        if account.is_empty() {
            accounts.remove(tenant);
        }
    }
}

/// Room within a tenant's limits. What is not used is released when the reservation is dropped. The
/// default is the reservation of mail to which no limit applies.
#[derive(Default)]
pub(crate) struct Reservation(Option<Box<Room>>);

struct Room {
    ledger: Arc<Ledger>,
    tenant: String,
    /// The Lamport timestamp, if the reservation needs confirmation.
    ticket: Option<u64>,
    left: Mutex<Volume>,
}

impl Room {
    /// Turns a part of the reservation into a message that is stored at `at`, or is in doubt.
    fn spend(&self, volume: Volume, at: Option<Locator>) {
        let mut left = self.left.lock();
        let rest = left.minus(volume);
        let spent = std::mem::replace(&mut *left, rest).minus(rest);
        self.ledger.update(&self.tenant, |account| {
            account.reserved = account.reserved.minus(spent);
            account.add(at, volume);
        });
    }
}

impl Drop for Room {
    fn drop(&mut self) {
        let left = *self.left.lock();
        if left != Volume::default() {
            self.ledger.update(&self.tenant, |account| {
                account.reserved = account.reserved.minus(left);
                if let Some(ticket) = self.ticket {
                    account.unconfirmed.remove(&ticket);
                }
            });
        }
    }
}

/// Records a message as in doubt if its commit is abandoned.
struct Commit<'a> {
    room: Option<&'a Room>,
    volume: Volume,
}

impl Drop for Commit<'_> {
    fn drop(&mut self) {
        if let Some(room) = self.room {
            room.spend(self.volume, None);
        }
    }
}

impl Reservation {
    /// Awaits the commit of one message, and charges it to the reservation unless it added nothing
    /// to the queue. Cancel-safe.
    pub(crate) async fn charge(
        &self,
        volume: Volume,
        storing: impl Future<Output = Result<Accepted, SubmitError>>,
    ) -> Result<Accepted, SubmitError> {
        let mut commit = Commit { room: self.0.as_deref(), volume };
        let result = storing.await;
        match (commit.room.take(), &result) {
            (Some(room), Ok(Accepted { locator, repeated: false })) => {
                room.spend(volume, Some(*locator));
            }
            (Some(room), Err(SubmitError::Unknown)) => room.spend(volume, None),
            _ => {}
        }
        result
    }
}

#[cfg(test)]
mod tests;
