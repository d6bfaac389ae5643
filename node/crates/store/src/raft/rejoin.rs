//! Safe rejoin of a replica that has lost data, without violating its earlier Raft promises.
//!
//! Such a replica has cast votes and acknowledged entries that it no longer remembers. It answers
//! no request until it has queried enough voters that every quorum it was part of contains one of
//! them. The highest term and the highest entry among those voters are then upper bounds for
//! everything that it promised. That entry is called the floor.
//!
//! From then on, the replica votes in no term up to that highest term, votes for no candidate whose
//! log ends before the floor, and does not campaign before its own log has reached the floor. The
//! leader refills the log as for a new replica.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_proto::peer::{PositionReply, PositionRequest};
use convoy_proto::storage as proto;
use convoy_state::api::MAX_ELECTION_TIMEOUT;
use convoy_state::damage::FileKind;
use futures_util::future::join_all;
use openraft::async_runtime::WatchReceiver as _;

use super::group::{Core, Group};
use super::{convert, supervision};
use crate::db::StoreError;
use crate::db::entry::LogId;

/// How long a peer may take to answer.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The highest term and the highest entry that a lost replica may have promised; `None` if the
/// replies are not sufficient to determine them.
fn bound(replies: &BTreeMap<NodeId, PositionReply>) -> Option<(u64, LogId)> {
    let last = |reply: &&PositionReply| reply.last.map(LogId::from);
    let newest = replies.values().max_by_key(last)?;
    let floor = last(&newest)?;
    // A peer that has itself lost entries reports its own floor. If that is beyond the end of every
    // reported log, a longer log exists, so these replies give no upper bound.
    if replies.values().any(|reply| reply.floor.map(LogId::from) > Some(floor)) {
        return None;
    }
    let meets_every_quorum = |voters: &proto::VoterSet| {
        let answered = voters.node_ids.iter().filter(|id| replies.contains_key(&NodeId(**id)));
        answered.count() >= voters.node_ids.len().div_ceil(2).max(1)
    };
    let configs = &newest.membership.as_ref()?.configs;
    let term = replies.values().filter_map(|reply| reply.vote).map(|vote| vote.term).max()?;
    (!configs.is_empty() && configs.iter().all(meets_every_quorum)).then_some((term, floor))
}

/// How long a lease that the lost replica granted may still last, if this node now `offers` this
/// length. With over three nodes, its holder need not be among those that have answered.
const fn forgotten_lease(nodes: usize, offers: Duration) -> Duration {
    if nodes > 3 { MAX_ELECTION_TIMEOUT } else { offers }
}

impl Group {
    /// The vote and the end of the log on this node.
    pub(super) fn position(&self) -> PositionReply {
        let log = &self.parts.log;
        let metrics = self.raft().metrics();
        let membership =
            convert::membership(metrics.borrow_watched().membership_config.membership());
        PositionReply {
            vote: log.vote(),
            last: log.extent().last.map(Into::into),
            floor: log.left().map(Into::into),
            membership: Some(membership),
        }
    }

    /// True once the state includes everything that this node may have acknowledged.
    pub(crate) fn has_caught_up(&self) -> bool {
        let applied = self.parts.applier.applied().and_then(|applied| applied.log_id);
        self.parts.log.is_whole() && applied.map(LogId::from) >= self.parts.log.left()
    }

    /// Queries the peers, and rejoins the group if enough of them answer.
    pub(crate) async fn rejoin(self: &Arc<Self>) -> Result<(), String> {
        let others = self.parts.peers.known().into_iter().filter(|node| *node != self.parts.node);
        let replies = join_all(others.map(|node| self.position_of(node))).await;
        let Some((term, floor)) = bound(&replies.into_iter().flatten().collect()) else {
            return Ok(());
        };
        let text = |error: StoreError| format!("group {}: {error}", self.id());
        // By recording a vote for itself, this node refuses every other candidate in the term, but
        // still accepts the term's elected leader.
        let vote = proto::Vote { term, node_id: self.parts.node.0, committed: false };
        self.end_core().await.map_err(text)?;
        self.parts.log.raise_floor(floor, Some(vote)).await.map_err(text)?;
        drop(self.replace(Core::start(&self.parts, &self.promised).await?));
        supervision::watch(self);
        let nodes = self.parts.peers.known().len();
        self.promise(None, forgotten_lease(nodes, self.parts.beats.offer.length()));
        self.parts.log.end_rejoining();
        Ok(())
    }

