//! The chaos engine: executes a scenario's steps under load, then checks the invariants on the
//! recorded history.

mod disks;
mod idle;

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use self::idle::idle;
use super::objects::ObjectWriter;
use super::report::{IdleUsage, Outcome};
use super::{LOAD_AFTER_LAST_STEP, Needs, NodeSelector, Scenario, Step};
use crate::history::{At, Limit, Rule, Sent, SubmitResult};
use crate::invariants::{CheckResult, Invariant, Tolerance, Violation, check_invariants};
use crate::load::{Load, Pace, Source};
use crate::network::Network;
use crate::proxy::LinkConditions;
use crate::receiver::ReceiverPolicy;
use crate::shim::{self, Control, Shim};
use crate::test_run::{RunSpec, Target, TestRun};
use crate::topology::Topology;

/// The maximum number of messages in one scenario.
const MESSAGES: u32 = 20_000;
/// The smallest cluster that survives the loss of one node.
const NODES: u8 = 3;
/// The cluster-wide connection limit for `limited.example`.
const CONNECTIONS: u32 = 5;
/// The cluster-wide limit of recipients per minute for `rate.example`.
const PER_MINUTE: u32 = 900;
/// A scenario fails if it takes longer than this.
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for all accepted mail to reach a final result.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(180);
const DISK_MIB: u32 = 192;

/// The options of a chaos run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed for delays, message sizes and recipients.
    pub seed: u64,
    /// Messages per second.
    pub rate: f64,
    /// How long the idle cluster is measured before the load starts.
    pub idle: Duration,
}

impl Options {
    /// The options that `make chaos` uses.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed, rate: 20.0, idle: Duration::from_secs(5) }
    }
}

/// Runs a scenario and returns its outcome.
///
/// # Errors
///
/// Returns the reason if the scenario cannot run on this machine.
pub async fn run(scenario: &Scenario, options: Options) -> Result<Outcome, String> {
    let started = Instant::now();
    let setting = setting(scenario).map_err(|error| format!("{error:#}"))?;
    let mut outcome = Outcome::new(scenario.name);
    let tried = timeout(SCENARIO_TIMEOUT, attempt(scenario, setting, options, &mut outcome)).await;
    outcome.check = match tried {
        Ok(Ok(judgement)) => Ok(judgement),
        Ok(Err(error)) => Err(format!("{error:#}")),
        Err(_) => Err(format!("timed out after {SCENARIO_TIMEOUT:?}")),
    };
    outcome.took = started.elapsed();
    Ok(outcome)
}

fn setting(scenario: &Scenario) -> Result<RunSpec> {
    let root = || rustix::process::geteuid().is_root();
    let directory = super::directory(scenario.name)?;
    let place = if scenario.needs == Needs::Namespaces {
        Network::available().map_err(anyhow::Error::msg)?;
        Topology::namespaces()?
    } else {
        Topology::loopback()
    };
    let mut setting = RunSpec::new(NODES, place, directory.clone(), targets());
    setting.sign_mail()?;
    match scenario.needs {
        Needs::Nothing | Needs::Namespaces => {}
        Needs::Shim => setting.shim = Some(Shim::build(&directory)?),
        Needs::SmallDisks => {
            ensure!(root(), "small disks need root");
            setting.disk_mib = Some(DISK_MIB);
        }
        Needs::Proxies => setting.proxies = true,
    }
    Ok(setting)
}

fn targets() -> Vec<Target> {
    let manner = |low, high| ReceiverPolicy {
        delay: Duration::from_millis(low)..=Duration::from_millis(high),
        ..ReceiverPolicy::default()
    };
    let target = |domain: &str, directives: String, encrypted, manner| Target {
        domain: domain.to_owned(),
        directives,
        encrypted,
        policy: manner,
    };
    let flaky = ReceiverPolicy { defer_recipients: 0.05, defer_messages: 0.05, ..manner(5, 20) };
    vec![
        // This receiver is slow, so that every node always has a message that is waiting for the
        // reply to its final dot.
        target("slow.example", String::new(), false, manner(300, 600)),
        target("limited.example", format!(" max-smtp-out {CONNECTIONS}"), false, manner(150, 350)),
        target("tls.example", String::new(), true, flaky),
        target("rate.example", format!(" max-msg-rate {PER_MINUTE}/m"), false, manner(5, 20)),
    ]
}

fn limits() -> Vec<Limit> {
    let limit = |receiver, rule| Limit { receiver, source: None, rule };
    let minute = Duration::from_secs(60);
    vec![limit(1, Rule::Connections(CONNECTIONS)), limit(3, Rule::Recipients(PER_MINUTE, minute))]
}

