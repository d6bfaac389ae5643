//! Decides which client (*party*) gets the units of a shared resource, such as connections, and
//! which party must give some back.
//!
//! A party that is told to give units back needs time to release them. The ledger therefore keeps
//! two totals, neither of which grows beyond the capacity. `used` is what the parties hold now.
//! `assigned` is what they will hold once those units are released, and fairness is judged by it.
//!
//! An operation takes logarithmic time. While requests wait, it also sorts their parties.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use super::party::Party;
use crate::clock::Instant;

/// How a resource is kept available for a party that holds little.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// For short work that cannot be interrupted: the party gets the next units that are released.
    Turns,
    /// For long work that cannot be interrupted: in addition, a party gets more only if it then
    /// holds at most this many times what remains free. With 3, a single party gets three quarters
    /// of the capacity. A party that holds nothing is exempt.
    Headroom(u64),
    /// For work that can be interrupted: holdings begin as [`Use::Busy`], so the party that holds
    /// most gives way.
    Revocation,
}

/// What a holding is doing. A party's holdings are revoked in this order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Use {
    /// Nothing since this time. The holding that has been idle longest goes first.
    Idle(Instant),
    /// Work that can be interrupted. The work that began last goes first.
    Busy,
    /// Work that may be unable to stop at once.
    Finishing,
    /// Work that must finish. The holding is not revoked.
    Pinned,
}

/// Identifies a request, and the holding that it becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(u64);

/// What the owner of a ticket has to be told.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The request has become a holding.
    Granted(Ticket),
    /// The holding has to end soon. Its units stay in use until it is released.
    Revoked(Ticket),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// In its party's queue, which is sorted by this number and then by arrival.
    Waiting(u64),
    /// Assigned, but its units are still in use by revoked holdings.
    Promised,
    Held,
    Revoked,
}

#[derive(Clone, Debug)]
struct Claim {
    party: Party,
    amount: u64,
    state: State,
    usage: Use,
    /// The value of `Ledger::clock` when `usage` was set.
    since: u64,
}

/// A party that waits or has units assigned.
#[derive(Debug, Default)]
struct Account {
    assigned: u64,
    /// When the party arrived or was last served. It breaks ties.
    turn: u64,
    queue: BTreeSet<(u64, Ticket)>,
    revocable: BTreeSet<(Use, Reverse<u64>, Ticket)>,
}

/// All unauthenticated addresses, as one party.
#[derive(Debug, Default)]
struct Addresses {
    accounts: usize,
    assigned: u64,
    turn: u64,
}

/// The holdings and the waiting requests of one resource. Call [`Ledger::poll`] until it returns
/// `None` after each change.
#[derive(Debug)]
pub struct Ledger {
    capacity: u64,
    policy: Policy,
    assigned: u64,
    used: u64,
    /// Counts events, to order them.
    clock: u64,
    claims: BTreeMap<Ticket, Claim>,
    accounts: BTreeMap<Party, Account>,
    addresses: Addresses,
    /// The parties whose queues are not empty.
    waiting: BTreeSet<Party>,
    promised: BTreeSet<Ticket>,
    /// The parties with revocable holdings, by their units: authenticated ones, then addresses.
    donors: [BTreeSet<(u64, Party)>; 2],
    /// Whether a request within its party's share waits. No party may then exceed its own.
    is_owing: bool,
    decisions: VecDeque<Decision>,
}

impl Ledger {
    /// Creates the ledger of a resource that has `capacity` units.
    #[must_use]
    pub fn new(capacity: u64, policy: Policy) -> Self {
        Self {
            capacity,
            policy,
            assigned: 0,
            used: 0,
            clock: 0,
            claims: BTreeMap::new(),
            accounts: BTreeMap::new(),
            addresses: Addresses::default(),
            waiting: BTreeSet::new(),
            promised: BTreeSet::new(),
            donors: Default::default(),
            is_owing: false,
            decisions: VecDeque::new(),
        }
    }

    /// Changes the capacity. Holdings beyond a lower one continue until a request needs them.
    pub fn set_capacity(&mut self, capacity: u64) {
        self.capacity = capacity;
        self.settle();
    }

    /// The units in use.
    #[must_use]
    pub const fn used(&self) -> u64 {
        self.used
    }

    /// The units that a party holds or has been promised, without the revoked ones.
    #[must_use]
    pub fn held_by(&self, party: &Party) -> u64 {
        self.accounts.get(party).map_or(0, |account| account.assigned)
    }

    /// The number of a party's requests that wait without a promise.
    #[must_use]
    pub fn waiting(&self, party: &Party) -> usize {
        self.accounts.get(party).map_or(0, |account| account.queue.len())
    }

