//! The traced run: mail flows through stalls, flushes, erasures and a restart or a snapshot.

use std::collections::HashMap;
use std::fs;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::Scenario;
use crate::chaos::Options;
use crate::dns;
use crate::history::{At, Fault, History, Recipient, Sent, SubmitResult};
use crate::load::{Load, Pace};
use crate::node::{eventually, program};
use crate::shim::{Shim, Trace};
use crate::test_message::{self, Kind, random_text};
use crate::test_run::{RunSpec, Target, TestRun};
use crate::topology::Topology;

const PAUSED_DOMAIN: &str = "paused.example";
const OPEN_DOMAIN: &str = "open.example";
/// The queues that are paused throughout the recording.
pub(super) const PAUSED_QUEUES: &str = "paused.example/*";
/// The directories of the current and the finished files of a second `<acct-file>`.
pub(super) const ROTATED: [&str; 2] = ["current", "finished"];

/// On a disk of this size, a node flushes within a second after it has stored 2 MiB of bodies.
const DISK_MIB: u32 = 192;
const BURST_MESSAGES: u32 = 8;
const BURST_MESSAGE_BYTES: usize = 280_000;
/// The duration of each sync in a stall. It exceeds the second after which applied state is written.
const STALLED_SYNC_MS: Range<u64> = 1200..1600;
/// A node with an erasure compacts 16 s after its start. A sync of these times spans that moment.
const BEFORE_COMPACTION: Duration = Duration::from_millis(14_000);
const COMPACTION_SYNC: Duration = Duration::from_millis(2_800);
/// The duration of other syncs, so that writes overlap them as on a real disk.
const USUAL_SYNC: Duration = Duration::from_millis(2);
/// The time after which a log no longer keeps finished mail for a member that is down.
const LOG_RETENTION: Duration = Duration::from_secs(25);
/// The rate and the maximum number of the messages outside the bursts.
const STEADY_RATE: f64 = 10.0;
const STEADY_MESSAGES: u32 = 2000;

/// A finished run with its stopped nodes.
pub(super) struct Recording {
    pub(super) run: TestRun,
    pub(super) mtad: PathBuf,
    /// The trace of each node.
    pub(super) traces: Vec<Trace>,
    /// When the setup ended.
    pub(super) ready: At,
    /// The erased recipients, and when the command ran.
    pub(super) erasures: Vec<(Recipient, Range<At>)>,
    sent: Vec<Sent>,
    rng: StdRng,
}

impl Recording {
    pub(super) async fn make(scenario: Scenario, place: &Path, options: Options) -> Result<Self> {
        let mut spec = specification(scenario, place, options)?;
        // A node looks up the record of its DKIM key.
        spec.extra_config += &format!("name-server {}\n", dns::serve(HashMap::new()).await?);
        let run = TestRun::start(spec).await?;
        run.cluster.mtactl_any(&["pause", "queue", PAUSED_QUEUES]).await?;
        if scenario.nodes > 1 {
            run.cluster.wait_redundant().await?;
        }
        let mut this = Self {
            ready: run.now(),
            run,
            mtad: options.program.map_or_else(|| program("mtad"), Path::to_owned),
            traces: Vec::new(),
            erasures: Vec::new(),
            sent: Vec::new(),
            rng: StdRng::seed_from_u64(options.seed),
        };
        this.work(scenario).await.with_context(|| this.run.cluster.logs())?;
        for node in 0..scenario.nodes {
            fs::write(place.join(format!("node{node}.log")), this.run.cluster.log(node))?;
            this.traces.push(Trace::read(this.directory(node), this.run.start)?);
            Trace::discard(this.directory(node))?;
            this.run.cluster.control(node)?.slow(Duration::ZERO)?;
        }
        let has_flushed = this.traces[0].syncs.iter().any(|sync| sync.kind.ends_with(".blob"));
        ensure!(has_flushed, "the node has flushed no bodies");
        Ok(this)
    }

    pub(super) fn directory(&self, node: u8) -> &Path {
        &self.run.cluster.member(node).directory
    }

    async fn work(&mut self, scenario: Scenario) -> Result<()> {
        self.run.cluster.control(0)?.slow(USUAL_SYNC)?;
        let steady = self.run.send(Load {
            connections: 8,
            recipients: 1..=2,
            sizes: vec![200, 2_000, 20_000],
            campaign: true,
            bounces: 0.05,
            pace: Pace::Open(STEADY_RATE),
            seed: self.rng.random(),
            ..self.load(0, STEADY_MESSAGES)
        });
        if scenario.nodes > 1 {
            self.send_snapshot().await?;
        }
        for round in 0..scenario.rounds {
            for suffix in ["", if round.is_multiple_of(2) { ".log" } else { ".csv" }] {
                self.erase().await?;
                self.burst().await;
                let delay = Duration::from_millis(self.rng.random_range(STALLED_SYNC_MS));
                self.stall(delay, suffix).await?;
            }
            if scenario.nodes == 1 {
                self.stall_compaction().await?;
            }
        }
        self.sent.extend(steady.stop().await);
        if scenario.nodes == 1 {
            return self.run.cluster.terminate(0).await;
        }
        for node in 0..scenario.nodes {
            self.kill(node).await?;
        }
        Ok(())
    }

