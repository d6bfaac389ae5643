//! A holder: claims addresses from the witnesses, and decides what may be written to the kernel.
//!
//! The caller sends the rounds and carries out the kernel calls, one call at a time.
//!
//! An address has at most one owner: a node writes it to the kernel only right after a majority has
//! granted it, and their promises outlast the address's lifetime in the kernel.

use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;

use super::protocol::{Addresses, Claimant, Claims, HOLD, LIFETIME, SILENCE, Voters, WRITE_WINDOW};

/// An address is not renewed more often than this, however frequent the rounds are.
const MIN_RENEWAL: Duration = Duration::from_millis(250);
/// A longer time between two answered rounds interrupts the contact with the majority.
const CONTACT_GAP: Duration = Duration::from_millis(1250);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Acquiring,
    /// The kernel has the address by virtue of the round that was sent at this time.
    Held(Instant),
    /// The address is to be removed from the kernel.
    Removing,
    /// The removal has been tried.
    Removed,
}

#[derive(Debug)]
struct Lease {
    phase: Phase,
    /// Earlier rounds do not count, because the address may have been released since.
    first_round: u64,
    /// When the latest round was sent that a majority has granted and no write has used.
    granted: Option<Instant>,
    /// When the round of the latest write was sent, whatever became of that write.
    touched: Option<Instant>,
    /// After a failed kernel call, the address may exist until then even if it has been removed.
    in_doubt_until: Option<Instant>,
}

impl Lease {
    const fn is_claimed(&self) -> bool {
        matches!(self.phase, Phase::Acquiring | Phase::Held(_))
    }

    /// The round by which the address is to be written now.
    fn due(&self, now: Instant) -> Option<Instant> {
        self.granted.filter(|sent| now < *sent + WRITE_WINDOW).filter(|sent| match self.phase {
            Phase::Acquiring => true,
            Phase::Held(written) => *sent >= written + MIN_RENEWAL,
            Phase::Removing | Phase::Removed => false,
        })
    }

    fn doubt(&mut self) {
        self.in_doubt_until = self.touched.map(|sent| sent + HOLD);
    }
}

#[derive(Debug)]
struct Round {
    number: u64,
    sent: Instant,
    voters: Voters,
    grants: BTreeMap<NodeId, Addresses>,
}

/// A time during which a majority has answered without interruption.
#[derive(Clone, Copy, Debug)]
struct Contact {
    since: Instant,
    latest: Instant,
}

/// The permission to add or renew addresses in the kernel.
#[derive(Debug)]
pub(super) struct Write {
    pub(super) addresses: Vec<IpAddr>,
    pub(super) is_renewal: bool,
    sent: Instant,
}

impl Write {
    /// No address may be written at or after this time.
    pub(super) fn deadline(&self) -> Instant {
        self.sent + WRITE_WINDOW
    }
}

/// The leases of one run of a node.
#[derive(Debug)]
pub(super) struct Holder {
    me: Claimant,
    next_round: u64,
    /// The rounds whose answers still count, oldest first.
    rounds: VecDeque<Round>,
    leases: BTreeMap<IpAddr, Lease>,
    contact: Option<Contact>,
    /// When the first round after the last answered one was sent.
    unanswered_since: Option<Instant>,
}

impl Holder {
    pub(super) const fn new(me: Claimant) -> Self {
        Self {
            me,
            next_round: 1,
            rounds: VecDeque::new(),
            leases: BTreeMap::new(),
            contact: None,
            unanswered_since: None,
        }
    }

    /// Sets the addresses to acquire or keep. All others are removed and then released.
    pub(super) fn want(&mut self, now: Instant, wanted: &Addresses) {
        // If only the answers are lost, the claims would keep other nodes from the addresses.
        let none = Addresses::new();
        let wanted = if self.is_isolated(now) { &none } else { wanted };
        for (address, lease) in &mut self.leases {
            if lease.is_claimed() && !wanted.contains(address) {
                lease.phase = lease.touched.map_or(Phase::Removed, |_| Phase::Removing);
            }
        }
        let (phase, first_round) = (Phase::Acquiring, self.next_round);
        for address in wanted {
            let new =
                Lease { phase, first_round, granted: None, touched: None, in_doubt_until: None };
            let lease = self.leases.entry(*address).or_insert(new);
            if lease.phase == Phase::Removed {
                *lease = Lease { phase, first_round, granted: None, ..*lease };
            }
        }
        self.expire(now);
    }

    /// Ends the leases that were not renewed in time, and forgets the addresses that are gone.
    fn expire(&mut self, now: Instant) {
        self.leases.retain(|_, lease| {
            if matches!(lease.phase, Phase::Held(sent) if now >= sent + LIFETIME) {
                lease.phase = Phase::Removing;
            }
            lease.phase != Phase::Removed || lease.in_doubt_until.is_some_and(|until| now < until)
        });
        self.rounds.retain(|round| now < round.sent + WRITE_WINDOW);
    }

