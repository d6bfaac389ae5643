//! Raft membership changes, and status queries for a group.
//!
//! Only the leader changes the membership, one step at a time: a new replica joins as a learner and
//! becomes a voter once it has caught up and its node has completed its start. Each step starts
//! from the current membership, so the next leader can resume an interrupted change.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_proto::machine::ProcessRequest;
use convoy_proto::machine::probe_client::ProbeClient;
use convoy_state::api::Peers;
use convoy_state::meta::model::Placement;
use convoy_state::model::{MoveProgress, RaftGroupStatus};
use openraft::alias::StoredMembershipOf;
use openraft::async_runtime::WatchReceiver;
use openraft::impls::BasicNode;
use openraft::raft::Precondition;
use openraft::type_config::TypeConfigExt;
use openraft::{ChangeMembers, Instant as _, RaftMetrics};
use tonic::Code;

use super::TypeConfig;
use super::group::Group;

/// A replica that lacks more entries than this is not promoted to voter or chosen as the next
/// leader.
const MAX_LAG_ENTRIES: u64 = 200;
/// A replica that has been silent for longer than this is not promoted to voter or chosen as the
/// next leader.
const MAX_SILENCE: Duration = Duration::from_secs(1);
/// The log is not retained for a replica that has been silent for longer than this, since it is
/// down rather than catching up. The limit is generous because a replica on a busy disk replies
/// only after its pending writes.
const DOWN_AFTER: Duration = Duration::from_secs(60);

type Membership = Arc<StoredMembershipOf<TypeConfig>>;

fn voters(membership: &Membership) -> BTreeSet<u64> {
    membership.voter_ids().collect()
}

fn all(membership: &Membership) -> BTreeSet<u64> {
    membership.nodes().map(|(id, _)| *id).collect()
}

fn numbers(nodes: &[NodeId]) -> BTreeSet<u64> {
    nodes.iter().map(|node| node.0).collect()
}

fn names(nodes: &BTreeSet<u64>) -> String {
    nodes.iter().map(|node| NodeId(*node).to_string()).collect::<Vec<_>>().join(" ")
}

/// Whether a replica is responsive and its log is up to date.
fn keeps_up(figures: &RaftGroupStatus, node: NodeId) -> bool {
    let matched = figures.matched.get(&node).copied().unwrap_or(0);
    let heard = figures.heard.get(&node).is_some_and(|since| *since < MAX_SILENCE);
    heard && matched + MAX_LAG_ENTRIES >= figures.last && figures.is_in_sync(node)
}

/// The voters that could take over from `me` immediately: responsive and up to date.
pub(crate) fn successors(me: NodeId, figures: &RaftGroupStatus) -> Vec<NodeId> {
    let fit = |node: &&NodeId| **node != me && keeps_up(figures, **node);
    figures.voters.iter().filter(fit).copied().collect()
}

/// The replicas that must catch up before the voter set may change to `wanted`. Every new voter
/// must be up to date, and so must a majority of `wanted`. Without that majority the change could
/// never commit, and would block a group that currently works.
fn awaited(me: NodeId, figures: &RaftGroupStatus, wanted: &BTreeSet<u64>) -> BTreeSet<u64> {
    let behind = |id: &u64| *id != me.0 && !keeps_up(figures, NodeId(*id));
    let mut late: BTreeSet<u64> = wanted.iter().copied().filter(behind).collect();
    let has_majority = 2 * late.len() < wanted.len();
    // Wait only for new voters if a majority is up to date, or if joint consensus has begun: such a
    // change must be finished in any case.
    if has_majority || !figures.joint.is_empty() {
        late.retain(|id| !figures.voters.contains(&NodeId(*id)));
    }
    late
}

/// Whether `node` has completed its start. A new node replicates before it has loaded its
/// configuration, and may yet exit. One of release 0.3.0 or earlier cannot tell.
async fn has_started(peers: &dyn Peers, node: NodeId) -> bool {
    let Ok(channel) = peers.channel(node) else { return false };
    let mut client = ProbeClient::new(channel);
    let asking = client.process(ProcessRequest {});
    match tokio::time::timeout(peers.call_timeout(MAX_SILENCE), asking).await {
        Ok(Ok(reply)) => !reply.get_ref().is_starting,
        Ok(Err(status)) => status.code() == Code::Unimplemented,
        Err(_) => false,
    }
}

/// On the leader: the first log index that any responsive replica lacks.
pub(super) fn first_lacking(metrics: &RaftMetrics<TypeConfig>) -> Option<u64> {
    let (matched, heard) = (metrics.replication.as_ref()?, metrics.heartbeat.as_ref()?);
    let now = TypeConfig::now();
    let answers = |node: &u64| {
        let at = heard.get(node).and_then(Option::as_ref);
        at.is_some_and(|at| now.saturating_duration_since(**at) < DOWN_AFTER)
    };
    let matched = matched.iter().filter(|(node, _)| answers(node));
    matched.map(|(_, last)| last.map_or(0, |last| last.index() + 1)).min()
}

