//! `make simulate`: runs whole clusters in virtual time, one for each seed.

use std::io::Write as _;
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use convoy_tests::isolation;
use convoy_tests::simulation::{Job, Library, RunResult, scenario_names};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Runs whole clusters with faults in virtual time. A seed gives the same run every time.
#[derive(Debug, Parser)]
#[command(name = "simulate", max_term_width = 100, after_help = EXAMPLES)]
struct Arguments {
    /// Replay this seed, and print the merged logs of its nodes.
    #[arg(long, value_name = "NUMBER", conflicts_with_all = SEARCH_OPTIONS)]
    seed: Option<u32>,

    /// Leave out the faults with these numbers.
    #[arg(long, value_name = "N,...", value_delimiter = ',', requires = "seed", conflicts_with_all = SEARCH_OPTIONS)]
    without: Vec<usize>,

    /// Also print the connections, and the beginning of what is sent in plaintext.
    #[arg(long, requires = "seed", conflicts_with_all = SEARCH_OPTIONS)]
    traffic: bool,

    /// The first seed of a search. The default is random.
    #[arg(long, value_name = "NUMBER")]
    first: Option<u32>,

    /// How many consecutive seeds to run.
    #[arg(long, value_name = "NUMBER", default_value_t = 20, value_parser = clap::value_parser!(u32).range(1..))]
    count: u32,

    /// How many seeds run at a time. The default is one for each CPU.
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<NonZeroUsize>,

    /// Run this scenario instead of the faults that the seed draws: days, holds, holds-compared,
    /// deferrals,
    /// internet, internet-3, a fault that a search has found, or a scenario of make chaos.
    #[arg(long, value_name = "NAME", value_parser = scenario_name)]
    scenario: Option<String>,

    /// Run each seed twice, and fail if the runs differ.
    #[arg(long)]
    twice: bool,

    /// Do not reduce a failing seed to the fewest faults that still fail.
    #[arg(long)]
    no_reduce: bool,

    /// List what the seeds draw, and exit.
    #[arg(long)]
    list: bool,

    /// Run this job and print its verdict. The program calls itself this way.
    #[arg(long, value_name = "JSON", hide = true)]
    isolated: Option<String>,
}

/// The options that a replay cannot have. With one of them, clap would not enforce `requires`.
const SEARCH_OPTIONS: [&str; 4] = ["first", "count", "jobs", "no_reduce"];

const EXAMPLES: &str = "Examples:
  simulate --first 1000 --count 100
  simulate --seed 1017 --without 1,3
  simulate --scenario kill-leader --count 10

Exit status: 0 if every run passed, 2 for an invalid command line, otherwise 1.";

fn scenario_name(name: &str) -> Result<String> {
    let names = scenario_names();
    ensure!(names.contains(&name), "these scenarios can be simulated: {}", names.join(", "));
    Ok(name.to_owned())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    match Box::pin(simulate(Arguments::parse())).await {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("simulate: {error:#}");
            ExitCode::FAILURE
        }
    }
}

/// Unlike `println!`, it does not panic on a closed pipe.
fn say(text: &str) -> Result<()> {
    Ok(writeln!(std::io::stdout(), "{text}")?)
}

