//! Begins and ends the faults that last for a while.

use super::*;
use crate::chaos::fault::bridged_from;
use crate::history::InterruptionKind;
use crate::middlebox::fault::{Misbehaviour, Stage};
use crate::middlebox::rules::SHORT_TIMEOUT;
use crate::node::EarlyExit;

/// The free space of [`FaultKind::NearlyFullDisk`].
const LITTLE_SPACE_MIB: u32 = 15;
const SLOW_SYNC: Duration = Duration::from_millis(150);
/// A throttled process runs for this long at a time.
const TIME_SLICE: Duration = Duration::from_millis(50);
/// How long a node may take to exit after a failed write.
const EXIT_TIME: Duration = Duration::from_millis(1500);
/// A node judges by its recent measurements, so it can declare itself slow this long after a fault.
const SLOW_VERDICT_DELAY: Duration = Duration::from_secs(6);
/// How long a node can count as slow after its third fault in a row.
const SLOW_HOLD_TIMEOUT: Duration = Duration::from_secs(300);

impl Engine<'_> {
    pub(super) async fn begin(&mut self, kind: FaultKind, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        self.note(&format!("{kind:?} begins at node {node} ({})", self.id(node)));
        self.end_period();
        self.faults.push((kind, node));
        self.excuse_duplicates(kind, node);
        self.excuse_uncounted(kind);
        self.inject(kind, node).await?;
        if kind.loses_packets_to_receivers() {
            // The receivers never learn that the connections on a lost path have ended, and their
            // replies are lost. Any node may have been sending through that path.
            self.test_run.begin_fault(&format!("{kind:?}"), None, true);
        }
        self.begin_period();
        self.since = self.test_run.now();
        if kind == FaultKind::Isolated {
            self.minorities.push((node, self.since));
        }
        if matches!(kind, FaultKind::Middlebox(Stage::LargePacket, _)) {
            self.black_holes.push((node, self.since));
        }
        Ok(())
    }

    /// Waits until no node counts as slow. Until then, a second of three keeps its leaderships.
    pub(super) async fn wait_none_slow(&self) -> Result<()> {
        sleep(SLOW_VERDICT_DELAY).await;
        let (cluster, end) = (&self.test_run.cluster, Instant::now() + SLOW_HOLD_TIMEOUT);
        let is_slow = |node: &u8| {
            let log = cluster.log(*node);
            log.rfind("this node is slow") > log.rfind("this node is no longer slow")
        };
        while let Some(node) = cluster.all().into_iter().find(is_slow) {
            ensure!(Instant::now() < end, "node {node} still counts as slow");
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Records the faults that can lose the result of a delivery. A kill records itself.
    fn excuse_duplicates(&mut self, kind: FaultKind, node: u8) {
        use FaultKind::*;
        let name = format!("{kind:?}");
        // The owner of a floating source address carries the connections of all nodes.
        if matches!(kind, Uplink(_) | NoFamily(_) | Resolver(_) | Middlebox(..))
            || self.floating == Floating::Both
        {
            self.test_run.expect_tunnels(node);
        }
        // A cut can change the leader of any group, so any node may lose results.
        if kind.is_cut() || !self.has_healthy_majority() {
            self.test_run.begin_fault(&name, None, false);
        }
        if matches!(kind, HungDisk(..) | SlowDisk | FilledDisk | NearlyFullDisk | SlowNode | Paused)
        {
            self.test_run.begin_fault(&name, Some(node), kind == Paused);
        }
    }

    /// Records the faults that can lose a reply, beyond those that can lose a result.
    fn excuse_uncounted(&mut self, kind: FaultKind) {
        match kind {
            FaultKind::Middlebox(_, Misbehaviour::Reply(_)) => {}
            FaultKind::Middlebox(..) => self.test_run.interrupt(InterruptionKind::Path),
            // The node may exit at any time.
            FaultKind::FilledDisk => self.test_run.interrupt(InterruptionKind::Crash),
            // The node stops without a collector.
            FaultKind::Shutdown if self.faults.len() > 1 && !self.has_healthy_majority() => {
                self.test_run.interrupt(InterruptionKind::Crash);
            }
            _ => {}
        }
    }

    async fn inject(&mut self, kind: FaultKind, node: u8) -> Result<()> {
        let (ms, cluster) = (Duration::from_millis, &mut self.test_run.cluster);
        match kind {
            FaultKind::Deferrals => self.defer(1.0),
            FaultKind::Distance(round_trip) => cluster.set_round_trip(ms(round_trip))?,
            FaultKind::Jitter => {
                let plain = LinkConditions::default();
                cluster.set_conditions(LinkConditions {
                    delay: ms(20),
                    jitter: ms(40),
                    ..plain
                })?;
            }
            FaultKind::Throttling => {
                for node in cluster.all_running() {
                    self.throttles.push(cluster.throttle(node, ms(150), TIME_SLICE)?);
                }
            }
            FaultKind::Backlog => self.begin_backlog(None).await?,
            FaultKind::SmallerDisk => self.begin_backlog(Some(node)).await?,
            FaultKind::Draining => self.administer("drain", node).await?,
            FaultKind::Shutdown => cluster.terminate(node).await?,
            FaultKind::SyncError => _ = self.fail_sync(node).await?,
            FaultKind::Outage => self.begin_outage(node).await?,
            FaultKind::Clock(offset) => cluster.control(node)?.shift_wall(offset)?,
            FaultKind::HungDisk(calls, prefix) => cluster.control(node)?.hang(calls, prefix)?,
            FaultKind::SlowDisk => cluster.control(node)?.slow(SLOW_SYNC)?,
            FaultKind::FilledDisk => cluster.disk(node)?.fill()?,
            FaultKind::NearlyFullDisk => {
                let disk = cluster.disk(node)?;
                disk.resize(u32::try_from(disk.used_mib()?)? + LITTLE_SPACE_MIB)?;
            }
            FaultKind::Isolated
            | FaultKind::Bridged
            | FaultKind::Muted
            | FaultKind::Deaf
            | FaultKind::CannotCall
            | FaultKind::CannotBeCalled => self.cut(kind, node)?,
            FaultKind::Uplink(_)
            | FaultKind::NoFamily(_)
            | FaultKind::Resolver(_)
            | FaultKind::FilterDown
            | FaultKind::FilterHangs
            | FaultKind::ProviderDown => self.break_service(kind, node)?,
            FaultKind::Middlebox(stage, it) => self.add_middlebox(node, stage, it)?,
            FaultKind::WrongSealingKey => {
                self.change_sealing_key(node, mail::SEALING_KEY, mail::OTHER_SEALING_KEY).await?;
            }
            FaultKind::DeadDomains => self.queue_for_dead_domains(node).await?,
            FaultKind::SlowNode => {
                self.throttles.push(cluster.throttle(node, ms(400), TIME_SLICE)?);
            }
            FaultKind::Paused => _ = cluster.pause(node)?,
            FaultKind::Crash => _ = self.test_run.kill(node).await?,
            FaultKind::CrashAtStart => self.crash_at_start(node).await?,
            FaultKind::PowerLoss => {
                self.test_run.kill(node).await?;
                shim::cut_power(&self.test_run.cluster.member(node).directory)?;
            }
            FaultKind::DamagedStore => {
                self.test_run.kill(node).await?;
                let directory = &self.test_run.cluster.member(node).directory;
                std::fs::remove_file(directory.join("spool/store/CURRENT"))?;
            }
            FaultKind::LostSpool => self.lose_spool(node).await?,
        }
        Ok(())
    }

    /// Ends all faults, and waits until the cluster has recovered.
    pub(super) async fn end(&mut self) -> Result<()> {
        self.end_period();
        let may_have_failed = self.demands().receivers.len() < self.test_run.receivers.len()
            || rule::can_fail_after_dot(&self.faults);
        for (node, from) in std::mem::take(&mut self.minorities) {
            self.test_run.record_minority(node, from);
        }
        self.throttles.clear();
        let faults = self.faults.clone();
        for &(kind, node) in &faults {
            self.lift(kind, node)?;
        }
        for (node, from) in std::mem::take(&mut self.black_holes) {
            self.test_run.record_black_hole(node, from);
        }
        let node_with = |wanted| faults.iter().find(|(kind, _)| *kind == wanted).map(|(_, n)| *n);
        if node_with(FaultKind::FilledDisk).is_some() {
            sleep(EXIT_TIME).await;
        }
        self.check_exits()?;
        let (emptied, mut down) =
            (node_with(FaultKind::LostSpool), self.test_run.cluster.all_down());
        down.retain(|node| Some(*node) != emptied);
        self.test_run.cluster.restart_all(&down).await?;
        if let Some(node) = emptied {
            self.test_run.cluster.rejoin(node).await?;
        }
        if let Some(node) = node_with(FaultKind::Draining) {
            self.administer("undrain", node).await?;
        }
        if let Some(node) = node_with(FaultKind::WrongSealingKey) {
            self.change_sealing_key(node, mail::OTHER_SEALING_KEY, mail::SEALING_KEY).await?;
        }
        if node_with(FaultKind::DeadDomains).is_some() {
            self.delete_dead_domains().await?;
        }
        // Mail that no node could deliver rightly waits for its retry. After a violation, waiting
        // for that would only prolong the run.
        let must_retry =
            self.services.is_some() && (may_have_failed || !self.violations.is_empty());
        if must_retry {
            self.retry_now().await?;
        }
        // A node with a full disk catches up only once the backlog is gone.
        self.deliver_backlog().await?;
        self.wait_recovered().await?;
        if must_retry {
            // Attempts that began during the faults may have failed since, or be about to. A
            // provider's refusal is recorded late if a witness has another fault.
            let is_late = |kind: FaultKind| {
                kind.can_hang_after_dot() || (kind == FaultKind::ProviderDown && faults.len() > 1)
            };
            if faults.iter().any(|(kind, _)| is_late(*kind)) {
                sleep(SHORT_TIMEOUT).await;
            }
            self.retry_now().await?;
        }
        self.test_run.end_faults();
        self.end_bulk().await?;
        self.faults.clear();
        self.begin_period();
        self.since = self.test_run.now();
        Ok(())
    }

    async fn retry_now(&self) -> Result<()> {
        let command = ["schedule", "*/*", "--retry-recipients"];
        let schedule = async || self.test_run.cluster.mtactl_any(&command).await.ok();
        eventually("the queues to be scheduled", schedule).await.map(drop)
    }

    /// Undoes what a fault has done to the machine, the network or the receivers.
    fn lift(&mut self, kind: FaultKind, node: u8) -> Result<()> {
        use FaultKind::*;
        let cluster = &mut self.test_run.cluster;
        match kind {
            Deferrals => self.defer(0.0),
            Distance(_) | Jitter => cluster.set_conditions(LinkConditions::default())?,
            Clock(_) => cluster.control(node)?.shift_wall(0)?,
            HungDisk(..) => cluster.control(node)?.release()?,
            SlowDisk => cluster.control(node)?.slow(Duration::ZERO)?,
            FilledDisk => cluster.disk(node)?.free()?,
            NearlyFullDisk => cluster.disk(node)?.resize(DISK_MIB)?,
            Isolated | Bridged | Muted | Deaf | CannotCall | CannotBeCalled | Uplink(_)
            | NoFamily(_) | FilterDown | ProviderDown => cluster.topology.network()?.heal()?,
            Resolver(_) | FilterHangs => self.services.into_iter().for_each(Services::restore),
            Middlebox(..) => self.remove_middlebox()?,
            Paused => cluster.resume(node)?,
            Throttling | Backlog | SmallerDisk | Draining | Shutdown | SyncError | Outage
            | SlowNode | Crash | CrashAtStart | PowerLoss | DamagedStore | LostSpool
            | WrongSealingKey | DeadDomains => {}
        }
        Ok(())
    }

    /// Waits until the cluster is healthy and reports that it can lose any node.
    async fn wait_recovered(&self) -> Result<()> {
        let cluster = &self.test_run.cluster;
        cluster.wait_healthy().await?;
        let is_safe = async || (cluster.status().await.ok()?.can_lose_any > 0).then_some(());
        eventually("a cluster that can lose any node", is_safe).await
    }

    /// Makes the first receiver defer this share of the recipients.
    fn defer(&self, defer_recipients: f64) {
        let usual = mail::targets(Limits::DEFAULT).swap_remove(FIRST_RECEIVER).policy;
        self.test_run.receivers[FIRST_RECEIVER]
            .set_policy(ReceiverPolicy { defer_recipients, ..usual });
    }

    /// Runs a `cluster` command about a node as soon as the cluster accepts it.
    async fn administer(&self, command: &str, node: u8) -> Result<()> {
        let (cluster, id) = (&self.test_run.cluster, self.id(node));
        let accepted = async || cluster.mtactl_any(&["cluster", command, &id]).await.ok();
        eventually(&format!("cluster {command} {id}"), accepted).await.map(drop)
    }

    fn cut(&mut self, kind: FaultKind, node: u8) -> Result<()> {
        let all = self.test_run.cluster.all();
        let others: Vec<u8> = all.iter().copied().filter(|other| *other != node).collect();
        let peer = bridged_from(node, &all).context("there is no other node")?;
        let [own_port, peer_port] =
            [node, peer].map(|n| self.test_run.cluster.member(n).peer.port());
        let network = self.test_run.cluster.topology.network()?;
        match kind {
            FaultKind::Isolated => network.partition(&[node], &others),
            FaultKind::Bridged => network.partition(&[node], &[peer]),
            FaultKind::CannotCall => network.cut_port(node, peer, peer_port),
            FaultKind::CannotBeCalled => network.cut_port(peer, node, own_port),
            FaultKind::Deaf => others.iter().try_for_each(|other| network.cut(*other, node)),
            _ => others.iter().try_for_each(|other| network.cut(node, *other)),
        }
    }

    async fn crash_at_start(&mut self, node: u8) -> Result<()> {
        self.test_run.kill(node).await?;
        sleep(Duration::from_millis(self.rng.random_range(0..3_000))).await;
        self.test_run.cluster.restart(node).await?;
        sleep(Duration::from_millis(self.rng.random_range(0..1_000))).await;
        self.test_run.kill(node).await.map(drop)
    }

    async fn lose_spool(&mut self, node: u8) -> Result<()> {
        self.test_run.kill(node).await?;
        let cluster = &mut self.test_run.cluster;
        cluster.wipe_spool(node)?;
        let Err(error) = cluster.restart(node).await else {
            bail!("node {node} runs although it has lost its spool")
        };
        let exit = error.downcast_ref::<EarlyExit>();
        if exit.is_some_and(|exit| exit.stderr.contains("--join")) { Ok(()) } else { Err(error) }
    }

    /// Kills the selected node, unless it has exited, and starts it while the faults last.
    pub(super) async fn reboot(&mut self) -> Result<()> {
        let node = self.chosen()?;
        if self.test_run.cluster.all_running().contains(&node) {
            self.test_run.kill(node).await?;
        }
        if self.faults.contains(&(FaultKind::FilledDisk, node)) {
            self.test_run.cluster.disk(node)?.fill()?;
        }
        // A node trusts this record of its time only until the machine reboots.
        let clock = self.test_run.cluster.member(node).directory.join("spool/clock");
        if clock.exists() {
            std::fs::remove_file(clock)?;
        }
        self.test_run.cluster.restart(node).await?;
        self.since = self.test_run.now();
        Ok(())
    }
}
