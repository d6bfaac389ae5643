//! The disk budget: how much mail may still be accepted before a disk is full.
//!
//! Between two measurements, each message is deducted from the budget. Accepted mail also fills the
//! disks of other nodes. One of them may fall behind for lack of room, but a quorum may not.
//!
//! The last part of the room is scarce: it is only for tenants that hold less than is left.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering};

use convoy_base::id::NodeId;
use convoy_state::meta::model::{Cluster, Placement};
use convoy_state::model::FullNodes;
use convoy_state::partition::tenants::Volume;

use crate::db::reserve;

/// The approximate size of a message's envelope and keys.
const ENVELOPE_BYTES: u64 = 4096;
/// A message is written twice: to the write-ahead log, and to a file when its write buffer is
/// flushed. Of a larger message, the first part has left the log by the time the last part arrives.
const SECOND_COPY_BYTES: u64 = 16 << 20;
/// How far the last messages may reach into the reserve. Without it, a disk with less room than a
/// message needs would never count as full.
pub(crate) const OVERDRAFT_BYTES: u64 = 4 << 20;

/// The disk space budget for new messages until the next measurement.
pub(crate) struct DiskBudget {
    pub(crate) min_free_bytes: u64,
    max_recipients: Option<u64>,
    /// The room for new mail on this node's disk.
    usable: AtomicU64,
    left: AtomicI64,
    /// The bytes reserved for messages that are being stored. A measurement of the free space may
    /// or may not include these messages yet.
    pending: AtomicI64,
    is_exhausted: AtomicBool,
    /// The number of nodes whose budgets make up the room on a quorum.
    sharers: AtomicU64,
    /// The room on a quorum below which it is scarce.
    scarce_below: AtomicU64,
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
        Self {
            min_free_bytes,
            max_recipients,
            usable: AtomicU64::new(u64::MAX),
            left: AtomicI64::new(i64::MAX),
            pending: AtomicI64::new(0),
            is_exhausted: AtomicBool::new(false),
            sharers: AtomicU64::new(1),
            scarce_below: AtomicU64::new(0),
        }
    }

    /// Whether this number of queued recipients has reached the limit.
    pub(crate) fn is_crowded(&self, recipients: u64) -> bool {
        self.max_recipients.is_some_and(|limit| recipients >= limit)
    }

    /// Records the room for new mail on this node's disk, and the `share` of the room on a quorum
    /// that this node's clients may use.
    pub(crate) fn measured(&self, usable: u64, share: u64) {
        self.usable.store(usable, Ordering::Release);
        let left = signed(share).saturating_sub(self.pending.load(Ordering::Acquire));
        self.left.store(left, Ordering::Release);
    }

    /// Sets when the room is scarce, after [`Self::measured`]: below an eighth of what mail can
    /// take, which is the room and the `mail_bytes` that are stored. A small disk keeps more, since
    /// flushes change its room by multiples of the reserve's `unit`.
    pub(crate) fn set_scarcity(&self, sharers: u64, mail_bytes: u64, unit: u64) {
        self.sharers.store(sharers, Ordering::Release);
        let capacity = self.room().saturating_add(mail_bytes);
        self.scarce_below.store((capacity / 8).max(3 * unit).min(capacity / 2), Ordering::Release);
    }

    /// The room on a quorum, if all nodes have accepted as much as this one since the measurement.
    fn room(&self) -> u64 {
        let left = u64::try_from(self.left.load(Ordering::Acquire)).unwrap_or(0);
        left.saturating_mul(self.sharers.load(Ordering::Acquire)).saturating_sub(OVERDRAFT_BYTES)
    }

    /// Whether the room is scarce, and less than a tenant's `queued` mail takes.
    pub(crate) fn is_outweighed_by(&self, queued: impl FnOnce() -> Volume) -> bool {
        let room = self.room();
        let held = |it: Volume| it.bytes.saturating_add(reserve::for_results(it.recipients));
        room < self.scarce_below.load(Ordering::Acquire) && held(queued()) > room
    }

    /// The room for new mail on this node's disk at the last measurement.
    pub(crate) fn usable(&self) -> u64 {
        self.usable.load(Ordering::Acquire)
    }

    /// Whether the disk has no room even for the mail of other nodes.
    pub(crate) fn is_exhausted(&self) -> bool {
        self.is_exhausted.load(Ordering::Acquire)
    }

    /// Sets the result of [`Self::is_exhausted`], and returns the previous one.
    pub(crate) fn set_exhausted(&self, is_exhausted: bool) -> bool {
        self.is_exhausted.swap(is_exhausted, Ordering::AcqRel)
    }

    /// Reserves space for a message and its results; `None` if a disk would be full.
    pub(crate) fn reserve(&self, size_bytes: usize, recipients: usize) -> Option<Reservation<'_>> {
        let size = size_bytes as u64 + ENVELOPE_BYTES;
        let results = reserve::for_results(recipients as u64);
        let bytes = signed(size + size.min(SECOND_COPY_BYTES) + results);
        let enough = |left: i64| (left >= bytes).then(|| left - bytes);
        self.left.try_update(Ordering::AcqRel, Ordering::Acquire, enough).ok()?;
        self.pending.fetch_add(bytes, Ordering::AcqRel);
        Some(Reservation { room: self, bytes })
    }
}

impl Drop for Reservation<'_> {
    fn drop(&mut self) {
        self.room.pending.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

/// The room for new mail in a cluster.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct QuorumRoom {
    /// The bytes that each node may accept, so that a quorum of every group has room for them all.
    pub share: u64,
    /// The full nodes in the groups that have no quorum with room.
    pub full: FullNodes,
}

