//! Runs a chaos scenario deterministically, in virtual time (`docs/development/simulation.md`).
//!
//! A preloaded library (`library/`) schedules the threads of the harness and of unchanged `mtad`
//! and `mtactl` programs, and replaces their clocks, random numbers and network. The program
//! `simulate` starts itself with that library once for each [`Job`].

pub(crate) mod control;
pub mod days;
pub mod holds;
mod library;
pub mod plan;
mod scenarios;
pub mod test;
#[cfg(test)]
mod tests;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use rand::SeedableRng as _;
use rand::rngs::StdRng;
use serde::{Deserialize, Serialize};
use tokio::process::Command;
use tokio::time::Instant;

pub use self::control::World;
use self::days::Days;
use self::holds::{Fate, Incident};
pub use self::library::Library;
use self::plan::{Course, Plan};
pub use self::scenarios::FOUND;
use crate::bench::internet::{CAMPAIGN, Trial};
use crate::bench::report::aligned;
use crate::chaos::{self, Options, SCENARIOS, Scenario};
use crate::cluster::WORKER_THREADS;
use crate::node::program;
use crate::shim::Shim;
use crate::{isolation, programs};

/// The temporary directory of a run. It is private, so that all runs can use the same paths.
const DIRECTORY: &str = "/run";
/// Hides the instruction RDRAND from AWS-LC.
const NO_RDRAND: (&str, &str) = ("OPENSSL_ia32cap", "~0x4000000000000000");

/// The name of the scenario that draws only [`Days`].
const DAYS: &str = "days";
/// The name of the scenario that draws an [`Incident`].
const HOLDS: &str = "holds";
/// The same for any reply and up to two faults, compared with a run without holds.
const HOLDS_COMPARED: &str = "holds-compared";
/// The same, for an incident in which mail is deferred.
const DEFERRALS: &str = "deferrals";
/// The scenarios that deliver to the model of the Internet, with their numbers of nodes.
const INTERNET: [(&str, u8); 2] = [("internet", 1), ("internet-3", 3)];
/// All their mail must have arrived by this time.
const INTERNET_TIME_LIMIT: Duration = Duration::from_secs(720);

/// What determines a run, together with the programs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// It draws the [`Plan`], the order of the threads and all random numbers.
    pub seed: u32,
    /// The numbers of the plan's faults that are left out.
    pub without: Vec<usize>,
    /// One of the [`scenario_names`], which takes the place of the drawn faults.
    pub scenario: Option<String>,
    /// Whether this is the run of a comparison that has no holds.
    pub is_baseline: bool,
    /// Whether the log has the connections and their plaintext. That does not change the run.
    #[serde(skip)]
    pub logs_traffic: bool,
}

/// How a run has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunResult {
    /// The violations, or the error that stopped the run. It has passed if there are none.
    pub failures: Vec<String>,
    /// The simulated duration, without the time that was skipped.
    pub took: Duration,
    /// The simulated world at the end.
    pub world: World,
    /// For a comparison: what has become of each message.
    pub fates: Vec<Fate>,
}

/// A finished run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its result.
    pub verdict: RunResult,
    /// The harness's steps and the logs of all nodes, in the order in which they were written.
    pub log: String,
}

/// `two-faults` is left out, because the seeds draw its faults anyway.
fn scenarios() -> impl Iterator<Item = &'static Scenario> {
    FOUND.iter().chain(SCENARIOS).filter(|it| it.draws_for.is_zero())
}

/// The scenarios that a [`Job`] can name.
#[must_use]
pub fn scenario_names() -> Vec<&'static str> {
    let own = [DAYS, HOLDS, HOLDS_COMPARED, DEFERRALS].into_iter().chain(INTERNET.map(|it| it.0));
    own.chain(scenarios().map(|it| it.name)).collect()
}

/// A command that makes `program` the first process of a simulation, on the CPU with this number.
fn isolated(
    library: &Library,
    program: &Path,
    seed: u32,
    cpu: usize,
    logs_traffic: bool,
) -> Command {
    let mut command = isolation::command("setarch".as_ref());
    // Addresses reach hash tables, so the stack must begin at the same place in every run.
    command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
    command.envs([("TMPDIR", DIRECTORY), NO_RDRAND]);
    command.env("CARGO_MANIFEST_DIR", crate::package_directory());
    command.env(Shim::COMPILED, library.shim());
    command.env("SIMULATION_SEED", seed.to_string());
    command.env("SIMULATION_TRAFFIC", u8::from(logs_traffic).to_string());
    command.env("SIMULATION_CPU", format!("{cpu:04}"));
    command.args(["--addr-no-randomize", "env", &library.preload()]).arg(program);
    command
}

/// Gives the first process of a simulation its temporary directory.
async fn prepare() -> Result<()> {
    ensure!(control::is_simulated() && std::process::id() == 1, "this process is not isolated");
    // The nodes tell each other their free space, so it must not follow the machine's memory.
    let arguments = ["-n", "-t", "tmpfs", "-o", "size=8g", "simulation", DIRECTORY];
    programs::run("mount", &arguments).await.map(drop)
}

