//! `make bench`: compares Convoy with other servers under the same load, prints tables and writes
//! `bench-report.json`.

use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use convoy_tests::bench::flow::Workload;
use convoy_tests::bench::hosts::{Host, Hosts};
use convoy_tests::bench::internet::{self, Trial};
use convoy_tests::bench::report::{Report, Run};
use convoy_tests::bench::results::{Metric, Sample};
use convoy_tests::bench::scenarios::{Method, Scenario, scenarios};
use convoy_tests::bench::source::Amount;
use convoy_tests::bench::systems::System;
use convoy_tests::bench::target::Behaviour;
use convoy_tests::bench::testbed::Bench;
use convoy_tests::bench::{plots, slow_disk};
use convoy_tests::isolation;

/// Measures how fast mail servers accept and relay mail over TLS, and what resources they use.
#[derive(Debug, Parser)]
#[command(name = "bench", max_term_width = 100, after_help = EXAMPLES)]
struct Arguments {
    /// Run only this scenario; may be given more than once.
    #[arg(long, value_name = "NAME")]
    only: Vec<String>,

    /// Measure these systems instead of each scenario's default ones.
    #[arg(long, value_name = "NAME", value_delimiter = ',')]
    system: Vec<System>,

    /// Directory with the optimised mtad and mtactl of an earlier release. Adds the systems release
    /// and release3 to the scenarios campaign, flow, domains-1000 and rates.
    #[arg(long, value_name = "DIR", value_parser = programs)]
    release: Option<PathBuf>,

    /// Measure a cluster with a node on this machine instead, given as [USER@]NAME[=ADDRESS]; may
    /// be given up to 16 times. The node listens on the name's IPv4 address, or on ADDRESS.
    #[arg(long, value_name = "HOST")]
    #[arg(conflicts_with_all = ["system", "release", "sync_delay", "implicit", "keep"])]
    host: Vec<Host>,

    /// The command that reaches a host. It gets [USER@]NAME and sh as further arguments.
    #[arg(long, value_name = "COMMAND", default_value = "ssh", requires = "host")]
    remote_shell: String,

    /// Directory on the hosts in which the benchmark creates its own. It should be on a disk.
    #[arg(long, value_name = "DIR", default_value = "/var/tmp", requires = "host")]
    remote_directory: String,

    /// Number of rounds; each round measures every system once. The default depends on the
    /// scenario.
    #[arg(long, value_name = "N")]
    repeat: Option<u32>,

    /// Finish in three minutes instead of fifty, with fewer scenarios and rounds and a small
    /// backlog.
    #[arg(long)]
    quick: bool,

    /// Send this many messages instead of sending for a fixed time.
    #[arg(long, value_name = "N", conflicts_with = "seconds")]
    messages: Option<u32>,

    /// Send for this many seconds.
    #[arg(long, value_name = "S")]
    seconds: Option<f64>,

    /// Message sizes, such as 4k or 4k,100k,2m; each is chosen with equal probability. A
    /// campaign uses only the first.
    #[arg(long, value_name = "BYTES", value_delimiter = ',', value_parser = size)]
    size: Vec<usize>,

    /// Number of concurrent inbound sessions.
    #[arg(long, value_name = "N")]
    sessions: Option<u32>,

    /// Number of recipient domains.
    #[arg(long, value_name = "N")]
    domains: Option<u32>,

    /// Number of tenants in the scenario reports, which has a source address for every 50 and a
    /// provider for every 5.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(100..=100_000))]
    tenants: Option<u32>,

    /// Recipients per message, or per mail merge.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100))]
    recipients: Option<u32>,

    /// Messages per connection.
    #[arg(long, value_name = "N")]
    per_connection: Option<u32>,

    /// Messages per second over all sessions. The default is as fast as the server replies.
    #[arg(long, value_name = "N")]
    rate: Option<f64>,

    /// Use implicit TLS instead of STARTTLS.
    #[arg(long)]
    implicit: bool,

