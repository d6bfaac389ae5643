//! Peer state: the open transactions that the other nodes have published.

use std::collections::{BTreeMap, HashMap};

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId};
use convoy_base::serial::Mutex;
use convoy_proto::indoubt as proto;
use convoy_state::model::FinalDot;

/// Maximum number of recipients tracked per node; further ones are dropped.
const MAX_OPEN_RECIPIENTS: usize = 1 << 18;
/// Maximum number of nodes that are tracked.
const NODES_MAX: usize = 256;

/// The open transactions of all other nodes.
#[derive(Debug, Default)]
pub struct PeerTransactions(Mutex<HashMap<NodeId, PeerState>>);

#[derive(Debug, Default)]
struct PeerState {
    run: u64,
    number: u64,
    open: BTreeMap<u64, FinalDot>,
    recipients: usize,
}

impl PeerTransactions {
    /// Applies an update from `node`. Returns true if an earlier update was missed, so that the
    /// node must send its full state.
    pub(super) fn apply_update(&self, node: NodeId, request: proto::TellRequest) -> bool {
        let mut all = self.0.lock();
        if !all.contains_key(&node) && all.len() >= NODES_MAX {
            return false;
        }
        let peer = all.entry(node).or_default();
        let follows = request.run == peer.run && request.number == peer.number + 1;
        if !request.whole && !follows {
            return true;
        }
        if request.whole {
            // Replace all state for this node. Transactions left open by its earlier run can be
            // dropped too, because the sender still has them in its own journal.
            *peer = PeerState::default();
        }
        (peer.run, peer.number) = (request.run, request.number);
        for ticket in request.ended {
            peer.remove(ticket);
        }
        for attempt in request.begun {
            peer.insert(attempt);
        }
        false
    }

    /// The transactions that other nodes began in `group` before `term`. Those nodes can no longer
    /// commit their results.
    pub(super) fn orphaned(&self, group: GroupId, term: u64) -> Vec<(NodeId, Vec<FinalDot>)> {
        let left = |dot: &&FinalDot| dot.locator.group == group && dot.term < term;
        let all = self.0.lock();
        let of = |(node, peer): (&NodeId, &PeerState)| {
            let dots: Vec<_> = peer.open.values().filter(left).cloned().collect();
            (!dots.is_empty()).then_some((*node, dots))
        };
        all.iter().filter_map(of).collect()
    }

    /// Forgets a node's transactions in `group` from before `term`, once they have been marked.
    pub(super) fn forget_marked(&self, node: NodeId, group: GroupId, term: u64) {
        if let Some(peer) = self.0.lock().get_mut(&node) {
            peer.open.retain(|_, dot| dot.locator.group != group || dot.term >= term);
            peer.recipients = peer.open.values().map(|dot| dot.recipients.len()).sum();
        }
    }
}

impl PeerState {
    fn remove(&mut self, ticket: u64) {
        if let Some(dot) = self.open.remove(&ticket) {
            self.recipients -= dot.recipients.len();
        }
    }

    fn insert(&mut self, attempt: proto::Attempt) {
        if self.recipients + attempt.recipients.len() > MAX_OPEN_RECIPIENTS {
            return;
        }
        let ticket = attempt.ticket;
        self.remove(ticket);
        if let Some(dot) = read(attempt) {
            self.recipients += dot.recipients.len();
            self.open.insert(ticket, dot);
        }
    }
}

fn read(attempt: proto::Attempt) -> Option<FinalDot> {
    let recipient = |r: &proto::Recipient| Some((u16::try_from(r.number).ok()?, r.attempts));
    Some(FinalDot {
        locator: Locator {
            group: GroupId(attempt.group),
            index: attempt.index,
            slot: u16::try_from(attempt.slot).ok()?,
        },
        term: attempt.term,
        at: Timestamp(attempt.at_ms),
        recipients: attempt.recipients.iter().map(recipient).collect::<Option<_>>()?,
    })
}

/// Converts an open transaction to its wire form.
pub(super) fn attempt(ticket: u64, dot: &FinalDot) -> proto::Attempt {
    let recipient = |(number, attempts): &(u16, u32)| proto::Recipient {
        number: (*number).into(),
        attempts: *attempts,
    };
    proto::Attempt {
        ticket,
        group: dot.locator.group.0,
        index: dot.locator.index,
        slot: dot.locator.slot.into(),
        term: dot.term,
        at_ms: dot.at.0,
        recipients: dot.recipients.iter().map(recipient).collect(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::in_doubt::record::dot;

    const GROUP: GroupId = GroupId(2);

    fn update(number: u64, whole: bool, begun: &[u64], ended: &[u64]) -> proto::TellRequest {
        let begun = begun.iter().map(|n| attempt(*n, &dot(2, *n, &[(0, 1)]))).collect();
        proto::TellRequest { run: 1, number, whole, begun, ended: ended.to_vec() }
    }

    fn open(peer_state: &PeerTransactions) -> Vec<u64> {
        let left = peer_state.orphaned(GROUP, 8);
        left.into_iter().flat_map(|(_, dots)| dots).map(|dot| dot.locator.index).collect()
    }

    #[test]
    fn updates_apply_in_order_and_a_gap_requests_the_full_state() {
        let peer_state = PeerTransactions::default();
        assert!(
            peer_state.apply_update(NodeId(5), update(4, false, &[1], &[])),
            "the first update must be a full state"
        );
        assert!(!peer_state.apply_update(NodeId(5), update(5, true, &[1, 2], &[])));
        assert!(!peer_state.apply_update(NodeId(5), update(6, false, &[3], &[1])));
        assert_eq!(open(&peer_state), [2, 3]);
        assert!(
            peer_state.apply_update(NodeId(5), update(8, false, &[4], &[2])),
            "update 7 was missed"
        );
        assert_eq!(open(&peer_state), [2, 3]);
        assert!(!peer_state.apply_update(NodeId(5), update(9, true, &[4], &[])));
        assert_eq!(open(&peer_state), [4]);
    }

    #[test]
    fn only_transactions_of_earlier_terms_are_orphaned_and_only_until_marked() {
        let peer_state = PeerTransactions::default();
        peer_state.apply_update(NodeId(5), update(1, true, &[1], &[]));
        assert!(peer_state.orphaned(GROUP, 7).is_empty(), "the sender may still commit the result");
        assert!(peer_state.orphaned(GroupId(3), 9).is_empty());
        assert_eq!(peer_state.orphaned(GROUP, 8), [(NodeId(5), vec![dot(2, 1, &[(0, 1)])])]);
        peer_state.forget_marked(NodeId(5), GROUP, 8);
        assert!(open(&peer_state).is_empty());
    }
}
