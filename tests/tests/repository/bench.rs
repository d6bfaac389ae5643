//! Smoke tests of the benchmark, with little mail and no performance assertions.

use std::process::Command;

use anyhow::{Result, ensure};
use convoy_tests::network::Network;
use serde_json::Value;
use tempfile::TempDir;

/// Runs the benchmark and returns the metrics of the first system in the first scenario.
fn figures(options: &str) -> Result<Value> {
    Ok(systems(options)?[0]["figures"].take())
}

/// Runs the benchmark and returns the results of the systems in the first scenario.
fn systems(options: &str) -> Result<Value> {
    let directory = TempDir::new()?;
    let mut bench = Command::new(env!("CARGO_BIN_EXE_bench"));
    bench.args(["--json", "--repeat", "1", "--directory"]).arg(directory.path().join("bench"));
    if options.contains("--host") {
        bench.args(["--remote-shell", "ip netns exec"]);
    }
    let output = bench.args(options.split(' ')).current_dir(&directory).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    ensure!(directory.path().join("bench-report.html").exists(), "the HTML report was not written");
    let mut report: Value = serde_json::from_slice(&output.stdout)?;
    Ok(report["scenarios"][0]["systems"].take())
}

#[test]
fn the_target_applies_the_configured_delays_and_deferrals() -> Result<()> {
    let target = "--implicit --reply-delay 5 --greeting-delay 300 --defer 30";
    let figures = figures(&format!("--only flow --system straight --messages 200 {target}"))?;
    for (figure, least) in [("put_off", 1.0), ("accept_ms_p50", 5.0), ("accept_ms_p99", 300.0)] {
        ensure!(figures[figure]["median"].as_f64() >= Some(least), "{figure}: {figures}");
    }
    Ok(())
}

#[test]
fn accept_latency_includes_the_fsync_delay() -> Result<()> {
    for system in ["convoy", "postfix"] {
        let options = format!("--only flow --system {system} --messages 40 --sync-delay 40");
        let figures = figures(&options)?;
        ensure!(figures["accept_ms_p50"]["median"].as_f64() >= Some(40.0), "{system}: {figures}");
    }
    Ok(())
}

#[test]
fn every_way_of_submission_is_compared_with_smtp() -> Result<()> {
    let figures = figures("--only submission-file --messages 8")?;
    for way in ["merge", "http", "template", "grpc", "pickup"] {
        ensure!(figures[format!("{way}_to_smtp")]["median"].is_number(), "{way}: {figures}");
    }
    Ok(())
}

#[test]
fn deferred_mail_is_delivered_within_the_run() -> Result<()> {
    figures("--only deferrals --system convoy --messages 100").map(drop)
}

#[test]
fn a_backlog_is_delivered_exactly_once_after_a_restart() -> Result<()> {
    let figures = figures("--only backlog --messages 100")?;
    ensure!(figures["queued"]["median"] == 1000.0, "{figures}");
    ensure!(figures["last_tenth_percent"]["median"].as_f64() > Some(0.0), "{figures}");
    Ok(())
}

#[test]
fn a_campaign_arrives_signed_and_unchanged() -> Result<()> {
    for (scenario, system) in [("campaign-qp", "convoy"), ("campaign-hops", "postfix")] {
        let options = format!("--only {scenario} --system {system} --messages 70 --domains 20");
        let figures = figures(&options)?;
        ensure!(figures["floor_us_per_message"]["median"].as_f64() > Some(0.0), "{figures}");
        ensure!(figures["outbound_connections"]["median"].is_number(), "{figures}");
    }
    Ok(())
}

#[test]
fn serial_parts_are_measured_with_a_tenant_a_webhook_and_slow_syncs() -> Result<()> {
    let little = "--messages 70 --sessions 20 --domains 5 --size 4k";
    let systems = systems(&format!("--only serial-features --system convoy {little}"))?;
    let (figures, parts) = (&systems[0]["figures"], &systems[0]["serial_parts"]);
    ensure!(figures["accept_ms_p50"]["median"].as_f64() >= Some(6.0), "{figures}");
    ensure!(figures["node_part_percent"]["median"].as_f64() > Some(0.0), "{figures}");
    ensure!(parts[0]["ceiling_cores"].as_f64() > Some(0.0), "{parts}");
    Ok(())
}

