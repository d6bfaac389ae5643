//! The mail that this node has admitted and that the replicated counters do not include yet.
//!
//! A message is reserved before it is proposed. Once committed, it stays in the ledger until the
//! counters reach its log entry. Ledger and counters are read together, so every message counts
//! exactly once.

use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_proto::objects::Tenant;
use convoy_state::model::{Accepted, SubmitError};
use convoy_state::partition::tenants::{TenantIndex, TenantIndexView, Usage, Volume};
use parking_lot::Mutex;

use super::limits;
use super::refusal::Refusal;

/// How long a message counts whose commit has an unknown outcome. If it was stored, the counters
/// include it by then.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stored message counts if the counters never reach its entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(600);

/// A message that is stored, or may be.
struct Unapplied {
    /// The log index at which the counters include the message.
    index: u64,
    volume: Volume,
    until: Instant,
}

#[derive(Default)]
struct Account {
    /// The mail whose commit has not ended.
    reserved: Volume,
    /// The messages of each partition in log order, and under `None` those that are in doubt.
    unapplied: BTreeMap<Option<GroupId>, VecDeque<Unapplied>>,
    unapplied_sum: Volume,
}

impl Account {
    fn add(&mut self, at: Option<Locator>, volume: Volume) {
        let (index, timeout) = at.map_or((u64::MAX, DOUBT_TIMEOUT), |at| (at.index, APPLY_TIMEOUT));
        let messages = self.unapplied.entry(at.map(|at| at.group)).or_default();
        let place = messages.partition_point(|message| message.index <= index);
        messages.insert(place, Unapplied { index, volume, until: monotonic() + timeout });
        self.unapplied_sum = self.unapplied_sum.plus(volume);
    }

    /// Removes the messages that the counters include.
    fn prune(&mut self, counters: &TenantIndexView<'_>) {
        let now = monotonic();
        self.unapplied.retain(|group, messages| {
            let applied = group.map_or(0, |group| counters.applied(group));
            while let Some(first) = messages.front()
                && (first.index <= applied || first.until <= now)
            {
                self.unapplied_sum = self.unapplied_sum.minus(first.volume);
                messages.pop_front();
            }
            !messages.is_empty()
        });
    }

    fn is_empty(&self) -> bool {
        self.reserved == Volume::default() && self.unapplied.is_empty()
    }
}

/// The answer to a request for room.
pub(super) enum Verdict {
    Granted(Reservation),
    /// The answer depends on the outcome of this node's other submissions.
    Undecided(Refusal),
    Refused(Refusal),
}

/// What counts towards a tenant's limits at one moment.
#[derive(Default)]
struct Standing {
    usage: Usage,
    unapplied: Volume,
    reserved: Volume,
}

impl Standing {
    /// The first limit that has no room for `wanted` in one of `shares` parts.
    fn exceeded(&self, tenant: &Tenant, wanted: Volume, shares: u64) -> Option<limits::Limit> {
        limits::of(tenant, &self.usage, self.unapplied).find(|limit| !limit.allows(wanted, shares))
    }
}

type Accounts = HashMap<String, Account>;

/// The accounts of all tenants.
pub(super) struct Ledger {
    counters: Arc<TenantIndex>,
    accounts: Mutex<Accounts>,
}

impl Ledger {
    pub(super) fn new(counters: Arc<TenantIndex>) -> Self {
        Self { counters, accounts: Mutex::default() }
    }

    fn standing(&self, accounts: &mut Accounts, tenant: &str) -> Standing {
        let counters = self.counters.view();
        let usage = counters.usage(tenant, Timestamp::now());
        let Some(account) = accounts.get_mut(tenant) else {
            return Standing { usage, ..Standing::default() };
        };
        account.prune(&counters);
        Standing { usage, unapplied: account.unapplied_sum, reserved: account.reserved }
    }

    /// Checks that the stored mail leaves room for `wanted`. Reservations may yet be released, so
    /// they are no reason to refuse.
    pub(super) fn check(&self, tenant: &Tenant, wanted: Volume) -> Result<(), Refusal> {
        let standing = self.standing(&mut self.accounts.lock(), &tenant.name);
        standing
            .exceeded(tenant, wanted, 1)
            .map_or(Ok(()), |limit| Err(limit.refusal(tenant, wanted)))
    }