    /// Whether any request waits.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        !self.waiting.is_empty() || !self.promised.is_empty()
    }

    /// Whether the request is granted, or will be once the revoked holdings have ended.
    #[must_use]
    pub fn is_promised(&self, ticket: Ticket) -> bool {
        self.claims.get(&ticket).is_some_and(|claim| !matches!(claim.state, State::Waiting(_)))
    }

    /// The next decision.
    pub fn poll(&mut self) -> Option<Decision> {
        self.decisions.pop_front()
    }

    /// Creates a holding if that needs no wait. There is no [`Decision::Granted`] for it.
    pub fn try_take(&mut self, party: &Party, amount: u64) -> Option<Ticket> {
        let may = amount == 0 || (self.waiting(party) == 0 && self.may_take(party, amount));
        may.then(|| self.insert(party, amount, State::Held))
    }

    /// Queues a request behind the earlier ones of its party. A request for more than the capacity
    /// is never granted.
    pub fn request(&mut self, party: &Party, amount: u64) -> Ticket {
        self.enqueue(party, amount, u64::MAX)
    }

    /// Queues a request whose units are to be merged into `holding`. It goes before the party's new
    /// requests, which may be waiting for that holding to end.
    pub fn request_more(&mut self, holding: Ticket, amount: u64) -> Option<Ticket> {
        let party = self.claims.get(&holding)?.party.clone();
        Some(self.enqueue(&party, amount, amount))
    }

    /// Changes the size of a holding, unless it would have to wait or grows after its revocation.
    pub fn try_resize(&mut self, ticket: Ticket, amount: u64) -> bool {
        let may = self.claims.get(&ticket).is_some_and(|claim| {
            amount <= claim.amount
                || (claim.state == State::Held
                    && self.may_take(&claim.party, amount - claim.amount))
        });
        if may {
            self.change(ticket, |claim| claim.amount = amount);
            self.settle();
        }
        may
    }

    /// Ends the holding `from` and adds its units to the holding `into`, which is revoked if `from`
    /// was.
    pub fn merge(&mut self, into: Ticket, from: Ticket) {
        let Some(merged) = self.remove(from) else { return };
        self.change(into, |claim| claim.amount += merged.amount);
        let is_held = self.claims.get(&into).is_some_and(|claim| claim.state == State::Held);
        if merged.state == State::Revoked && is_held {
            self.change(into, |claim| claim.state = State::Revoked);
            self.decisions.push_back(Decision::Revoked(into));
        }
        self.settle();
    }

    /// Moves a holding or a request to another party.
    pub fn reassign(&mut self, ticket: Ticket, party: &Party) {
        self.change(ticket, |claim| claim.party = party.clone());
        self.settle();
    }

    /// Records what a holding is doing.
    pub fn set_use(&mut self, ticket: Ticket, usage: Use) {
        let now = self.tick();
        let Some(claim) = self.claims.get_mut(&ticket) else { return };
        let was_pinned = claim.usage == Use::Pinned;
        // A connection does this several times per message, and changes only the order of its
        // party's revocable holdings.
        if usage != Use::Pinned
            && let Some(account) = self.accounts.get_mut(&claim.party)
            && account.revocable.remove(&(claim.usage, Reverse(claim.since), ticket))
        {
            (claim.usage, claim.since) = (usage, now);
            account.revocable.insert((usage, Reverse(now), ticket));
            return;
        }
        self.change(ticket, |claim| (claim.usage, claim.since) = (usage, now));
        if was_pinned {
            self.settle();
        }
    }

    /// Ends a holding, or withdraws a request.
    pub fn release(&mut self, ticket: Ticket) {
        if self.remove(ticket).is_some() {
            self.settle();
        }
    }

    /// Serves the waiting requests of an address from the holdings that have been idle since
    /// `cutoff`, of addresses that hold at least as much, including its own. Shares alone cannot
    /// help a client whose address is that of a flood, or one among very many.
    pub fn replace_idle(&mut self, party: &Party, cutoff: Instant) {
        let stale = |ledger: &Self| {
            let own = ledger.held_by(party);
            let donors = ledger.donors[1].iter().rev().take_while(|(held, _)| *held >= own);
            let candidates = donors.filter_map(|(held, donor)| {
                let (usage, _, ticket) = ledger.accounts.get(donor)?.revocable.first()?;
                (*usage <= Use::Idle(cutoff)).then_some((Reverse(*held), *usage, *ticket))
            });
            candidates.min().map(|(_, _, ticket)| ticket)
        };
        while let Some((ticket, amount)) = self.head(party) {
            if !self.promise(ticket, amount, stale) {
                break;
            }
        }
        self.settle();
    }

    fn enqueue(&mut self, party: &Party, amount: u64, order: u64) -> Ticket {
        let ticket = self.insert(party, amount, State::Waiting(order));
        self.settle();
        ticket
    }
}

