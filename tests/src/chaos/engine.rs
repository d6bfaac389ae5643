//! The chaos engine: executes a scenario's steps under load, then checks the invariants on the
//! recorded history.

mod addresses;
mod disks;
mod faults;
mod idle;
mod liveness;
mod mail;
pub(super) mod maintenance;
mod services;
pub(super) mod work;

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use convoy_base::clock::Timestamp;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::{Instant, sleep, timeout};

use self::addresses::ListenerClient;
use self::disks::Bulk;
use self::idle::idle;
use self::services::Services;
use super::draw::{describe_round, draw};
use super::fault::FIRST_RECEIVER;
use super::objects::ObjectWriter;
use super::report::{IdleUsage, Outcome};
use super::rule::{self, Demands, LISTENER_TIME, Mail, Period};
use super::{
    Family, FaultKind, Floating, LOAD_AFTER_LAST_STEP, Limits, NODES, Needs, NodeSelector,
    Scenario, Step,
};
use crate::history::{At, Recipient, Sent, SubmitResult};
use crate::invariants::{
    CheckResult, Invariant, Tolerance, Violation, check_invariants, check_results,
};
use crate::load::{Load, Pace, Source};
use crate::network::Network;
use crate::node::eventually;
use crate::proxy::LinkConditions;
use crate::receiver::ReceiverPolicy;
use crate::shim::{self, Shim};
use crate::simulation::control::is_simulated;
use crate::test_message::random_text;
use crate::test_run::{self, RunSpec, TestRun};
use crate::throttle::Throttle;
use crate::topology::Topology;

/// A scenario fails if it takes longer than this, beyond the time for which it draws faults.
const SCENARIO_TIMEOUT: Duration = Duration::from_secs(900);
/// How long to wait for all accepted mail to reach a final result.
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(180);
/// The further time for a middlebox, whose timeouts leave a backlog behind a rate limit.
const BACKLOG_TIME: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(400);
const DISK_MIB: u32 = 384;
const PARTITIONS: &str = "queue-partitions";
/// The directive that lets a simulation read the nodes' metrics.
const METRICS_LISTENER: &str = "health-listener 0.0.0.0:0";

/// The options of a chaos run.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The seed for delays, message sizes and recipients.
    pub seed: u64,
    /// Messages per second.
    pub rate: f64,
    /// How long the idle cluster is measured before the load starts, if at all.
    pub idle: Duration,
    /// Another `mtad` than this build's. Its `mtactl` must be in the same directory.
    pub program: Option<&'static Path>,
}

