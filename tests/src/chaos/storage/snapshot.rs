//! Interrupted snapshots: a node is stopped or killed while a snapshot is sent or installed.
//!
//! The receiver misses mail while it is down, and the other nodes purge their logs. A proxy stalls
//! the snapshot at a known byte, and slow fsyncs prolong its installation, so that the signal
//! arrives in the intended phase.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::time::{Instant, sleep, timeout};

use super::files;
use super::setup::{CellFixture, QUEUED_DOMAIN};
use crate::client::Client;
use crate::cluster::Cluster;
use crate::history::{Attempt, Recipient, Sent, SubmitResult};
use crate::invariants::CheckResult;
use crate::node::eventually;
use crate::proxy::LinkConditions;
use crate::shim::Control;
use crate::test_message::{self, Form, Kind};

/// The number of messages in the snapshot. A purge keeps the last 16 Raft log entries, so there
/// must be many more than that for a snapshot to be needed.
const MESSAGES: u32 = 420;
/// The size of the random messages. They determine the size of the snapshot, because the campaign
/// mail shares its text.
const MESSAGE_BYTES: usize = 200_000;
/// By how much the proxy's byte limit rises at a time until a snapshot begins, and how long each
/// step waits for the receiver to log its arrival.
const STEP_BYTES: u64 = 1 << 20;
const STEP_WAIT: Duration = Duration::from_secs(1);
/// The messages that exist only in the former leader's log.
const UNCOMMITTED: std::ops::Range<u32> = MESSAGES..MESSAGES + 5;
const UNCOMMITTED_BYTES: usize = 600_000;
/// The duration of each fsync while the snapshot is installed.
const SLOW_SYNC: Duration = Duration::from_millis(400);
const LOG_TIMEOUT: Duration = Duration::from_secs(60);
/// Makes a node treat its disk as full, so that it purges as much of its log as it can.
const DISK_FULL: &str = "spool-min-free-space 4000000000\n";

/// Flushes at least this many seconds apart belong to different purges.
const ROUNDS_APART_S: u32 = 8;
const DAY_S: u32 = 24 * 3600;

const ARRIVES: &str = "p0: a snapshot arrives";
const RECEIVED: &str = "p0: a snapshot is received; installing it";
const INSTALLED: &str = "p0: a snapshot is installed";

/// The node that gets the signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The leader that sends the snapshot.
    Sender,
    /// The follower that receives it.
    Receiver,
    /// A receiver that previously led the group and has uncommitted entries.
    FormerLeader,
}

/// The progress of the snapshot when the signal is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The snapshot's header has arrived, but little or none of its data.
    Start,
    /// Half of the data has arrived.
    Transfer,
    /// All data has arrived, and the receiver is installing it.
    Install,
    /// The receiver has just installed the snapshot.
    Done,
}

/// The signal that ends the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// A graceful stop with SIGTERM.
    Stop,
    /// A crash, with SIGKILL.
    Kill,
}

/// Which node is interrupted, in which phase, and by which signal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Interruption(pub Role, pub Phase, pub Signal);

impl Interruption {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let phases = [Phase::Start, Phase::Transfer, Phase::Install, Phase::Done];
        let roles = [Role::Sender, Role::Receiver, Role::FormerLeader].into_iter();
        let moments = roles.flat_map(move |role| phases.map(|phase| (role, phase)));
        moments.flat_map(|(role, phase)| [Signal::Stop, Signal::Kill].map(|s| Self(role, phase, s)))
    }

    /// The role, phase and signal, each as a name component and as a description.
    const fn words(self) -> [(&'static str, &'static str); 3] {
        let role = match self.0 {
            Role::Sender => ("sender", "the sender"),
            Role::Receiver => ("receiver", "the receiver"),
            Role::FormerLeader => ("former-leader", "a receiver with uncommitted entries"),
        };
        let phase = match self.1 {
            Phase::Start => ("start", "at the start of a snapshot"),
            Phase::Transfer => ("transfer", "halfway through a snapshot"),
            Phase::Install => ("install", "while a snapshot is installed"),
            Phase::Done => ("done", "right after a snapshot is installed"),
        };
        let signal = match self.2 {
            Signal::Stop => ("stop", "SIGTERM"),
            Signal::Kill => ("kill", "kill -9"),
        };
        [role, phase, signal]
    }

    pub(super) fn name(self) -> String {
        self.words().map(|(name, _)| name).join("-")
    }

    pub(super) fn about(self) -> String {
        let [role, phase, signal] = self.words().map(|(_, words)| words);
        format!("{signal} of {role} {phase}")
    }
}

