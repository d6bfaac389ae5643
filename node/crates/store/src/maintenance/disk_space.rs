//! How much may still be accepted before the disk is full.
//!
//! The disk is looked at once a second; between two looks each message counts against what was
//! free. What the store has to write yet, and the reports on what is queued already, keep their
//! room, so that a full disk answers `452` and never fails a write.
//!
//! Mail fills the disks of other nodes, too. One of them may be lost by that, and no majority.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicI64, Ordering};

use convoy_base::id::NodeId;
use convoy_state::meta::model::{Cluster, Placement};
use convoy_state::model::FullNodes;

/// Room that is always left: outcomes, accounting rows and compaction go on when nothing is
/// accepted.
const RESERVE_BYTES: u64 = 16 << 20;
/// Envelope and keys of a message, roughly.
const ENVELOPE_BYTES: u64 = 4096;
/// A message is in the write-ahead log, and once more in the file that its buffer becomes.
const COPIES: u64 = 2;

/// Bytes that may be accepted until the next look.
pub(crate) struct Room {
    min_free_bytes: u64,
    max_recipients: Option<u64>,
    left: AtomicI64,
    /// Of messages that are being stored: a look does not know whether they are on the disk.
    pending: AtomicI64,
}

/// The room of a message that is being stored.
pub(crate) struct Taken<'a> {
    room: &'a Room,
    bytes: i64,
}

impl Room {
    /// Plenty, until somebody looks. Less than `min_free_bytes` free is no room at all.
    pub(crate) const fn new(min_free_bytes: u64, max_recipients: Option<u64>) -> Self {
        let (left, pending) = (AtomicI64::new(i64::MAX), AtomicI64::new(0));
        Self { min_free_bytes, max_recipients, left, pending }
    }

    /// How many recipients are stored, if these are as many as may be. They are only counted where
    /// there is a limit.
    pub(crate) fn crowd(&self, count: impl FnOnce() -> u64) -> Option<u64> {
        let most = self.max_recipients?;
        Some(count()).filter(|recipients| *recipients >= most)
    }

    /// Notes what is free, and what the store has to write yet; false when nothing may be
    /// accepted.
    pub(crate) fn measured(&self, free_bytes: u64, unwritten_bytes: u64) -> bool {
        let kept = self.min_free_bytes.max(unwritten_bytes.saturating_add(RESERVE_BYTES));
        let left = signed(free_bytes).saturating_sub(signed(kept));
        let left = left.saturating_sub(self.pending.load(Ordering::Acquire));
        self.left.store(left, Ordering::Release);
        left > 0
    }

    /// Room for a message; none when the disk would be full.
    pub(crate) fn take(&self, size_bytes: usize) -> Option<Taken<'_>> {
        let bytes = signed((size_bytes as u64).saturating_add(ENVELOPE_BYTES) * COPIES);
        let enough = |left: i64| (left >= bytes).then(|| left - bytes);
        self.left.fetch_update(Ordering::AcqRel, Ordering::Acquire, enough).ok()?;
        self.pending.fetch_add(bytes, Ordering::AcqRel);
        Some(Taken { room: self, bytes })
    }
}

impl Drop for Taken<'_> {
    fn drop(&mut self) {
        self.room.pending.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// Nodes whose disks are full, if a group would have no majority any more when they ended. A node ends
/// when it cannot write, and with it its replicas of all groups. `is_lost` tells which have ended already.
/// `me` has room: what it has said of itself may be a moment old.
pub(crate) fn endangering(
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

    #[test]
    fn no_more_disks_are_filled_than_nodes_may_be_lost() {
        for (nodes, full, lost, expected) in [
            (3, &[1][..], &[2][..], &[1][..]),
            (3, &[1], &[1], &[]),
            (3, &[1], &[], &[]),
            (3, &[1, 2], &[], &[1, 2]),
            // The third one is this node, and knows better.
            (3, &[1, 3], &[], &[]),
            (3, &[], &[], &[]),
            // Disks have nothing to do with it.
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
                let found = endangering(&cluster, NodeId(3), |node| lost.contains(&node.0));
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
    fn operators_are_told_whose_disks_are_full() {
        let told = FullNodes([NodeId(2), NodeId(3)].into()).to_string();
        assert_eq!(told, "the disk is full on n2, n3, so that a majority could be lost");
    }

    #[test]
    fn room_is_kept_for_what_the_store_must_write() {
        let check = |min_free: u64, free: u64, unwritten: u64, expected: bool| {
            let room = Room::new(min_free * MIB, None);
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
    fn recipients_are_counted_where_there_is_a_limit() {
        assert_eq!(Room::new(0, None).crowd(|| panic!("nobody asks")), None);
        let room = Room::new(0, Some(10));
        assert_eq!((room.crowd(|| 9), room.crowd(|| 10)), (None, Some(10)));
    }

    #[test]
    fn messages_between_two_looks_count() {
        let room = Room::new(0, None);
        assert!(room.take(1 << 30).is_some(), "nobody has looked yet");
        room.measured(20 * MIB, 0);
        let first = room.take(1 << 20).unwrap();
        assert!(room.take(1 << 20).is_none(), "4 MiB hold one message and its copy, not two");
        assert!(!room.measured(18 * MIB, 0), "the first may be on the disk or not");
        drop(first);
        assert!(room.measured(18 * MIB, 0));
    }
}
