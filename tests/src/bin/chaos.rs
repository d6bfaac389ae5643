//! `make chaos`: runs clusters of real nodes under load and injected faults, prints a table and
//! writes `chaos-report.json`.

use std::num::NonZeroUsize;
use std::path::PathBuf;
use std::process::ExitCode;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use clap::Parser;
use convoy_tests::chaos::soak::{self, Soak};
use convoy_tests::chaos::storage::Cell;
use convoy_tests::chaos::{
    Options, Outcome, Report, SCENARIOS, Scenario, crash, describe_round, floating, run,
};
use convoy_tests::cluster::WORKER_THREADS;
use convoy_tests::network;
use tokio::runtime::Handle;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// Runs clusters of real nodes under load and injected faults, and checks that all invariants hold.
#[derive(Debug, Parser)]
#[command(name = "chaos", max_term_width = 100, after_help = EXAMPLES)]
struct Arguments {
    /// Seed for faults, delays, message sizes and recipients; use it to reproduce a run.
    #[arg(long, value_name = "NUMBER")]
    seed: Option<u64>,

    /// Run only scenarios whose name contains this; may be given more than once.
    #[arg(long, value_name = "TEXT")]
    only: Vec<String>,

    /// Leave out scenarios whose name contains this; may be given more than once.
    #[arg(long, value_name = "TEXT")]
    skip: Vec<String>,

    /// How many scenarios run at a time. The default is two for each CPU; use 1 to measure times.
    #[arg(long, value_name = "NUMBER")]
    jobs: Option<NonZeroUsize>,

    /// Messages per second instead of 20, for slow machines or unoptimised programs. Scenarios with
    /// a tenant use half of it.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u8).range(1..))]
    rate: Option<u8>,

    /// For how many minutes the scenario two-faults draws faults, instead of 20.
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    draw_minutes: Option<u64>,

    /// Run only this round of two-faults, again and again for one minute or --draw-minutes. The file
    /// `steps` of a failed run names its rounds.
    #[arg(long, value_name = "NUMBER", requires = "seed", conflicts_with_all = ["only", "skip", "minutes"])]
    round: Option<u32>,

    /// For how many minutes the scenario soak sends mail, instead of 3.
    #[arg(long, value_name = "MINUTES", value_parser = clap::value_parser!(u16).range(1..))]
    soak_minutes: Option<u16>,

    /// How many images each of the scenarios crash-images-* checks, instead of 150, or 30 in a cluster.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u32).range(1..=5000))]
    images: Option<u32>,

    /// Repeat the scenarios with new seeds, and start no further scenario after this many minutes.
    /// By default each scenario runs once.
    #[arg(long, value_name = "MINUTES")]
    minutes: Option<u64>,

    /// Run this mtad instead of this build's, with the mtactl beside it. The scenarios with damaged
    /// files, interrupted snapshots and moving addresses are then left out.
    #[arg(long, value_name = "FILE")]
    mtad: Option<PathBuf>,

    /// Give every node this value of worker-threads, as on a machine with that many cores.
    #[arg(long, value_name = "NUMBER", value_parser = clap::value_parser!(u16).range(1..=1024))]
    threads: Option<u16>,

    /// Where to write the report.
    #[arg(long, value_name = "FILE", default_value = "chaos-report.json")]
    report: PathBuf,

    /// List the scenarios and exit.
    #[arg(long)]
    list: bool,

    /// Run this floating-address job and print its outcome. The program calls itself this way.
    #[arg(long, value_name = "JSON", hide = true)]
    isolated: Option<String>,
}

const EXAMPLES: &str = "Examples:
  chaos --list
  chaos --only kill-leader --seed 7
  chaos --only storage-blob --only snapshot-sender
  chaos --only two-faults --draw-minutes 60
  chaos --seed 7 --round 12
  chaos --skip two-faults --minutes 60
  chaos --only kill --threads 32

Exit status: 0 if all invariants held, 1 if one was violated or a run failed.";