async fn simulate(arguments: Arguments) -> Result<bool> {
    if let Some(job) = &arguments.isolated {
        let verdict = Box::pin(serde_json::from_str::<Job>(job)?.run_here()).await?;
        return say(&serde_json::to_string(&verdict)?).map(|()| true);
    }
    let first = arguments.seed.or(arguments.first);
    let first = first.unwrap_or_else(|| rand::random_range(0..1_000_000_000));
    let count = if arguments.seed.is_some() { 1 } else { arguments.count };
    let (without, scenario) = (arguments.without.clone(), arguments.scenario.clone());
    let logs_traffic = arguments.traffic;
    let mut jobs = (first..=u32::MAX).take(usize::try_from(count)?).map(move |seed| Job {
        seed,
        without: without.clone(),
        scenario: scenario.clone(),
        is_baseline: false,
        logs_traffic,
    });
    if arguments.list {
        return jobs.try_for_each(|job| say(&describe(&job)?)).map(|()| true);
    }
    isolation::available().await.context("a simulation needs namespaces, and so root")?;
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let count = arguments.jobs.map_or(cpus, usize::from);
    let (library, began) = (Library::build().await?, Instant::now());
    let shared = Arc::new((arguments, library, Mutex::new(jobs)));
    let (mut workers, tasks) = (JoinSet::new(), tokio::task::LocalSet::new());
    for cpu in 0..count {
        let shared = Arc::clone(&shared);
        let work = async move {
            let (arguments, library, jobs) = &*shared;
            let next = || jobs.lock().expect("the lock is not poisoned").next();
            let mut verdicts = Vec::new();
            while let Some(job) = next() {
                verdicts.push(run(job, arguments, library, cpu).await?);
            }
            anyhow::Ok(verdicts)
        };
        workers.spawn_local_on(work, &tasks);
    }
    let verdicts: Result<Vec<_>> = tasks.run_until(workers.join_all()).await.into_iter().collect();
    summarise(&verdicts?.concat(), began.elapsed())
}

fn describe(job: &Job) -> Result<String> {
    Ok(format!("seed {}: {}", job.seed, job.plan()?))
}

async fn run(job: Job, arguments: &Arguments, library: &Library, cpu: usize) -> Result<RunResult> {
    let description = describe(&job)?;
    let first = job.run(library, cpu).await?;
    let mut verdict = first.verdict.clone();
    let has_failed = !verdict.failures.is_empty();
    if arguments.twice && job.run(library, cpu).await? != first {
        verdict.failures.push("a second run differs from the first".to_owned());
    }
    if arguments.seed.is_some() {
        say(&first.log)?;
    }
    let word = if verdict.failures.is_empty() { "passed" } else { "FAILED" };
    let (took, digest) = (verdict.took.as_secs(), verdict.world.digest);
    say(&format!("{word} {took:4} s {digest:016x} {description}"))?;
    verdict.failures.iter().try_for_each(|failure| say(&format!("    {failure}")))?;
    if !has_failed || arguments.seed.is_some() {
        return Ok(verdict);
    }
    let directory = std::env::temp_dir().join("convoy-simulation");
    let path = directory.join(format!("{}.log", job.seed));
    std::fs::create_dir_all(directory).and_then(|()| std::fs::write(&path, &first.log))?;
    say(&format!("    see {}", path.display()))?;
    if !arguments.no_reduce {
        let fails = async |job: Job| Ok(!job.run(library, cpu).await?.verdict.failures.is_empty());
        let reduced = job.reduce(fails).await?;
        say(&format!("the fewest faults of {}\n    {}", describe(&reduced)?, replay(&reduced)))?;
    }
    Ok(verdict)
}

/// The command that replays a job.
fn replay(job: &Job) -> String {
    let without: Vec<_> = job.without.iter().map(usize::to_string).collect();
    let without = (!without.is_empty()).then(|| format!("--without {}", without.join(",")));
    let options = job.scenario.iter().map(|name| format!("--scenario {name}")).chain(without);
    let options = options.collect::<Vec<_>>().join(" ");
    let options = if options.is_empty() { options } else { format!(" ARGS='{options}'") };
    format!("make simulate SEED={}{options}", job.seed)
}

fn summarise(verdicts: &[RunResult], real: Duration) -> Result<bool> {
    let failed = verdicts.iter().filter(|it| !it.failures.is_empty()).count();
    let simulated: Duration = verdicts.iter().map(|it| it.took).sum();
    let (simulated, real) = (simulated.as_secs(), real.as_secs());
    let skipped = verdicts.iter().map(|it| it.world.skipped_s).sum::<u64>() / 3_600;
    say(&format!("simulated {simulated} s and skipped {skipped} h in {real} s"))?;
    say(&format!("{} passed, {failed} failed", verdicts.len() - failed))?;
    Ok(failed == 0)
}
