//! Whether a node accepts mail, according to its report. Performs no I/O.

use convoy_proto::machine::{Cause, Dependency, MachineReport, RefusalReason};

/// The reason that a report's measurements show, with a predicate for the operator. Release 0.4.0
/// publishes no other reason.
pub(super) fn measured(report: &MachineReport) -> Option<(RefusalReason, &str)> {
    let lacks = |dependency: Dependency, reason: RefusalReason| {
        let outage = report.outages.iter().find(|it| it.is_own && it.dependency() == dependency)?;
        Some((reason, outage.detail.as_str()))
    };
    let is_full = report.disk.is_some_and(|disk| disk.usable_bytes == 0)
        || report.impairments.iter().any(|one| one.cause() == Cause::FullDisk);
    lacks(Dependency::Filter, RefusalReason::FilterDown)
        .or_else(|| lacks(Dependency::Memory, RefusalReason::LowMemory))
        .or_else(|| is_full.then_some((RefusalReason::DiskFull, "has a full disk")))
}

/// Why the node does not accept mail.
pub(super) fn reason(report: &MachineReport) -> Option<RefusalReason> {
    report.refusal.map(|it| it.reason()).or_else(|| measured(report).map(|(reason, _)| reason))
}