    /// Begins a round. `now` must not be later than the time at which it is sent.
    pub(super) fn round(&mut self, now: Instant, voters: &Voters) -> Claims {
        self.expire(now);
        let number = self.next_round;
        self.next_round += 1;
        self.unanswered_since.get_or_insert(now);
        let grants = BTreeMap::new();
        self.rounds.push_back(Round { number, sent: now, voters: voters.clone(), grants });
        Claims {
            claimant: self.me,
            round: number,
            voters: voters.clone(),
            acquire: self.select(|lease| lease.phase == Phase::Acquiring).collect(),
            renew: self.select(|lease| matches!(lease.phase, Phase::Held(_))).collect(),
            retain: self.select(|lease| !lease.is_claimed()).collect(),
        }
    }

    fn select(&self, test: impl Fn(&Lease) -> bool) -> impl Iterator<Item = IpAddr> {
        self.leases.iter().filter_map(move |(address, lease)| test(lease).then_some(*address))
    }

    /// Takes the answer of a witness to a round.
    pub(super) fn answer(&mut self, now: Instant, number: u64, from: NodeId, granted: Addresses) {
        let is_open =
            |round: &&mut Round| round.number == number && now < round.sent + WRITE_WINDOW;
        let Some(round) = self.rounds.iter_mut().find(is_open) else { return };
        round.grants.insert(from, granted);
        let Round { sent, voters, grants, .. } = &*round;
        if !voters.has_majority(|node| grants.contains_key(&node)) {
            return;
        }
        self.unanswered_since = None;
        let unbroken = self.contact.filter(|contact| *sent < contact.latest + CONTACT_GAP);
        self.contact = Some(match unbroken {
            Some(contact) => Contact { latest: contact.latest.max(*sent), ..contact },
            None => Contact { since: now, latest: *sent },
        });
        for (address, lease) in &mut self.leases {
            let grants = |node: NodeId| grants.get(&node).is_some_and(|set| set.contains(address));
            if lease.first_round <= number && voters.has_majority(grants) {
                lease.granted = lease.granted.max(Some(*sent));
            }
        }
    }

    /// The next addresses to write. Renewals come first and on their own, so that many new
    /// addresses cannot delay them. The caller reports the outcome to [`Self::written`].
    pub(super) fn next_write(&mut self, now: Instant) -> Option<Write> {
        let rank = |lease: &Lease| Some((lease.phase != Phase::Acquiring, lease.due(now)?));
        let (is_renewal, sent) = self.leases.values().filter_map(rank).max()?;
        let mut addresses = Vec::new();
        for (address, lease) in &mut self.leases {
            if rank(lease) == Some((is_renewal, sent)) {
                lease.touched = lease.touched.max(lease.granted.take());
                addresses.push(*address);
            }
        }
        Some(Write { addresses, is_renewal, sent })
    }

    /// Takes the outcome of a write.
    pub(super) fn written(&mut self, write: &Write, is_done: impl Fn(IpAddr) -> bool) {
        for address in &write.addresses {
            let Some(lease) = self.leases.get_mut(address) else { continue };
            if !is_done(*address) {
                lease.doubt();
            } else if lease.is_claimed() {
                lease.phase = Phase::Held(write.sent);
            }
        }
    }

    /// The next addresses to remove from the kernel. The caller reports the outcome to
    /// [`Self::removed`].
    pub(super) fn next_removal(&self) -> Vec<IpAddr> {
        self.select(|lease| lease.phase == Phase::Removing).collect()
    }

    /// Takes the outcome of a removal. An address that could not be removed is left to expire.
    pub(super) fn removed(&mut self, addresses: &[IpAddr], is_done: impl Fn(IpAddr) -> bool) {
        for address in addresses {
            let Some(lease) = self.leases.get_mut(address) else { continue };
            lease.phase = Phase::Removed;
            if !is_done(*address) {
                lease.doubt();
            }
        }
    }

    /// Whether the lease is valid, and the kernel has been given the address.
    pub(super) fn holds(&self, now: Instant, address: IpAddr) -> bool {
        matches!(self.phase(address), Some(Phase::Held(sent)) if now < sent + LIFETIME)
    }

    /// Whether the address is neither claimed nor waiting for its removal.
    pub(super) fn is_done_with(&self, address: IpAddr) -> bool {
        matches!(self.phase(address), None | Some(Phase::Removed))
    }

    fn phase(&self, address: IpAddr) -> Option<Phase> {
        self.leases.get(&address).map(|lease| lease.phase)
    }