// The decisions.
impl Ledger {
    /// The capacity divided by the number of parties, including `party`.
    fn share(&self, party: &Party) -> u64 {
        let has_addresses = self.addresses.accounts > 0 || party.is_address();
        let is_new = !party.is_address() && !self.accounts.contains_key(party);
        let others = self.accounts.len() - self.addresses.accounts;
        let parties = others + usize::from(has_addresses) + usize::from(is_new);
        (self.capacity / parties as u64).max(1)
    }

    /// What counts against the share of a party: for an address, the units of all addresses.
    fn counted(&self, party: &Party) -> u64 {
        if party.is_address() { self.addresses.assigned } else { self.held_by(party) }
    }

    fn exceeds_share(&self, party: &Party, amount: u64) -> bool {
        self.counted(party).saturating_add(amount) > self.share(party)
    }

    fn leaves_headroom(&self, party: &Party, amount: u64) -> bool {
        let Policy::Headroom(factor) = self.policy else { return true };
        let free = self.capacity.saturating_sub(self.assigned).saturating_sub(amount);
        let held = self.held_by(party);
        held == 0 || held.saturating_add(amount) <= free.saturating_mul(factor)
    }

    fn may_take(&self, party: &Party, amount: u64) -> bool {
        self.assigned.max(self.used).saturating_add(amount) <= self.capacity
            && self.leaves_headroom(party, amount)
            && !(self.is_owing && self.exceeds_share(party, amount))
    }

    /// A party's next request and its amount.
    fn head(&self, party: &Party) -> Option<(Ticket, u64)> {
        let (_, ticket) = self.accounts.get(party)?.queue.first()?;
        Some((*ticket, self.claims.get(ticket)?.amount))
    }

    /// Promises and grants all that the waiting requests are entitled to.
    fn settle(&mut self) {
        while self.promise_next() || self.grant_promised() {}
    }

    /// Grants the promised requests that fit, and returns whether there were any.
    fn grant_promised(&mut self) -> bool {
        let mut free = self.capacity.saturating_sub(self.used);
        let mut granted = Vec::new();
        for ticket in &self.promised {
            let amount = self.claims[ticket].amount;
            if amount <= free {
                free -= amount;
                granted.push(*ticket);
            }
        }
        for ticket in &granted {
            self.change(*ticket, |claim| claim.state = State::Held);
            self.decisions.push_back(Decision::Granted(*ticket));
        }
        !granted.is_empty()
    }

    /// Promises units to one request. Requests within their shares go first, then the parties that
    /// hold least, then those that were served longest ago.
    fn promise_next(&mut self) -> bool {
        let rank = |party: &Party| {
            let ((ticket, amount), account) = (self.head(party)?, self.accounts.get(party)?);
            let turn = if party.is_address() { self.addresses.turn } else { account.turn };
            let order = (self.counted(party), turn, account.assigned, account.turn);
            let rank = (self.exceeds_share(party, amount), order, ticket, amount, party.clone());
            self.leaves_headroom(party, amount).then_some(rank)
        };
        let mut heads: Vec<_> = self.waiting.iter().filter_map(rank).collect();
        heads.sort_unstable();
        self.is_owing = false;
        for (exceeds_share, _, ticket, amount, party) in heads {
            if exceeds_share && self.is_owing {
                break;
            }
            if self.promise(ticket, amount, |ledger| ledger.victim(&party, amount)) {
                return true;
            }
            self.is_owing |= !exceeds_share;
        }
        false
    }

    /// Promises a request its units, and revokes the holdings that `victim` names until there are
    /// enough. Revokes nothing if there cannot be enough.
    fn promise(
        &mut self,
        ticket: Ticket,
        amount: u64,
        victim: impl Fn(&Self) -> Option<Ticket>,
    ) -> bool {
        let mut victims = Vec::new();
        while self.assigned.saturating_add(amount) > self.capacity {
            let Some(next) = victim(self) else {
                for spared in victims {
                    self.change(spared, |claim| claim.state = State::Held);
                }
                return false;
            };
            self.change(next, |claim| claim.state = State::Revoked);
            victims.push(next);
        }
        self.decisions.extend(victims.into_iter().map(Decision::Revoked));
        self.change(ticket, |claim| claim.state = State::Promised);
        let (now, party) = (self.tick(), &self.claims[&ticket].party);
        if party.is_address() {
            self.addresses.turn = now;
        }
        if let Some(account) = self.accounts.get_mut(party) {
            account.turn = now;
        }
        true
    }

