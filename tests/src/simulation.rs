//! Runs a chaos scenario deterministically, in virtual time (`docs/development/simulation.md`).
//!
//! A preloaded library (`library/`) schedules the threads of the harness and of unchanged `mtad`
//! and `mtactl` programs, and replaces their clocks, random numbers and network. The program
//! `simulate` starts itself with that library once for each [`Job`].

pub(crate) mod control;
mod library;
pub mod plan;
#[cfg(test)]
mod tests;

use std::time::Duration;

use anyhow::{Context, Result, anyhow, ensure};
use serde::{Deserialize, Serialize};

pub use self::control::World;
pub use self::library::Library;
use self::plan::Plan;
use crate::chaos::{self, Options, SCENARIOS};
use crate::cluster::WORKER_THREADS;
use crate::node::program;
use crate::{isolation, programs};

/// The temporary directory of a run. It is private, so that all runs can use the same paths.
const DIRECTORY: &str = "/run";
/// Hides the instruction RDRAND from AWS-LC.
const NO_RDRAND: (&str, &str) = ("OPENSSL_ia32cap", "~0x4000000000000000");

/// What determines a run, together with the programs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Job {
    /// It draws the [`Plan`], the order of the threads and all random numbers.
    pub seed: u32,
    /// The numbers of the plan's faults that are left out.
    pub without: Vec<usize>,
    /// A scenario of `make chaos` that takes the place of the plan.
    pub scenario: Option<String>,
    /// Whether the log has the connections and their plaintext. That does not change the run.
    #[serde(skip)]
    pub logs_traffic: bool,
}

/// How a run has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The violations, or the error that stopped the run. It has passed if there are none.
    pub failures: Vec<String>,
    /// The simulated duration.
    pub took: Duration,
    /// The simulated world at the end.
    pub world: World,
}

/// A finished run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its result.
    pub verdict: Verdict,
    /// The harness's steps and the logs of all nodes, in the order in which they were written.
    pub log: String,
}

impl Job {
    /// The plan of the seed, with the faults that are not left out.
    #[must_use]
    pub fn plan(&self) -> Plan {
        let mut plan = Plan::draw(self.seed);
        plan.faults.retain(|fault| !self.without.contains(&fault.number));
        plan
    }

    /// Runs the job in namespaces of its own, on the CPU with this number.
    ///
    /// # Errors
    ///
    /// Fails if the run cannot be started. A run that breaks off has a failure in its verdict.
    pub async fn run(&self, library: &Library, cpu: usize) -> Result<Run> {
        let mut command = isolation::command("setarch".as_ref());
        // Addresses reach hash tables, so the stack must begin at the same place in every run.
        command.env_clear().env("PATH", "/usr/sbin:/usr/bin:/sbin:/bin");
        command.envs([("TMPDIR", DIRECTORY), NO_RDRAND]);
        command.env("SIMULATION_SEED", self.seed.to_string());
        command.env("SIMULATION_TRAFFIC", u8::from(self.logs_traffic).to_string());
        command.env("SIMULATION_CPU", format!("{cpu:04}"));
        command.args(["--addr-no-randomize", "env", &library.preload()]).arg(program("simulate"));
        command.args(["--isolated", &serde_json::to_string(self)?]);
        let output = command.output().await.context("cannot run unshare")?;
        let log = String::from_utf8_lossy(&output.stderr).into_owned();
        let verdict = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| {
            let last = log.lines().last().unwrap_or_default();
            let failures = vec![format!("the run has ended with {}: {last}", output.status)];
            Verdict { failures, took: Duration::ZERO, world: World::default() }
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
            for fault in self.plan().faults.iter().rev() {
                let mut smaller = self.clone();
                smaller.without.push(fault.number);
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
    pub async fn run_here(&self) -> Result<Verdict> {
        ensure!(control::is_simulated() && std::process::id() == 1, "this process is not isolated");
        programs::run("mount", &["-n", "-t", "tmpfs", "simulation", DIRECTORY]).await?;
        let plan = self.plan();
        WORKER_THREADS.get_or_init(|| plan.threads);
        let scenario = match &self.scenario {
            None => plan.scenario(),
            Some(name) => {
                *SCENARIOS.iter().find(|it| it.name == name).context("no scenario has that name")?
            }
        };
        let idle = Duration::ZERO;
        let options = Options { rate: plan.rate.into(), idle, ..Options::new(self.seed.into()) };
        let outcome = chaos::run(&scenario, options).await.map_err(|why| anyhow!(why))?;
        let mut failures = match outcome.check {
            Ok(result) => result.violations.iter().map(ToString::to_string).collect(),
            Err(error) => vec![error],
        };
        let world = control::world()?;
        if world.address_conflicts > 0 {
            failures.push("OneOwner: two nodes had the same address".to_owned());
        }
        Ok(Verdict { failures, took: outcome.took, world })
    }
}