impl Options {
    /// The options that `make chaos` uses.
    #[must_use]
    pub const fn new(seed: u64) -> Self {
        Self { seed, rate: 20.0, idle: Duration::from_secs(5), program: None }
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
    let limit = time_limit(scenario);
    let tried = timeout(limit, Box::pin(attempt(scenario, setting, options, &mut outcome))).await;
    outcome.check = match tried {
        Ok(Ok(judgement)) => Ok(judgement),
        Ok(Err(error)) => Err(format!("{error:#}")),
        Err(_) => Err(format!("timed out after {limit:?}")),
    };
    outcome.took = started.elapsed();
    Ok(outcome)
}

fn time_limit(scenario: &Scenario) -> Duration {
    let backlog = if scenario.has_middlebox() { BACKLOG_TIME } else { Duration::ZERO };
    SCENARIO_TIMEOUT + scenario.draws_for + backlog
}

fn setting(scenario: &Scenario) -> Result<RunSpec> {
    let needs = |one| match scenario.needs {
        Needs::Everything => true,
        Needs::Machines => one != Needs::Proxies,
        only => one == only,
    };
    let directory = super::directory(scenario.name)?;
    let place = if needs(Needs::Namespaces) {
        Network::available().map_err(anyhow::Error::msg)?;
        Topology::namespaces()?
    } else {
        Topology::loopback()
    };
    let targets = mail::targets(scenario.limits);
    let mut setting = RunSpec::new(scenario.nodes, place, directory.clone(), targets);
    setting.sign_mail()?;
    setting.extra_config += mail::EVENT_STREAM;
    if scenario.has_features_of_init || scenario.has_middlebox() {
        setting.extra_config += mail::FEATURES_OF_INIT;
    }
    if let Some(count) = scenario.partitions {
        setting.extra_config += &format!("{PARTITIONS} {count}\n");
    }
    if is_simulated() && scenario.maintenance.is_none() {
        setting.extra_config += &format!("{METRICS_LISTENER}\n");
    }
    setting.shim = needs(Needs::Shim).then(|| Shim::build(&directory)).transpose()?;
    if needs(Needs::SmallDisks) {
        ensure!(rustix::process::geteuid().is_root(), "small disks need root");
        setting.disk_mib = Some(DISK_MIB);
    }
    setting.proxies = needs(Needs::Proxies);
    Ok(setting)
}

async fn attempt(
    scenario: &Scenario,
    mut setting: RunSpec,
    options: Options,
    outcome: &mut Outcome,
) -> Result<CheckResult> {
    let directory = setting.directory.clone();
    setting.program = options.program.map(Path::to_owned);
    let mut services = None;
    if scenario.has_services {
        services = Some(Services::start(&mut setting, scenario).await?);
    } else if scenario.has_tenant {
        let directive = mail::name_server(&setting).await?;
        setting.extra_config += &directive;
    }
    if scenario.has_tenant {
        setting.extra_config += &mail::tenant_directives(&setting)?;
    }
    if let Some(plan) = scenario.maintenance {
        maintenance::prepare(&mut setting, scenario, plan)?;
    }
    let mut test_run = TestRun::start(setting).await?;
    if scenario.nodes > NODES {
        test_run.cluster.mtactl(0, &["cluster", "replicas", &scenario.nodes.to_string()]).await?;
        let status = async || test_run.cluster.status().await.ok().filter(|it| it.can_lose_any > 1);
        eventually("the further replicas", status).await?;
    }
    test_run.limits = mail::limits(scenario);
    let tried = if let Some(plan) = scenario.maintenance {
        Box::pin(maintenance::attempt_on(
            &mut test_run,
            scenario,
            plan,
            options,
            &directory,
            outcome,
        ))
        .await
    } else {
        Box::pin(attempt_on(
            &mut test_run,
            services.as_ref(),
            scenario,
            options,
            &directory,
            outcome,
        ))
        .await
    };
    if tried.as_ref().is_ok_and(|judgement| judgement.violations.is_empty()) {
        drop(test_run);
        // A successful run needs no inspection, so reclaim its disk space.
        let _ = std::fs::remove_dir_all(&directory);
        return tried;
    }
    // A node's own disk disappears with the run.
    for node in test_run.cluster.all() {
        std::fs::write(directory.join(format!("node{node}.log")), test_run.cluster.log(node))?;
        let path = test_run.cluster.member(node).directory.display().to_string();
        let (_, sizes) = crate::programs::try_run("du", &["-ak", &path]).await?;
        std::fs::write(directory.join(format!("node{node}.files")), sizes)?;
    }
    tried.with_context(|| format!("see {}", directory.display()))
}

async fn attempt_on(
    test_run: &mut TestRun,
    services: Option<&Services>,
    scenario: &Scenario,
    options: Options,
    directory: &Path,
    outcome: &mut Outcome,
) -> Result<CheckResult> {
    // One measurement is enough, so only the scenario without faults makes it.
    let is_calm = scenario.steps.iter().all(|step| matches!(step, Step::Wait(_)));
    if is_calm && !scenario.has_tenant && !options.idle.is_zero() {
        outcome.idle = idle(test_run, options.idle).await?;
    }
    let load = mail::load(test_run, scenario, options);
    if scenario.has_tenant {
        mail::create_tenant(test_run, directory).await?;
    }
    mail::suppress(test_run, &load, scenario.has_tenant).await?;
    let listener = match scenario.floating {
        Floating::Nothing => None,
        floating => Some(ListenerClient::start(test_run, floating).await?),
    };
    let source = test_run.send(load.clone());
    let writer = ObjectWriter::start(&test_run.cluster);
    let journal = File::create(directory.join("steps"))?;
    let plain = Engine::new(test_run, &load, &source, outcome, journal);
    let mut engine = Engine { services, listener: listener.as_ref(), ..plain };
    let played = engine.play(scenario).await;
    let checked = engine.check_bystanders().await;
    let Engine { mut violations, bulk_sent, periods, .. } = engine;
    played.and(checked).with_context(|| {
        let earlier: Vec<_> = violations.iter().map(ToString::to_string).collect();
        format!("after the violations {earlier:?}")
    })?;
    sleep(LOAD_AFTER_LAST_STEP).await;
    if let Some(client) = listener {
        violations.extend(liveness::check_listener(&periods, &client.accepted(), test_run.now()));
    }
    let (sent, changes) = tokio::join!(source.stop(), writer.stop());
    let history = mail::history(test_run, &load, [sent, bulk_sent].concat()).await?;
    violations.extend(liveness::check_delivery(&periods, &history, &load, test_run.now()));
    let mut judgement = check_invariants(&history, Tolerance::default());
    judgement.violations.extend(check_results(&history));
    if is_simulated() {
        judgement.violations.extend(mail::check_report(test_run).await?);
    }
    judgement.violations.extend(violations);
    judgement.violations.extend(changes?.check(&test_run.cluster).await?);
    Ok(judgement)
}

struct Engine<'a> {
    test_run: &'a mut TestRun,
    load: &'a Load,
    source: &'a Source,
    outcome: &'a mut Outcome,
    services: Option<&'a Services>,
    listener: Option<&'a ListenerClient>,
    floating: Floating,
    /// The file that lists the steps with their times, for comparison with the nodes' logs.
    journal: File,
    rng: StdRng,
    /// The nodes selected by the most recent step that selected any.
    selected: Vec<u8>,
    /// The faults that have begun and not ended, each with its node.
    faults: Vec<(FaultKind, u8)>,
    /// The times to which the rule applies.
    periods: Vec<Period>,
    /// What [`Step::SameLeaders`] compares with.
    noted_leaders: Vec<String>,
    /// When a fault last began or ended.
    since: At,
    /// The nodes that these faults have left without a quorum, and since when.
    minorities: Vec<(u8, At)>,
    /// The nodes whose large packets these faults keep from the receivers, and since when.
    black_holes: Vec<(u8, At)>,
    throttles: Vec<Throttle>,
    bulk: Option<Bulk>,
    /// The large messages of all faults so far.
    bulk_sent: Vec<Sent>,
    /// Violations that the steps themselves detected.
    violations: Vec<Violation>,
    pushes: u32,
}

