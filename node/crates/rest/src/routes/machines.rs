//! `/machines`: the clocks, disks and links of the nodes.

use axum::Json;
use convoy_admin::calls::Machines;
use convoy_base::id::GroupId;
use convoy_proto::admin::{HealthFinding, HealthLevel};
use convoy_proto::machine as proto;
use serde::Serialize;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::operation::calling;
use crate::values::{Time, each};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling(Machines::list, routes!(list_machines)))
}

#[derive(Serialize, ToSchema)]
struct MachineList {
    /// The node that was asked, and the members that answer its probes.
    items: Vec<Machine>,
    /// The members that do not answer.
    down: Vec<DownNode>,
}

#[derive(Serialize, ToSchema)]
struct DownNode {
    node: u64,
    /// The time of the node's last answer.
    down_since: Time,
    /// False if the node that was asked has never had an answer, so that `down_since` is the time
    /// of its first probe.
    exact: bool,
}

/// A node's machine. A figure is null until it is measured.
#[derive(Serialize, ToSchema)]
struct Machine {
    node: u64,
    /// What is wrong with the machine, the most severe first.
    findings: Vec<MachineFinding>,
    /// Why the node is unfit to lead.
    impairments: Vec<Impairment>,
    clock: Option<MachineClock>,
    disk: Option<MachineDisk>,
    /// How long a sync of the log has recently taken.
    sync_microseconds: Option<u64>,
    /// How late the node's timers have recently fired.
    scheduling_microseconds: Option<u64>,
    links: Vec<MachineLink>,
}

#[derive(Serialize, ToSchema)]
struct MachineFinding {
    level: MachineLevel,
    text: String,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum MachineLevel {
    Warning,
    Critical,
}

#[derive(Serialize, ToSchema)]
struct Impairment {
    cause: ImpairmentCause,
    /// The Raft groups that the node should not lead; empty for all.
    groups: Vec<String>,
    detail: String,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ImpairmentCause {
    WrongClock,
    StalledDisk,
    FullDisk,
    Slow,
    StalledRole,
    Unspecified,
}

#[derive(Serialize, ToSchema)]
struct MachineClock {
    state: ClockState,
    /// How far the clock is ahead of the time that the node uses; negative if it is behind.
    offset_milliseconds: i64,
    /// After a jump, the time until the node accepts the clock.
    hold_left_seconds: u64,
}

#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum ClockState {
    Right,
    Unconfirmed,
    Wrong,
    Jumped,
}

/// The spool's file system.
#[derive(Serialize, ToSchema)]
struct MachineDisk {
    total_bytes: u64,
    free_bytes: u64,
    /// The part of the free space that new mail may use.
    usable_bytes: u64,
    /// When the usable space runs out at the recent rate; null if it is not shrinking.
    full_in_seconds: Option<u64>,
    /// How full the disk is, as `df` reports it.
    used_percent: u32,
    /// What takes the space, the largest first.
    contents: Vec<DiskContent>,
}

#[derive(Serialize, ToSchema)]
struct DiskContent {
    /// `mail`, `history`, `raft_logs`, `accounting_rows`, `other_store`, `accounting_files`,
    /// `log_files` or `other_files`.
    kind: String,
    /// An estimate.
    bytes: u64,
    /// How to free that space.
    remedy: String,
}

#[derive(Serialize, ToSchema)]
struct MachineLink {
    node: u64,
    round_trip_microseconds: u64,
}

/// Show the clocks, disks and round-trip times of the nodes
#[utoipa::path(
    get,
    path = "/machines",
    tag = "queues",
    responses((status = 200, description = "The machines.", body = MachineList))
)]
async fn list_machines(caller: Caller) -> Result<Json<MachineList>> {
    let reply = caller.call(Machines::list, proto::ListMachinesRequest {}).await?;
    Ok(Json(MachineList { items: each(reply.machines), down: each(reply.silences) }))
}

impl From<proto::Machine> for Machine {
    fn from(machine: proto::Machine) -> Self {
        let report = machine.report.unwrap_or_default();
        Self {
            node: machine.node,
            findings: each(machine.findings),
            impairments: each(report.impairments),
            clock: report.clock.map(Into::into),
            disk: report.disk.map(|disk| MachineDisk {
                total_bytes: disk.total_bytes,
                free_bytes: disk.free_bytes,
                usable_bytes: disk.usable_bytes,
                full_in_seconds: disk.full_in_s,
                used_percent: machine.disk_used_percent.unwrap_or_default(),
                contents: each(machine.disk_contents),
            }),
            sync_microseconds: report.latency.map(|latency| latency.sync_us),
            scheduling_microseconds: report.latency.map(|latency| latency.scheduling_us),
            links: each(report.links),
        }
    }
}

impl From<HealthFinding> for MachineFinding {
    fn from(finding: HealthFinding) -> Self {
        let level = match finding.level() {
            HealthLevel::Ok | HealthLevel::Warning => MachineLevel::Warning,
            HealthLevel::Critical => MachineLevel::Critical,
        };
        Self { level, text: finding.text }
    }
}

impl From<proto::Impairment> for Impairment {
    fn from(impairment: proto::Impairment) -> Self {
        let cause = match impairment.cause() {
            proto::Cause::WrongClock => ImpairmentCause::WrongClock,
            proto::Cause::StalledDisk => ImpairmentCause::StalledDisk,
            proto::Cause::FullDisk => ImpairmentCause::FullDisk,
            proto::Cause::Slow => ImpairmentCause::Slow,
            proto::Cause::StalledRole => ImpairmentCause::StalledRole,
            proto::Cause::Unspecified => ImpairmentCause::Unspecified,
        };
        let groups = impairment.groups.iter().map(|id| GroupId(*id).to_string()).collect();
        Self { cause, groups, detail: impairment.detail }
    }
}

impl From<proto::Clock> for MachineClock {
    fn from(clock: proto::Clock) -> Self {
        let state = match clock.state() {
            proto::ClockState::Right => ClockState::Right,
            proto::ClockState::Unconfirmed => ClockState::Unconfirmed,
            proto::ClockState::Wrong => ClockState::Wrong,
            proto::ClockState::Jumped => ClockState::Jumped,
        };
        let hold_left_seconds = clock.hold_left_ms.div_ceil(1000);
        Self { state, offset_milliseconds: clock.offset_ms, hold_left_seconds }
    }
}

impl From<proto::DiskContent> for DiskContent {
    fn from(content: proto::DiskContent) -> Self {
        Self { kind: content.kind, bytes: content.bytes, remedy: content.remedy }
    }
}

impl From<proto::Silence> for DownNode {
    fn from(silence: proto::Silence) -> Self {
        Self { node: silence.node, down_since: Time(silence.since_ms), exact: silence.is_exact }
    }
}

impl From<proto::Link> for MachineLink {
    fn from(link: proto::Link) -> Self {
        Self { node: link.node, round_trip_microseconds: link.round_trip_us }
    }
}
