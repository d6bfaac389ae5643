//! `make chaos`: runs clusters of real nodes under load and injected faults, prints a table and
//! writes `chaos-report.json`.

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use convoy_tests::chaos::storage::Cell;
use convoy_tests::chaos::{Options, Report, SCENARIOS, Scenario, run};
use convoy_tests::network;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Runs clusters of real nodes under load and injected faults, and checks that all invariants hold.
#[derive(Debug, Parser)]
#[command(name = "chaos", max_term_width = 100, after_help = EXAMPLES)]
struct Arguments {
    /// Seed for delays, message sizes and recipients; use it to reproduce a run.
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,

    /// Run only scenarios whose name contains this; may be given more than once.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,

    /// Repeat the scenarios with new seeds, and start no further scenario after this many minutes.
    /// By default each scenario runs once.
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,

    /// Where to write the report.
    #[arg(long, value_name = "FILE", default_value = "chaos-report.json")]
    report: PathBuf,

    /// List the scenarios and exit.
    #[arg(long)]
    list: bool,
}

const EXAMPLES: &str = "Examples:
  chaos --list
  chaos --only kill-leader --seed 7
  chaos --only storage-blob --only snapshot-sender
  chaos --minutes 60

Exit status: 0 if all invariants held, 1 if one was violated or a run failed.";

/// A scenario of fault steps under load, or a cell of the storage fault matrix.
enum Run {
    Steps(&'static Scenario),
    Storage(Cell),
}

impl Run {
    fn run_all() -> impl Iterator<Item = Self> {
        SCENARIOS.iter().map(Self::Steps).chain(Cell::all().into_iter().map(Self::Storage))
    }

    fn name(&self) -> String {
        match self {
            Self::Steps(scenario) => scenario.name.to_owned(),
            Self::Storage(cell) => cell.name(),
        }
    }

    fn about(&self) -> String {
        match self {
            Self::Steps(scenario) => scenario.about.to_owned(),
            Self::Storage(cell) => cell.about(),
        }
    }

    async fn add_to(&self, report: &mut Report, seed: u64) {
        match self {
            Self::Steps(scenario) => match run(scenario, Options::new(seed)).await {
                Ok(outcome) => report.outcomes.push(outcome),
                Err(why) => report.skipped.push((scenario.name, why)),
            },
            Self::Storage(cell) => report.outcomes.push(cell.run(seed).await),
        }
    }
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        for run in Run::run_all() {
            println!("{:40} {}", run.name(), run.about());
        }
        return ExitCode::SUCCESS;
    }
    let done = tokio::select! {
        done = run_all(&arguments) => done,
        why = interrupted() => why.and_then(|name| anyhow::bail!("interrupted by {name}")),
    };
    // Remove any network namespaces that a run left behind.
    network::sweep();
    match done {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("chaos: {error:#}");
            ExitCode::FAILURE
        }
    }
}

async fn interrupted() -> Result<&'static str> {
    let (mut int, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        _ = int.recv() => Ok("SIGINT"),
        _ = term.recv() => Ok("SIGTERM"),
    }
}

async fn run_all(arguments: &Arguments) -> Result<bool> {
    let seed = arguments.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    println!("chaos: seed {seed}");
    let wanted = |scenario: &Run| {
        let mut only = arguments.only.iter();
        arguments.only.is_empty() || only.any(|part| scenario.name().contains(part.as_str()))
    };
    let chosen: Vec<Run> = Run::run_all().filter(wanted).collect();
    ensure!(!chosen.is_empty(), "no scenario has that name; --list shows the names");
    let end = arguments.minutes.map(|minutes| Instant::now() + Duration::from_secs(minutes * 60));
    let mut report = Report { seed, ..Report::default() };
    for round in 0.. {
        for scenario in &chosen {
            if end.is_some_and(|end| Instant::now() > end) {
                return finish(arguments, &report);
            }
            let seed = seed.wrapping_add(round);
            println!("chaos: {} (seed {seed}): {}", scenario.name(), scenario.about());
            scenario.add_to(&mut report, seed).await;
            report.load_average = load_average();
            write(arguments, &report)?;
        }
        if end.is_none() {
            break;
        }
    }
    finish(arguments, &report)
}

/// The one-minute load average. Timings measured on a busy machine are unreliable.
fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
}

fn write(arguments: &Arguments, report: &Report) -> Result<()> {
    let text = format!("{:#}\n", report.json());
    std::fs::write(&arguments.report, text)
        .with_context(|| format!("cannot write {}", arguments.report.display()))
}

fn finish(arguments: &Arguments, report: &Report) -> Result<bool> {
    print!("\n{}", report.table());
    println!("chaos: the report is in {}", arguments.report.display());
    Ok(report.passed())
}