    /// Whether no majority of the witnesses answers.
    pub(super) fn is_isolated(&self, now: Instant) -> bool {
        self.unanswered_since.is_some_and(|since| now >= since + SILENCE)
    }

    /// Since when this node has been running and in contact with a majority. The silence of
    /// another node says nothing about that node before this time.
    pub(super) fn in_contact_since(&self, now: Instant) -> Option<Instant> {
        self.contact.filter(|contact| now < contact.latest + CONTACT_GAP).map(|one| one.since)
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use convoy_base::clock::monotonic;

    use super::*;

    const ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));

    fn voters() -> Voters {
        Voters(vec![[1, 2, 3].map(NodeId).into()])
    }

    fn wanting(now: Instant) -> Holder {
        let mut holder = Holder::new(Claimant { node: NodeId(1), incarnation: 1 });
        holder.want(now, &[ADDRESS].into());
        holder
    }

    fn grant(holder: &mut Holder, now: Instant, claims: &Claims, witnesses: &[u64]) {
        for node in witnesses {
            holder.answer(now, claims.round, NodeId(*node), &claims.acquire | &claims.renew);
        }
    }

    fn holding(now: Instant, is_written: bool) -> Holder {
        let mut holder = wanting(now);
        let claims = holder.round(now, &voters());
        grant(&mut holder, now, &claims, &[1, 2]);
        let write = holder.next_write(now).unwrap();
        holder.written(&write, |_| is_written);
        holder
    }

    #[test]
    fn a_write_needs_a_majority_within_the_window() {
        let table: [(&[u64], u64, bool); 4] =
            [(&[1, 2], 749, true), (&[1, 2], 750, false), (&[1, 1], 0, false), (&[1, 4], 0, false)];
        for (witnesses, after_ms, expected) in table {
            let start = monotonic();
            let (mut holder, now) = (wanting(start), start + Duration::from_millis(after_ms));
            let claims = holder.round(start, &voters());
            grant(&mut holder, now, &claims, witnesses);
            let deadline = holder.next_write(now).map(|write| write.deadline());
            assert_eq!(deadline, expected.then_some(start + WRITE_WINDOW), "{witnesses:?}");
        }
    }

    #[test]
    fn grants_from_before_a_release_do_not_count() {
        let now = monotonic();
        let mut holder = wanting(now);
        let early = holder.round(now, &voters());
        holder.want(now, &Addresses::new());
        assert!(!holder.round(now, &voters()).names(ADDRESS));
        holder.want(now, &[ADDRESS].into());
        grant(&mut holder, now, &early, &[1, 2, 3]);
        assert!(holder.next_write(now).is_none());
    }

    #[test]
    fn a_lapsed_lease_is_not_renewed_and_its_address_is_removed() {
        let start = monotonic();
        let mut holder = holding(start, true);
        let claims = holder.round(start + LIFETIME, &voters());
        assert_eq!((claims.renew.len(), claims.retain.len()), (0, 1));
        assert_eq!(holder.next_removal(), [ADDRESS]);
    }

    #[test]
    fn an_address_is_released_early_only_if_every_kernel_call_has_succeeded() {
        for (is_written, is_removed) in [(true, true), (true, false), (false, true)] {
            let now = monotonic();
            let mut holder = holding(now, is_written);
            holder.want(now, &Addresses::new());
            assert!(holder.round(now, &voters()).names(ADDRESS));
            holder.removed(&[ADDRESS], |_| is_removed);
            let is_released = !holder.round(now, &voters()).names(ADDRESS);
            assert_eq!(is_released, is_written && is_removed);
            assert!(!holder.round(now + HOLD, &voters()).names(ADDRESS));
        }
    }

    #[test]
    fn renewals_are_written_before_new_addresses() {
        let start = monotonic();
        let (mut holder, now) = (holding(start, true), start + MIN_RENEWAL);
        let lower = (0..=255).map(|last| IpAddr::from([10, 0, 0, last]));
        holder.want(now, &lower.chain([ADDRESS]).collect());
        let claims = holder.round(now, &voters());
        grant(&mut holder, now, &claims, &[1, 2]);
        assert_eq!(holder.next_write(now).unwrap().addresses, [ADDRESS]);
        assert_eq!(holder.next_write(now).unwrap().addresses.len(), 256);
    }

    #[test]
    fn a_pause_interrupts_the_contact_with_the_majority() {
        let start = monotonic();
        let (mut holder, now) = (holding(start, true), start + SILENCE);
        assert_eq!(holder.in_contact_since(start), Some(start));
        assert_eq!((holder.in_contact_since(now), holder.is_isolated(now)), (None, false));
        let claims = holder.round(now, &voters());
        grant(&mut holder, now, &claims, &[1, 2]);
        assert_eq!(holder.in_contact_since(now), Some(now));
    }
}
