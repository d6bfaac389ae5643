//! Scenarios in which source addresses move between three nodes.
//!
//! Each scenario runs in a child process with its own network, mount and process namespaces. So it
//! can use fixed addresses, it never changes the machine's interfaces, and the kernel ends all its
//! programs when it ends.

mod checks;
mod command;
mod how_to;
mod mail;
mod outside;
mod scenarios;
mod site;
mod steps;
mod watcher;

use std::path::PathBuf;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, timeout};

pub use self::scenarios::SCENARIOS;
use self::site::Site;
pub use self::watcher::Watcher;
use super::Outcome;
use crate::cluster::WORKER_THREADS;
use crate::invariants::CheckResult;
use crate::network::Network;
use crate::node::program;
use crate::{isolation, programs};

/// A scenario fails if it takes longer than this. Every wait within it has a shorter timeout.
const TIME_LIMIT: Duration = Duration::from_secs(800);

/// A sequence of moves and faults under load.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// How the nodes are set up.
    pub setup: Setup,
    /// The steps to execute, in order, while the load runs.
    pub steps: &'static [Step],
}

/// How the nodes are set up. Each node begins with one IPv4 and one IPv6 source address.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Setup {
    /// Whether these addresses float from the start. Otherwise they are static.
    pub floats: bool,
    /// Additional floating addresses.
    pub many: Option<Many>,
    /// Whether `mtad` has no capabilities, and uses `mtad address-service`.
    pub is_unprivileged: bool,
    /// Whether a mock of a cloud's API is the `floating-address-command`.
    pub has_command: bool,
}

impl Setup {
    /// Floating addresses, on nodes that may change their interfaces.
    pub const FLOATING: Self =
        Self { floats: true, many: None, is_unprivileged: false, has_command: false };
    /// Static addresses, on nodes that may change their interfaces.
    pub const STATIC: Self = Self { floats: false, ..Self::FLOATING };
}

/// A range of 1,000 floating addresses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Many {
    /// IPv4 addresses in one group, on the first node.
    Ipv4,
    /// IPv6 addresses without a group, spread over the nodes.
    Ipv6,
    /// IPv4 addresses without a group, on the first node.
    Ungrouped,
}

/// A fault of the first node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// SIGKILL, then a restart.
    Kill,
    /// SIGSTOP, then SIGCONT.
    Freeze,
    /// A partition from the other nodes, but not from the receivers.
    Partition,
}

/// The role of the faulty node in the group `meta`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It leads the group.
    Leader,
    /// Another node leads the group.
    Follower,
}

/// One step of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Injects a fault, and ends it once mail leaves from the node's addresses again.
    Fail(Fault, Role),
    /// Freezes and thaws the node that has just failed, this many times. No address may move.
    Flap(u8),
    /// Makes the disks of all nodes hang for longer than a lease. No address may leave meanwhile.
    HungDisks,
    /// Moves the first node's addresses with `mtactl address move`.
    Move,
    /// Drains and undrains the first node.
    Drain,
    /// Stops the first node with SIGTERM, and starts it again.
    Stop,
    /// Checks that no step so far has caused a duplicate or a deferral.
    Undisturbed,
    /// Moves addresses while the mock of the cloud is slow, and while it fails once.
    CloudTrouble,
    /// Kills the first node after its machine has made one of its addresses permanent.
    PinnedAddress,
    /// Configures a floating address that the address services do not allow.
    ForbiddenAddress,
    /// Gives a floating address to another machine too, which `mtactl doctor` must report.
    Conflict,
    /// Turns the static addresses into floating ones, as the how-to describes.
    Migrate,
    /// Sets `ip_nonlocal_bind` on all nodes.
    NonlocalBind,
    /// Moves static addresses with `ip` while they have open connections.
    OutsideMove,
    /// Lets keepalived move an address, with the configuration of the how-to.
    Keepalived,
}

