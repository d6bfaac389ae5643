//! Draws pairs of faults. A pair depends only on the seed and the number of its round.

use std::mem::discriminant;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::FaultKind::{self, *};
use super::NodeSelector::{Collector, Follower, Granting, Leader, ListenerOwner, Meta, Next};
use super::fault::ACCOUNTING_FILES;
use super::{Family, NodeSelector, Step};
use crate::dns::Failure;
use crate::network::Loss;
use crate::shim::{DAY_MS, Hang};

pub(crate) const KINDS: &[FaultKind] = &[
    Deferrals,
    Distance(100),
    Distance(150),
    Jitter,
    Throttling,
    Backlog,
    SmallerDisk,
    Draining,
    Shutdown,
    SyncError,
    Outage,
    Clock(9 * DAY_MS),
    Clock(-6 * DAY_MS),
    HungDisk(Hang::Syncs, ""),
    HungDisk(Hang::SyncsAndWrites, "spool"),
    HungDisk(Hang::SyncsAndWrites, ACCOUNTING_FILES),
    SlowDisk,
    FilledDisk,
    NearlyFullDisk,
    Isolated,
    Bridged,
    Muted,
    Deaf,
    CannotCall,
    CannotBeCalled,
    Uplink(Loss::Dropped),
    Uplink(Loss::Reset),
    Uplink(Loss::NoRoute),
    NoFamily(Family::V4),
    NoFamily(Family::V6),
    Resolver(Failure::Silent),
    Resolver(Failure::ServFail),
    FilterDown,
    FilterHangs,
    WrongSealingKey,
    ProviderDown,
    SlowNode,
    Paused,
    Crash,
    CrashAtStart,
    PowerLoss,
    DamagedStore,
    LostSpool,
];
const ROLES: [NodeSelector; 6] = [Leader, Follower, Collector, Granting, Meta, ListenerOwner];

/// When a fault of a pair begins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Order {
    /// It applies to all nodes, so all must still run.
    Cluster,
    /// It needs the cooperation of a healthy cluster.
    Orderly,
    /// It changes the clock, disk, network or services of a node.
    Machine,
    /// It stops the process.
    Process,
}

pub(crate) const fn order(kind: FaultKind) -> Order {
    match kind {
        Deferrals | Distance(_) | Jitter | Throttling | Backlog | SmallerDisk | ProviderDown
        | DeadDomains => Order::Cluster,
        Draining | Shutdown | SyncError | Outage | WrongSealingKey => Order::Orderly,
        Clock(_) | HungDisk(..) | SlowDisk | FilledDisk | NearlyFullDisk | Isolated | Bridged
        | Muted | Deaf | CannotCall | CannotBeCalled | Uplink(_) | NoFamily(_) | Resolver(_)
        | Middlebox(..) | FilterDown | FilterHangs => Order::Machine,
        SlowNode | Paused | Crash | CrashAtStart | PowerLoss | DamagedStore | LostSpool => {
            Order::Process
        }
    }
}

/// Whether the harness can inject both faults, and three replicas are meant to survive them.
pub(crate) fn can_combine(first: FaultKind, second: FaultKind, is_same_node: bool) -> bool {
    let both = |is: fn(FaultKind) -> bool| is(first) && is(second);
    // Two equally wrong clocks are a majority, two lost stores may hold the only copies, and two
    // middleboxes can confirm each other's refusals.
    let is_beyond_tolerance = (first == second && matches!(first, Clock(_)))
        || both(|kind| matches!(kind, DamagedStore | LostSpool))
        || both(|kind| matches!(kind, Middlebox(..)));
    let uses_same_means = both(|kind| matches!(kind, Distance(_) | Jitter))
        || both(|kind| kind.is_backlog() || matches!(kind, Outage | NearlyFullDisk))
        || both(|kind| order(kind) == Order::Orderly)
        || (first == second && order(first) == Order::Cluster)
        || (first == Throttling && matches!(second, SlowNode | Paused));
    let fits_one_node = match (order(first), order(second)) {
        (Order::Cluster, _) => true,
        (Order::Machine, Order::Machine) => {
            discriminant(&first) != discriminant(&second)
                && !both(|kind| matches!(kind, Resolver(_) | Middlebox(..)))
        }
        (Order::Machine, _) => {
            first != FilledDisk && matches!(second, SlowNode | Paused | Crash | PowerLoss)
        }
        (Order::Orderly | Order::Process, _) => false,
    };
    !is_beyond_tolerance && !uses_same_means && (fits_one_node || !is_same_node)
}

/// The steps of one round: two faults at once, and the recovery from them.
pub(super) fn draw(seed: u64, round: u32) -> [Step; 6] {
    let mut rng = StdRng::seed_from_u64(seed.rotate_left(32) ^ u64::from(round));
    loop {
        let mut pair = [(); 2].map(|()| KINDS[rng.random_range(0..KINDS.len())]);
        pair.sort_by_key(|kind| order(*kind));
        let [first, second] = pair;
        // Half of the draws put both faults on one node, which leaves a healthy majority.
        let distance: u8 = [0, 0, 1, 2][rng.random_range(0..4_usize)];
        if can_combine(first, second, distance == 0) {
            return [
                Step::Begin(first, ROLES[rng.random_range(0..ROLES.len())]),
                Step::Wait(rng.random_range(0..3_000)),
                Step::Begin(second, Next(distance)),
                Step::Check,
                Step::End,
                Step::Check,
            ];
        }
    }
}

/// The faults of one round, each with its node.
#[must_use]
pub fn describe_round(seed: u64, round: u32) -> String {
    let [first, _, second, ..] = draw(seed, round);
    format!("round {round}: {first:?}, {second:?}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_seed_determines_the_faults() {
        let rounds = |seed| (0..20).map(|round| draw(seed, round)).collect::<Vec<_>>();
        assert_eq!(rounds(7), rounds(7));
        assert!(rounds(7).iter().all(|round| !rounds(8).contains(round)));
    }

    #[test]
    fn every_kind_is_drawn_but_no_pair_that_three_replicas_cannot_survive() {
        let mut missing = KINDS.to_vec();
        for round in 0..2_000 {
            let [Step::Begin(first, _), _, Step::Begin(second, _), ..] = draw(1, round) else {
                panic!("round {round} does not have two faults");
            };
            missing.retain(|kind| ![first, second].contains(kind));
            let loses_data = |kind| matches!(kind, DamagedStore | LostSpool);
            assert!(!(loses_data(first) && loses_data(second)));
            assert!(!matches!((first, second), (Clock(a), Clock(b)) if a == b));
        }
        assert_eq!(missing, []);
    }
}
