//! Decides whether a command on queued mail reached every partition. Each node serves only those
//! that it leads, so it did if each had one leader from start to end, and that leader answered.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::admin as proto;
use convoy_state::meta::model::Cluster;
use tonic::Status;

use super::groups::{GroupViews, groups, leader, names};
use crate::cluster::quorum::has_majority;
use crate::cluster::reports::{Views, collect_reports};
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Connection, Scope};

/// A node whose call fails within this time may only need a new connection, and is asked again.
const QUICK_FAILURE: Duration = Duration::from_millis(250);

/// The leaders of the partitions at one moment. A call that another node has forwarded knows none,
/// and leaves the check to that node.
#[derive(Debug, Default)]
pub(crate) struct Leaders {
    partitions: BTreeSet<String>,
    /// The partitions whose mail the nodes served, as name, node and term.
    served: BTreeSet<(String, NodeId, u64)>,
    /// The nodes that were waited for and did not answer.
    unresponsive: Vec<proto::Missing>,
}

impl Leaders {
    /// Asks the nodes in `scope`. Call this before the command begins.
    pub(crate) async fn now(ports: &Ports, scope: Scope) -> Self {
        // The command itself will wait for the nodes that do not answer.
        let judgement = ports.meta.health().judgement(ports.cluster.me());
        Self::ask(ports, scope, |node| judgement.reaches(node)).await
    }

    /// Like [`Self::now`], but also asks the nodes that seem unreachable. One that was frozen until
    /// now still counts the mail of the partitions that it has lost.
    pub(crate) async fn of_every_node(ports: &Ports, scope: Scope) -> Self {
        Self::ask(ports, scope, |_| true).await
    }

    async fn ask(ports: &Ports, scope: Scope, is_asked: impl Fn(NodeId) -> bool) -> Self {
        if scope == Scope::Here {
            return Self::default();
        }
        let me = ports.cluster.me();
        let asked = fan_out::call_some(ports, fan_out::DEADLINE, is_asked, |mut peer| async move {
            Ok(peer.status(proto::StatusRequest {}).await?.into_inner().partitions)
        });
        let began = monotonic();
        let (mut nodes, missing) = asked.await;
        let unresponsive = if monotonic() < began + QUICK_FAILURE { Vec::new() } else { missing };
        nodes.push((me, ports.runtime.figures().partitions));
        Self { unresponsive, ..Self::of(&ports.cluster.cluster(), nodes) }
    }

    /// Reads a list from the other nodes in `scope`. The unresponsive ones are reported as missing
    /// without a second wait.
    pub(crate) async fn read_others<T, F>(
        &self,
        ports: &Ports,
        scope: Scope,
        call: impl Fn(Connection) -> F,
    ) -> (Vec<(NodeId, T)>, Vec<proto::Missing>)
    where
        F: Future<Output = Result<T, Status>>,
    {
        let is_asked = |node: NodeId| {
            scope == Scope::Everywhere && self.unresponsive.iter().all(|it| it.node != node.0)
        };
        let (answers, mut missing) =
            fan_out::call_service_at(ports, fan_out::DEADLINE, is_asked, call).await;
        missing.extend_from_slice(&self.unresponsive);
        missing.sort_by_key(|it| it.node);
        (answers, missing)
    }

    fn of(cluster: &Cluster, nodes: Vec<(NodeId, Vec<proto::Partition>)>) -> Self {
        let mut partitions: BTreeSet<_> =
            cluster.placement.keys().map(GroupId::to_string).collect();
        let mut served = BTreeSet::new();
        for (node, groups) in nodes {
            for group in groups {
                served.extend(group.led.then(|| (group.name.clone(), node, group.term)));
                partitions.insert(group.name);
            }
        }
        for other in [GroupId::META, GroupId::ACCOUNTING] {
            partitions.remove(&other.to_string());
        }
        Self { partitions, served, unresponsive: Vec::new() }
    }

    /// What a reply lacks, given the nodes that are `missing` from it. If all have answered, these
    /// are the partitions that did not have the same leader throughout.
    pub(crate) async fn gaps(
        &self,
        ports: &Ports,
        missing: Vec<proto::Missing>,
    ) -> Vec<proto::Missing> {
        if !missing.is_empty() || self.partitions.is_empty() {
            return missing;
        }
        self.changes(&Self::of_every_node(ports, Scope::Everywhere).await, ports.cluster.me())
    }

    /// Like [`Self::gaps`] for a change, which is complete without the nodes that led nothing.
    pub(crate) async fn relevant(
        &self,
        ports: &Ports,
        missing: Vec<proto::Missing>,
    ) -> Vec<proto::Missing> {
        if missing.is_empty() {
            return self.gaps(ports, missing).await;
        }
        let views = collect_reports(ports, Scope::Everywhere).await.views;
        let is_complete = self.cover(&ports.cluster.cluster(), &views, &missing);
        if is_complete { Vec::new() } else { missing }
    }

    /// The nodes that served a partition, with their terms.
    fn serving(&self, partition: &str) -> Vec<(NodeId, u64)> {
        let served = self.served.iter().filter(|(name, ..)| name == partition);
        served.map(|(_, node, term)| (*node, *term)).collect()
    }

