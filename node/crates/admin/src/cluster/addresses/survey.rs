//! Judges the floating addresses from a node's view. `address list`, `cluster status`, `top`, the
//! console and `doctor` all show these findings. Performs no I/O.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_proto::addresses::{self as proto, AddressRange};
use convoy_proto::admin::HealthFinding;
use convoy_proto::finding::Kind;
use convoy_state::floating::{AddressState, AddressStatus, View};
use convoy_state::meta::floating::{Assignment, Assignments};
use convoy_state::meta::model::Cluster;

/// How many runs of consecutive addresses a sentence names.
const NAMED_RUNS: usize = 3;
/// The most findings. `address list` has the problems of all addresses.
const FINDINGS_MAX: usize = 20;

const REPAIR: &str = "`mtactl doctor` names the fix for each node";
const START: &str = "start the nodes that are down, or see `mtactl cluster status`";

/// What is wrong with an address.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    kind: Kind,
    /// The words before the addresses in a finding.
    heading: &'static str,
    cause: String,
    fix: String,
}

impl Problem {
    fn unowned(cause: impl Into<String>, fix: impl Into<String>) -> Self {
        let kind = Kind::AddressUnowned;
        Self { kind, heading: "no node has", cause: cause.into(), fix: fix.into() }
    }

    fn no_failover(cause: String, fix: &str) -> Self {
        let kind = Kind::AddressWithoutFailover;
        Self { kind, heading: "no failover for", cause, fix: fix.to_owned() }
    }
}

/// One node's view, with the members and the assignments.
pub(super) struct Survey {
    pub(super) view: Arc<View>,
    pub(super) cluster: Arc<Cluster>,
    pub(super) assignments: Arc<Assignments>,
}

impl Survey {
    /// All addresses. Consecutive ones that differ in nothing else share a range.
    pub(super) fn ranges(&self) -> Vec<AddressRange> {
        let rows = self.view.addresses.iter().map(|(at, status)| (*at, self.row(*at, status)));
        let rows: Vec<_> = rows.collect();
        let range = |run: &[(IpAddr, AddressRange)]| AddressRange {
            addresses: run.iter().map(|(address, _)| address.to_string()).collect(),
            ..run[0].1.clone()
        };
        rows.chunk_by(|a, b| is_next(a.0, b.0) && a.1 == b.1).map(range).collect()
    }

    /// One finding for each problem, the most severe first.
    pub(super) fn findings(&self) -> Vec<HealthFinding> {
        let mut problems: BTreeMap<Problem, Vec<IpAddr>> = BTreeMap::new();
        for (address, status) in &self.view.addresses {
            if let Some(problem) = self.problem(*address, status) {
                problems.entry(problem).or_default().push(*address);
            }
        }
        let finding = |(Problem { kind, heading, cause, fix }, addresses): (_, Vec<_>)| {
            let addresses = listed(&addresses);
            kind.of(&addresses, format!("{heading} {addresses}: {cause}")).with_step(&fix)
        };
        problems.into_iter().take(FINDINGS_MAX).map(finding).collect()
    }

    /// The range of one address, without the address.
    fn row(&self, address: IpAddr, status: &AddressStatus) -> AddressRange {
        let (node, assignment) = (status.state.node(), self.assignments.get(&address));
        // The replicated time is the same on all nodes, and outlasts their restarts.
        let of_owner = assignment.filter(|assignment| Some(assignment.node) == node);
        let is_own_group = status.group.parse() == Ok(address);
        let problem = self.problem(address, status);
        AddressRange {
            addresses: Vec::new(),
            group: if is_own_group { String::new() } else { status.group.to_string() },
            state: wire_state(status.state).into(),
            node: node.map_or(0, |node| node.0),
            assigned_node: status.assigned.map_or(0, |node| node.0),
            since_ms: of_owner.map_or(status.since, |assignment| assignment.since).as_millis(),
            manual: assignment.is_some_and(|assignment| assignment.manual),
            trial_origin: self.view.trials.get(&*status.group).map_or(0, |node| node.0),
            can_move: !matches!(status.state, AddressState::Static(_))
                && node.is_some_and(|node| self.view.can_move(&status.group, node)),
            problem: problem.map(|it| format!("{}; {}", it.cause, it.fix)).unwrap_or_default(),
        }
    }

    fn problem(&self, address: IpAddr, status: &AddressStatus) -> Option<Problem> {
        match status.state {
            AddressState::Unowned => Some(self.why_unowned(address, status)),
            AddressState::Moving => {
                let taker = status.assigned.map_or("a node".to_owned(), |node| node.to_string());
                let cause = format!("{taker} is taking over");
                let fix = "if this lasts, see its log".to_owned();
                Some(Problem { kind: Kind::AddressMoving, heading: "waiting for", cause, fix })
            }
            // A single node has nothing to fail over to, which `Can lose` says.
            _ if self.cluster.members.len() < 2 => None,
            AddressState::Static(node) => Some(Problem::no_failover(
                format!("static on {node}"),
                "finish the hand-over that the guide to floating addresses describes",
            )),
            AddressState::Held(_) | AddressState::Leaving(_) => self.too_few_candidates(status),
        }
    }