impl<'a> Engine<'a> {
    fn new(
        test_run: &'a mut TestRun,
        load: &'a Load,
        source: &'a Source,
        outcome: &'a mut Outcome,
        journal: File,
    ) -> Self {
        Self {
            test_run,
            load,
            source,
            outcome,
            services: None,
            listener: None,
            floating: Floating::Nothing,
            journal,
            rng: StdRng::seed_from_u64(load.seed),
            selected: Vec::new(),
            faults: Vec::new(),
            periods: Vec::new(),
            noted_leaders: Vec::new(),
            since: At::ZERO,
            minorities: Vec::new(),
            black_holes: Vec::new(),
            throttles: Vec::new(),
            bulk: None,
            bulk_sent: Vec::new(),
            violations: Vec::new(),
            pushes: 0,
        }
    }

    async fn play(&mut self, scenario: &Scenario) -> Result<()> {
        self.floating = scenario.floating;
        self.begin_period();
        for _ in 0..scenario.times {
            self.execute(scenario.steps).await?;
        }
        let end = Instant::now() + scenario.draws_for;
        for next in (0..).take_while(|_| Instant::now() < end) {
            let round = scenario.round.unwrap_or(next);
            self.note(&describe_round(self.load.seed, round));
            self.execute(&draw(self.load.seed, round)).await?;
        }
        Ok(())
    }

