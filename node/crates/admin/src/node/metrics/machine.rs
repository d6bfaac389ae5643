//! The metrics of the node's machine: its clock, disk and links, and its fitness to lead.

use convoy_base::id::NodeId;
use convoy_proto::machine::{Cause, ClockState, Dependency, MachineReport};

use super::writer::{MetricsWriter, label, unlabelled};
use crate::cluster::machines::disk::{contents, shortage, used_percent};

const CLOCK_STATES: [(ClockState, &str); 4] = [
    (ClockState::Right, "right"),
    (ClockState::Unconfirmed, "unconfirmed"),
    (ClockState::Wrong, "wrong"),
    (ClockState::Jumped, "jumped"),
];

const CAUSES: [(Cause, &str); 5] = [
    (Cause::WrongClock, "wrong_clock"),
    (Cause::StalledDisk, "stalled_disk"),
    (Cause::FullDisk, "full_disk"),
    (Cause::Slow, "slow"),
    (Cause::StalledRole, "stalled_role"),
];

const DEPENDENCIES: [(Dependency, &str); 11] = [
    (Dependency::Uplink, "uplink"),
    (Dependency::Route, "route"),
    (Dependency::Host, "host"),
    (Dependency::Queue, "queue"),
    (Dependency::Resolver, "resolver"),
    (Dependency::SmartHost, "smart_host"),
    (Dependency::Filter, "filter"),
    (Dependency::OptionalFilter, "optional_filter"),
    (Dependency::SealingKey, "sealing_key"),
    (Dependency::Configuration, "configuration"),
    (Dependency::Memory, "memory"),
];

pub(super) fn write(page: &mut MetricsWriter, report: &MachineReport) {
    let has = |cause| report.impairments.iter().any(|one| one.cause() == cause);
    page.family(
        "convoy_impaired",
        "gauge",
        "1 while the node is unfit to lead, by cause: wrong_clock, stalled_disk, full_disk, slow \
         or stalled_role.",
        CAUSES.map(|(cause, name)| (label("cause", name), u8::from(has(cause)))),
    );
    let lacks = |dependency| report.outages.iter().any(|one| one.dependency() == dependency);
    page.family(
        "convoy_dependency_down",
        "gauge",
        "1 while the node cannot use something that mail depends on: uplink, route, host, queue, \
         resolver, smart_host, filter, optional_filter, sealing_key, configuration or memory.",
        DEPENDENCIES.map(|(one, name)| (label("dependency", name), u8::from(lacks(one)))),
    );
    clock(page, report);
    disk(page, report);
    page.family(
        "convoy_scheduling_delay_seconds",
        "gauge",
        "How late the node's timers have recently fired, because it waited for a CPU.",
        unlabelled(report.latency.map(|latency| seconds(latency.scheduling_us))),
    );
    page.family(
        "convoy_peer_round_trip_seconds",
        "gauge",
        "Median round-trip time of the latest probes of another node; absent while that node does \
         not answer.",
        report.links.iter().map(|link| {
            (label("peer", &NodeId(link.node).to_string()), seconds(link.round_trip_us))
        }),
    );
}

fn clock(page: &mut MetricsWriter, report: &MachineReport) {
    let states = report.clock.into_iter().flat_map(|clock| {
        CLOCK_STATES.map(|(state, name)| (label("state", name), u8::from(clock.state() == state)))
    });
    page.family(
        "convoy_clock_state",
        "gauge",
        "1 for the state of the machine's clock: right, unconfirmed, wrong or jumped.",
        states,
    );
    page.family(
        "convoy_clock_offset_seconds",
        "gauge",
        "How far the machine's clock is ahead of the time that the node uses; negative if it is \
         behind.",
        unlabelled(report.clock.map(|clock| clock.offset_ms as f64 / 1e3)),
    );
}

