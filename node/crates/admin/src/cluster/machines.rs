//! The `Machines` service: the condition of each node's machine, as this node knows it from its
//! probes. Everything here is read from memory, so it also answers while a disk hangs.

pub(crate) mod disk;
pub(crate) mod file_space;
mod findings;
mod outages;

use std::collections::BTreeSet;

use convoy_base::id::NodeId;
use convoy_proto::admin::HealthFinding;
use convoy_proto::machine::{
    Cause, ListMachinesReply, Machine, MachineReport, RefusalReason, Silence,
};
use convoy_state::health::Judgement;
use convoy_state::model::RaftGroupStatus;

use self::findings::Survey;
use super::quorum::has_majority;
use crate::ports::Ports;

pub(crate) fn list(ports: &Ports) -> ListMachinesReply {
    let survey = survey(ports);
    let machine = |(node, report): (&NodeId, &Option<MachineReport>)| Machine {
        node: node.0,
        report: report.clone(),
        findings: survey.findings(*node),
        disk_used_percent: report.as_ref().and_then(|it| it.disk.as_ref().map(disk::used_percent)),
        disk_contents: report.as_ref().map(disk::contents).unwrap_or_default(),
    };
    let machines = survey.reports.iter().map(machine).collect();
    ListMachinesReply { machines, silences: silences(ports) }
}

/// The reports of this node and of the members that answer its probes.
fn survey(ports: &Ports) -> Survey {
    let (me, cluster, health) = (ports.cluster.me(), ports.cluster.cluster(), ports.meta.health());
    let is_member = |node: NodeId| cluster.members.contains_key(&node);
    let tidy = |mut report: MachineReport| {
        report.links.retain(|link| is_member(NodeId(link.node)));
        MachineReport { system_time_ms: 0, ..report }
    };
    let others = health.answers().into_iter().filter(|(node, _)| is_member(*node));
    let all = others.map(|(node, answer)| (node, answer.report)).chain([(me, Some(health.own()))]);
    Survey {
        reports: all.map(|(node, report)| (node, report.map(tidy))).collect(),
        members: cluster.members.len(),
        judgement: health.judgement(me),
        max_round_trip: ports.runtime.config().cluster_timing.max_round_trip(),
    }
}

/// Since when each member has been silent that does not answer this node's probes.
pub(crate) fn silences(ports: &Ports) -> Vec<Silence> {
    let (cluster, health) = (ports.cluster.cluster(), ports.meta.health());
    let answers = health.round_trips();
    let is_silent = |node: &NodeId| !answers.contains_key(node) || ports.peers.is_lost(*node);
    let silent = cluster.members.keys().copied().filter(is_silent);
    silent.filter_map(|node| health.silence(node)).collect()
}

/// Why this node does not accept mail, if there is a reason.
#[must_use]
pub fn own_refusal(ports: &Ports) -> Option<RefusalReason> {
    let of_runtime = ports.runtime.figures().refusing;
    ports.meta.health().judgement(ports.cluster.me()).own_refusal(of_runtime)
}

/// What is wrong with this node's machine.
pub(crate) fn own_findings(ports: &Ports) -> Vec<HealthFinding> {
    survey(ports).findings(ports.cluster.me())
}

/// What is wrong with the machines of `nodes`, as warnings of `cluster status`.
pub(crate) fn warnings(ports: &Ports, nodes: impl Iterator<Item = NodeId>) -> Vec<HealthFinding> {
    let survey = survey(ports);
    nodes.flat_map(|node| survey.findings(node)).collect()
}

/// The nodes that could not store a log entry now. While a group is idle, their replicas have
/// every entry, so its leader takes them to be in sync.
#[derive(Default)]
pub struct Unwritable(BTreeSet<NodeId>);

impl Unwritable {
    /// Finds the nodes whose disks are stalled or full.
    #[must_use]
    pub fn new(judgement: &Judgement) -> Self {
        Self(&impaired(judgement, Cause::StalledDisk) | &impaired(judgement, Cause::FullDisk))
    }