pub(super) async fn run(
    stage: &mut CellFixture,
    interruption: Interruption,
) -> Result<CheckResult> {
    let Interruption(role, phase, signal) = interruption;
    let receiver = leave_behind(stage, role).await?;
    let others = [(receiver + 1) % 3, (receiver + 2) % 3];
    stage.fill(MESSAGES, MESSAGE_BYTES, 2).await?;
    purge_logs(&mut stage.test_run.cluster, others).await?;

    let cluster = &mut stage.test_run.cluster;
    let transfer = Transfer::begin(cluster, receiver, phase).await?;
    let node = if role == Role::Sender { transfer.sender(cluster).await? } else { receiver };
    transfer.advance(cluster, phase).await?;
    let installed_before = transfer.has_logged(cluster, INSTALLED);
    match signal {
        Signal::Stop => cluster.signal_stop(node)?,
        Signal::Kill => drop(cluster.kill(node).await?),
    }
    ensure!(installed_before == (phase == Phase::Done), "the signal missed the phase {phase:?}");
    Control::of(&cluster.member(receiver).directory)?.slow(Duration::ZERO)?;
    if signal == Signal::Stop {
        let status = cluster.wait_ended(node).await?;
        ensure!(status.success(), "after SIGTERM the node exited with {status}");
    }
    cluster.set_conditions(LinkConditions::default())?;

    let started = Instant::now();
    cluster.restart(node).await?;
    stage.wait_redundant(started).await?;
    for node in 0..3 {
        let reports = stage.test_run.cluster.damage_reports(node);
        ensure!(reports.is_empty(), "the interruption damaged node {node}: {reports:?}");
    }
    stage.deliver_from(receiver).await
}

/// Kills the node that will need the snapshot, and returns its number.
async fn leave_behind(stage: &mut CellFixture, role: Role) -> Result<u8> {
    let cluster = &mut stage.test_run.cluster;
    let leader = cluster.wait_leader("p0").await?;
    let followers = [(leader + 1) % 3, (leader + 2) % 3];
    if role != Role::FormerLeader {
        cluster.kill(followers[0]).await?;
        return Ok(followers[0]);
    }
    let mut clients = Vec::new();
    for id in UNCOMMITTED {
        clients.push(send_all_but_the_dot(cluster, leader, id).await?);
    }
    // The nodes balance their leaderships about now, and only the leader appends what it accepts.
    if cluster.wait_leader("p0").await? != leader {
        cluster.transfer("p0", leader).await?;
    }
    // The leader appends only while it has a lease, so its heartbeats must pass until it has read
    // the messages. The followers' proxies therefore stall within the first entry, and the kills
    // then discard it. The leader's own proxy keeps a successor from truncating its log.
    let stalled_after_bytes = Some(UNCOMMITTED_BYTES as u64 / 2);
    cluster.set_conditions(LinkConditions { stalled_after_bytes, ..LinkConditions::default() })?;
    cluster.proxy(leader)?.set(LinkConditions { stalled: true, ..LinkConditions::default() });
    // No two of these messages fit into one Raft entry.
    for client in &mut clients {
        client.send(".").await?;
    }
    // Wait for at least two uncommitted messages in the leader's log. One would not be enough,
    // because the next leader's first entry, which takes its place, has no body.
    let directory = &cluster.member(leader).directory;
    eventually("uncommitted entries in the leader's log", async || {
        (files::logged_messages(directory).ok()?.len() >= 2).then_some(())
    })
    .await?;
    for node in [leader, followers[0], followers[1]] {
        cluster.kill(node).await?;
    }
    cluster.set_conditions(LinkConditions::default())?;
    cluster.restart_all(&followers).await?;
    let attempt = Attempt {
        node: leader,
        dot: None,
        ended: stage.test_run.now(),
        result: SubmitResult::Unknown,
    };
    let in_doubt = |id| Sent { id, recipients: 1, refused: Vec::new(), attempts: vec![attempt] };
    stage.sent.extend(UNCOMMITTED.map(in_doubt));
    Ok(leader)
}

async fn send_all_but_the_dot(cluster: &Cluster, node: u8, id: u32) -> Result<Client> {
    let mut client = Client::connect(cluster.member(node).smtp).await?;
    client.ehlo().await?;
    let to = test_message::address(Recipient { id, n: 0 }, Kind::Mail, QUEUED_DOMAIN);
    for (command, code) in [("MAIL FROM:<>", 250), (&format!("RCPT TO:<{to}>"), 250), ("DATA", 354)]
    {
        client.send(command).await?;
        client.expect(code).await?;
    }
    client.raw(test_message::random_text(id, UNCOMMITTED_BYTES).as_bytes()).await?;
    Ok(client)
}

