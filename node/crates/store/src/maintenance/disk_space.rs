//! Disk space accounting: how much mail may still be accepted before the disk is full.
//!
//! Free space is measured once a second, and in between each message is deducted from it. Space is
//! reserved for the store's pending writes and for the results of mail that is already queued, so
//! that a full disk causes `452` replies and never a failed write.
//!
//! Accepted mail also fills the disks of other nodes. Losing one node that way is tolerated, but
//! losing a quorum is not.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};

use convoy_base::id::NodeId;
use convoy_state::meta::model::{Cluster, Placement};
use convoy_state::model::FullNodes;

/// Space that is always reserved, because results, accounting rows and compaction still write while
/// no mail is accepted.
const RESERVE_BYTES: u64 = 16 << 20;
/// The approximate size of a message's envelope and keys.
const ENVELOPE_BYTES: u64 = 4096;
/// A message is written twice: to the write-ahead log, and to a file when its write buffer is
/// flushed.
const COPIES: u64 = 2;

/// The disk space budget for new messages until the next measurement.
pub(crate) struct DiskBudget {
    min_free_bytes: u64,
    max_recipients: Option<u64>,
    left: AtomicI64,
    /// The bytes reserved for messages that are being stored. A measurement of the free space may
    /// or may not include these messages yet.
    pending: AtomicI64,
}

/// The space reserved for a message while it is being stored.
pub(crate) struct Reservation<'a> {
    room: &'a DiskBudget,
    bytes: i64,
}

impl DiskBudget {
    /// Creates a budget that is unlimited until the first measurement. `min_free_bytes` is never
    /// available for mail.
    pub(crate) const fn new(min_free_bytes: u64, max_recipients: Option<u64>) -> Self {
        let (left, pending) = (AtomicI64::new(i64::MAX), AtomicI64::new(0));
        Self { min_free_bytes, max_recipients, left, pending }
    }

    /// Returns the number of queued recipients if it has reached the limit. `count` is called only
    /// if there is a limit.
    pub(crate) fn recipients_at_limit(&self, count: impl FnOnce() -> u64) -> Option<u64> {
        let limit = self.max_recipients?;
        Some(count()).filter(|recipients| *recipients >= limit)
    }

    /// Updates the budget from the free space and the store's pending writes. Returns false if no
    /// mail may be accepted.
    pub(crate) fn measured(&self, free_bytes: u64, unwritten_bytes: u64) -> bool {
        let kept = self.min_free_bytes.max(unwritten_bytes.saturating_add(RESERVE_BYTES));
        let left = signed(free_bytes).saturating_sub(signed(kept));
        let left = left.saturating_sub(self.pending.load(Ordering::Acquire));
        self.left.store(left, Ordering::Release);
        left > 0
    }

