//! The fixture that all cells share: nodes with a paused queue, and the checks after a repair.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::Value;
use tokio::time::Instant;

use super::files::{self, Damaged};
use super::{Cell, Corruption, File};
use crate::history::{Sent, Transaction};
use crate::invariants::{CheckResult, Tolerance, check_invariants};
use crate::load::Load;
use crate::node::eventually;
use crate::shim::Shim;
use crate::test_message::random_text;
use crate::test_run::{RunSpec, Target, TestRun};
use crate::topology::Topology;

/// Mail to this domain stays queued until the fault is over.
pub(super) const QUEUED_DOMAIN: &str = "queued.example";
/// Mail to this domain is delivered at once, and fills the accounting file.
const DELIVERED_DOMAIN: &str = "delivered.example";
const QUEUES: &str = "queued.example/*";
/// The sizes of the random bodies. They cover both kinds of storage: bodies below 1 KiB are stored
/// in table files, larger ones in blob files.
const SIZES: [usize; 3] = [200, 2_000, 20_000];
/// The number of messages that are queued right before the write-ahead log is damaged.
const LAST_MESSAGES: u32 = 70;
/// The timeout for delivering a queue: this base plus an amount per message.
const DELIVERY_TIME: Duration = Duration::from_secs(60);
const TIME_PER_MESSAGE: Duration = Duration::from_millis(10);

/// The nodes of a cell and the mail submitted to them.
pub(super) struct CellFixture {
    pub(super) test_run: TestRun,
    pub(super) sent: Vec<Sent>,
    /// See [`crate::chaos::Outcome::recovery`].
    pub(super) recovery: Option<Duration>,
    /// The numbers of the queued messages.
    queued: BTreeSet<u32>,
    /// Whether most messages are campaign mail.
    campaign: bool,
    seed: u64,
}

impl CellFixture {
    /// Starts the nodes that a cell needs, and pauses the queue.
    pub(super) async fn start(cell: Cell, directory: &Path, seed: u64) -> Result<Self> {
        let target = |domain: &str| Target { domain: domain.to_owned(), ..Target::default() };
        let targets = vec![target(QUEUED_DOMAIN), target(DELIVERED_DOMAIN)];
        let mut setting = RunSpec::new(3, Topology::loopback(), directory.to_owned(), targets);
        setting.extra_config = match cell {
            Cell::Single(..) => {
                setting.nodes = 1;
                format!("queue-partitions 2\ncluster-listener {}\n", setting.topology.free_port(0)?)
            }
            Cell::Replicated(..) => "queue-partitions 2\n".to_owned(),
            Cell::Snapshot(_) => {
                (setting.proxies, setting.shim) = (true, Some(Shim::build(directory)?));
                "queue-partitions 1\n".to_owned()
            }
            Cell::Backlog => String::new(),
        };
        // The backlog measures how fast a node gets a fixed amount of data.
        let campaign = cell != Cell::Backlog;
        if campaign {
            setting.sign_mail()?;
        }
        let test_run = TestRun::start(setting).await?;
        if matches!(cell, Cell::Single(..)) {
            // A node has identity files only after it has bootstrapped a cluster.
            test_run.cluster.mtactl_any(&["cluster", "init"]).await?;
        }
        test_run.cluster.mtactl_any(&["pause", "queue", QUEUES]).await?;
        // A node that has not applied the pause yet would still deliver.
        if !matches!(cell, Cell::Single(..)) {
            test_run.cluster.wait_redundant().await?;
        }
        Ok(Self {
            test_run,
            sent: Vec::new(),
            recovery: None,
            queued: BTreeSet::new(),
            campaign,
            seed,
        })
    }

    /// Submits messages, all of which stay queued.
    pub(super) async fn fill(
        &mut self,
        count: u32,
        bytes: usize,
        connections: usize,
    ) -> Result<()> {
        let (domains, sizes) = (vec![QUEUED_DOMAIN.to_owned()], vec![bytes]);
        self.submit(Load { domains, sizes, connections, ..self.test_run.load(count) }).await?;
        self.queued = (0..count).collect();
        Ok(())
    }

    /// Submits messages of several sizes. The even ones stay queued; the odd ones are delivered.
    pub(super) async fn fill_half_delivered(&mut self, count: u32) -> Result<()> {
        self.submit(Load { sizes: SIZES.to_vec(), connections: 6, ..self.test_run.load(count) })
            .await?;
        self.queued = (0..count).step_by(2).collect();
        let delivered = self.sent.iter().filter(|sent| !self.queued.contains(&sent.id));
        let delivered: Vec<_> = delivered.cloned().collect();
        let missing = self.test_run.wait_for_rows(&delivered, DELIVERY_TIME).await;
        ensure!(missing.is_empty(), "before the fault, {} rows are missing", missing.len());
        Ok(())
    }

    async fn queue_more(&mut self, count: u32) -> Result<()> {
        let first_id = u32::try_from(self.sent.len())?;
        let (domains, sizes) = (vec![QUEUED_DOMAIN.to_owned()], SIZES.to_vec());
        self.submit(Load { domains, sizes, first_id, ..self.test_run.load(count) }).await?;
        self.queued.extend(first_id..first_id + count);
        Ok(())
    }