    async fn position_of(&self, node: NodeId) -> Option<(NodeId, PositionReply)> {
        let mut client = PeerClient::new(self.parts.peers.channel(node).ok()?);
        let request = PositionRequest { group: self.id().0 };
        let timeout = self.parts.peers.call_timeout(TIMEOUT);
        let reply = tokio::time::timeout(timeout, client.position(request)).await;
        Some((node, reply.ok()?.ok()?.into_inner()))
    }

    /// Handles the discovery that this node acknowledged an entry that its log lacks: the store is
    /// an old copy, or the disk dropped synced writes.
    pub(super) async fn note_lost_entries(&self, acknowledged: LogId) -> Result<(), StoreError> {
        if Some(acknowledged) <= self.parts.log.left() {
            return Ok(());
        }
        self.parts.log.raise_floor(acknowledged, None).await?;
        let (database, group) = (&self.parts.database, self.id());
        let problem =
            format!("it has lost entry {} of {group}, which it acknowledged", acknowledged.index);
        database.damage.found(FileKind::Log, database.dir(), &problem);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(term: u64, last: u64, configs: &[&[u64]]) -> PositionReply {
        let configs =
            configs.iter().map(|ids| proto::VoterSet { node_ids: ids.to_vec() }).collect();
        PositionReply {
            vote: Some(proto::Vote { term, node_id: 2, committed: true }),
            last: Some(proto::LogId { term: 1, index: last }),
            floor: None,
            membership: Some(proto::Membership { configs, nodes: Vec::new() }),
        }
    }

    fn is_enough(nodes: &[u64], configs: &[&[u64]]) -> bool {
        bound(&nodes.iter().map(|node| (NodeId(*node), reply(1, 9, configs))).collect()).is_some()
    }

    #[test]
    fn the_replies_must_intersect_every_quorum() {
        assert!(!is_enough(&[2], &[&[1, 2, 3]]));
        assert!(!is_enough(&[2, 4], &[&[1, 2, 3]]));
        assert!(is_enough(&[2, 3], &[&[1, 2, 3]]));
        assert!(is_enough(&[2], &[&[1, 2]]));
        assert!(!is_enough(&[2], &[&[1]]));
        assert!(!is_enough(&[2, 3], &[&[1, 2, 3, 4, 5]]));
        assert!(is_enough(&[2, 3, 5], &[&[1, 2, 3, 4, 5]]));
        assert!(!is_enough(&[2, 3], &[&[1, 2, 3], &[1, 2, 4]]));
        assert!(!is_enough(&[2, 3], &[]));
    }

    #[test]
    fn the_bound_is_the_highest_term_and_entry_of_any_peer() {
        let voters: &[&[u64]] = &[&[1, 2, 3]];
        let mut replies =
            BTreeMap::from([(NodeId(2), reply(7, 5, voters)), (NodeId(3), reply(4, 9, voters))]);
        assert_eq!(bound(&replies), Some((7, LogId { term: 1, index: 9 })));
        replies.get_mut(&NodeId(2)).unwrap().floor = Some(proto::LogId { term: 1, index: 10 });
        assert_eq!(bound(&replies), None);
    }

    #[test]
    fn a_replica_in_a_large_cluster_assumes_that_it_has_granted_the_longest_lease() {
        let offers = MAX_ELECTION_TIMEOUT / 2;
        let leases = [2, 3, 4].map(|nodes| forgotten_lease(nodes, offers));
        assert_eq!(leases, [offers, offers, MAX_ELECTION_TIMEOUT]);
    }
}
