//! The choice of the partition that stores a new message.

use convoy_base::id::{GroupId, MessageId};

use crate::queue::Queue;

/// How long one partition receives new messages before the round-robin moves to the next.
const ROTATION_MS: u64 = 500;

impl Queue {
    /// The partition that an id maps to, which is the same on every node and after every restart.
    pub(crate) fn home_of(&self, id: MessageId) -> Option<GroupId> {
        let turn = id.time().as_millis() / ROTATION_MS;
        let number = turn.checked_rem(self.partitions().count() as u64)?;
        self.partitions().nth(usize::try_from(number).ok()?)
    }

    /// Chooses a partition round-robin, preferring those that this node leads over those led
    /// elsewhere. A partition without a quorum is skipped, since in a large cluster the others keep
    /// working. `tries` is the number of earlier attempts that stored nothing; each one moves the
    /// choice on to the next partition.
    pub(crate) fn partition_for(&self, id: MessageId, tries: u64) -> Option<GroupId> {
        let mut led = self.index.led();
        led.retain(|(group, _)| group.is_partition());
        let works = |(group, term): &(GroupId, u64)| {
            self.members.get(group).is_some_and(|member| member.group.may_send(*term))
        };
        let turn = self.turn(id) + tries;
        if let Some((group, _)) = find_round_robin(&led, turn, works) {
            return Some(*group);
        }
        let partitions: Vec<GroupId> = self.partitions().collect();
        let elsewhere =
            find_round_robin(&partitions, turn, |group| self.is_served_elsewhere(*group));
        // As a last resort, use a partition whose quorum may only be slow. If the quorum is known
        // to be gone, wait without appending to its log.
        let may_answer = |(group, _): &(GroupId, u64)| {
            self.members.get(group).is_some_and(|member| !member.group.leads_without_quorum())
        };
        elsewhere
            .copied()
            .or_else(|| find_round_robin(&led, turn, may_answer).map(|(group, _)| *group))
    }

    pub(super) fn partitions(&self) -> impl Iterator<Item = GroupId> {
        self.groups.keys().copied().filter(|group| group.is_partition())
    }

    /// A message's position in the round-robin. An entry costs about the same for one message as
    /// for many, so concurrent messages are spread over only as many partitions as are needed to
    /// keep the CPUs busy.
    pub(super) fn turn(&self, id: MessageId) -> u64 {
        id.time().as_millis() / ROTATION_MS + rand::random_range(0..self.concurrent_partitions)
    }
}

/// Returns the first item that satisfies `is_fit`, searching cyclically from position `turn`.
pub(super) fn find_round_robin<T>(all: &[T], turn: u64, is_fit: impl Fn(&T) -> bool) -> Option<&T> {
    let first = usize::try_from(turn.checked_rem(all.len() as u64)?).ok()?;
    let (before, after) = all.split_at(first);
    after.iter().chain(before).find(|one| is_fit(one))
}
