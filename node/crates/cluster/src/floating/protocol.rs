//! The times and messages of the lease protocol.
//!
//! A round sent at `t` permits a kernel write until `t + WRITE_WINDOW`. The address then exists
//! until `t + WRITE_WINDOW + LIFETIME + KERNEL_DELAY` at the latest, which is before `t + HOLD`.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::id::NodeId;

/// The interval between the rounds of a node.
pub(super) const INTERVAL: Duration = Duration::from_millis(500);
/// The interval while a node acquires or gives up an address.
pub(super) const BUSY_INTERVAL: Duration = Duration::from_millis(100);
/// How long after a round was sent its grants permit a kernel write.
pub(super) const WRITE_WINDOW: Duration = Duration::from_millis(750);
/// The `valid_lft` of a floating address.
pub(super) const LIFETIME: Duration = convoy_interfaces::LIFETIME;
/// How late the kernel may delete an expired address: `ADDRCONF_TIMER_FUZZ_MAX` and timer slack.
pub(super) const KERNEL_DELAY: Duration = Duration::from_millis(1100);
/// How long a witness keeps a promise.
pub(super) const HOLD: Duration = Duration::from_secs(4);
/// A node that has sent no heartbeat for this long is considered down.
pub(super) const SILENCE: Duration = Duration::from_secs(2);

const _: () = {
    let (window, lifetime) = (WRITE_WINDOW.as_millis(), LIFETIME.as_millis());
    // The rest of `HOLD` allows for clocks that run 1 % fast or slow.
    let hold = HOLD.as_millis() * 98 / 100;
    assert!(window + lifetime + KERNEL_DELAY.as_millis() < hold);
    // A witness that has restarted grants any renewal. So the last renewal of one holder must be
    // over before the first round with which another can acquire the address.
    assert!(lifetime + 2 * window < hold);
};

/// A set of floating addresses.
pub(super) type Addresses = BTreeSet<IpAddr>;

/// The voters of `meta`, which are the witnesses: one set, or two during joint consensus.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Voters(pub(super) Vec<BTreeSet<NodeId>>);

impl Voters {
    pub(super) fn contains(&self, node: NodeId) -> bool {
        self.0.iter().any(|set| set.contains(&node))
    }

    /// Whether a majority of each set agrees.
    pub(super) fn has_majority(&self, agrees: impl Fn(NodeId) -> bool) -> bool {
        let is_won = |set: &BTreeSet<NodeId>| {
            2 * set.iter().filter(|node| agrees(**node)).count() > set.len()
        };
        !self.0.is_empty() && self.0.iter().all(is_won)
    }
}

/// One run of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Claimant {
    pub(super) node: NodeId,
    pub(super) incarnation: u64,
}

/// What a node asks of the witnesses in one round. It releases every address that it does not name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claims {
    pub(super) claimant: Claimant,
    /// Increases with each round of the claimant.
    pub(super) round: u64,
    pub(super) voters: Voters,
    /// The addresses for which the claimant has no lease.
    pub(super) acquire: Addresses,
    /// The addresses whose lease was valid when the round was sent.
    pub(super) renew: Addresses,
    /// The addresses that the claimant no longer wants, but that its kernel may still have.
    pub(super) retain: Addresses,
}

impl Claims {
    pub(super) fn names(&self, address: IpAddr) -> bool {
        [&self.renew, &self.acquire, &self.retain].iter().any(|set| set.contains(&address))
    }
}

/// The addresses that `meta` assigns to one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Assigned {
    /// The log index of the last change of any assignment.
    pub(super) index: u64,
    pub(super) addresses: Addresses,
}

impl Assigned {
    /// Keeps the newer of the two. A node whose own replica of `meta` lags thus follows that of
    /// any other node.
    pub(super) fn update(&mut self, other: Self) {
        if other.index > self.index {
            *self = other;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn joint_consensus_needs_a_majority_of_both_sets() {
        type Nodes = &'static [u64];
        let table: [(&[Nodes], Nodes, bool); 6] = [
            (&[], &[1], false),
            (&[&[1]], &[1], true),
            (&[&[1, 2]], &[1, 3], false),
            (&[&[1, 2, 3]], &[1, 3], true),
            (&[&[1, 2, 3], &[3, 4, 5]], &[1, 2, 3], false),
            (&[&[1, 2, 3], &[3, 4, 5]], &[1, 3, 5], true),
        ];
        for (sets, agreeing, expected) in table {
            let voters = sets.iter().map(|set| set.iter().copied().map(NodeId).collect());
            let is_won = Voters(voters.collect()).has_majority(|node| agreeing.contains(&node.0));
            assert_eq!(is_won, expected, "{agreeing:?} of {sets:?}");
        }
    }
}