/// A scenario of fault steps under load, one with moving addresses, or a cell of the storage fault
/// matrix.
#[derive(Clone, Copy)]
enum Run {
    Steps(Scenario),
    Floating(floating::Scenario),
    Storage(Cell),
    Soak(Soak),
    Crash(crash::Scenario),
}

impl Run {
    fn run_all() -> impl Iterator<Item = Self> {
        let steps = SCENARIOS.iter().copied().map(Self::Steps);
        let floating = floating::SCENARIOS.iter().copied().map(Self::Floating);
        let steps = steps.chain([Self::Soak(Soak::default())]);
        let steps = steps.chain(crash::SCENARIOS.map(Self::Crash));
        steps.chain(floating).chain(Cell::all().into_iter().map(Self::Storage))
    }

    fn name(&self) -> String {
        match self {
            Self::Steps(scenario) => scenario.name.to_owned(),
            Self::Floating(scenario) => scenario.name.to_owned(),
            Self::Storage(cell) => cell.name(),
            Self::Soak(_) => soak::NAME.to_owned(),
            Self::Crash(scenario) => scenario.name.to_owned(),
        }
    }

    fn about(&self) -> String {
        match self {
            Self::Steps(scenario) => scenario.about.to_owned(),
            Self::Floating(scenario) => scenario.about.to_owned(),
            Self::Storage(cell) => cell.about(),
            Self::Soak(_) => soak::ABOUT.to_owned(),
            Self::Crash(scenario) => scenario.about(),
        }
    }

    /// Returns the name and the reason if the scenario cannot run on this machine.
    async fn run(self, options: Options) -> Result<Outcome, (&'static str, String)> {
        match self {
            Self::Steps(scenario) => {
                run(&scenario, options).await.map_err(|why| (scenario.name, why))
            }
            Self::Floating(scenario) => {
                scenario.run(floating::Machine::Idle).await.map_err(|why| (scenario.name, why))
            }
            Self::Storage(cell) => Ok(cell.run(options.seed).await),
            Self::Soak(soak) => Ok(soak.run(options).await),
            Self::Crash(scenario) => {
                scenario.run(options).await.map_err(|why| (scenario.name, why))
            }
        }
    }
}

