//! Judges the health of one node from its own status. Performs no I/O.

use std::cmp::Reverse;

use convoy_base::id::NodeId;
use convoy_proto::admin::{HealthFinding, NodeOverview};
use convoy_proto::finding::{Kind, highest};
use convoy_proto::machine::RefusalReason;
use convoy_state::damage::Repair;

use crate::ports::NodeSnapshot;

/// The state of a node that accepts mail.
pub(super) const UP: &str = "up";

/// The node's row, without its figures, and its findings, which include those `of_machine`.
pub(super) fn assess(
    id: NodeId,
    node: &NodeSnapshot,
    refusing: Option<RefusalReason>,
    of_machine: Vec<HealthFinding>,
) -> (NodeOverview, Vec<HealthFinding>) {
    // The machine's findings already name the filter.
    let refusal = refusing
        .filter(|reason| *reason != RefusalReason::FilterDown)
        .map(|reason| state_of(reason).1.of(id, format!("{id} accepts no mail: {reason}")));
    let damage = [
        (Repair::Impossible, Kind::StoreDamaged, "cannot repair"),
        (Repair::Pending, Kind::StoreRepairing, "is repairing"),
    ];
    let damage = damage.into_iter().filter_map(|(repair, kind, verb)| {
        let count = node.damage.iter().filter(|file| file.repair == repair).count();
        let text = || format!("{id} {verb} {count} damaged file(s): see mtactl status");
        (count > 0).then(|| kind.of(id, text()))
    });
    let mut findings: Vec<_> = refusal.into_iter().chain(of_machine).chain(damage).collect();
    findings.sort_by_key(|one| Reverse(one.level));
    let row = NodeOverview {
        id: id.0,
        name: node.host_name.clone(),
        level: highest(&findings).into(),
        state: refusing.map_or(UP, |reason| state_of(reason).0).to_owned(),
        ..NodeOverview::default()
    };
    (row, findings)
}

/// A node that refuses mail on request, or briefly while it starts, is only worth a warning.
const fn state_of(reason: RefusalReason) -> (&'static str, Kind) {
    use RefusalReason as Reason;
    match reason {
        Reason::Starting | Reason::CatchingUp => ("starting", Kind::NodeStarting),
        Reason::Draining => ("draining", Kind::NodeDraining),
        Reason::Stopping => ("stopping", Kind::NodeStopping),
        Reason::DiskFull
        | Reason::OthersFull
        | Reason::Stalled
        | Reason::Crowded
        | Reason::LowMemory
        | Reason::NoLeader
        | Reason::FilterDown
        | Reason::Unspecified => ("refusing", Kind::NodeRefusing),
    }
}

#[cfg(test)]
mod tests;
