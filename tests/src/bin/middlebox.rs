//! `make middlebox`: runs the draws of a range of seeds, and prints a line for each as it ends.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Result, anyhow};
use clap::Parser;
use convoy_tests::isolation;
use convoy_tests::middlebox::draw::{Draw, Way};
use convoy_tests::middlebox::rules::Assessment;
use convoy_tests::middlebox::{Job, run_isolated};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

/// Applies generated faults of DNS, TCP, TLS and SMTP to one node of a cluster, and to one receiver.
#[derive(Debug, Parser)]
#[command(name = "middlebox", max_term_width = 100, after_help = EXAMPLES)]
struct Arguments {
    /// The first seed; may be given more than once. The default is random.
    #[arg(long, value_name = "NUMBER")]
    seed: Vec<u32>,

    /// How many consecutive seeds to run.
    #[arg(long, value_name = "NUMBER", default_value_t = 100)]
    count: u16,

    /// Apply each draw only in this way.
    #[arg(long, value_enum)]
    way: Option<Way>,

    /// How many clusters run at a time. The default is five for each CPU.
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<NonZeroUsize>,

    /// Measure the attempts at a faulty receiver with this mtad first, and allow twice as many.
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    release: Option<PathBuf>,

    /// Test this mtad instead of this build's, with the mtactl beside it.
    #[arg(long, value_name = "FILE", value_parser = absolute)]
    mtad: Option<PathBuf>,

    /// List the draws and exit.
    #[arg(long)]
    list: bool,

    /// Run this job and print its result. The program calls itself this way.
    #[arg(long, value_name = "JSON", hide = true)]
    isolated: Option<String>,
}

const EXAMPLES: &str = "Examples:
  middlebox --seed 1000 --count 100 --jobs 8
  middlebox --seed 1017 --seed 1042 --count 1 --way node

Exit status: 0 if every run passed, otherwise 1.";

fn absolute(path: &str) -> std::io::Result<PathBuf> {
    std::fs::canonicalize(path)
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<ExitCode> {
    let arguments = Arguments::parse();
    if let Some(job) = &arguments.isolated {
        return Box::pin(run_isolated(job)).await.map(|()| ExitCode::SUCCESS);
    }
    let mut firsts = arguments.seed.clone();
    if firsts.is_empty() {
        firsts.push(rand::random());
    }
    let count = u64::from(arguments.count);
    let seeds: Vec<u64> =
        firsts.into_iter().map(u64::from).flat_map(|first| first..first + count).collect();
    if arguments.list {
        for seed in seeds {
            println!("{seed} {}", Draw::from_seed(seed));
        }
        return Ok(ExitCode::SUCCESS);
    }
    isolation::available().await?;
    // Dropping a run ends its processes.
    let (mut int, mut term) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
    tokio::select! {
        done = run_all(Arc::new(arguments), seeds) => done,
        _ = int.recv() => Err(anyhow!("interrupted by SIGINT")),
        _ = term.recv() => Err(anyhow!("interrupted by SIGTERM")),
    }
}

async fn run_all(arguments: Arc<Arguments>, seeds: Vec<u64>) -> Result<ExitCode> {
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let jobs = arguments.jobs.map_or(5 * cpus, usize::from);
    let ways = arguments.way.map_or_else(|| vec![Way::Node, Way::Receiver], |way| vec![way]);
    let mut running: JoinSet<(Way, bool)> = JoinSet::new();
    let mut results: Vec<(Way, bool)> = Vec::new();
    for seed in &seeds {
        for way in &ways {
            if running.len() >= jobs {
                results.extend(running.join_next().await.transpose()?);
            }
            running.spawn(report(Arc::clone(&arguments), *seed, *way));
        }
    }
    results.extend(running.join_all().await);
    for way in ways {
        let passed = results.iter().filter(|result| **result == (way, true)).count();
        println!("{way:?}: {passed} of {} draws have passed", seeds.len());
    }
    let passed = results.iter().all(|(_, passed)| *passed);
    Ok(if passed { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

/// Runs a draw and prints its line. Returns the way, and whether it has passed.
async fn report(arguments: Arc<Arguments>, seed: u64, way: Way) -> (Way, bool) {
    let (passed, text) = match Box::pin(run(&arguments, seed, way)).await {
        Ok((verdict, _)) if verdict.passed() => (true, describe(&verdict)),
        Ok((verdict, kept)) => (false, format!("{}; see {}", describe(&verdict), kept.display())),
        Err(error) => (false, format!("ERROR {error:#}").replace('\n', " ")),
    };
    println!("{seed} {way:?} [{}] {text}", Draw::from_seed(seed));
    (way, passed)
}

async fn run(arguments: &Arguments, seed: u64, way: Way) -> Result<(Assessment, PathBuf)> {
    let name = format!("{seed}-{way:?}").to_lowercase();
    let mut job = Job::new(&name, Draw::from_seed(seed), way)?;
    job.mtad.clone_from(&arguments.mtad);
    if let (Some(release), Way::Receiver) = (&arguments.release, way) {
        job.measure_release(release).await?;
    }
    let verdict = job.run().await?;
    Ok((verdict, job.directory))
}

fn describe(verdict: &Assessment) -> String {
    let Assessment { violations, inconclusive, checked, longest_delay, attempts, .. } = verdict;
    let word = match (violations.is_empty(), inconclusive) {
        (false, _) => "FAILED",
        (true, Some(_)) => "INCONCLUSIVE",
        (true, None) => "passed",
    };
    let mut text =
        format!("{word} checked={checked} delay={longest_delay:.1?} attempts={attempts}");
    match verdict.max_attempts {
        Some(max) => text += &format!("/{max}"),
        None => text += &format!(" named={} exempt={:?}", verdict.is_named, verdict.exemptions),
    }
    for reason in violations.iter().chain(inconclusive) {
        text += &format!("; {reason}");
    }
    text
}