    /// A load of which an eighth stays queued.
    fn load(&self, first_id: u32, count: u32) -> Load {
        let mut domains = vec![OPEN_DOMAIN.to_owned(); 7];
        domains.push(PAUSED_DOMAIN.to_owned());
        Load { domains, first_id, text: random_text, ..self.run.load(count) }
    }

    /// A load in addition to the steady one. It waits for a node that refuses mail.
    fn extra_load(&self, count: u32) -> Load {
        Load { retries: 300, ..self.load(STEADY_MESSAGES + self.sent.len() as u32, count) }
    }

    async fn burst(&mut self) {
        let load = Load { sizes: vec![BURST_MESSAGE_BYTES], ..self.extra_load(BURST_MESSAGES) };
        self.sent.extend(self.run.send(load).finish().await);
    }

    /// Stalls two consecutive syncs of each thread, on the files with this suffix.
    async fn stall(&self, delay: Duration, suffix: &str) -> Result<()> {
        let control = self.run.cluster.control(0)?;
        control.slow_files(delay, suffix)?;
        sleep(delay * 3 / 2).await;
        control.slow(USUAL_SYNC)?;
        sleep(delay * 2 / 3).await;
        Ok(())
    }

    /// Restarts the node, and stalls the write-ahead log while the first compaction begins a new file.
    /// Entries are applied meanwhile, whereas the flush after a burst makes them wait for a purge.
    async fn stall_compaction(&mut self) -> Result<()> {
        self.kill(0).await?;
        self.run.cluster.restart(0).await?;
        sleep(BEFORE_COMPACTION).await;
        self.stall(COMPACTION_SYNC, ".log").await
    }

    /// Queues a message and erases its recipient.
    async fn erase(&mut self) -> Result<()> {
        let load = Load { domains: vec![PAUSED_DOMAIN.to_owned()], ..self.extra_load(1) };
        let person = Recipient { id: load.first_id, n: 0 };
        self.sent.extend(self.run.send(load).finish().await);
        let address = test_message::address(person, Kind::Mail, PAUSED_DOMAIN);
        let began = self.run.now();
        self.run.cluster.mtactl_any(&["erase", &address]).await?;
        self.erasures.push((person, began..self.run.now()));
        Ok(())
    }

    /// Keeps the first node down until it needs a snapshot, and lets it install that.
    async fn send_snapshot(&mut self) -> Result<()> {
        self.burst().await;
        self.kill(0).await?;
        self.burst().await;
        sleep(LOG_RETENTION).await;
        self.ready = self.run.now();
        let cluster = &mut self.run.cluster;
        let known = cluster.log(0).len();
        // Slow syncs are drawn more often.
        cluster.control(0)?.slow(100 * USUAL_SYNC)?;
        cluster.restart(0).await?;
        let line = "p0: a snapshot is installed";
        eventually(line, async || cluster.log(0)[known..].contains(line).then_some(())).await?;
        cluster.control(0)?.slow(USUAL_SYNC)?;
        cluster.wait_healthy().await
    }

    async fn kill(&mut self, node: u8) -> Result<()> {
        let _frozen = Trace::freeze(self.directory(node))?;
        self.run.kill(node).await.map(drop)
    }

    /// What clients and receivers would have seen if the power had been off during `outage`. It
    /// leaves out the messages whose erasure had begun.
    pub(super) fn history(&self, outage: Range<At>) -> History {
        let (mut history, at) = (self.run.traffic(self.sent.clone()), outage.start);
        for (person, _) in self.erasures.iter().filter(|(_, time)| time.start < at) {
            history.sent.retain(|sent| sent.id != person.id);
        }
        let attempts = history.sent.iter_mut().flat_map(|sent| &mut sent.attempts);
        for attempt in attempts.filter(|attempt| attempt.ended >= at) {
            let was_sent = attempt.dot.is_some_and(|dot| dot < at);
            attempt.result = if was_sent { SubmitResult::Unknown } else { SubmitResult::Unsent };
        }
        history.transactions.retain(|transaction| !outage.contains(&transaction.dot));
        history.faults.retain(|fault| fault.from < at);
        let what = "power cut".to_owned();
        history.faults.push(Fault { what, node: None, from: at, until: at, frozen: false });
        history
    }
}

fn specification(scenario: Scenario, place: &Path, options: Options) -> Result<RunSpec> {
    let target = |domain: &str| Target { domain: domain.to_owned(), ..Target::default() };
    let targets = vec![target(PAUSED_DOMAIN), target(OPEN_DOMAIN)];
    let mut spec = RunSpec::new(scenario.nodes, Topology::loopback(), place.to_owned(), targets);
    spec.shim = Some(Shim::build_tracing(place)?);
    spec.disk_mib = Some(DISK_MIB);
    spec.program = options.program.map(Path::to_owned);
    spec.extra_config =
        format!("queue-partitions {}\nspool-min-free-space 1\n", scenario.partitions);
    if scenario.nodes == 1 {
        let [current, finished] = ROTATED;
        spec.extra_config += &format!(
            "<acct-file {current}/acct.csv>\n records d, b\n move-to {finished}\n \
             move-interval 5s\n</acct-file>\n"
        );
    } else {
        spec.extra_config += crate::cluster::STEADY_LEADERS;
    }
    spec.sign_mail()?;
    Ok(spec)
}