impl Job {
    /// The plan of the seed, with the faults that are not left out.
    ///
    /// # Errors
    ///
    /// Fails if the scenario or one of those faults does not exist.
    pub fn plan(&self) -> Result<Plan> {
        let mut plan = Plan::draw(self.seed);
        let name = self.scenario.as_deref();
        if name == Some(DAYS) {
            plan.course = Course::Days(Days::draw(&mut StdRng::seed_from_u64(self.seed.into())));
        } else if name == Some(HOLDS) {
            plan.course = Course::Holds(Incident::draw(self.seed));
        } else if name == Some(HOLDS_COMPARED) {
            plan.course = Course::Holds(Incident::draw_any(self.seed, self.is_baseline));
        } else if name == Some(DEFERRALS) {
            plan.course = Course::Holds(Incident::draw_deferrals(self.seed));
        } else if let Some((_, nodes)) = INTERNET.into_iter().find(|it| Some(it.0) == name) {
            plan.course = Course::Internet(nodes);
        } else if let Some(name) = name {
            let found = scenarios().find(|it| it.name == name);
            plan.course = Course::Named(*found.context("no scenario has that name")?);
        }
        let numbers = plan.numbers();
        for number in &self.without {
            ensure!(
                numbers.contains(number),
                "the plan has no number {number} to leave out; its numbers are {numbers:?}"
            );
            plan.leave_out(*number);
        }
        Ok(plan)
    }

    /// Runs the job in namespaces of its own, on the CPU with this number.
    ///
    /// # Errors
    ///
    /// Fails if the run cannot be started. A run that breaks off has a failure in its verdict.
    pub async fn run(&self, library: &Library, cpu: usize) -> Result<Run> {
        let mut run = self.run_once(library, cpu).await?;
        if holds::may_be_harmed(&run.verdict.fates) {
            let baseline =
                Self { is_baseline: true, ..self.clone() }.run_once(library, cpu).await?;
            run.log += &format!("the same seed without holds:\n{}", baseline.log);
            run.verdict.failures.extend(baseline.verdict.failures);
            run.verdict.failures.extend(holds::harm(&run.verdict.fates, &baseline.verdict.fates));
        }
        Ok(run)
    }

    async fn run_once(&self, library: &Library, cpu: usize) -> Result<Run> {
        let mut command =
            isolated(library, &program("simulate"), self.seed, cpu, self.logs_traffic);
        command.args(["--isolated", &serde_json::to_string(self)?]);
        let output = command.output().await.context("cannot run unshare")?;
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        let verdict = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            let last = log.lines().last().unwrap_or_default();
            let failures = vec![format!("the run has ended with {}: {last}", output.status)];
            RunResult { failures, took: Duration::ZERO, world: World::default(), fates: Vec::new() }
        });
        Ok(Run { verdict, log })
    }

    /// Leaves out one fault after the other, as long as `fails` still holds.
    ///
    /// # Errors
    ///
    /// Returns the first error of `fails`.
    pub async fn reduce(
        mut self,
        mut fails: impl AsyncFnMut(Self) -> Result<bool>,
    ) -> Result<Self> {
        'reduced: loop {
            for number in self.plan()?.numbers().into_iter().rev() {
                let mut smaller = self.clone();
                smaller.without.push(number);
                smaller.without.sort_unstable();
                if fails(smaller.clone()).await? {
                    self = smaller;
                    continue 'reduced;
                }
            }
            return Ok(self);
        }
    }

    /// Runs the job in this process, which [`Self::run`] has started.
    ///
    /// # Errors
    ///
    /// Fails if this process is not simulated, or the scenario is unknown or cannot begin.
    pub async fn run_here(&self) -> Result<RunResult> {
        prepare().await?;
        let (plan, began) = (self.plan()?, Instant::now());
        WORKER_THREADS.get_or_init(|| plan.threads);
        let play =
            async |scenario| self.play(Scenario { load_share: 1.0, ..scenario }, plan.rate).await;
        let mut fates = Vec::new();
        let mut failures = match plan.course {
            Course::Overlap(overlap) => play(overlap.scenario()).await?,
            Course::Maintenance(tasks) => {
                play(Scenario::of_maintenance("simulation", "", tasks)).await?
            }
            Course::Named(scenario) => play(scenario).await?,
            Course::Internet(nodes) => Box::pin(self.deliver(nodes)).await?,
            Course::Holds(incident) => Box::pin(incident.run(&mut fates)).await?,
            Course::Days(days) => {
                Vec::from_iter(days.run().await.err().map(|it| format!("{it:#}")))
            }
        };
        let world = control::world()?;
        if world.address_conflicts > 0 {
            failures.push("OneOwner: two nodes had the same address".to_owned());
        }
        let took = began.elapsed().saturating_sub(Duration::from_secs(world.skipped_s));
        Ok(RunResult { failures, took, world, fates })
    }

    /// Delivers to the model of the Internet, logs the figures, and returns the failures.
    async fn deliver(&self, nodes: u8) -> Result<Vec<String>> {
        let trial = Trial {
            seed: self.seed,
            campaign: CAMPAIGN,
            time_limit: INTERNET_TIME_LIMIT,
            nodes: Some(nodes),
            mtad: program("mtad"),
            lines: String::new(),
            directory: "internet".to_owned(),
        };
        let figures = trial.run_here().await?;
        eprint!("{}", aligned(&figures.rows()));
        Ok(figures.failures())
    }

    /// Has the chaos engine run a scenario, and returns the failures.
    async fn play(&self, scenario: Scenario, rate: u8) -> Result<Vec<String>> {
        let idle = Duration::ZERO;
        let options = Options { rate: rate.into(), idle, ..Options::new(self.seed.into()) };
        let outcome = chaos::run(&scenario, options).await.map_err(|why| anyhow!(why))?;
        Ok(match outcome.check {
            Ok(result) => result.violations.iter().map(ToString::to_string).collect(),
            Err(error) => vec![error],
        })
    }
}