    pub(crate) fn contains(&self, node: NodeId) -> bool {
        self.0.contains(&node)
    }

    /// Takes the nodes out of a group's in-sync replicas. A sole voter is in sync with itself.
    pub fn discount(&self, group: &mut RaftGroupStatus) {
        if let Some(in_sync) = group.in_sync.as_mut().filter(|_| group.voters.len() > 1) {
            in_sync.nodes.retain(|node| !self.0.contains(node));
        }
    }
}

/// Whether stalled disks leave no partition with a majority, so that no message can be stored.
#[must_use]
pub fn disks_stall_all_partitions(judgement: &Judgement, groups: &[RaftGroupStatus]) -> bool {
    let stalled = impaired(judgement, Cause::StalledDisk);
    let is_blocked = |it: &RaftGroupStatus| {
        !it.voters.is_empty() && !has_majority(&it.voters, &(&it.voters - &stalled))
    };
    let mut partitions = groups.iter().filter(|it| it.group.is_partition()).peekable();
    partitions.peek().is_some() && partitions.all(is_blocked)
}

fn impaired(judgement: &Judgement, cause: Cause) -> BTreeSet<NodeId> {
    judgement.running().iter().copied().filter(|node| judgement.has(*node, cause)).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoy_base::clock::monotonic;
    use convoy_base::id::GroupId;
    use convoy_state::health::{Answer, MachineHealth};
    use convoy_state::model::InSync;

    use super::*;

    #[test]
    fn only_a_node_that_takes_no_entries_is_out_of_sync() {
        let health = MachineHealth::default();
        health.impair(Cause::WrongClock, &[], String::new());
        for (node, cause) in [(2, Cause::StalledDisk), (3, Cause::FullDisk), (4, Cause::Slow)] {
            let other = MachineHealth::default();
            other.impair(Cause::WrongClock, &[], String::new());
            other.impair(cause, &[], String::new());
            let (report, round_trip) = (Some(other.own()), Duration::ZERO);
            health.record(NodeId(node), Answer { report, received: monotonic(), round_trip });
        }
        let voters: BTreeSet<_> = (1..=5).map(NodeId).collect();
        let in_sync = Some(InSync { index: 0, nodes: voters.clone() });
        let mut group = RaftGroupStatus { voters, in_sync, ..RaftGroupStatus::default() };
        Unwritable::new(&health.judgement(NodeId(1))).discount(&mut group);
        assert_eq!(group.in_sync.unwrap().nodes, [1, 4, 5].map(NodeId).into());
    }

    #[test]
    fn stalled_disks_stop_all_mail_only_if_no_partition_keeps_a_majority() {
        let health = MachineHealth::default();
        let stalls = |partitions: &[&[u64]]| {
            let group = |voters: &&[u64]| RaftGroupStatus {
                group: GroupId::partition(0),
                voters: voters.iter().copied().map(NodeId).collect(),
                ..RaftGroupStatus::default()
            };
            let groups: Vec<_> = partitions.iter().map(group).collect();
            disks_stall_all_partitions(&health.judgement(NodeId(1)), &groups)
        };
        health.impair(Cause::Slow, &[], String::new());
        assert!(!stalls(&[&[1]]));
        health.impair(Cause::StalledDisk, &[], String::new());
        assert!(stalls(&[&[1]]));
        assert!(!stalls(&[&[1, 2, 3]]) && !stalls(&[&[]]) && !stalls(&[]));
        let (report, round_trip) = (Some(health.own()), Duration::ZERO);
        health.record(NodeId(2), Answer { report, received: monotonic(), round_trip });
        assert!(stalls(&[&[1, 2, 3]]));
        assert!(!stalls(&[&[1, 2, 3], &[1, 3, 4]]));
    }
}