#[test]
fn replication_is_counted_at_each_offered_rate() -> Result<()> {
    let systems = systems("--only rates-4k --system convoy3 --messages 20")?;
    let levels = systems[0]["levels"].as_array().cloned().unwrap_or_default();
    ensure!(levels.len() == 4, "{systems}");
    for level in levels {
        for figure in ["log_entries_per_message", "log_syncs_per_message", "peer_calls_per_message"]
        {
            ensure!(level["figures"][figure].as_f64() > Some(0.0), "{figure}: {level}");
        }
    }
    Ok(())
}

#[test]
fn a_distant_provider_costs_a_round_trip_for_each_message() -> Result<()> {
    let figures = figures("--only distant --messages 20")?;
    for figure in ["messages_per_second", "bare_messages_per_second"] {
        let rate = figures[figure]["median"].as_f64();
        ensure!(rate > Some(0.0) && rate < Some(5.0 / 0.06), "{figure}: {figures}");
    }
    Ok(())
}

#[test]
fn a_merged_campaign_is_replicated() -> Result<()> {
    let options = "--only campaign-merge --system convoy3 --messages 2 --recipients 40 --size 20k";
    let figures = figures(options)?;
    ensure!(figures["between_nodes_per_byte"]["median"].as_f64() > Some(0.0), "{figures}");
    Ok(())
}

#[test]
fn the_mail_of_other_tenants_arrives_beside_a_noisy_one() -> Result<()> {
    let figures = figures("--only noisy-tenant --messages 40 --rate 20 --recipients 2")?;
    for figure in ["percent_of_baseline", "total_p99_to_quiet"] {
        ensure!(figures[figure]["median"].as_f64() > Some(0.0), "{figure}: {figures}");
    }
    Ok(())
}

#[test]
fn reports_add_up_a_month_of_outcomes_within_the_disk_bound() -> Result<()> {
    let figures = figures("--only reports --tenants 100")?;
    let [size, bound] = ["table_mib", "table_bound_mib"].map(|it| figures[it]["median"].as_f64());
    ensure!(size > Some(0.0) && size < bound, "{figures}");
    Ok(())
}

#[test]
fn a_queue_is_counted_after_a_kill() -> Result<()> {
    let figures = figures("--only restart-10m --messages 30")?;
    ensure!(figures["queued"]["median"] == 3000.0, "{figures}");
    Ok(())
}

#[test]
fn the_internet_gets_mail_from_convoy_and_postfix() -> Result<()> {
    let systems = systems("--only internet --system convoy,postfix --seconds 6")?;
    for system in [&systems[0], &systems[1]] {
        let figures = &system["runs"][0]["internet"];
        let kinds = figures["kinds"].as_array().into_iter().flatten();
        let messages: u64 = kinds.filter_map(|kind| kind["messages"].as_u64()).sum();
        ensure!(figures["missing"].as_u64().is_some_and(|missing| missing < messages), "{system}");
    }
    Ok(())
}

#[test]
fn nodes_on_other_machines_are_measured_and_removed() -> Result<()> {
    let (mut network, disk) = (Network::new()?, TempDir::new()?);
    network.grow(2)?;
    let mut options = "--only serial --messages 70 --sessions 12 --domains 5 --size 4k".to_owned();
    options += &format!(" --remote-directory {}", disk.path().display());
    for node in 0..3 {
        options += &format!(" --host {}={}", network.namespace(node), network.address(node));
    }
    let figures = figures(&options)?;
    for figure in ["messages_per_second", "cpu_us_per_message", "node_part_percent"] {
        ensure!(figures[figure]["median"].as_f64() > Some(0.0), "{figure}: {figures}");
    }
    for figure in ["idle_percent", "written_per_byte", "memory_mib"] {
        ensure!(figures[figure].is_null(), "{figure}: {figures}");
    }
    ensure!(std::fs::read_dir(&disk)?.next().is_none(), "the hosts have kept files");
    for node in 0..3 {
        let left = Command::new("ip").args(["netns", "pids", &network.namespace(node)]).output()?;
        ensure!(left.status.success() && left.stdout.is_empty(), "host {node}: {left:?}");
    }
    Ok(())
}