    /// Reserves `wanted`. The nodes do not see each other's reservations, so those of one node stay
    /// within one of `shares` equal parts of the room. A single reservation may use all of it.
    pub(super) fn reserve(
        self: &Arc<Self>,
        tenant: &Tenant,
        wanted: Volume,
        shares: u64,
    ) -> Verdict {
        let mut accounts = self.accounts.lock();
        let standing = self.standing(&mut accounts, &tenant.name);
        if let Some(limit) = standing.exceeded(tenant, wanted, 1) {
            return Verdict::Refused(limit.refusal(tenant, wanted));
        }
        let reserved = standing.reserved.plus(wanted);
        if standing.reserved != Volume::default()
            && let Some(limit) = standing.exceeded(tenant, reserved, shares)
        {
            return Verdict::Undecided(limit.refusal(tenant, wanted));
        }
        accounts.entry(tenant.name.clone()).or_default().reserved = reserved;
        let (ledger, tenant) = (Arc::clone(self), tenant.name.clone());
        Verdict::Granted(Reservation(Some(Box::new(Room { ledger, tenant, left: wanted.into() }))))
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
        let left = *self.left.get_mut();
        if left != Volume::default() {
            self.ledger.update(&self.tenant, |one| one.reserved = one.reserved.minus(left));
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
mod tests {
    use convoy_proto::storage::TenantRow;
    use futures_util::FutureExt as _;

    use super::*;

    const GROUP: GroupId = GroupId::partition(0);
    const ONE: Volume = Volume::of_message(1, 10);

    fn setup(max: u64) -> (Arc<Ledger>, Tenant) {
        let tenant =
            Tenant { name: "a".to_owned(), max_queued_recipients: Some(max), ..Tenant::default() };
        (Arc::new(Ledger::new(Arc::default())), tenant)
    }

    fn grants(ledger: &Arc<Ledger>, tenant: &Tenant, shares: u64) -> Vec<Reservation> {
        let next = || match ledger.reserve(tenant, ONE, shares) {
            Verdict::Granted(reservation) => Some(reservation),
            Verdict::Undecided(_) | Verdict::Refused(_) => None,
        };
        std::iter::from_fn(next).collect()
    }

    fn end(reservation: &Reservation, result: Result<Accepted, SubmitError>) {
        let _same = reservation.charge(ONE, std::future::ready(result)).now_or_never().unwrap();
    }

    #[test]
    fn a_stored_message_counts_once_before_and_after_it_is_applied() {
        let (ledger, tenant) = setup(3);
        let locator = Locator { group: GROUP, index: 7, slot: 0 };
        end(&grants(&ledger, &tenant, 1)[0], Ok(Accepted { locator, repeated: false }));
        assert_eq!(grants(&ledger, &tenant, 1).len(), 2);
        let row = TenantRow { open_recipients: 1, changed_at: 7, ..TenantRow::default() };
        ledger.counters.merge(GROUP, 7, [("a".to_owned(), row)]);
        assert_eq!(grants(&ledger, &tenant, 1).len(), 2);
        assert!(ledger.accounts.lock().is_empty());
    }

    #[test]
    fn failures_and_repetitions_release_their_room_but_doubts_do_not() {
        let (ledger, tenant) = setup(4);
        let all = grants(&ledger, &tenant, 1);
        assert!(matches!(ledger.reserve(&tenant, ONE, 1), Verdict::Undecided(_)));
        let locator = Locator { group: GROUP, index: 7, slot: 0 };
        end(&all[0], Ok(Accepted { locator, repeated: true }));
        end(&all[1], Err(SubmitError::NoQuorum));
        end(&all[2], Err(SubmitError::Unknown));
        assert!(all[3].charge(ONE, std::future::pending()).now_or_never().is_none());
        drop(all);
        assert_eq!(grants(&ledger, &tenant, 1).len(), 2);
    }

    #[test]
    fn a_node_reserves_its_share_of_the_room_and_at_least_one_submission() {
        for (max, expected) in [(30, 10), (2, 1), (0, 0)] {
            let (ledger, tenant) = setup(max);
            assert_eq!(grants(&ledger, &tenant, 3).len(), expected, "{max}");
        }
    }
}