    async fn execute(&mut self, steps: &[Step]) -> Result<()> {
        for step in steps {
            self.note(&format!("{step:?}"));
            let changes_nodes = changes_nodes(*step);
            if changes_nodes {
                self.end_period();
            }
            let done = Box::pin(self.step(*step)).await;
            if changes_nodes {
                self.begin_period();
            }
            // An exit is the likely cause of any other failure.
            let done = self.check_exits().and(done);
            done.with_context(|| format!("{step:?} during {:?}", self.faults))?;
        }
        Ok(())
    }

    fn note(&self, what: &str) {
        // A run is valid without its journal.
        let _ = writeln!(&self.journal, "{} {:.1?} {what}", Timestamp::now(), self.test_run.now());
    }

    fn violate(&mut self, invariant: Invariant, what: &str) {
        let what = format!("at {:.0?}, during {:?}: {what}", self.test_run.now(), self.faults);
        let violation = Violation::new(invariant, what);
        self.note(&violation.to_string());
        self.violations.push(violation);
    }

    async fn step(&mut self, step: Step) -> Result<()> {
        match step {
            Step::Wait(ms) => {
                let factor = self.rng.random_range(0.7..1.3);
                sleep(Duration::from_millis(ms).mul_f64(factor)).await;
                Ok(())
            }
            Step::Healthy => self.test_run.cluster.wait_healthy().await,
            Step::Gather(who) => self.gather(who).await,
            Step::Kill(_) | Step::KillAll | Step::PowerCut | Step::FailSync(_) => {
                self.kill(step).await
            }
            Step::Restart => self.restart().await,
            Step::Terminate(who) => self.terminate(who).await,
            Step::Drain(who) => self.drain(who).await,
            Step::Undrain => {
                let id = self.id(self.chosen()?);
                self.test_run.cluster.mtactl_any(&["cluster", "undrain", &id]).await.map(drop)
            }
            Step::Replace(who) => self.replace(who).await,
            Step::Join => {
                let running = self.test_run.cluster.all_running().into_iter();
                // Join through a node that is not affected by the current fault.
                let contact = running.filter(|node| !self.selected.contains(node)).min();
                self.test_run
                    .cluster
                    .join_at(contact.context("no node is running")?)
                    .await
                    .map(drop)
            }
            Step::Remove(who) => self.remove(who).await,
            Step::Push => self.push().await,
            Step::Try(work) => self.try_work(work).await,
            Step::Begin(kind, who) => self.begin(kind, who).await,
            Step::Check => self.check().await,
            Step::NoteLeaders => {
                self.noted_leaders = self.leaders().await?;
                Ok(())
            }
            Step::SameLeaders => self.check_same_leaders().await,
            Step::Reboot => self.reboot().await,
            Step::End => self.end().await,
            Step::Inject(kind, who) => {
                if kind == FaultKind::SlowNode {
                    self.wait_none_slow().await?;
                }
                self.begin(kind, who).await?;
                self.check().await?;
                self.end().await
            }
        }
    }

    fn id(&self, node: u8) -> String {
        self.test_run.cluster.member(node).id.clone()
    }

    fn chosen(&self) -> Result<u8> {
        self.selected.first().copied().context("no earlier step has selected a node")
    }