    /// Reserves space for a message; `None` if the disk would be full.
    pub(crate) fn reserve(&self, size_bytes: usize) -> Option<Reservation<'_>> {
        let bytes = signed((size_bytes as u64).saturating_add(ENVELOPE_BYTES) * COPIES);
        let enough = |left: i64| (left >= bytes).then(|| left - bytes);
        self.left.fetch_update(Ordering::AcqRel, Ordering::Acquire, enough).ok()?;
        self.pending.fetch_add(bytes, Ordering::AcqRel);
        Some(Reservation { room: self, bytes })
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.room.pending.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// Returns the nodes with full disks, if their failure would cost any group its quorum. A node that
/// cannot write stops, and with it all its replicas. `is_lost` identifies nodes that are already
/// down. The local node `me` is known to have space, even if the cluster metadata still lists its
/// disk as full.
pub(crate) fn quorum_at_risk(
    cluster: &Cluster,
    me: NodeId,
    is_lost: impl Fn(NodeId) -> bool,
) -> Option<FullNodes> {
    let is_full =
        |node: &NodeId| *node != me && cluster.members.get(node).is_some_and(|m| m.disk_full);
    let mut endangering = BTreeSet::new();
    for Placement { voters, .. } in cluster.placement.values() {
        let (full, others): (Vec<_>, Vec<_>) = voters.iter().copied().partition(is_full);
        let ended = others.into_iter().filter(|node| is_lost(*node)).count();
        if 2 * (full.len() + ended) >= voters.len() {
            endangering.extend(full);
        }
    }
    (!endangering.is_empty()).then_some(FullNodes(endangering))
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;
    use convoy_state::meta::model::Member;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// A node with a nearly full disk still replicates the mail that others accept. Without this
    /// check, a long queue fills one disk after another until the quorum is lost and no delivery
    /// can free space.
    #[test]
    fn full_disks_are_reported_when_they_put_a_quorum_at_risk() {
        for (nodes, full, lost, expected) in [
            (3, &[1][..], &[2][..], &[1][..]),
            (3, &[1], &[1], &[]),
            (3, &[1], &[], &[]),
            (3, &[1, 2], &[], &[1, 2]),
            // Node 3 is this node, which knows that its disk has space.
            (3, &[1, 3], &[], &[]),
            (3, &[], &[], &[]),
            // The quorum is lost for reasons other than full disks.
            (3, &[], &[1, 2], &[]),
            (2, &[2], &[], &[2]),
        ] {
            let voters: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
            let member = |node: &NodeId| {
                (*node, Member { disk_full: full.contains(&node.0), ..Member::default() })
            };
            let members = voters.iter().map(member).collect();
            let placement = Placement { voters, ..Placement::default() };
            let mut cluster = Cluster { members, ..Cluster::default() };
            for group in [GroupId::META, GroupId::ACCOUNTING, GroupId::partition(0)] {
                cluster.placement = [(group, placement.clone())].into();
                let found = quorum_at_risk(&cluster, NodeId(3), |node| lost.contains(&node.0));
                let expected = expected.iter().copied().map(NodeId).collect();
                assert_eq!(
                    found.unwrap_or_default(),
                    FullNodes(expected),
                    "{group}: of {nodes} {full:?} are full, {lost:?} lost"
                );
            }
        }
    }

    #[test]
    fn the_message_names_the_nodes_with_full_disks() {
        let text = FullNodes([NodeId(2), NodeId(3)].into()).to_string();
        assert_eq!(text, "the disk is full on n2, n3, so that a majority could be lost");
    }

    #[test]
    fn space_is_reserved_for_pending_writes() {
        let check = |min_free: u64, free: u64, unwritten: u64, expected: bool| {
            let room = DiskBudget::new(min_free * MIB, None);
            let enough = room.measured(free * MIB, unwritten * MIB);
            assert_eq!(enough, expected, "{min_free} {free} {unwritten}");
        };
        check(0, 17, 0, true);
        check(0, 16, 0, false);
        check(0, 40, 30, false);
        check(0, 47, 30, true);
        check(100, 99, 0, false);
        check(100, 101, 0, true);
        check(u64::MAX >> 20, 1 << 40, 0, false);
    }

    #[test]
    fn recipients_are_counted_only_if_there_is_a_limit() {
        assert_eq!(
            DiskBudget::new(0, None).recipients_at_limit(|| panic!("counted without a limit")),
            None
        );
        let room = DiskBudget::new(0, Some(10));
        assert_eq!(
            (room.recipients_at_limit(|| 9), room.recipients_at_limit(|| 10)),
            (None, Some(10))
        );
    }

    #[test]
    fn messages_between_two_measurements_are_deducted() {
        let room = DiskBudget::new(0, None);
        assert!(room.reserve(1 << 30).is_some(), "no limit before the first measurement");
        room.measured(20 * MIB, 0);
        let first = room.reserve(1 << 20).unwrap();
        assert!(room.reserve(1 << 20).is_none(), "4 MiB hold one message and its copy, not two");
        assert!(!room.measured(18 * MIB, 0), "the first message may not be on the disk yet");
        drop(first);
        assert!(room.measured(18 * MIB, 0));
    }
}
