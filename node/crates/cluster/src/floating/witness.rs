//! A witness: promises each address to one claimant at a time. It keeps its promises in memory.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;

use super::protocol::{Addresses, Claimant, Claims, Voters};

#[derive(Debug)]
struct Promise {
    to: Claimant,
    /// The latest round that was granted. Only a later one can release the promise.
    round: u64,
    until: Instant,
}

/// The witness of one node.
#[derive(Debug)]
pub(super) struct Witness {
    me: NodeId,
    hold: Duration,
    voters: Voters,
    /// Until then, a lease can rest on promises that this witness does not know: those of its
    /// previous run, or those of other voters.
    only_renewals_until: Instant,
    promises: BTreeMap<IpAddr, Promise>,
}

impl Witness {
    /// A witness that has just started, and keeps its promises for `hold`.
    pub(super) fn new(me: NodeId, voters: Voters, hold: Duration, now: Instant) -> Self {
        Self { me, hold, voters, only_renewals_until: now + hold, promises: BTreeMap::new() }
    }

    /// The witness of a cluster's only member, which cannot have promised anything to another.
    pub(super) fn alone(me: NodeId, voters: Voters, hold: Duration, now: Instant) -> Self {
        Self { only_renewals_until: now, ..Self::new(me, voters, hold, now) }
    }

    /// Takes note of the current voters.
    pub(super) fn observe(&mut self, now: Instant, voters: &Voters) {
        if self.voters != *voters {
            self.voters.clone_from(voters);
            self.only_renewals_until = now + self.hold;
        }
    }

    /// Returns the addresses that are granted, or `None` if this node is no witness for the
    /// claimant. `is_assigned` says whether `meta` assigns an address to the claimant.
    pub(super) fn judge(
        &mut self,
        now: Instant,
        claims: &Claims,
        is_assigned: impl Fn(IpAddr) -> bool,
    ) -> Option<Addresses> {
        self.promises.retain(|address, promise| {
            let is_superseded = promise.to == claims.claimant && promise.round < claims.round;
            now < promise.until && (!is_superseded || claims.names(*address))
        });
        if claims.voters != self.voters || !self.voters.contains(self.me) {
            return None;
        }
        let may_acquire = now >= self.only_renewals_until;
        let acquired = claims.acquire.iter().filter(|one| may_acquire && is_assigned(**one));
        let asked = claims.renew.iter().chain(acquired).copied();
        Some(asked.filter(|address| self.promise(now, *address, claims)).collect())
    }

    /// Makes or extends a promise, unless there is one to another claimant.
    fn promise(&mut self, now: Instant, address: IpAddr, claims: &Claims) -> bool {
        let (to, round, until) = (claims.claimant, claims.round, now + self.hold);
        let promise = self.promises.entry(address).or_insert(Promise { to, round, until });
        if promise.to == to {
            *promise = Promise { to, round: round.max(promise.round), until };
        }
        promise.to == to
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::super::protocol::HOLD;
    use super::*;

    #[derive(Clone, Copy)]
    enum Ask {
        Acquire,
        Renew,
        Retain,
        Release,
    }
    use Ask::{Acquire, Release, Renew, Retain};

    /// Milliseconds since the witness started, the claimant's node, incarnation and round, what it
    /// asks, and whether that is granted.
    type Row = (u64, [u64; 3], Ask, bool);

    fn voters(nodes: [u64; 3]) -> Voters {
        Voters(vec![nodes.map(NodeId).into()])
    }

    fn claims([node, incarnation, round]: [u64; 3], ask: Ask) -> Claims {
        let named = |is_named: bool| is_named.then_some(IpAddr::from([192, 0, 2, 1])).into_iter();
        Claims {
            claimant: Claimant { node: NodeId(node), incarnation },
            round,
            voters: voters([1, 2, 3]),
            acquire: named(matches!(ask, Acquire)).collect(),
            renew: named(matches!(ask, Renew)).collect(),
            retain: named(matches!(ask, Retain)).collect(),
        }
    }

    /// `meta` assigns the address to n3.
    #[track_caller]
    fn check(rows: &[Row]) {
        let start = monotonic();
        let mut witness = Witness::new(NodeId(1), voters([1, 2, 3]), HOLD, start);
        for (at_ms, from, ask, expected) in rows {
            let now = start + Duration::from_millis(*at_ms);
            let granted = witness.judge(now, &claims(*from, *ask), |_| from[0] == 3).unwrap();
            assert_eq!(!granted.is_empty(), *expected, "at {at_ms} ms");
        }
    }

    #[test]
    fn a_new_witness_grants_only_renewals() {
        check(&[(3999, [3, 1, 1], Acquire, false), (4000, [3, 1, 2], Acquire, true)]);
        check(&[(0, [2, 1, 9], Renew, true)]);
    }

    #[test]
    fn only_the_assigned_node_acquires_and_only_after_the_last_promise() {
        check(&[
            (4000, [2, 1, 1], Acquire, false),
            (5000, [2, 1, 2], Renew, true),
            (5500, [2, 1, 3], Retain, false),
            (8999, [3, 1, 1], Acquire, false),
            (9000, [3, 1, 2], Acquire, true),
            (9001, [2, 1, 4], Renew, false),
        ]);
    }

    #[test]
    fn only_a_later_round_of_the_same_run_releases_a_promise() {
        check(&[
            (5000, [2, 1, 7], Renew, true),
            (5001, [2, 1, 5], Renew, true),
            (5002, [2, 1, 6], Release, false),
            (5003, [2, 2, 8], Release, false),
            (5004, [3, 1, 1], Acquire, false),
            (5005, [2, 1, 8], Release, false),
            (5006, [3, 1, 2], Acquire, true),
        ]);
    }

    #[test]
    fn after_a_change_of_the_voters_only_renewals_for_the_new_set_are_granted() {
        let (start, new) = (monotonic(), voters([1, 3, 4]));
        let mut witness = Witness::alone(NodeId(1), voters([1, 2, 3]), HOLD, start);
        witness.observe(start, &new);
        let mut count = |now, claims| witness.judge(now, &claims, |_| true).map(|set| set.len());
        let current = |ask| Claims { voters: new.clone(), ..claims([3, 1, 1], ask) };
        assert_eq!(count(start, claims([3, 1, 1], Renew)), None);
        assert_eq!(count(start, current(Acquire)), Some(0));
        assert_eq!(count(start, current(Renew)), Some(1));
        assert_eq!(count(start + HOLD, current(Acquire)), Some(1));
    }
}
