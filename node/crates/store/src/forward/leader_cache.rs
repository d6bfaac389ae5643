//! A cache of the leaders of groups that have no replica on this node.
//!
//! With more than three nodes, no node has a replica of every group, and a leader contacts only its
//! own replicas. The other nodes poll those replicas, because every node needs to know which node
//! leads the accounting group, which node grants the leases for a cluster-wide limit, and where to
//! store a message when it leads no partition itself.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::peer;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_state::api::Peers;
use convoy_state::meta::model::Cluster;
use convoy_state::model::RaftGroupStatus;
use futures_util::future::join_all;
use tokio::task::JoinHandle;
use tonic::{Code, Status};

use crate::queue::leaders::{CACHE_TTL, POLL_INTERVAL};
use crate::queue::{LocalReplica, Queue};

/// The timeout of a leader query.
const QUERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The number of consecutive polls with a refusal after which this node logs that it was removed
/// from the cluster. One refusal is not enough: a peer that wrongly forced a new cluster also
/// refuses this node, but the remaining nodes soon elect a leader, and that peer is then no longer
/// asked.
const REFUSALS_UNTIL_REMOVED: u32 = 20;

/// Whether `node` should have a replica of the group.
pub(crate) fn belongs(cluster: &Cluster, group: GroupId, node: NodeId) -> bool {
    cluster.placement.get(&group).is_none_or(|placement| placement.names(node))
}

impl Queue {
    /// The node that leads a group, as far as this node knows.
    pub(crate) fn leader_of(&self, group: GroupId) -> Option<NodeId> {
        let replica = self.groups.get(&group)?;
        let here = replica.leader();
        // A replica whose disk hangs cannot store a new vote, and keeps naming the old leader.
        let term = || replica.figures().term;
        let successor = here.and_then(|known| self.leaders.successor(group, known, term));
        if successor.is_some_and(|node| node != self.node) {
            return successor;
        }
        if here == Some(self.node) {
            return here;
        }
        // Ignore reports that name this node: it knows best whether it leads.
        let heard = self.leaders.of(group, monotonic()).filter(|node| *node != self.node);
        // A replica that was removed from the group remembers a stale leader, so prefer the cache
        // in that case.
        if belongs(&self.meta.cluster.borrow(), group, self.node) {
            here.or(heard)
        } else {
            heard.or_else(|| here.filter(|leader| replica.figures().hears(*leader, CACHE_TTL)))
        }
    }

    /// Whether the group is led by another node that was heard from recently.
    pub(crate) fn is_served_elsewhere(&self, group: GroupId) -> bool {
        let leader = self.leader_of(group).filter(|leader| *leader != self.node);
        let now = monotonic();
        let heard = self.groups.get(&group).and_then(|replica| replica.heard());
        let is_heard = heard.is_some_and(|at| at + RaftGroupStatus::SILENCE > now);
        // Other nodes report a leader only while they hear from it.
        leader.is_some() && (is_heard || self.leaders.of(group, now) == leader)
    }

    /// Whether this node itself has heard from `leader`, the group's leader, `within` this time.
    /// The reports of other nodes do not count, because they can be seconds old.
    pub(super) fn has_fresh_leader(
        &self,
        group: GroupId,
        leader: NodeId,
        within: Duration,
    ) -> bool {
        let now = monotonic();
        if !belongs(&self.meta.cluster.borrow(), group, self.node) {
            return self.leaders.is_answering(leader, within, now);
        }
        let replica = self.groups.get(&group).filter(|replica| replica.leader() == Some(leader));
        replica.and_then(|replica| replica.heard()).is_some_and(|at| at + within > now)
    }