    fn why_unowned(&self, address: IpAddr, status: &AddressStatus) -> Problem {
        if self.view.nodes.len() * 2 <= self.cluster.members.len() {
            return Problem::unowned("no majority of the nodes answers", START);
        }
        if let Some(Assignment { node, is_static: true, .. }) = self.assignments.get(&address) {
            return Problem::unowned(
                format!("static on {node}, so no other node may take over"),
                format!("start {node}, or remove it from the cluster if its machine is lost"),
            );
        }
        let (candidates, reasons) = self.candidates(&status.group);
        match status.assigned.filter(|node| candidates.contains(node)) {
            Some(node) => Problem::unowned(
                format!("{node} has not got the lease"),
                format!("see the log of {node}, and `mtactl cluster status`"),
            ),
            None if candidates.is_empty() => {
                Problem::unowned(format!("no node is a candidate ({reasons})"), REPAIR)
            }
            None => Problem::unowned("meta has not chosen an owner", "see `mtactl cluster status`"),
        }
    }

    /// The problem of an address that a failure within the tolerance of `Can lose` would leave
    /// without a candidate.
    fn too_few_candidates(&self, status: &AddressStatus) -> Option<Problem> {
        let (mut able, reasons) = self.candidates(&status.group);
        able.extend(status.state.node());
        let members = &self.cluster.members;
        let voters = self.view.nodes.len().min(self.cluster.replication_factor.voters());
        let tolerated = (voters.saturating_sub(1) / 2).max(1);
        let zone = |node: &NodeId| members.get(node)?.zone.as_deref();
        let zones: BTreeSet<_> = able.iter().map(zone).collect();
        let all_zones: BTreeSet<_> = members.keys().filter_map(zone).collect();
        let only = match zones.first() {
            _ if able.len() <= tolerated => {
                able.iter().map(ToString::to_string).collect::<Vec<_>>().join(" and ")
            }
            Some(Some(zone)) if zones.len() == 1 && all_zones.len() > 2 => format!("zone {zone}"),
            Some(_) | None => return None,
        };
        let cause = format!("there is no candidate beyond {only} ({reasons})");
        Some(Problem::no_failover(cause, REPAIR))
    }

    /// The nodes that could take `group` now, and why each of the others could not.
    fn candidates(&self, group: &str) -> (BTreeSet<NodeId>, String) {
        let (mut candidates, mut reasons) = (BTreeSet::new(), BTreeMap::<_, String>::new());
        let known: BTreeSet<_> =
            self.cluster.members.keys().chain(self.view.nodes.keys()).collect();
        for node in known {
            let obstacle = match self.view.nodes.get(node) {
                None => Some("it does not answer"),
                Some(status) if status.is_leaving => Some("it is drained or stopping"),
                Some(status) => status.obstacles.get(group).map(|reason| &**reason),
            };
            match obstacle {
                Some(reason) => *reasons.entry(reason).or_default() += &format!("{node} "),
                None => candidates.extend([*node]),
            }
        }
        let phrase = |(reason, nodes): (&str, String)| format!("{}: {reason}", nodes.trim_end());
        let phrases: BTreeSet<_> = reasons.into_iter().map(phrase).collect();
        (candidates, Vec::from_iter(phrases).join("; "))
    }
}

const fn wire_state(state: AddressState) -> proto::AddressState {
    match state {
        AddressState::Held(_) => proto::AddressState::Held,
        AddressState::Leaving(_) => proto::AddressState::Leaving,
        AddressState::Moving => proto::AddressState::Moving,
        AddressState::Static(_) => proto::AddressState::Static,
        AddressState::Unowned => proto::AddressState::Unowned,
    }
}

fn is_next(address: IpAddr, next: IpAddr) -> bool {
    match (address, next) {
        (IpAddr::V4(a), IpAddr::V4(b)) => a.to_bits().checked_add(1) == Some(b.to_bits()),
        (IpAddr::V6(a), IpAddr::V6(b)) => a.to_bits().checked_add(1) == Some(b.to_bits()),
        _ => false,
    }
}

/// Ascending addresses as a phrase of bounded length: `192.0.2.1-192.0.2.4, 192.0.2.9 and 7 more`.
pub(crate) fn listed(addresses: &[IpAddr]) -> String {
    let runs: Vec<_> = addresses.chunk_by(|a, b| is_next(*a, *b)).take(NAMED_RUNS).collect();
    let name = |run: &&[IpAddr]| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    };
    let named = runs.iter().map(name).collect::<Vec<_>>().join(", ");
    match addresses.len() - runs.iter().map(|run| run.len()).sum::<usize>() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

#[cfg(test)]
pub(super) mod tests;