    async fn submit(&mut self, mut load: Load) -> Result<()> {
        let running = self.test_run.cluster.all_running().into_iter();
        load.nodes = running.map(|node| self.test_run.cluster.member(node).smtp).collect();
        (load.campaign, load.text) = (self.campaign, random_text);
        let sent =
            self.test_run.send(Load { retries: 300, seed: self.seed, ..load }).finish().await;
        let refused = sent.iter().filter(|sent| !sent.is_accepted()).count();
        ensure!(refused == 0, "before the fault, {refused} messages were not accepted");
        self.sent.extend(sent);
        Ok(())
    }

    /// Stops a node and damages one of its files. To damage the write-ahead log, the node is
    /// killed, because only then does that log still hold mail. Otherwise it is stopped cleanly,
    /// which ensures that the mail is in table and blob files.
    pub(super) async fn damage(
        &mut self,
        node: u8,
        file: File,
        fault: Corruption,
    ) -> Result<Damaged> {
        if file == File::Log {
            // A node empties that log soon after it has delivered mail.
            self.queue_more(LAST_MESSAGES).await?;
            self.test_run.kill(node).await?;
        } else {
            self.test_run.cluster.terminate(node).await?;
        }
        let directory = &self.test_run.cluster.member(node).directory;
        // Use a fixed port, because the node may reopen its listeners during the repair.
        let health = self.test_run.cluster.topology.free_port(node)?;
        let config = std::fs::read_to_string(directory.join("config"))?;
        std::fs::write(directory.join("config"), format!("{config}health-listener {health}\n"))?;
        files::damage(directory, (file, fault), &self.queued, self.seed)
    }

    /// The records of damaged files in a node's `status`.
    pub(super) async fn damage_records(&self, node: u8) -> Result<Vec<Value>> {
        let status = self.test_run.cluster.json(node, &["--local", "status"]).await?;
        let records = status["damage"].as_array();
        records.cloned().with_context(|| format!("the status has no `damage`: {status}"))
    }

    /// Checks that a running node names the damaged file in its log, `status` and metrics.
    pub(super) async fn check_named(&self, node: u8, damaged: &Damaged) -> Result<()> {
        let (cluster, name) = (&self.test_run.cluster, &damaged.name);
        let logged = async || damaged.is_named_in(&cluster.log(node)).then_some(());
        eventually(&format!("the log to name {name}"), logged).await?;
        let is_it = |record: &Value| {
            let path = record["path"].as_str().unwrap_or_default();
            path.ends_with(name) && record["kind"] == damaged.file.kind()
        };
        let shown = async || self.damage_records(node).await.ok()?.into_iter().find(is_it);
        eventually(&format!("the status to name {name}"), shown).await?;
        eventually(&format!("a metric to name {name}"), async || {
            let metrics = cluster.node(node).ok()?.get_health("/metrics").await.ok()?;
            let mut damaged = metrics.lines().filter(|l| l.starts_with("convoy_damaged_files{"));
            damaged.any(|line| line.contains(name)).then_some(())
        })
        .await
    }

    /// Resumes delivery of the queued mail.
    pub(super) async fn resume(&self) -> Result<()> {
        self.test_run.cluster.mtactl_any(&["resume", "queue", QUEUES]).await.map(drop)
    }

    /// Waits for full redundancy, and records how long it took since `started`.
    pub(super) async fn wait_redundant(&mut self, started: Instant) -> Result<()> {
        self.test_run.cluster.wait_redundant().await?;
        self.recovery = Some(started.elapsed());
        Ok(())
    }

    /// Verifies the replicas on the node `repaired`. Another node is killed, so that nothing can
    /// commit without `repaired`. Then `repaired` is made the leader of every partition and must
    /// deliver the queue.
    pub(super) async fn deliver_from(&mut self, repaired: u8) -> Result<CheckResult> {
        let known = self.test_run.cluster.damage_reports(repaired).len();
        let other = (repaired + 1) % 3;
        self.test_run.kill(other).await?;
        let cluster = &self.test_run.cluster;
        cluster.wait_leader("meta").await?;
        for group in cluster.status().await?.groups.iter().filter(|g| g.name.starts_with('p')) {
            cluster.transfer(&group.name, repaired).await?;
        }
        let resumed_at = self.test_run.now();
        self.resume().await?;
        let timeout = DELIVERY_TIME + TIME_PER_MESSAGE * u32::try_from(self.sent.len())?;
        let missing = self.test_run.wait_for_rows(&self.sent, timeout).await;
        ensure!(missing.is_empty(), "{} recipients were not delivered", missing.len());
        let by_repaired = |transaction: &Transaction| transaction.node == Some(repaired);
        let first = self.test_run.receiver_log.first_accepted(resumed_at, by_repaired);
        ensure!(first.is_some(), "the repaired node delivered nothing");
        let more = cluster.damage_reports(repaired).split_off(known);
        ensure!(more.is_empty(), "the repaired node found more damage: {more:?}");

        // The audit and the comparison of the accounting files need all three nodes.
        self.test_run.cluster.restart(other).await?;
        self.test_run.cluster.wait_redundant().await?;
        self.test_run.cluster.wait_audited().await?;
        let judgement = check_invariants(
            &self.test_run.history(self.sent.clone()).await?,
            Tolerance::default(),
        );
        let bounced = judgement.counts.bounced;
        ensure!(bounced == 0, "{bounced} recipients bounced although good replicas exist");
        Ok(judgement)
    }
}