    /// The groups to query on each node: every voter is asked about a group whose leader no local
    /// replica hears, or whose local replica is impaired and may be out of date.
    fn leaders_to_ask(&self) -> BTreeMap<NodeId, BTreeSet<GroupId>> {
        let cluster = Arc::clone(&self.meta.cluster.borrow());
        if cluster.members.is_empty() {
            // This node is a new member that has no cluster metadata yet. Query every known peer,
            // because the others may not know this node's address until it contacts them.
            let others = self.peers.known().into_iter().filter(|node| *node != self.node);
            return others.map(|node| (node, BTreeSet::from([GroupId::META]))).collect();
        }
        let mut asks: BTreeMap<NodeId, BTreeSet<GroupId>> = BTreeMap::new();
        for (group, placement) in &cluster.placement {
            let replica = self.groups.get(group);
            let here = replica.and_then(|replica| replica.leader());
            // A replica that the group has dropped names its last leader until it is added again.
            let heard = replica.and_then(|replica| replica.heard());
            let is_heard = heard.is_some_and(|at| at + RaftGroupStatus::SILENCE > monotonic());
            let is_known =
                here == Some(self.node) || here.is_some() && is_heard && placement.names(self.node);
            if is_known && self.health.own_impairment(*group).is_none() {
                continue;
            }
            for node in placement.voters.iter().filter(|node| **node != self.node) {
                asks.entry(*node).or_default().insert(*group);
            }
        }
        asks
    }
}

/// Spawns the task that polls for leaders until the queue is dropped.
pub(crate) fn spawn(queue: &Arc<Queue>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(queue)))
}

async fn run(queue: Weak<Queue>) {
    let mut refusals = 0;
    loop {
        let Some(strong) = queue.upgrade() else { return };
        let (asks, peers) = (strong.leaders_to_ask(), strong.peers());
        drop(strong);
        let (nodes, asked_at): (Vec<NodeId>, _) = (asks.keys().copied().collect(), monotonic());
        let asked = asks.into_iter().map(|(node, groups)| query_leaders(&*peers, node, groups));
        let answers = join_all(asked).await;
        let refusal = answers.iter().find_map(|answer| answer.as_ref().err().and_then(removal));
        refusals = if refusal.is_some() { refusals + 1 } else { 0 };
        if let Some(refusal) = refusal.filter(|_| refusals == REFUSALS_UNTIL_REMOVED) {
            tracing::error!("{refusal}");
        }
        let Some(strong) = queue.upgrade() else { return };
        let answered = nodes.into_iter().zip(&answers).filter(|(_, answer)| answer.is_ok());
        *strong.leaders.answered.lock() = answered.map(|(node, _)| (node, asked_at)).collect();
        let now = monotonic();
        for (group, leader, term) in answers.into_iter().flatten().flatten() {
            strong.leaders.take(group, leader, term, now);
        }
        drop(strong);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// A reported leader: the group, its leader and the term.
type ReportedLeader = (GroupId, NodeId, u64);

/// Asks `node` for the leaders of `groups`.
async fn query_leaders(
    peers: &dyn Peers,
    node: NodeId,
    groups: BTreeSet<GroupId>,
) -> Result<Vec<ReportedLeader>, Status> {
    let mut client = PeerClient::new(peers.channel(node).map_err(Status::unavailable)?);
    let request = peer::LeadersRequest { groups: groups.iter().map(|group| group.0).collect() };
    let reply =
        tokio::time::timeout(peers.call_timeout(QUERY_TIMEOUT), client.leaders(request)).await;
    let reply = reply.map_err(|_| Status::deadline_exceeded("no answer"))??;
    let leaders = reply.into_inner().leaders.into_iter();
    let read = leaders.map(|said| (GroupId(said.group), NodeId(said.node_id), said.term));
    Ok(read.filter(|(group, ..)| groups.contains(group)).collect())
}

/// Returns the peer's message if it denied the query. Members may send any request, so a denial
/// means that this node was removed; the message tells the operator what to do.
fn removal(refused: &Status) -> Option<&str> {
    (refused.code() == Code::PermissionDenied).then(|| refused.message())
}

/// Answers a leader query for those of the requested groups that have a replica on this node.
pub(crate) fn answer(
    members: &BTreeMap<GroupId, LocalReplica>,
    request: &peer::LeadersRequest,
) -> peer::LeadersReply {
    let wanted: BTreeSet<GroupId> = request.groups.iter().map(|group| GroupId(*group)).collect();
    let said = |group: &GroupId| {
        let (leader, term) = members.get(group)?.group.leader_of_replica()?;
        Some(peer::leaders_reply::Leader { group: group.0, node_id: leader.0, term })
    };
    peer::LeadersReply { leaders: wanted.iter().filter_map(said).collect() }
}