    async fn choose(&mut self, who: NodeSelector) -> Result<u8> {
        let cluster = &self.test_run.cluster;
        let node = match who {
            NodeSelector::Collector => cluster.wait_leader("accounting").await?,
            NodeSelector::Meta => cluster.wait_leader("meta").await?,
            // Shares of limits are granted by partition leaders. The leader of `p0` grants as many
            // as any other, so it is a suitable choice.
            NodeSelector::Granting => cluster.wait_leader("p0").await?,
            NodeSelector::ListenerOwner => self.owner(addresses::LISTENER).await?,
            NodeSelector::SourceOwner => self.owner(addresses::SOURCE).await?,
            NodeSelector::Node(node) => node,
            NodeSelector::Next(places) => (self.chosen()? + places) % NODES,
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

    async fn gather(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        let id = self.id(node);
        let cluster = &self.test_run.cluster;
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
                (node, self.test_run.kill(node).await?)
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
            let takeover = self.test_run.takeover(&self.source.sent(), node, killed).await?;
            self.outcome.takeovers.extend(takeover);
        }
        Ok(())
    }

    async fn fail_sync(&mut self, node: u8) -> Result<At> {
        let from = self.test_run.now();
        let control = self.test_run.cluster.control(node)?;
        // Fail every fsync until the node exits. A single failure might hit an accounting file,
        // which is not fatal.
        control.fail(u64::MAX)?;
        let status = self.test_run.cluster.wait_ended(node).await?;
        control.fail(0)?;
        self.test_run.record_fault("sync error", Some(node), from);
        ensure!(!status.success(), "the node exited with status 0 although its fsync failed");
        Ok(from)
    }

    async fn kill_all(&mut self) -> Result<()> {
        let from = self.test_run.now();
        self.selected = self.test_run.cluster.all_running();
        for node in self.selected.clone() {
            self.test_run.cluster.kill(node).await?;
        }
        self.test_run.record_fault("kill -9 of all", None, from);
        Ok(())
    }

    async fn power_cut(&mut self) -> Result<()> {
        self.kill_all().await?;
        for node in &self.selected {
            shim::cut_power(&self.test_run.cluster.member(*node).directory)?;
        }
        Ok(())
    }

    async fn restart(&mut self) -> Result<()> {
        for node in self.test_run.cluster.all_down() {
            self.test_run.cluster.restart(node).await?;
        }
        Ok(())
    }

    async fn terminate(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        self.test_run.cluster.terminate(node).await
    }

    /// Drains a node and waits until it leads no group.
    async fn drain(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        let (id, from) = (self.id(node), self.test_run.now());
        self.test_run.cluster.mtactl_any(&["cluster", "drain", &id]).await?;
        let leads_nothing = async {
            while !self.test_run.cluster.status().await?.led_by(&id).is_empty() {
                sleep(Duration::from_millis(50)).await;
            }
            anyhow::Ok(())
        };
        timeout(DELIVERY_TIMEOUT, leads_nothing)
            .await
            .context("the drained node still leads a group")??;
        self.outcome.drains.push(self.test_run.now() - from);
        self.violations.extend(check_drain_replies(&self.source.sent(), node, from));
        Ok(())
    }

    async fn replace(&mut self, who: NodeSelector) -> Result<()> {
        let node = self.choose(who).await?;
        self.test_run.kill(node).await?;
        self.test_run.cluster.wipe(node)?;
        self.test_run.cluster.replace(node).await.map(drop)
    }

    async fn remove(&mut self, who: NodeSelector) -> Result<()> {
        self.drain(who).await?;
        let node = self.chosen()?;
        let id = self.id(node);
        self.test_run.cluster.mtactl_any(&["cluster", "remove", &id]).await?;
        // The removed node is never notified of its removal, so query another node.
        let running = self.test_run.cluster.all_running().into_iter();
        let other =
            running.filter(|other| *other != node).min().context("no other node is running")?;
        let gone = async {
            loop {
                let status = self.test_run.cluster.status_of(other).await?;
                if status.members.iter().all(|member| member.id != id) {
                    return anyhow::Ok(());
                }
                sleep(Duration::from_millis(200)).await;
            }
        };
        timeout(DELIVERY_TIMEOUT, gone).await.context("the removed node is still a member")??;
        self.test_run.cluster.retire(node).await
    }
}

/// Whether a step stops, starts, adds or removes nodes, other than by beginning or ending a fault.
const fn changes_nodes(step: Step) -> bool {
    use Step::*;
    match step {
        Kill(_) | KillAll | PowerCut | Restart | Terminate(_) | Replace(_) | Join | Remove(_)
        | FailSync(_) | Reboot => true,
        Wait(_) | Healthy | Gather(_) | Drain(_) | Undrain | Push | Try(_) | Begin(..) | Check
        | NoteLeaders | SameLeaders | End | Inject(..) => false,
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