impl Group {
    fn snapshot_of_metrics(&self) -> RaftMetrics<TypeConfig> {
        self.raft().metrics().borrow_watched().clone()
    }

    /// Whether the leader has committed entries that this replica's log lacks, as after a restart.
    pub(crate) fn is_behind(&self) -> bool {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        metrics.cluster_committed.as_ref().map(|id| id.index()) > metrics.last_log_index
    }

    /// The group's leader, as far as this node knows.
    pub(crate) fn leader(&self) -> Option<NodeId> {
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let me = self.parts.node.0;
        // A node that was leader when it left the group would report itself as leader forever.
        let has_left = || !metrics.membership_config.voter_ids().any(|voter| voter == me);
        let leader = metrics.current_leader.filter(|leader| *leader != me || !has_left());
        leader.map(NodeId)
    }

    /// The leader and term, if this node has a replica and the leader has a quorum.
    pub(crate) fn leader_of_replica(&self) -> Option<(NodeId, u64)> {
        let (figures, me) = (self.figures(), self.parts.node);
        let has_replica = figures.voters.contains(&me) || figures.learners.contains(&me);
        let leader = figures.leader.filter(|_| has_replica && figures.is_led(me));
        leader.map(|leader| (leader, figures.term))
    }

    /// Whether this node is the leader but has no quorum, so that new entries may never be
    /// committed.
    pub(crate) fn leads_without_quorum(&self) -> bool {
        let (figures, me) = (self.figures(), self.parts.node);
        figures.leader == Some(me) && !figures.is_led(me)
    }

    /// Whether another node is the leader.
    pub(crate) fn is_led_elsewhere(&self) -> bool {
        self.leader().is_some_and(|node| node != self.parts.node)
    }

    /// The current local status of the group. Progress tracking fills in `in_sync` and `stalled`
    /// afterwards.
    pub(crate) fn figures(&self) -> RaftGroupStatus {
        let metrics = self.snapshot_of_metrics();
        let membership = &metrics.membership_config;
        let index = |id: &Option<super::convert::RaftLogId>| id.as_ref().map_or(0, |id| id.index());
        let matched = metrics.replication.iter().flatten();
        let now = TypeConfig::now();
        let heard = metrics.heartbeat.iter().flatten().filter_map(|(node, at)| {
            let since = now.saturating_duration_since(**at.as_ref()?);
            Some((NodeId(*node), since))
        });
        let others_leader = metrics.current_leader.filter(|leader| *leader != metrics.id);
        let leader_heard = others_leader.zip(self.heard()).map(|(leader, at)| {
            let since = monotonic().saturating_duration_since(at);
            (NodeId(leader), since)
        });
        let sets = membership.get_joint_config();
        let joint = sets.iter().filter(|_| sets.len() > 1);
        RaftGroupStatus {
            group: self.id(),
            leader: metrics.current_leader.map(NodeId),
            term: metrics.current_term,
            voters: membership.voter_ids().map(NodeId).collect(),
            learners: membership.membership().non_write_voter_ids().map(NodeId).collect(),
            first: index(&metrics.purged) + 1,
            last: metrics.last_log_index.unwrap_or(0),
            committed: index(&metrics.local_committed),
            applied: index(&metrics.last_applied),
            matched: matched.map(|(node, id)| (NodeId(*node), index(id))).collect(),
            heard: heard.chain(leader_heard).collect::<BTreeMap<_, _>>(),
            joint: joint.map(|set| set.iter().copied().map(NodeId).collect()).collect(),
            in_sync: None,
            stalled: false,
        }
    }

    /// Starts a leadership transfer to another voter. It is complete when [`Group::leader`] returns
    /// that node.
    pub(crate) async fn transfer(&self, to: NodeId) -> Result<(), String> {
        let transferred = self.raft().trigger().transfer_leader(to.0).await;
        transferred.map_err(|e| format!("group {}: {e}", self.id()))
    }

