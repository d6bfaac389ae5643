//! The figures of the nodes' machines in `cluster status`. The node's warnings say what is wrong
//! with them.

use convoy_proto::admin::HealthFinding;
use convoy_proto::machine::machines_client::MachinesClient;
use convoy_proto::machine::{
    DiskContent, Impairment, Link, ListMachinesReply, ListMachinesRequest, Machine,
};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::client::Connection;
use crate::commands::cluster::safe_to_stop::POLL_INTERVAL;
use crate::deadline::Deadline;
use crate::error::Error;

/// The machines that the node knows of.
pub(super) async fn fetch(connection: Connection) -> Result<ListMachinesReply, Error> {
    Ok(MachinesClient::new(connection).list(ListMachinesRequest {}).await?.into_inner())
}

/// Waits until a drained node no longer greets clients, which it does until its load balancer has
/// noticed.
pub(super) async fn wait_until_closed(
    connection: Connection,
    node: u64,
    deadline: Deadline,
) -> Result<(), Error> {
    let accepts = |machine: &Machine| {
        machine.node == node && machine.report.as_ref().is_some_and(|report| report.is_accepting)
    };
    while fetch(connection.clone()).await?.machines.iter().any(accepts) {
        if deadline.is_over(Instant::now()) {
            return Err(Error::Local(format!("n{node} is draining, but still accepts mail.")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

/// One line for each node that has measured its links.
pub(super) fn round_trips(machines: &[Machine]) -> String {
    let link = |link: &Link| format!("n{} {:.1} ms", link.node, link.round_trip_us as f64 / 1e3);
    let line = |machine: &Machine| {
        let links: Vec<_> = machine.report.as_ref()?.links.iter().map(link).collect();
        let line = format!("Round trip from n{}: {}\n", machine.node, links.join(", "));
        (!links.is_empty()).then_some(line)
    };
    machines.iter().filter_map(line).collect()
}

pub(super) fn data(machine: &Machine) -> Value {
    let report = machine.report.clone().unwrap_or_default();
    let clock = report.clock.map(|clock| {
        json!({"state": name(clock.state().as_str_name(), "CLOCK_STATE_"),
               "offsetMs": clock.offset_ms, "holdLeftMs": clock.hold_left_ms})
    });
    let content = |it: &DiskContent| json!({"kind": it.kind, "bytes": it.bytes, "fix": it.remedy});
    let disk = report.disk.map(|disk| {
        json!({"totalBytes": disk.total_bytes, "freeBytes": disk.free_bytes,
               "usableBytes": disk.usable_bytes, "fullInSeconds": disk.full_in_s,
               "usedPercent": machine.disk_used_percent,
               "content": machine.disk_contents.iter().map(content).collect::<Vec<_>>()})
    });
    let impairment = |one: &Impairment| {
        let cause = name(one.cause().as_str_name(), "CAUSE_");
        json!({"cause": cause, "detail": one.detail})
    };
    let link = |link: &Link| json!({"node": link.node, "roundTripUs": link.round_trip_us});
    let finding = |one: &HealthFinding| {
        let level = name(one.level().as_str_name(), "HEALTH_LEVEL_");
        json!({"level": level, "text": one.text})
    };
    json!({
        "node": machine.node,
        "clock": clock,
        "disk": disk,
        "syncUs": report.latency.map(|latency| latency.sync_us),
        "schedulingUs": report.latency.map(|latency| latency.scheduling_us),
        "impairment": report.impairments.iter().map(impairment).collect::<Vec<_>>(),
        "link": report.links.iter().map(link).collect::<Vec<_>>(),
        "finding": machine.findings.iter().map(finding).collect::<Vec<_>>(),
    })
}

/// The name of a protobuf enum's value, in lower case and without its prefix.
fn name(value: &str, prefix: &str) -> String {
    value.trim_start_matches(prefix).to_lowercase()
}

#[cfg(test)]
mod tests {
    use convoy_proto::machine::{Cause, Clock, ClockState, MachineReport};

    use super::*;

    #[test]
    fn a_node_without_a_report_appears_only_in_the_links_of_the_others() {
        let report = MachineReport {
            links: vec![
                Link { node: 2, round_trip_us: 420 },
                Link { node: 3, round_trip_us: 80_160 },
            ],
            clock: Some(Clock { state: ClockState::Wrong.into(), offset_ms: -5, hold_left_ms: 0 }),
            impairments: vec![Impairment { cause: Cause::WrongClock.into(), ..Default::default() }],
            ..MachineReport::default()
        };
        let new = Machine { node: 1, report: Some(report), ..Machine::default() };
        let old = Machine { node: 2, ..Machine::default() };
        assert_eq!(data(&new)["clock"], json!({"state": "wrong", "offsetMs": -5, "holdLeftMs": 0}));
        assert_eq!(data(&new)["impairment"][0]["cause"], "wrong_clock");
        assert_eq!(data(&old)["clock"], Value::Null);
        assert_eq!(round_trips(&[new, old]), "Round trip from n1: n2 0.4 ms, n3 80.2 ms\n");
    }
}