/// The runs that have yet to start, each with its options, and the report on those that have ended.
struct Progress {
    waiting: Box<dyn Iterator<Item = (Run, Options)> + Send>,
    report: Report,
    path: PathBuf,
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
    if let Some(count) = arguments.threads {
        WORKER_THREADS.get_or_init(|| count);
    }
    let done = if let Some(job) = &arguments.isolated {
        Box::pin(floating::run_isolated(job)).await.map(|()| true)
    } else {
        let done = run_all(&arguments).await;
        // Remove any network namespaces that a run left behind.
        network::sweep();
        done
    };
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

fn select(arguments: &Arguments) -> Vec<Run> {
    let wanted = |run: &Run| {
        let has_any =
            |parts: &[String]| parts.iter().any(|part| run.name().contains(part.as_str()));
        let can_run =
            arguments.mtad.is_none() || matches!(run, Run::Steps(_) | Run::Soak(_) | Run::Crash(_));
        let has_rounds = matches!(run, Run::Steps(scenario) if !scenario.draws_for.is_zero());
        can_run
            && (arguments.round.is_none() || has_rounds)
            && (arguments.only.is_empty() || has_any(&arguments.only))
            && !has_any(&arguments.skip)
    };
    let adjust = |run| match (run, arguments.draw_minutes.or(arguments.round.map(|_| 1))) {
        (Run::Steps(scenario), Some(minutes)) if !scenario.draws_for.is_zero() => {
            let scenario = scenario.draws_for(Duration::from_secs(minutes * 60));
            Run::Steps(Scenario { round: arguments.round, ..scenario })
        }
        (Run::Soak(_), _) => Run::Soak(Soak { minutes: arguments.soak_minutes }),
        (Run::Crash(scenario), _) => {
            let images = arguments.images.unwrap_or(scenario.images);
            Run::Crash(crash::Scenario { images, ..scenario })
        }
        _ => run,
    };
    Run::run_all().filter(wanted).map(adjust).collect()
}

async fn run_all(arguments: &Arguments) -> Result<bool> {
    let seed = arguments.seed.unwrap_or_else(|| u64::from(rand::random::<u32>()));
    println!("chaos: seed {seed}");
    if let Some(round) = arguments.round {
        println!("chaos: {}", describe_round(seed, round));
    }
    let chosen = select(arguments);
    ensure!(!chosen.is_empty(), "no scenario has that name; --list shows the names");
    let end = arguments.minutes.map(|minutes| Instant::now() + Duration::from_secs(minutes * 60));
    let program = arguments.mtad.as_deref().map(std::fs::canonicalize).transpose();
    let program = program.context("cannot find the file of --mtad")?;
    let program = program.map(|path| &*Box::leak(path.into_boxed_path()));
    let first = Options { program, ..Options::new(seed) };
    let rate = arguments.rate.map_or(first.rate, f64::from);
    let rounds = 0..if end.is_some() { u64::MAX } else { 1 };
    let waiting = rounds
        .flat_map(move |round| {
            let options = Options { seed: seed.wrapping_add(round), rate, ..first };
            chosen.clone().into_iter().map(move |run| (run, options))
        })
        .take_while(move |_| end.is_none_or(|end| Instant::now() <= end));
    let progress = Arc::new(Mutex::new(Progress {
        waiting: Box::new(waiting),
        report: Report { seed, ..Report::default() },
        path: arguments.report.clone(),
    }));
    let cpus = std::thread::available_parallelism().map_or(1, usize::from);
    let mut jobs = JoinSet::new();
    for _ in 0..arguments.jobs.map_or(2 * cpus, usize::from) {
        let (runtime, progress) = (Handle::current(), Arc::clone(&progress));
        // A scenario makes blocking calls, which must not delay the others or their receivers.
        jobs.spawn_blocking(move || runtime.block_on(work_until_interrupted(&progress)));
    }
    let done: Result<()> = jobs.join_all().await.into_iter().collect();
    let progress = progress.lock().expect("the lock is not poisoned");
    print!("\n{}", progress.report.table());
    println!("chaos: the report is in {}", arguments.report.display());
    done.map(|()| progress.report.passed())
}

async fn work_until_interrupted(progress: &Mutex<Progress>) -> Result<()> {
    tokio::select! {
        done = Box::pin(work(progress)) => done,
        why = interrupted() => why.and_then(|name| anyhow::bail!("interrupted by {name}")),
    }
}

/// Executes one waiting run after another.
async fn work(progress: &Mutex<Progress>) -> Result<()> {
    let lock = || progress.lock().expect("the lock is not poisoned");
    let next = || lock().waiting.next();
    while let Some((run, options)) = next() {
        println!("chaos: {} (seed {}): {}", run.name(), options.seed, run.about());
        let result = Box::pin(run.run(options)).await;
        lock().record(result)?;
    }
    Ok(())
}

impl Progress {
    fn record(&mut self, result: Result<Outcome, (&'static str, String)>) -> Result<()> {
        match result {
            Ok(outcome) => {
                let verdict = if outcome.passed() { "passed" } else { "FAILED" };
                println!("chaos: {} {verdict} after {:.0?}", outcome.name, outcome.took);
                self.report.outcomes.push(outcome);
            }
            Err(skipped) => self.report.skipped.push(skipped),
        }
        self.report.load_average = load_average();
        std::fs::write(&self.path, format!("{:#}\n", self.report.json()))
            .with_context(|| format!("cannot write {}", self.path.display()))
    }
}

/// The one-minute load average. Timings measured on a busy machine are unreliable.
fn load_average() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|first| first.parse().ok()).unwrap_or(0.0)
}