fn load(trial: &TestRun, options: Options) -> Load {
    let mut load = trial.load(MESSAGES);
    load.pace = Pace::Open(options.rate);
    load.connections = 12;
    load.per_connection = 10;
    load.recipients = 1..=3;
    load.sizes = vec![300, 2_000, 2_000, 20_000, 200_000];
    load.campaign = true;
    load.bounces = 0.03;
    load.retries = 30;
    load.seed = options.seed;
    load
}

async fn attempt(
    scenario: &Scenario,
    setting: RunSpec,
    options: Options,
    outcome: &mut Outcome,
) -> Result<CheckResult> {
    let directory = setting.directory.clone();
    let mut trial = TestRun::start(setting).await?;
    trial.limits = limits();
    let tried = attempt_on(&mut trial, scenario, options, outcome).await;
    if tried.as_ref().is_ok_and(|judgement| judgement.violations.is_empty()) {
        drop(trial);
        // A successful run needs no inspection, so reclaim its disk space.
        let _ = std::fs::remove_dir_all(&directory);
        return tried;
    }
    std::fs::write(directory.join("logs"), trial.cluster.logs())?;
    tried.with_context(|| format!("see {}", directory.display()))
}

async fn attempt_on(
    trial: &mut TestRun,
    scenario: &Scenario,
    options: Options,
    outcome: &mut Outcome,
) -> Result<CheckResult> {
    outcome.idle = idle(trial, options.idle).await?;
    let source = trial.send(load(trial, options));
    let writer = ObjectWriter::start(&trial.cluster);
    let rng = StdRng::seed_from_u64(options.seed);
    let (last, found) = (Vec::new(), Vec::new());
    let mut engine = Engine {
        trial,
        source: &source,
        outcome,
        rng,
        selected: last,
        violations: found,
        since: At::ZERO,
        pushes: 0,
    };
    for _ in 0..scenario.times {
        for step in scenario.steps {
            engine.step(*step).await.with_context(|| format!("{step:?}"))?;
        }
    }
    let found = engine.violations;
    sleep(LOAD_AFTER_LAST_STEP).await;
    let (sent, changes) = tokio::join!(source.stop(), writer.stop());
    trial.wait_for_rows(&sent, DELIVERY_TIMEOUT).await;
    let mut judgement = check_invariants(&trial.history(sent).await?, Tolerance::default());
    judgement.violations.extend(found);
    judgement.violations.extend(changes?.check(&trial.cluster).await?);
    Ok(judgement)
}

struct Engine<'a> {
    trial: &'a mut TestRun,
    source: &'a Source,
    outcome: &'a mut Outcome,
    rng: StdRng,
    /// The nodes selected by the most recent step that selected any.
    selected: Vec<u8>,
    /// When the current fault began.
    since: At,
    /// Violations that the steps themselves detected.
    violations: Vec<Violation>,
    pushes: u32,
}

