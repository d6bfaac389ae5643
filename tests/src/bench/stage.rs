//! Where a run takes place: a system that was started for it, the target behind it, and the tally.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::counters::Tally;
use super::flow::Workload;
use super::message::Stationery;
use super::results::Sample;
use super::source::{Amount, Load, send};
use super::systems::{Running, Setting, System};
use super::target::{Behaviour, Target};
use crate::certificates::{Authority, client_config};
use crate::cluster::fresh_directory;

/// What all runs share.
pub struct Bench {
    directory: PathBuf,
    certificate: PathBuf,
    /// How sources speak TLS; they resume sessions.
    pub client: Arc<rustls::ClientConfig>,
    /// How the target speaks TLS.
    pub server: Arc<rustls::ServerConfig>,
    /// Where Haraka and Exim are.
    pub peers: PathBuf,
    /// More lines for Convoy's configuration.
    pub lines: Vec<String>,
    /// Leave the directories of the systems behind.
    pub keep: bool,
    /// Decides on texts and their sizes.
    pub seed: u32,
}

/// One system with what is around it.
pub struct Stage<'a> {
    /// What all runs share.
    pub bench: &'a Bench,
    /// What is measured.
    pub system: System,
    /// Where it has its files.
    pub directory: PathBuf,
    /// Its processes and listeners.
    pub running: Running,
    /// Where its mail goes.
    pub target: Target,
    /// What became of it.
    pub tally: Arc<Tally>,
}

/// Recipients that one run has at most.
const ROOM: u32 = 4_000_000;
/// Messages before those that count, so that connections, caches and files are there.
const WARM_UP: u32 = 500;
/// How long a run may take in all.
const PATIENCE: Duration = Duration::from_secs(1200);

impl Bench {
    /// Prepares a directory, which is emptied, and certificates.
    ///
    /// # Errors
    ///
    /// When the directory cannot be written to.
    pub fn new(directory: &Path) -> Result<Self> {
        let directory = fresh_directory(&directory.display().to_string())?;
        let authority = Authority::new("bench")?;
        let identity = authority.issue(&["localhost", "127.0.0.1"])?;
        Ok(Self {
            certificate: identity.write(&directory.join("server.pem"))?,
            client: client_config(&authority.pem())?,
            server: identity.server_config(None)?,
            directory,
            peers: PathBuf::new(),
            lines: Vec::new(),
            keep: false,
            seed: 1,
        })
    }

    /// Starts a system, has `play` measure it, ends it, and looks whether all mail came once.
    ///
    /// # Errors
    ///
    /// When the system does not start, refuses mail, or loses or repeats a message.
    pub async fn run(
        &self,
        system: System,
        behaviour: Behaviour,
        play: impl AsyncFnOnce(&mut Stage<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        self.run_in("system", system, behaviour, play).await
    }

    async fn run_in(
        &self,
        directory: &str,
        system: System,
        behaviour: Behaviour,
        play: impl AsyncFnOnce(&mut Stage<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        let tally = Arc::new(Tally::new(ROOM));
        let target = Target::start(&tally, Arc::clone(&self.server), behaviour).await?;
        let directory = fresh_directory(&self.directory.join(directory).display().to_string())?;
        let setting = Setting {
            directory: directory.clone(),
            certificate: self.certificate.clone(),
            target: target.address,
            target_encrypted: target.encrypted,
            peers: self.peers.clone(),
            lines: self.lines.clone(),
        };
        let running = system.start(&setting).await?;
        let mut stage = Stage { bench: self, system, directory, running, target, tally };
        let played = tokio::time::timeout(PATIENCE, play(&mut stage)).await;
        let played = played.context("the run takes too long").flatten();
        if played.is_err() {
            eprintln!("{}", stage.running.log());
        }
        stage.running.stop().await?;
        let sample = played?;
        stage.tally.verdict()?;
        if !self.keep {
            std::fs::remove_dir_all(stage.directory)?;
        }
        Ok(sample)
    }
}

impl Stage<'_> {
    /// A run of a second system of the same kind, with a target of its own, while this one goes on.
    ///
    /// # Errors
    ///
    /// As [`Bench::run`].
    pub async fn beside(
        &self,
        behaviour: Behaviour,
        play: impl AsyncFnOnce(&mut Stage<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        self.bench.run_in("second", self.system, behaviour, play).await
    }

    /// The source's part of a run.
    ///
    /// # Errors
    ///
    /// When the system does not take TLS in the way that is asked for.
    pub fn load(&self, workload: &Workload) -> Result<Load> {
        let Running { listeners, encrypted, .. } = &self.running;
        let to = if workload.implicit { encrypted } else { listeners };
        ensure!(!to.is_empty(), "it is not set up for TLS from the first byte");
        Ok(Load {
            to: to.clone(),
            tls: Arc::clone(&self.bench.client),
            implicit: workload.implicit,
            sessions: workload.sessions,
            per_connection: workload.per_connection,
            recipients: workload.recipients,
            stationery: Arc::new(Stationery::new(
                &workload.sizes,
                workload.domains,
                self.bench.seed,
            )),
            rate: workload.rate,
            amount: workload.amount,
        })
    }

    /// Sends what does not count: to each domain something.
    ///
    /// # Errors
    ///
    /// When it is not all delivered.
    pub async fn warm_up(&self, load: &Load) -> Result<()> {
        let amount = Amount::Messages(WARM_UP.max(load.stationery.domains()));
        let load = Load { amount, rate: None, recipients: 1, ..load.clone() };
        send(load, &self.tally).await.context("warming up")?;
        self.tally.settle().await.context("warming up")
    }
}