/// Finds the room on a quorum of every group. `room` returns that of a node, or `None` if the node
/// is down. A group that lacks a quorum anyway is limited by all nodes that are up.
pub(crate) fn quorum_room(cluster: &Cluster, room: impl Fn(NodeId) -> Option<u64>) -> QuorumRoom {
    let (mut share, mut full) = (u64::MAX, BTreeSet::new());
    for Placement { voters, .. } in cluster.placement.values() {
        let mut rooms: Vec<_> = voters.iter().filter_map(|id| Some((room(*id)?, *id))).collect();
        rooms.sort_unstable_by(|a, b| b.cmp(a));
        let Some((bytes, _)) = rooms.get(voters.len() / 2).or(rooms.last()) else { continue };
        // A disk gets the mail of as many nodes as a group has voters, whatever the cluster's size.
        share = share.min(bytes / voters.len() as u64);
        if *bytes == 0 {
            full.extend(rooms.iter().filter(|(bytes, _)| *bytes == 0).map(|(_, node)| *node));
        }
    }
    QuorumRoom { share, full: FullNodes(full) }
}

fn signed(bytes: u64) -> i64 {
    i64::try_from(bytes).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;

    use super::*;

    const MIB: u64 = 1 << 20;

    /// Without this check, a long queue fills one disk after another until the quorum is lost and
    /// no delivery can free space.
    #[test]
    fn mail_is_accepted_as_far_as_a_quorum_has_room() {
        for (rooms, share, full) in [
            (&[Some(0), None, Some(90)][..], 0, &[1][..]),
            (&[None, Some(60), Some(90)], 20, &[]),
            (&[Some(0), Some(60), Some(90)], 20, &[]),
            (&[Some(0), Some(0), Some(90)], 0, &[1, 2]),
            (&[Some(30), Some(60), Some(90)], 20, &[]),
            // The quorum is lost for reasons other than full disks.
            (&[None, None, Some(90)], 30, &[]),
            (&[Some(90), Some(0)], 0, &[2]),
            (&[Some(0), Some(0), Some(50), Some(90), Some(90)], 10, &[]),
        ] {
            let voters = (1..=rooms.len() as u64).map(NodeId).collect();
            let placement = Placement { voters, ..Placement::default() };
            for group in [GroupId::META, GroupId::ACCOUNTING, GroupId::partition(0)] {
                let placement = [(group, placement.clone())].into();
                let cluster = Cluster { placement, ..Cluster::default() };
                let found = quorum_room(&cluster, |node| rooms[node.0 as usize - 1]);
                let full = FullNodes(full.iter().copied().map(NodeId).collect());
                assert_eq!(found, QuorumRoom { share, full }, "{group}: {rooms:?}");
            }
        }
    }

    #[test]
    fn the_message_names_the_nodes_with_full_disks() {
        let text = FullNodes([NodeId(2), NodeId(3)].into()).to_string();
        assert_eq!(text, "the disk is full on n2, n3, so that a majority could be lost");
    }

    #[test]
    fn recipients_are_limited_only_if_there_is_a_limit() {
        assert!(!DiskBudget::new(0, None).is_crowded(u64::MAX));
        let room = DiskBudget::new(0, Some(10));
        assert_eq!((room.is_crowded(9), room.is_crowded(10)), (false, true));
    }

    #[test]
    fn messages_between_two_measurements_are_deducted() {
        let room = DiskBudget::new(0, None);
        assert!(room.reserve(1 << 30, 1).is_some(), "no limit before the first measurement");
        room.measured(4 * MIB, 4 * MIB);
        assert!(room.reserve(10, 1024).is_none(), "the results of its recipients do not fit");
        let first = room.reserve(1 << 20, 1).unwrap();
        assert!(room.reserve(1 << 20, 1).is_none(), "4 MiB hold one message and its copy, not two");
        room.measured(2 * MIB, 2 * MIB);
        assert!(room.reserve(10, 1).is_none(), "the first message may not be on the disk yet");
        drop(first);
        room.measured(2 * MIB, 2 * MIB);
        assert!(room.reserve(10, 1).is_some());
    }

    #[test]
    fn scarce_room_is_refused_to_a_tenant_that_holds_more_than_is_left() {
        // In MiB: the room, all stored mail and the tenant's; then its recipients.
        for (room, stored, held, recipients, is_refused) in [
            (200, 800, 800, 1, false),
            (120, 880, 880, 1, true),
            (120, 880, 100, 1, false),
            (120, 880, 0, 100_000, true),
            // Shared bodies take far less than their sizes.
            (900, 100, 50_000, 1, false),
            (15, 45, 45, 1, true),
            (15, 5, 45, 1, false),
            (0, 60, 0, 0, false),
        ] {
            for sharers in [1, 3] {
                let budget = DiskBudget::new(0, None);
                let queued = Volume { messages: 1, recipients, bytes: held << 20 };
                assert!(!budget.is_outweighed_by(|| queued));
                budget.measured(room << 20, ((room << 20) + OVERDRAFT_BYTES) / sharers);
                budget.set_scarcity(sharers, stored << 20, 6 << 20);
                assert_eq!(budget.is_outweighed_by(|| queued), is_refused, "{room} {held}");
            }
        }
    }

    #[test]
    fn the_room_becomes_scarce_between_two_measurements() {
        let (budget, queued) = (DiskBudget::new(0, None), || Volume::of_message(1, 40 << 20));
        budget.measured(20 << 20, (20 << 20) + OVERDRAFT_BYTES);
        budget.set_scarcity(1, 40 << 20, 6 << 20);
        assert!(!budget.is_outweighed_by(queued));
        assert!(budget.reserve(2 << 20, 1).is_some() && budget.is_outweighed_by(queued));
    }
}
