//! The environment of a benchmark run: a freshly started system, the target server behind it, and
//! the delivery counters.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use super::counters::RecipientCounters;
use super::flow::Workload;
use super::message::MessageGenerator;
use super::results::Sample;
use super::source::{Amount, Load, send};
use super::systems::{Running, System, SystemSetup};
use super::target::{Behaviour, Target};
use crate::certificates::{TestCa, client_config};
use crate::cluster::fresh_directory;

/// The settings and certificates that all runs share.
pub struct Bench {
    directory: PathBuf,
    certificate: PathBuf,
    /// The TLS configuration of the source, with session resumption enabled.
    pub client: Arc<rustls::ClientConfig>,
    /// The TLS configuration of the target.
    pub server: Arc<rustls::ServerConfig>,
    /// The directory in which Haraka and Exim are installed.
    pub peers: PathBuf,
    /// Extra lines for Convoy's configuration.
    pub lines: Vec<String>,
    /// Whether to keep the systems' directories after a run.
    pub keep: bool,
    /// The seed for message contents and sizes.
    pub seed: u32,
}

/// A running system under test, with its target and counters.
pub struct Testbed<'a> {
    /// The settings that all runs share.
    pub bench: &'a Bench,
    /// The system under test.
    pub system: System,
    /// The system's working directory.
    pub directory: PathBuf,
    /// The system's processes and listeners.
    pub running: Running,
    /// The server to which the system delivers.
    pub target: Target,
    /// The timestamps and delivery counts of all recipients.
    pub counters: Arc<RecipientCounters>,
}

/// The maximum number of recipients in one run.
const MAX_RECIPIENTS: u32 = 4_000_000;
/// The number of unmeasured messages sent first, to open connections and files and to fill caches.
const WARM_UP: u32 = 500;
/// The timeout for a whole run.
const RUN_TIMEOUT: Duration = Duration::from_secs(1200);

impl Bench {
    /// Empties the directory and creates certificates in it.
    ///
    /// # Errors
    ///
    /// Fails if the directory is not writable.
    pub fn new(directory: &Path) -> Result<Self> {
        let directory = fresh_directory(&directory.display().to_string())?;
        let authority = TestCa::new("bench")?;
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

    /// Starts a system, measures it with `play`, stops it, and checks that all mail arrived exactly
    /// once.
    ///
    /// # Errors
    ///
    /// Fails if the system does not start, rejects mail, or loses or duplicates a message.
    pub async fn run(
        &self,
        system: System,
        behaviour: Behaviour,
        play: impl AsyncFnOnce(&mut Testbed<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        self.run_in("system", system, behaviour, play).await
    }

    async fn run_in(
        &self,
        directory: &str,
        system: System,
        behaviour: Behaviour,
        play: impl AsyncFnOnce(&mut Testbed<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        let counters = Arc::new(RecipientCounters::new(MAX_RECIPIENTS));
        let target = Target::start(&counters, Arc::clone(&self.server), behaviour).await?;
        let directory = fresh_directory(&self.directory.join(directory).display().to_string())?;
        let setting = SystemSetup {
            directory: directory.clone(),
            certificate: self.certificate.clone(),
            target: target.address,
            target_encrypted: target.encrypted,
            peers: self.peers.clone(),
            lines: self.lines.clone(),
        };
        let running = system.start(&setting).await?;
        let mut stage = Testbed { bench: self, system, directory, running, target, counters };
        let played = tokio::time::timeout(RUN_TIMEOUT, play(&mut stage)).await;
        let played = played.context("the run timed out").flatten();
        if played.is_err() {
            eprintln!("{}", stage.running.log());
        }
        stage.running.stop().await?;
        let sample = played?;
        stage.counters.check_exactly_once()?;
        if !self.keep {
            std::fs::remove_dir_all(stage.directory)?;
        }
        Ok(sample)
    }
}

impl Testbed<'_> {
    /// Runs a second instance of the same system, with its own target, while this one keeps
    /// running.
    ///
    /// # Errors
    ///
    /// As [`Bench::run`].
    pub async fn run_second_instance(
        &self,
        behaviour: Behaviour,
        play: impl AsyncFnOnce(&mut Testbed<'_>) -> Result<Sample>,
    ) -> Result<Sample> {
        self.bench.run_in("second", self.system, behaviour, play).await
    }

    /// Builds the source's load for a workload.
    ///
    /// # Errors
    ///
    /// Fails if the workload needs implicit TLS and the system has no such listener.
    pub fn load(&self, workload: &Workload) -> Result<Load> {
        let Running { listeners, encrypted, .. } = &self.running;
        let to = if workload.implicit { encrypted } else { listeners };
        ensure!(!to.is_empty(), "the system has no listener with implicit TLS");
        Ok(Load {
            to: to.clone(),
            tls: Arc::clone(&self.bench.client),
            implicit: workload.implicit,
            sessions: workload.sessions,
            per_connection: workload.per_connection,
            recipients: workload.recipients,
            generator: Arc::new(MessageGenerator::new(
                &workload.sizes,
                workload.domains,
                self.bench.seed,
            )),
            rate: workload.rate,
            amount: workload.amount,
        })
    }

    /// Sends unmeasured warm-up mail, at least one message to each domain.
    ///
    /// # Errors
    ///
    /// Fails if not all of it is delivered.
    pub async fn warm_up(&self, load: &Load) -> Result<()> {
        let amount = Amount::Messages(WARM_UP.max(load.generator.domains()));
        let load = Load { amount, rate: None, recipients: 1, ..load.clone() };
        send(load, &self.counters).await.context("warming up")?;
        self.counters.wait_delivered().await.context("warming up")
    }
}