    /// Delay the target's reply to the end of data by this many milliseconds.
    #[arg(long, value_name = "MS")]
    reply_delay: Option<u64>,

    /// Delay the target's greeting by this many milliseconds.
    #[arg(long, value_name = "MS")]
    greeting_delay: Option<u64>,

    /// Make the target reply 451 to this percentage of messages.
    #[arg(long, value_name = "PERCENT", value_parser = clap::value_parser!(u8).range(..100))]
    defer: Option<u8>,

    /// Make the target reply 421 to connections beyond this number.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    target_connections: Option<u32>,

    /// Add this many milliseconds to every fsync of every server, to emulate a slower disk. It
    /// replaces a scenario's own delay.
    #[arg(long, value_name = "MS", value_parser = milliseconds)]
    sync_delay: Option<Duration>,

    /// Seed that determines the content and size of each message, and the model of the scenario
    /// internet.
    #[arg(long, value_name = "N", default_value_t = 1)]
    seed: u32,

    /// Add a line to Convoy's configuration; may be given more than once.
    #[arg(long, value_name = "DIRECTIVE")]
    line: Vec<String>,

    /// Print the report as JSON instead of tables.
    #[arg(long)]
    json: bool,

    /// Where to write the report.
    #[arg(long, value_name = "FILE", default_value = "bench-report.json")]
    report: PathBuf,

    /// Directory for the servers' queues; it is emptied first. It should be on a disk, not in
    /// memory.
    #[arg(long, value_name = "DIR", default_value = "/var/tmp/convoy-bench")]
    directory: PathBuf,

    /// Directory in which `make bench` has installed Haraka and Exim.
    #[arg(long, value_name = "DIR", default_value = "peers")]
    peers: PathBuf,

    /// Keep the configuration, logs and queue of the last server.
    #[arg(long)]
    keep: bool,

    /// List the scenarios and exit.
    #[arg(long)]
    list: bool,

    /// Run this trial of the scenario internet and print its figures. The program calls itself
    /// this way.
    #[arg(long, value_name = "JSON", hide = true)]
    isolated: Option<String>,
}

const EXAMPLES: &str = "Examples:
  bench --only campaign
  bench --only campaign --host mx1 --host mx2 --host mx3 --sessions 600
  bench --only flow --only latency --sync-delay 4
  bench --only flow --system convoy --repeat 1 --messages 20000 --keep
  bench --only flow --system convoy,postfix --size 20k --sessions 50 --line 'queue-partitions 2'

Exit status: 0 when every run has a result; 1 when one lost or repeated mail or failed, or when
nothing could be measured.";

fn size(text: &str) -> Result<usize> {
    let lower = text.to_ascii_lowercase();
    let (digits, unit) = match lower.strip_suffix(['k', 'm']) {
        Some(digits) if lower.ends_with('k') => (digits, 1 << 10),
        Some(digits) => (digits, 1 << 20),
        None => (lower.as_str(), 1),
    };
    let number: usize =
        digits.parse().context("a size must be a number with an optional suffix k or m")?;
    let size = number.checked_mul(unit).filter(|size| *size <= 64 << 20);
    size.context("the maximum message size is 64m")
}

fn milliseconds(text: &str) -> Result<Duration> {
    Ok(Duration::try_from_secs_f64(text.parse::<f64>()? / 1e3)?)
}