impl Engine<'_> {
    async fn step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Wait(ms) => {
                let factor = self.rng.random_range(0.7..1.3);
                sleep(Duration::from_millis(ms).mul_f64(factor)).await;
                Ok(())
            }
            Step::Healthy => self.trial.cluster.wait_healthy().await,
            Step::Gather(who) => self.gather(who).await,
            Step::Kill(_) | Step::KillAll | Step::PowerCut | Step::FailSync(_) => {
                self.kill(step).await
            }
            Step::Restart => self.restart().await,
            Step::Terminate(who) => self.terminate(who).await,
            Step::Pause(who) => self.pause(who).await,
            Step::Resume => self.resume(),
            Step::Isolate(who) | Step::Bridge(who) | Step::Mute(who) => self.cut(step, who).await,
            Step::Heal => self.heal(),
            Step::Delay(delay, jitter) => {
                let (delay, jitter) = (Duration::from_millis(delay), Duration::from_millis(jitter));
                self.trial.cluster.set_conditions(LinkConditions {
                    delay,
                    jitter,
                    ..LinkConditions::default()
                })
            }
            Step::Drain(who) => self.drain(who).await,
            Step::Undrain => {
                let id = self.id(self.chosen()?);
                self.trial.cluster.mtactl_any(&["cluster", "undrain", &id]).await.map(drop)
            }
            Step::Replace(who) => self.replace(who).await,
            Step::Join => {
                let running = self.trial.cluster.all_running().into_iter();
                // Join through a node that is not affected by the current fault.
                let contact = running.filter(|node| !self.selected.contains(node)).min();
                self.trial.cluster.join_at(contact.context("no node is running")?).await.map(drop)
            }
            Step::Remove(who) => self.remove(who).await,
            Step::Push => self.push().await,
            Step::Fill(_) | Step::Free => self.fill(step).await,
            Step::SlowDisk(who, ms) => self.slow(who, ms).await,
            Step::Clock(who, ms) => {
                let node = self.choose_again(who).await?;
                Control::of(&self.trial.cluster.member(node).directory)?.shift_wall(ms)
            }
        }
    }

    fn id(&self, node: u8) -> String {
        self.trial.cluster.member(node).id.clone()
    }

    fn chosen(&self) -> Result<u8> {
        self.selected.first().copied().context("no earlier step has selected a node")
    }

    async fn choose(&mut self, who: NodeSelector) -> Result<u8> {
        let cluster = &self.trial.cluster;
        let node = match who {
            NodeSelector::Collector => cluster.wait_leader("accounting").await?,
            NodeSelector::Meta => cluster.wait_leader("meta").await?,
            // Shares of limits are granted by partition leaders. The leader of `p0` grants as many
            // as any other, so it is a suitable choice.
            NodeSelector::Granting => cluster.wait_leader("p0").await?,
            NodeSelector::Leader | NodeSelector::Follower => {
                let status = cluster.status().await?;
                let leads = |node: &u8| {
                    let led = status.led_by(&cluster.member(*node).id);
                    led.iter().filter(|group| group.starts_with('p')).count()
                };
                let running = cluster.all_running().into_iter();
                let found = match who {
                    NodeSelector::Follower => running.min_by_key(leads),
                    _ => running.max_by_key(leads),
                };
                found.context("no node is running")?
            }
        };
        self.selected = vec![node];
        Ok(node)
    }

    /// The node that an earlier step selected, or else a newly selected one.
    async fn choose_again(&mut self, who: NodeSelector) -> Result<u8> {
        match self.selected.first() {
            Some(node) => Ok(*node),
            None => self.choose(who).await,
        }
    }

    async fn gather(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        let id = self.id(node);
        let cluster = &self.trial.cluster;
        for group in cluster.status().await?.groups {
            if group.name.starts_with('p') && group.leader.as_ref() != Some(&id) {
                cluster.transfer(&group.name, node).await?;
            }
        }
        Ok(())
    }

    async fn kill(&mut self, step: Step) -> Result<()> {
        let (node, killed) = match step {
            Step::Kill(who) => {
                let node = self.choose(who).await?;
                (node, self.trial.kill(node).await?)
            }
            Step::FailSync(who) => {
                let node = self.choose(who).await?;
                (node, self.fail_sync(node).await?)
            }
            Step::PowerCut => return self.power_cut().await,
            _ => return self.kill_all().await,
        };
        let leads =
            matches!(step, Step::Kill(NodeSelector::Leader) | Step::FailSync(NodeSelector::Leader));
        if leads {
            let takeover = self.trial.takeover(&self.source.sent(), node, killed).await?;
            self.outcome.takeovers.extend(takeover);
        }
        Ok(())
    }

    async fn fail_sync(&mut self, node: u8) -> Result<At> {
        let from = self.trial.now();
        let control = Control::of(&self.trial.cluster.member(node).directory)?;
        // Fail every fsync until the node exits. A single failure might hit an accounting file,
        // which is not fatal.
        control.fail(u64::MAX)?;
        let status = self.trial.cluster.wait_ended(node).await?;
        control.fail(0)?;
        self.trial.record_fault("sync error", Some(node), from);
        ensure!(!status.success(), "the node exited with status 0 although its fsync failed");
        Ok(from)
    }

    async fn kill_all(&mut self) -> Result<()> {
        let from = self.trial.now();
        self.selected = self.trial.cluster.all_running();
        for node in self.selected.clone() {
            self.trial.cluster.kill(node).await?;
        }
        self.trial.record_fault("kill -9 of all", None, from);
        Ok(())
    }

    async fn power_cut(&mut self) -> Result<()> {
        self.kill_all().await?;
        for node in &self.selected {
            shim::cut_power(&self.trial.cluster.member(*node).directory)?;
        }
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        for node in self.trial.cluster.all_down() {
            self.trial.cluster.restart(node).await?;
        }
        Ok(())
    }

    async fn terminate(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        self.trial.cluster.terminate(node).await
    }

    async fn pause(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        self.trial.begin_fault("SIGSTOP", Some(node), true);
        self.trial.cluster.pause(node).map(drop)
    }

    fn resume(&mut self) -> Result<()> {
        self.trial.cluster.resume(self.chosen()?)?;
        self.trial.end_faults();
        Ok(())
    }

    async fn cut(&mut self, step: Step, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        let others: Vec<u8> =
            self.trial.cluster.all().into_iter().filter(|other| *other != node).collect();
        let next = *others.first().context("there is no other node")?;
        let network = self.trial.cluster.topology.network()?;
        match step {
            Step::Isolate(_) => network.partition(&[node], &others)?,
            Step::Bridge(_) => network.partition(&[node], &[next])?,
            _ => others.iter().try_for_each(|other| network.cut(node, *other))?,
        }
        self.since = self.trial.now();
        // The cut can change the leader of any Raft group, so delivery results may be lost on any
        // node. The fault is therefore not tied to one node.
        self.trial.begin_fault("cut", None, false);
        self.selected = if matches!(step, Step::Isolate(_)) { vec![node] } else { Vec::new() };
        Ok(())
    }

    fn heal(&mut self) -> Result<()> {
        if let Ok(node) = self.chosen() {
            self.trial.record_minority(node, self.since);
        }
        self.trial.end_faults();
        self.trial.cluster.topology.network()?.heal()
    }

    /// Drains a node and waits until it leads no group.
    async fn drain(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        let (id, from) = (self.id(node), self.trial.now());
        self.trial.cluster.mtactl_any(&["cluster", "drain", &id]).await?;
        let leads_nothing = async {
            while !self.trial.cluster.status().await?.led_by(&id).is_empty() {
                sleep(Duration::from_millis(50)).await;
            }
            anyhow::Ok(())
        };
        timeout(DELIVERY_TIMEOUT, leads_nothing)
            .await
            .context("the drained node still leads a group")??;
        self.outcome.drains.push(self.trial.now() - from);
        self.violations.extend(check_drain_replies(&self.source.sent(), node, from));
        Ok(())
    }

    async fn replace(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        self.trial.kill(node).await?;
        self.trial.cluster.wipe(node)?;
        self.trial.cluster.replace(node).await.map(drop)
    }

    async fn remove(&mut self, who: NodeSelector) -> Result<()> {
        self.drain(who).await?;
        let node = self.chosen()?;
        let id = self.id(node);
        self.trial.cluster.mtactl_any(&["cluster", "remove", &id]).await?;
        // The removed node is never notified of its removal, so query another node.
        let running = self.trial.cluster.all_running().into_iter();
        let other =
            running.filter(|other| *other != node).min().context("no other node is running")?;
        let gone = async {
            loop {
                let status = self.trial.cluster.status_of(other).await?;
                if status.members.iter().all(|member| member.id != id) {
                    return anyhow::Ok(());
                }
                sleep(Duration::from_millis(200)).await;
            }
        };
        timeout(DELIVERY_TIMEOUT, gone).await.context("the removed node is still a member")??;
        self.trial.cluster.retire(node).await
    }

    async fn push(&mut self) -> Result<()> {
        self.pushes += 1;
        let number = self.pushes;
        let shared = self.trial.cluster.shared();
        let text = format!("{shared}<domain push{number}.example>\n max-smtp-out 7\n</domain>\n");
        let node = self.trial.cluster.all().first().copied().context("the cluster has no nodes")?;
        // Write next to the node's directory, because the node's own disk may be full.
        let path = self.trial.cluster.member(node).directory.with_file_name("pushed");
        std::fs::write(&path, text)?;
        let path = path.display().to_string();
        // Unreachable nodes receive the configuration later.
        self.trial
            .cluster
            .mtactl_any(&["config", "push", "--skip-unreachable", &path])
            .await
            .map(drop)
    }
}

/// Reports a violation if a draining node replied with anything other than `250` or `421`.
fn check_drain_replies(sent: &[Sent], node: u8, from: At) -> Option<Violation> {
    let refused = |sent: &&Sent| {
        sent.attempts.iter().any(|attempt| {
            let other = match attempt.result {
                SubmitResult::Refused(code) | SubmitResult::Deferred(code) => code != 421,
                SubmitResult::Accepted | SubmitResult::Unknown | SubmitResult::Unsent => false,
            };
            other && attempt.node == node && attempt.ended >= from
        })
    };
    let recipients: Vec<_> = sent.iter().filter(refused).flat_map(Sent::recipients).collect();
    Violation::about(Invariant::Drain, "rejected by the draining node", &recipients)
}