    /// The holding that gives way to a request. It belongs to the party that holds most, if that is
    /// more than a share and more than `party` would hold. Failing that, an address takes from the
    /// address that holds most, if that is more than it would hold itself.
    fn victim(&self, party: &Party, amount: u64) -> Option<Ticket> {
        let [authenticated, address] =
            self.donors.each_ref().map(|donors| donors.last().map(|(held, donor)| (*held, donor)));
        let all_addresses = address.map(|(_, donor)| (self.addresses.assigned, donor));
        let floor = self.counted(party).saturating_add(amount).max(self.share(party));
        let own = self.held_by(party).saturating_add(amount);
        let (_, donor) = (authenticated.max(all_addresses).filter(|(held, _)| *held > floor))
            .or_else(|| address.filter(|(held, _)| party.is_address() && *held > own))?;
        self.accounts.get(donor)?.revocable.first().map(|(_, _, ticket)| *ticket)
    }
}

// The bookkeeping. All totals and indexes change only in `book`.
impl Ledger {
    const fn tick(&mut self) -> u64 {
        self.clock += 1;
        self.clock
    }

    fn insert(&mut self, party: &Party, amount: u64, state: State) -> Ticket {
        let usage = if self.policy == Policy::Revocation { Use::Busy } else { Use::Pinned };
        let since = self.tick();
        let (ticket, party) = (Ticket(since), party.clone());
        let claim = Claim { party, amount, state, usage, since };
        self.book(ticket, &claim, true);
        self.claims.insert(ticket, claim);
        ticket
    }

    fn remove(&mut self, ticket: Ticket) -> Option<Claim> {
        let claim = self.claims.remove(&ticket)?;
        self.book(ticket, &claim, false);
        self.prune(&claim.party);
        Some(claim)
    }

    fn change(&mut self, ticket: Ticket, edit: impl FnOnce(&mut Claim)) {
        let Some(claim) = self.claims.get_mut(&ticket) else { return };
        let old = claim.clone();
        edit(claim);
        let new = claim.clone();
        self.book(ticket, &old, false);
        self.book(ticket, &new, true);
        self.prune(&old.party);
    }

    /// Adds a claim to the totals and indexes, or takes it out of them.
    fn book(&mut self, ticket: Ticket, claim: &Claim, adds: bool) {
        let Claim { party, amount, state, usage, since } = claim;
        let count = |total: &mut u64| *total = if adds { *total + amount } else { *total - amount };
        match state {
            State::Waiting(_) => {}
            State::Promised => set(&mut self.promised, ticket, adds),
            State::Held | State::Revoked => count(&mut self.used),
        }
        if *state == State::Revoked || (*amount == 0 && !matches!(state, State::Waiting(_))) {
            return;
        }
        let account = self.accounts.entry(party.clone()).or_insert_with(|| {
            if party.is_address() && self.addresses.accounts == 0 {
                self.addresses.turn = self.clock;
            }
            self.addresses.accounts += usize::from(party.is_address());
            Account { turn: self.clock, ..Account::default() }
        });
        if let State::Waiting(order) = state {
            set(&mut account.queue, (*order, ticket), adds);
            return set(&mut self.waiting, party.clone(), !account.queue.is_empty());
        }
        let donors = &mut self.donors[usize::from(party.is_address())];
        if !account.revocable.is_empty() {
            donors.remove(&(account.assigned, party.clone()));
        }
        count(&mut account.assigned);
        count(&mut self.assigned);
        if party.is_address() {
            count(&mut self.addresses.assigned);
        }
        if *state == State::Held && *usage != Use::Pinned {
            set(&mut account.revocable, (*usage, Reverse(*since), ticket), adds);
        }
        if !account.revocable.is_empty() {
            donors.insert((account.assigned, party.clone()));
        }
    }

    fn prune(&mut self, party: &Party) {
        let is_empty = |account: &Account| account.assigned == 0 && account.queue.is_empty();
        if self.accounts.get(party).is_some_and(is_empty) {
            self.accounts.remove(party);
            self.addresses.accounts -= usize::from(party.is_address());
        }
    }
}

fn set<T: Ord>(members: &mut BTreeSet<T>, member: T, is_present: bool) {
    if is_present {
        members.insert(member);
    } else {
        members.remove(&member);
    }
}

#[cfg(test)]
mod tests;