fn programs(text: &str) -> Result<PathBuf> {
    let directory = std::path::absolute(text)?;
    for name in ["mtad", "mtactl"] {
        ensure!(directory.join(name).is_file(), "the directory has no {name}");
    }
    Ok(directory)
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        for Scenario { name, about, by_default, .. } in scenarios() {
            println!("{name:17} {about}{}", if by_default { "" } else { " (only with --only)" });
        }
        return ExitCode::SUCCESS;
    }
    let done = tokio::select! {
        // The signal also ends the servers and remote shells, which is no failure of theirs.
        biased;
        _ = tokio::signal::ctrl_c() => Err(anyhow::anyhow!("interrupted")),
        done = run_all(&arguments) => done,
    };
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("bench: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Applies the command-line overrides to a scenario's workload.
fn apply_overrides(arguments: &Arguments, workload: Workload) -> Workload {
    let seconds = arguments.seconds.map(|seconds| Amount::Time(Duration::from_secs_f64(seconds)));
    let sizes = if arguments.size.is_empty() { workload.sizes } else { arguments.size.clone() };
    let keeps_delay = arguments.sync_delay.is_none() && arguments.host.is_empty();
    Workload {
        sizes,
        domains: arguments.domains.unwrap_or(workload.domains),
        tenants: arguments.tenants.unwrap_or(workload.tenants),
        sessions: arguments.sessions.unwrap_or(workload.sessions),
        per_connection: arguments.per_connection.or(workload.per_connection),
        recipients: arguments.recipients.unwrap_or(workload.recipients),
        rate: arguments.rate.or(workload.rate),
        amount: arguments.messages.map(Amount::Messages).or(seconds).unwrap_or(workload.amount),
        implicit: arguments.implicit || workload.implicit,
        target: behaviour(arguments, workload.target),
        sync_delay: workload.sync_delay.filter(|_| keeps_delay),
        ..workload
    }
}

fn behaviour(arguments: &Arguments, mut target: Behaviour) -> Behaviour {
    if let Some(delay) = arguments.reply_delay.map(Duration::from_millis) {
        target.policy.delay = delay..=delay;
    }
    if let Some(delay) = arguments.greeting_delay {
        target.greeting_delay = Duration::from_millis(delay);
    }
    if let Some(percent) = arguments.defer {
        target.policy.defer_messages = f64::from(percent) / 100.0;
    }
    if let Some(most) = arguments.target_connections {
        target.policy.max_connections = most;
    }
    target
}

async fn run_all(arguments: &Arguments) -> Result<bool> {
    if let Some(trial) = &arguments.isolated {
        let figures = Box::pin(serde_json::from_str::<Trial>(trial)?.run_here()).await?;
        println!("{}", serde_json::to_string(&figures)?);
        return Ok(true);
    }
    if let Some(delay) = arguments.sync_delay.filter(|_| !slow_disk::is_slowed()) {
        return Ok(slow_disk::run_slowed(delay).await?.success());
    }
    let needs_release = arguments.system.iter().any(|system| system.is_release());
    ensure!(!needs_release || arguments.release.is_some(), "the system release needs --release");
    let _lock = lock(&arguments.directory)?;
    let mut bench = Bench::new(&arguments.directory)?;
    bench.lines.clone_from(&arguments.line);
    bench.release.clone_from(&arguments.release);
    bench.seed = arguments.seed;
    bench.keep = arguments.keep;
    bench.peers = std::path::absolute(&arguments.peers)?;
    let mut report = Report {
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        hosts: arguments.host.iter().map(|host| host.login.clone()).collect(),
        sync_delay: arguments.sync_delay,
        ..Report::default()
    };
    let wanted = |scenario: &Scenario| {
        let quick = !arguments.quick || scenario.quick.is_some();
        let named = arguments.only.iter().any(|name| name == scenario.name);
        if arguments.only.is_empty() { quick && scenario.by_default } else { named }
    };
    let chosen: Vec<Scenario> = scenarios().into_iter().filter(wanted).collect();
    ensure!(!chosen.is_empty(), "no scenario has that name; --list shows the names");
    if !arguments.host.is_empty() {
        let Arguments { host, remote_shell, remote_directory, .. } = arguments;
        bench.hosts = Some(Arc::new(Hosts::connect(host, remote_shell, remote_directory).await?));
    }
    for scenario in chosen {
        run_scenario(arguments, &bench, &mut report, scenario).await?;
        if report.runs.is_empty() {
            // An earlier report is worth more than an empty one.
            continue;
        }
        write(&arguments.report, &format!("{:#}\n", report.json()))?;
        write(&arguments.report.with_extension("html"), &plots::page(&report))?;
    }
    if let Some(hosts) = &bench.hosts {
        hosts.close().await;
    }
    if arguments.json {
        println!("{:#}", report.json());
    } else {
        print!("{}", report.table());
    }
    ensure!(!report.runs.is_empty(), "nothing was measured");
    if !arguments.json {
        let path = arguments.report.display();
        println!("\nbench: the report is in {path}, with plots in an HTML file next to it");
    }
    Ok(report.all_succeeded())
}

/// Keeps a second benchmark from emptying the directory while the result is held.
fn lock(directory: &Path) -> Result<std::fs::File> {
    let (directory, name) = (std::env::temp_dir().join(directory), directory.display());
    std::fs::create_dir_all(&directory).with_context(|| format!("cannot create {name}"))?;
    let path = directory.with_added_extension("lock");
    let file = std::fs::File::create(&path).with_context(|| format!("cannot lock {name}"))?;
    ensure!(file.try_lock().is_ok(), "another benchmark is using {name}");
    Ok(file)
}

fn write(path: &Path, text: &str) -> Result<()> {
    std::fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

/// The systems that the command line selects for a scenario.
fn systems(arguments: &Arguments, scenario: &Scenario) -> Vec<System> {
    if !arguments.host.is_empty() {
        return vec![System::Remote];
    }
    let systems = if arguments.system.is_empty() { scenario.systems } else { &arguments.system };
    let mut systems = systems.to_vec();
    if scenario.compares_release && arguments.release.is_some() {
        let releases = systems.iter().filter_map(|system| system.in_release());
        let added: Vec<System> = releases.filter(|it| !systems.contains(it)).collect();
        systems.extend(added);
    }
    systems
}

/// Runs all rounds of one scenario.
async fn run_scenario(
    arguments: &Arguments,
    bench: &Bench,
    report: &mut Report,
    scenario: Scenario,
) -> Result<()> {
    let quick = scenario.quick.filter(|_| arguments.quick);
    let workload =
        Workload { amount: quick.unwrap_or(scenario.workload.amount), ..scenario.workload.clone() };
    let workload = apply_overrides(arguments, workload);
    let rounds = arguments.repeat.unwrap_or(if arguments.quick { 1 } else { scenario.rounds });
    let scenario = Scenario { workload: workload.clone(), ..scenario };
    let mut systems = systems(arguments, &scenario);
    let lacks_namespaces =
        scenario.method == Method::Internet && isolation::available().await.is_err();
    systems.retain(|&system| {
        let unisolated = lacks_namespaces.then(|| "internet needs namespaces, and so root".into());
        let obstacle = scenario.obstacle(system, &bench.peers).or(unisolated);
        obstacle.map(|why| report.skip(system, why)).is_none()
    });
    let (name, play) = (scenario.name, scenario.method);
    if !systems.is_empty() {
        report.scenarios.push(scenario);
    }
    for round in 1..=rounds {
        let mut record = |system, result: Result<Sample>| {
            let result = result.map_err(|e| format!("{e:#}"));
            print_progress(name, round, system, &result);
            report.runs.push(Run { scenario: name, system, round, result });
        };
        if play == Method::Internet {
            let results = internet::measure(bench, &systems, &workload).await;
            systems.iter().zip(results).for_each(|(system, result)| record(*system, result));
            continue;
        }
        for at in 0..systems.len() {
            // Rotate the order in each round, so that no system always runs last.
            let system = systems[(at + round as usize - 1) % systems.len()];
            record(system, play.run(bench, system, &workload).await);
        }
    }
    Ok(())
}

fn print_progress(scenario: &str, round: u32, system: System, result: &Result<Sample, String>) {
    let shown = match result {
        Ok(sample) => {
            // The first metric in column order is the most important one.
            let first = Metric::ALL.iter().find_map(|f| Some((f, sample.metrics.get(f)?)));
            let shown = first.map(|(f, value)| format!("{value:.*} {}", f.digits(), f.title()));
            shown.unwrap_or_default()
        }
        Err(why) => format!("no result: {why}"),
    };
    eprintln!("{scenario}, round {round}: {}: {shown}", system.name());
}
