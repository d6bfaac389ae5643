//! Generated faults between a cluster and the servers that it sends to.
//!
//! A seed gives a [`Draw`], which is applied to one node or to one receiver. Each run has a new
//! cluster in an [isolated](crate::isolation) child process. The modules `fault`, `draw`, `history`
//! and `rules` perform no I/O.

mod addresses;
pub(crate) mod answer;
pub(crate) mod configuration;
pub mod draw;
pub mod fault;
pub mod history;
mod injector;
mod name_server;
mod packets;
pub mod rules;
mod run;
mod site;
mod smtp;

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader};
use tokio::sync::Semaphore;
use tokio::time::timeout;

use self::draw::{Draw, Way};
use self::fault::Layer;
use self::rules::Assessment;
use self::site::Site;
use crate::cluster::fresh_directory;
use crate::isolation;
use crate::node::program;
use crate::simulation::control::is_simulated;

/// A run fails if it takes longer than this. Every wait within it has a shorter timeout.
const TIME_LIMIT: Duration = Duration::from_secs(800);
/// The line that the child process prints once its cluster runs.
const STARTED: &str = "started";

/// Limits the clusters that start at a time, because a start takes most of a run's CPU time.
static STARTS: Semaphore = Semaphore::const_new(2);

/// One run of a draw.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Job {
    /// The fault and the cluster.
    pub draw: Draw,
    /// What the fault applies to.
    pub way: Way,
    /// Another `mtad` than this build's, with its `mtactl` beside it.
    pub mtad: Option<PathBuf>,
    /// The attempts that a release has made in the same run, if they were measured.
    pub released_attempts: Option<usize>,
    /// Where the files of the run are.
    pub directory: PathBuf,
}

impl Job {
    /// A run with this build, in an empty directory that is called after `name`.
    ///
    /// # Errors
    ///
    /// Fails if the directory cannot be created.
    pub fn new(name: &str, draw: Draw, way: Way) -> Result<Self> {
        let directory =
            fresh_directory(&format!("convoy-middlebox/{name}-{}", std::process::id()))?;
        Ok(Self { draw, way, mtad: None, released_attempts: None, directory })
    }

    /// Runs the draw, and removes its files if it passes.
    ///
    /// # Errors
    ///
    /// Fails if the run reaches no verdict.
    pub async fn run(&self) -> Result<Assessment> {
        let see = || format!("see {}", self.directory.display());
        let verdict = self.run_child().await.with_context(see)?;
        if verdict.passed() {
            std::fs::remove_dir_all(&self.directory)?;
        }
        Ok(verdict)
    }

    /// Runs the draw with a released `mtad`, whose attempts then determine the limit of this job.
    ///
    /// # Errors
    ///
    /// As [`Job::run`].
    pub async fn measure_release(&mut self, mtad: &Path) -> Result<()> {
        let directory = self.directory.join("release");
        std::fs::create_dir(&directory)?;
        let released = Self { mtad: Some(mtad.to_owned()), directory, ..self.clone() };
        self.released_attempts = Some(released.run().await?.attempts);
        Ok(())
    }

    /// Runs the draw in this process, which must be simulated. Its fault must not be one of TCP.
    ///
    /// # Errors
    ///
    /// As [`Job::run`].
    pub async fn run_simulated(self) -> Result<Assessment> {
        ensure!(
            is_simulated() && self.draw.stage.layer() != Layer::Tcp,
            "it needs a packet filter"
        );
        Box::pin(execute(self)).await
    }

    async fn run_child(&self) -> Result<Assessment> {
        let starting = STARTS.acquire().await?;
        let mut command = isolation::command(&program("middlebox"));
        command.arg("--isolated").arg(serde_json::to_string(self)?).stdout(Stdio::piped());
        let mut child = command.spawn()?;
        let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
        let mut line = timeout(TIME_LIMIT, lines.next_line()).await??;
        drop(starting);
        if line.as_deref() == Some(STARTED) {
            line = timeout(TIME_LIMIT, lines.next_line()).await??;
        }
        let status = timeout(TIME_LIMIT, child.wait()).await??;
        let line = line.with_context(|| format!("the run ended with {status}"))?;
        // The spools are large, and may be in memory. A node that has not started has none.
        for node in 0..draw::NODES {
            let _ = std::fs::remove_dir_all(self.directory.join(format!("node{node}/spool")));
        }
        serde_json::from_str::<Result<Assessment, String>>(&line)?.map_err(anyhow::Error::msg)
    }
}

/// Runs a job as the child process of [`Job::run`], and prints the result as JSON.
///
/// # Errors
///
/// Fails if the job is malformed, or if the process is not isolated.
pub async fn run_isolated(job: &str) -> Result<()> {
    let job: Job = serde_json::from_str(job)?;
    isolation::prepare().await?;
    let result = Box::pin(execute(job)).await.map_err(|error| format!("{error:#}"));
    println!("{}", serde_json::to_string(&result)?);
    Ok(())
}

async fn execute(job: Job) -> Result<Assessment> {
    let mut site = Box::pin(Site::start(job.draw, job.way, job.mtad, &job.directory)).await?;
    println!("{STARTED}");
    let result = Box::pin(run::run(&mut site, job.released_attempts)).await;
    if !result.as_ref().is_ok_and(Assessment::passed) {
        site.save_health(&job.directory.join("health")).await?;
    }
    result
}
