//! The queue partitions of a node.

use convoy_store::Queue;

/// The number of queue partitions.
pub(super) fn count(queue: &Queue) -> u32 {
    let groups = queue.groups();
    let partitions = groups.iter().filter(|(group, _)| group.is_partition()).count();
    u32::try_from(partitions).unwrap_or(u32::MAX)
}
