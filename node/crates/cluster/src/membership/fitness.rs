//! The order of preference among the nodes that could lead a group.
//!
//! An impaired leader hands a group only to a node that comes earlier in this order, so leadership
//! cannot alternate between impaired nodes.

use convoy_base::id::GroupId;
use convoy_schema::machine::{Cause, Impairment, MachineReport};

/// How well a node can lead a group, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Fitness {
    Fit,
    /// The node works, but is slow, or has a wrong clock or a full disk.
    Degraded,
    /// The node is draining or stopping, or the group is moving away from it.
    Leaving,
    /// The node's disk or one of its tasks hangs.
    Stalled,
}

impl Fitness {
    /// A node's fitness according to its report.
    pub(super) fn of(report: &MachineReport, group: GroupId) -> Self {
        let applies = |one: &&Impairment| one.groups.is_empty() || one.groups.contains(&group.0);
        let fitness = |one: &Impairment| match one.cause() {
            Cause::StalledDisk | Cause::StalledRole => Self::Stalled,
            Cause::WrongClock | Cause::FullDisk | Cause::Slow | Cause::Unspecified => {
                Self::Degraded
            }
        };
        report.impairments.iter().filter(applies).map(fitness).max().unwrap_or(Self::Fit)
    }
}

#[cfg(test)]
mod tests {
    use convoy_state::health::MachineHealth;

    use super::*;

    #[test]
    fn the_worst_impairment_of_a_group_counts() {
        let health = MachineHealth::default();
        let of = |group| Fitness::of(&health.own(), group);
        health.impair(Cause::StalledRole, &[GroupId::ACCOUNTING], String::new());
        assert_eq!((of(GroupId::META), of(GroupId::ACCOUNTING)), (Fitness::Fit, Fitness::Stalled));
        health.impair(Cause::WrongClock, &[], String::new());
        assert_eq!(of(GroupId::META), Fitness::Degraded);
        assert_eq!(of(GroupId::ACCOUNTING), Fitness::Stalled);
    }
}