/// A goal for the time until mail leaves from an address again.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    /// From a fault of its owner.
    Failover,
    /// From a fault in a cluster with 1,000 addresses.
    ManyFailover,
    /// From a move by another program.
    OutsideMove,
}

impl Goal {
    /// The longest time that meets the goal.
    #[must_use]
    pub const fn time(self) -> Duration {
        Duration::from_secs(match self {
            Self::Failover => 5,
            Self::ManyFailover => 10,
            Self::OutsideMove => 1,
        })
    }
}

/// What a run may assume about the machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Machine {
    /// The nodes get the processor time that they need.
    Idle,
    /// A node may be starved and then lose its addresses, which is correct. If a run shows evidence
    /// of that, its consequences violate no invariant.
    Busy,
}

/// What the child process has to do.
#[derive(Serialize, Deserialize)]
struct Job {
    name: String,
    setup: Setup,
    steps: Vec<Step>,
    machine: Machine,
    directory: PathBuf,
}

impl Scenario {
    /// Runs the scenario. The nodes' directories are kept when it fails.
    ///
    /// # Errors
    ///
    /// Returns the reason if the scenario cannot run on this machine.
    pub async fn run(&self, machine: Machine) -> Result<Outcome, String> {
        Network::available()?;
        isolation::available().await.map_err(|error| format!("{error:#}"))?;
        let started = Instant::now();
        let mut outcome = self.run_child(machine).await.unwrap_or_else(|error| Outcome {
            check: Err(format!("{error:#}")),
            ..Outcome::new(self.name)
        });
        outcome.took = started.elapsed();
        Ok(outcome)
    }

    async fn run_child(&self, machine: Machine) -> Result<Outcome> {
        let (name, steps) = (self.name.to_owned(), self.steps.to_vec());
        let directory = super::directory(self.name)?;
        let job = Job { name, setup: self.setup, steps, machine, directory };
        let child = isolation::command(&program("chaos"))
            .args(["--isolated", &serde_json::to_string(&job)?])
            .args(WORKER_THREADS.get().map(|count| format!("--threads={count}")))
            .stdout(Stdio::piped())
            .spawn()?;
        let see = || format!("see {}", job.directory.display());
        let ended = timeout(TIME_LIMIT, child.wait_with_output()).await;
        let output = ended.context("the scenario timed out").with_context(see)??;
        ensure!(output.status.success(), "{}: the scenario ended with {}", see(), output.status);
        let outcome: Outcome = serde_json::from_slice(&output.stdout)?;
        if outcome.passed() {
            std::fs::remove_dir_all(&job.directory)?;
        }
        Ok(outcome)
    }
}

/// Runs a job as the child process of [`Scenario::run`], and prints the outcome as JSON.
///
/// # Errors
///
/// Fails if the job is malformed, or if the process is not isolated.
pub async fn run_isolated(job: &str) -> Result<()> {
    let job: Job = serde_json::from_str(job)?;
    isolation::prepare().await?;
    let mut outcome = Outcome::new(&job.name);
    let checked = Box::pin(execute(&job, &mut outcome)).await;
    outcome.check = checked.map_err(|error| format!("see {}: {error:#}", job.directory.display()));
    println!("{}", serde_json::to_string(&outcome)?);
    Ok(())
}

async fn execute(job: &Job, outcome: &mut Outcome) -> Result<CheckResult> {
    let mut site = Box::pin(Site::start(job.setup, &job.directory)).await?;
    for step in &job.steps {
        site.watcher.note(&format!("step {step:?}"));
        let done = Box::pin(site.execute(*step)).await;
        outcome.address_moves.clone_from(&site.times);
        done.with_context(|| format!("{step:?}"))?;
    }
    Box::pin(site.finish(job.machine)).await
}

/// Runs a shell script, which ends at its first error, and returns its output.
async fn shell(script: &str) -> Result<String> {
    programs::run("sh", &["-ec", script]).await
}