    /// The partitions that had no leader or several, or have another one `later`. Each is listed
    /// under its latest leader, or else under `me`.
    fn changes(&self, later: &Self, me: NodeId) -> Vec<proto::Missing> {
        let mut by_node = BTreeMap::<NodeId, Vec<&String>>::new();
        for partition in &self.partitions {
            let (before, after) = (self.serving(partition), later.serving(partition));
            if before.len() != 1 || before != after {
                let latest = before.into_iter().chain(after).max_by_key(|(_, term)| *term);
                by_node.entry(latest.map_or(me, |(node, _)| node)).or_default().push(partition);
            }
        }
        let gap = |(node, partitions): (NodeId, Vec<&String>)| {
            let reason = format!("{} did not have the same leader throughout", names(partitions));
            fan_out::missing(node, &reason)
        };
        by_node.into_iter().map(gap).collect()
    }

    /// Whether every partition still has the same leader, and that leader is not `missing`.
    fn cover(&self, cluster: &Cluster, views: &Views, missing: &[proto::Missing]) -> bool {
        let groups = groups(views);
        let known = groups.keys().chain(cluster.placement.keys());
        let partitions: Vec<&GroupId> = known.filter(|group| group.is_partition()).collect();
        let is_covered = |group: &&GroupId| {
            groups.get(group).and_then(confirmed_leader).is_some_and(|(node, term)| {
                self.served.contains(&(group.to_string(), node, term))
                    && missing.iter().all(|gone| gone.node != node.0)
            })
        };
        !partitions.is_empty() && partitions.iter().all(is_covered)
    }
}

/// The group's leader and term, if a majority is in that term, so that there is no newer leader.
fn confirmed_leader((leading, of): &GroupViews<'_>) -> Option<(NodeId, u64)> {
    let in_term = of.iter().filter(|(_, view)| view.term == leading.term);
    let in_term = in_term.map(|(node, _)| *node).collect();
    let is_confirmed = leading.voter_sets().iter().all(|voters| has_majority(voters, &in_term));
    leader(of).filter(|_| is_confirmed).map(|node| (node, leading.term))
}

#[cfg(test)]
mod tests {
    use convoy_state::meta::model::Placement;
    use convoy_state::model::RaftGroupStatus;

    use super::*;

    /// The views of p0, which n1 leads, from one node per term.
    fn views(terms: &[u64]) -> Views {
        let view = |term| RaftGroupStatus {
            group: GroupId::partition(0),
            leader: Some(NodeId(1)),
            term,
            voters: (1..=3).map(NodeId).collect(),
            ..RaftGroupStatus::default()
        };
        (1..).zip(terms).map(|(node, term)| (NodeId(node), vec![view(*term)])).collect()
    }

    /// The leaders if these nodes serve p0 in these terms, and `meta` has no leader.
    fn leaders(serving: &[(u64, u64)]) -> Leaders {
        let group =
            |name: &str, led, term| proto::Partition { name: name.into(), led, term, leader: 0 };
        let follower = (NodeId(3), vec![group("meta", false, 0), group("p0", false, 0)]);
        let nodes =
            serving.iter().map(|(node, term)| (NodeId(*node), vec![group("p0", true, *term)]));
        Leaders::of(&Cluster::default(), nodes.chain([follower]).collect())
    }

    #[test]
    fn a_partition_without_one_leader_throughout_is_named_although_all_nodes_answer() {
        let gaps = |before: &[(u64, u64)], after: &[(u64, u64)]| {
            leaders(before).changes(&leaders(after), NodeId(3))
        };
        let gap =
            |node| [fan_out::missing(NodeId(node), "p0 did not have the same leader throughout")];
        assert!(gaps(&[(1, 7)], &[(1, 7)]).is_empty());
        assert_eq!(gaps(&[(1, 7)], &[(2, 8)]), gap(2), "transferred");
        assert_eq!(gaps(&[(1, 7)], &[(1, 9)]), gap(1), "there and back");
        assert_eq!(gaps(&[(1, 7)], &[(1, 7), (2, 8)]), gap(2), "deposed without knowing it");
        assert_eq!(gaps(&[(1, 7), (2, 8)], &[(1, 7), (2, 8)]), gap(2), "counted twice");
        assert_eq!(gaps(&[(1, 7)], &[]), gap(1), "given up");
        assert_eq!(gaps(&[], &[(2, 8)]), gap(2), "elected in the meantime");
        assert_eq!(gaps(&[], &[]), gap(3), "no leader at all");
    }

    #[test]
    fn a_change_is_complete_only_if_a_node_that_made_it_led_each_partition_throughout() {
        let before = leaders(&[(1, 7)]);
        let gone = |node| [proto::Missing { node, reason: String::new() }];
        for (terms, missing, expected, case) in [
            (&[7, 7][..], 3, true, "the same leader"),
            (&[8, 8], 3, false, "elected in the meantime"),
            (&[7, 8], 3, false, "deposed"),
            (&[7], 3, false, "no majority"),
            (&[7, 7, 7], 1, false, "the leader failed to make the change"),
            (&[], 3, false, "nothing is known"),
        ] {
            let found = before.cover(&Cluster::default(), &views(terms), &gone(missing));
            assert_eq!(found, expected, "{case}");
        }
        let mut cluster = Cluster::default();
        cluster.placement.insert(GroupId::partition(1), Placement::default());
        assert!(!before.cover(&cluster, &views(&[7, 7]), &gone(3)), "no replica of p1 answers");
    }
}