/// Makes two nodes purge their logs, as they would after 2 GiB of mail.
async fn purge_logs(cluster: &mut Cluster, nodes: [u8; 2]) -> Result<()> {
    restart_with(cluster, nodes, |config| format!("{config}{DISK_FULL}")).await?;
    cluster.wait_leader("p0").await?;
    // Wait until each node has purged its log. A node with a full disk requests a purge about every
    // 10 s and then flushes its buffers; that flush, in RocksDB's log, is the only visible sign.
    // The first request may have no effect, because it can precede the election and because a
    // leader postpones a purge while it sends entries. So wait for the second round.
    for node in nodes {
        let path = cluster.member(node).directory.join("spool/store/LOG");
        let has_two_rounds = async || {
            let log = std::fs::read_to_string(&path).ok()?;
            let lines = log.lines().filter(|line| line.contains("Manual flush start"));
            let times: Vec<u32> = lines.filter_map(second_of_day).collect();
            ((times.last()? + DAY_S - times.first()?) % DAY_S >= ROUNDS_APART_S).then_some(())
        };
        eventually("two purges of the log", has_two_rounds).await?;
    }
    restart_with(cluster, nodes, |config| config.replace(DISK_FULL, "")).await?;
    cluster.wait_leader("p0").await.map(drop)
}

/// The time of a line of RocksDB's log, which begins like `2026/01/31-23:59:59.123456`.
fn second_of_day(line: &str) -> Option<u32> {
    let mut parts = line.get(11..19)?.split(':');
    parts.try_fold(0, |seconds, part| Some(seconds * 60 + part.parse::<u32>().ok()?))
}

async fn restart_with(
    cluster: &mut Cluster,
    nodes: [u8; 2],
    edit: fn(&str) -> String,
) -> Result<()> {
    for node in nodes {
        cluster.kill(node).await?;
        let path = cluster.member(node).directory.join("config");
        std::fs::write(&path, edit(&std::fs::read_to_string(&path)?))?;
    }
    cluster.restart_all(&nodes).await
}

/// A snapshot of `p0` that is being sent to a node.
struct Transfer {
    receiver: u8,
    /// The length of each node's log before the receiver started.
    log_starts: [usize; 3],
}

impl Transfer {
    /// Starts the receiver, and waits until its proxy has stalled the snapshot.
    async fn begin(cluster: &mut Cluster, receiver: u8, phase: Phase) -> Result<Self> {
        let random = (0..MESSAGES).filter(|id| Form::of(*id) == Form::Other).count();
        let half = (random * MESSAGE_BYTES / 2) as u64;
        let stall_after = |bytes| LinkConditions {
            stalled_after_bytes: Some(bytes),
            ..LinkConditions::default()
        };
        let mut limit = if phase == Phase::Start { STEP_BYTES } else { half };
        cluster.proxy(receiver)?.set(stall_after(limit));
        let transfer = Self { receiver, log_starts: [0, 1, 2].map(|n| cluster.log(n).len()) };
        cluster.restart(receiver).await?;
        // The leader first probes the receiver's log with entries of unpredictable size, so the
        // snapshot begins at no known offset in the connection.
        let deadline = Instant::now() + LOG_TIMEOUT;
        while limit < half && Instant::now() < deadline {
            sleep(STEP_WAIT).await;
            if transfer.has_logged(cluster, ARRIVES) {
                break;
            }
            if cluster.proxy(receiver)?.has_stalled() {
                limit += STEP_BYTES;
                cluster.proxy(receiver)?.set(stall_after(limit));
            }
        }
        transfer.wait_logged(cluster, ARRIVES).await?;
        let proxy = cluster.proxy(receiver)?;

        eventually("the snapshot to stall", async || proxy.has_stalled().then_some(())).await?;
        Ok(transfer)
    }

    /// The leader of `p0`, which must have logged that it sends the snapshot.
    async fn sender(&self, cluster: &Cluster) -> Result<u8> {
        let leader = cluster.wait_leader("p0").await?;
        let line = format!("p0: sending a snapshot to {}", cluster.member(self.receiver).id);
        ensure!(self.log(cluster, leader).contains(&line), "the leader has not logged `{line}`");
        Ok(leader)
    }

    /// Lets a stalled snapshot continue until it reaches `phase`.
    async fn advance(&self, cluster: &Cluster, phase: Phase) -> Result<()> {
        let line = match phase {
            Phase::Start | Phase::Transfer => return Ok(()),
            Phase::Install => {
                Control::of(&cluster.member(self.receiver).directory)?.slow(SLOW_SYNC)?;
                RECEIVED
            }
            Phase::Done => INSTALLED,
        };
        cluster.set_conditions(LinkConditions::default())?;
        self.wait_logged(cluster, line).await
    }

    fn log(&self, cluster: &Cluster, node: u8) -> String {
        cluster.log(node).get(self.log_starts[usize::from(node)]..).unwrap_or_default().to_owned()
    }

    fn has_logged(&self, cluster: &Cluster, line: &str) -> bool {
        self.log(cluster, self.receiver).contains(line)
    }

    async fn wait_logged(&self, cluster: &Cluster, line: &str) -> Result<()> {
        let logged = async {
            while !self.has_logged(cluster, line) {
                sleep(Duration::from_millis(2)).await;
            }
        };
        timeout(LOG_TIMEOUT, logged)
            .await
            .with_context(|| format!("timed out waiting for `{line}`"))
    }
}