fn disk(page: &mut MetricsWriter, report: &MachineReport) {
    page.family(
        "convoy_store_usable_bytes",
        "gauge",
        "Free space that new mail may use, without the node's reserve.",
        unlabelled(report.disk.map(|disk| disk.usable_bytes)),
    );
    page.family(
        "convoy_store_full_in_seconds",
        "gauge",
        "Time until the usable space runs out at the recent rate; absent if it is not shrinking.",
        unlabelled(report.disk.and_then(|disk| disk.full_in_s)),
    );
    page.family(
        "convoy_disk_used_ratio",
        "gauge",
        "How full the spool's disk is, as df reports it, from 0 to 1.",
        unlabelled(report.disk.map(|disk| f64::from(used_percent(&disk)) / 100.0)),
    );
    page.family(
        "convoy_disk_space_low",
        "gauge",
        "1 while mtactl top and the console warn about the space on the spool's disk.",
        unlabelled(report.disk.map(|disk| u8::from(shortage(&disk).is_some()))),
    );
    let mut contents = contents(report);
    contents.sort_by(|a, b| a.kind.cmp(&b.kind));
    page.family(
        "convoy_disk_used_bytes",
        "gauge",
        "Estimate of the used space on the spool's disk, by content: mail, history, raft_logs, \
         accounting_rows, other_store, accounting_files, log_files or other_files.",
        contents.iter().map(|one| (label("content", &one.kind), one.bytes)),
    );
    page.family(
        "convoy_store_sync_seconds",
        "gauge",
        "How long a sync of the log has recently taken.",
        unlabelled(report.latency.map(|latency| seconds(latency.sync_us))),
    );
}

fn seconds(micros: u64) -> f64 {
    micros as f64 / 1e6
}

#[cfg(test)]
pub(super) mod tests {
    use convoy_proto::machine::{Clock, Disk, FileSpace, Impairment, Latency, Link, StoreSpace};

    use super::*;

    /// A report with a sample for each metric.
    pub(in crate::node::metrics) fn report() -> MachineReport {
        let (state, cause) = (ClockState::Wrong.into(), Cause::WrongClock.into());
        MachineReport {
            system_time_ms: 0,
            outages: Vec::new(),
            is_accepting: true,
            refusal: None,
            duplicates: Vec::new(),
            serves_lookups: true,
            impairments: vec![Impairment { cause, ..Impairment::default() }],
            clock: Some(Clock { state, offset_ms: -90_500, hold_left_ms: 0 }),
            disk: Some(Disk {
                total_bytes: 1000,
                used_bytes: 880,
                free_bytes: 120,
                usable_bytes: 60,
                full_in_s: Some(61),
            }),
            store_space: Some(StoreSpace { mail_bytes: 700, ..StoreSpace::default() }),
            file_space: Some(FileSpace::default()),
            links: vec![Link { node: 3, round_trip_us: 30_250 }],
            latency: Some(Latency { sync_us: 2000, scheduling_us: 500, accounting_us: 1_500_000 }),
        }
    }

    fn samples(report: &MachineReport) -> Vec<String> {
        let mut page = MetricsWriter::default();
        write(&mut page, report);
        page.text.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn every_value_is_exported_in_base_units() {
        let samples = samples(&report());
        for line in [
            r#"convoy_impaired{cause="wrong_clock"} 1"#,
            r#"convoy_impaired{cause="stalled_disk"} 0"#,
            r#"convoy_clock_state{state="right"} 0"#,
            r#"convoy_clock_state{state="wrong"} 1"#,
            "convoy_clock_offset_seconds -90.5",
            "convoy_store_usable_bytes 60",
            "convoy_store_full_in_seconds 61",
            "convoy_disk_used_ratio 0.88",
            "convoy_disk_space_low 1",
            r#"convoy_disk_used_bytes{content="other_files"} 180"#,
            "convoy_store_sync_seconds 0.002",
            "convoy_scheduling_delay_seconds 0.0005",
            r#"convoy_peer_round_trip_seconds{peer="n3"} 0.03025"#,
        ] {
            assert!(samples.iter().any(|one| one == line), "{line} is missing in {samples:#?}");
        }
    }

    #[test]
    fn nothing_is_exported_before_it_is_measured() {
        let samples = samples(&MachineReport::default());
        let flags = ["convoy_impaired{", "convoy_dependency_down{"];
        let is_flag = |sample: &str| flags.iter().any(|flag| sample.starts_with(flag));
        assert!(samples.iter().all(|one| is_flag(one)), "{samples:#?}");
    }
}