    /// Makes one membership change towards `placement`. The leader calls this repeatedly until the
    /// placement is reached. If the leader is not a voter in `placement`, it proceeds only until
    /// another node can take over.
    pub(crate) async fn move_to(
        &self,
        placement: &Placement,
        figures: &RaftGroupStatus,
    ) -> Result<MoveProgress, String> {
        let metrics = self.snapshot_of_metrics();
        let now = metrics.membership_config.clone();
        let committed = metrics.committed_membership_config.log_id() == now.log_id();
        if !committed {
            return Ok(MoveProgress::Waiting("a membership change is in progress".to_owned()));
        }
        let (mut wanted, learners) = (numbers(&placement.voters), numbers(&placement.learners));
        let every: BTreeSet<u64> = wanted.union(&learners).copied().collect();
        // A leader that demoted itself to non-voter would keep leading, and no node would be
        // notified. So the leader stays a voter until the caller has transferred leadership, which
        // happens after the leader's SMTP sessions have ended.
        let leaves = !wanted.contains(&self.parts.node.0);
        let heir =
            successors(self.parts.node, figures).into_iter().find(|node| wanted.contains(&node.0));
        if let Some(heir) = heir.filter(|_| leaves) {
            return Ok(MoveProgress::Waiting(format!("waiting for {heir} to take over as leader")));
        }
        wanted.insert(self.parts.node.0);
        let missing: BTreeSet<u64> = every.difference(&all(&now)).copied().collect();
        if !missing.is_empty() {
            let nodes = missing.iter().map(|id| (*id, BasicNode::default())).collect();
            self.change(&now, ChangeMembers::AddNodes(nodes), true).await?;
            return Ok(MoveProgress::Step(format!("new replicas on {}", names(&missing))));
        }
        if now.get_joint_config().len() > 1 || voters(&now) != wanted {
            let late = awaited(self.parts.node, figures, &wanted);
            if !late.is_empty() {
                let text = format!("waiting for the replicas on {} to catch up", names(&late));
                return Ok(MoveProgress::Waiting(text));
            }
            let new: Vec<NodeId> = wanted.difference(&voters(&now)).copied().map(NodeId).collect();
            for node in new.into_iter().filter(|node| *node != self.parts.node) {
                if !has_started(&*self.parts.peers, node).await {
                    let text = format!("waiting for {node} to complete its start");
                    return Ok(MoveProgress::Waiting(text));
                }
            }
            let text = format!("the voters are now {}", names(&wanted));
            self.change(&now, ChangeMembers::ReplaceAllVoters(wanted), false).await?;
            return Ok(MoveProgress::Step(text));
        }
        if leaves {
            return Ok(MoveProgress::Waiting(
                "none of the remaining nodes can take over as leader yet".to_owned(),
            ));
        }
        let extra: BTreeSet<u64> = all(&now).difference(&every).copied().collect();
        if !extra.is_empty() {
            let text = format!("removed the replicas on {}", names(&extra));
            self.change(&now, ChangeMembers::RemoveNodes(extra), false).await?;
            return Ok(MoveProgress::Step(text));
        }
        Ok(MoveProgress::There)
    }

    /// Changes the membership, unless it has changed since `now` was read.
    async fn change(
        &self,
        now: &Membership,
        change: ChangeMembers<u64, BasicNode>,
        retain: bool,
    ) -> Result<(), String> {
        let unchanged = Precondition::LastMembershipLogId { last_membership_log_id: *now.log_id() };
        let changed = self.raft().change_membership_if(change, retain, [unchanged]).await;
        changed.map(drop).map_err(|e| format!("group {}: {e}", self.id()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::convert::RaftLogId;

    #[test]
    fn voters_change_only_to_a_set_that_can_commit() {
        // Each case has the number of voters, the nodes that are down, the wanted voters, and the
        // nodes that the change waits for.
        for (voters, down, wanted, expected) in [
            (3, &[][..], &[1, 2, 3, 4, 5][..], &[][..]),
            (3, &[5], &[1, 2, 3, 4, 5], &[5]),
            (3, &[2], &[1, 2, 3, 4, 5], &[]),
            (5, &[2], &[1, 2, 3], &[]),
            (5, &[2, 3], &[1, 2, 3], &[2, 3]),
            (5, &[2, 3], &[1, 4, 5], &[]),
            (3, &[2], &[1, 2], &[2]),
        ] {
            let up = (1..=5).filter(|id| !down.contains(id));
            let figures = RaftGroupStatus {
                voters: (1..=voters).map(NodeId).collect(),
                heard: up.map(|id| (NodeId(id), Duration::ZERO)).collect(),
                ..RaftGroupStatus::default()
            };
            let late = awaited(NodeId(1), &figures, &wanted.iter().copied().collect());
            assert_eq!(Vec::from_iter(late), expected, "{voters} to {wanted:?} without {down:?}");
        }
    }

    #[test]
    fn the_log_is_retained_for_a_slow_replica_but_not_for_a_dead_one() {
        let mut metrics = RaftMetrics::<TypeConfig>::new_initial(1);
        let upto = |index| Some(RaftLogId::new_term_index(1, index));
        metrics.replication = Some([(2, upto(7)), (3, upto(5))].into());
        let heard = |ago_s| Some((TypeConfig::now() - Duration::from_secs(ago_s)).into());
        metrics.heartbeat = Some([(2, heard(20)), (3, heard(120))].into());
        assert_eq!(first_lacking(&metrics), Some(8), "the other replica is down");
    }
}
