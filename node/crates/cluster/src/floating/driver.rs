//! The task that runs the protocol for floating addresses on this node, and does its I/O.
//!
//! It passes events to the protocol's pure state machines. After each step, it sends this node's
//! lease requests and heartbeat to the other nodes, and publishes which node has which address.
//!
//! If no floating address is configured, it sends nothing and sets no timer. It still answers the
//! lease requests of other nodes.

pub mod hand_over;
mod heartbeats;
mod kernel;
mod log;
mod planning;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_config::settings::floating::{AddressCommand, Floating};
use convoy_config::{ActiveConfigVersion, Config};
use convoy_interfaces::command::{Action, Program, Runner};
use convoy_interfaces::{Access, AddressControl, Failure, Snapshot, Snapshots};
use convoy_state::api::{Meta, Peers};
use convoy_state::floating::{FloatingAddresses, Mover, View};
use convoy_state::meta::floating::{AppliedAssignments, Assignment};
use convoy_state::meta::model::{Cluster, MemberLifecycle};
use tokio::sync::{Notify, watch};
use tokio::task::{AbortHandle, JoinSet};
use tokio::time::{sleep, sleep_until};

use super::address_check::LeaseCheck;
use super::owner::{Event, Job, Owner, Situation};
use super::plan::Planner;
use super::protocol::{
    Addresses, Assigned, BUSY_INTERVAL, Claimant, Claims, HOLD, INTERVAL, Voters,
};
use super::reports::{Report, Reports};
use super::survey::{self, Survey};
use super::tenure::Stage;
use super::view::Locator;
use super::witness::Witness;
use crate::egress::AddressCheck;

/// The shortest pause between two steps, in which further changes accumulate.
const MIN_PAUSE: Duration = Duration::from_millis(10);

/// The dependencies of the driver.
pub struct FloatingDeps {
    /// Provides the members and the assignments, and takes the view.
    pub meta: Arc<dyn Meta>,
    /// The voters of `meta` in this node's log: one set, or two during joint consensus.
    pub voters: Box<dyn Fn() -> Vec<BTreeSet<NodeId>> + Send + Sync>,
    /// Connections to the other nodes.
    pub peers: Arc<dyn Peers>,
    /// The node's configuration.
    pub config: Arc<ArcSwap<Config>>,
    /// The machine's interfaces and addresses.
    pub machine: Snapshots,
}

/// Whether the node is in service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Duty {
    /// It takes addresses.
    Serving,
    /// It keeps only the addresses that no other node can take.
    Drained,
    /// It is shutting down.
    Stopping,
}

/// Runs this node's side of the protocol: as an owner, as a witness, and as the planner while it
/// leads `meta`.
pub struct Driver {
    deps: FloatingDeps,
    me: Claimant,
    cluster: watch::Receiver<Arc<Cluster>>,
    assignments: watch::Receiver<AppliedAssignments>,
    live: Arc<FloatingAddresses>,
    witness: Mutex<Witness>,
    state: Mutex<State>,
    /// Asks for a step.
    wake: Notify,
    /// Says that the holder may have a kernel call to make.
    kernel_work: Notify,
}

struct State {
    owner: Owner,
    assigned: Assigned,
    reports: Reports,
    locator: Locator,
    planner: Planner,
    /// The settings, which count as empty while the cluster's level is too low.
    config: Arc<Floating>,
    digest: u32,
    control: Option<Arc<dyn AddressControl>>,
    /// `None` until the first check.
    access: Option<Result<Access, Failure>>,
    survey: Survey,
    /// The snapshot, and the log index of the assignments, for which `survey` holds.
    surveyed: Option<(Arc<Snapshot>, u64)>,
    /// Whether the node gives up all addresses, because its process is about to end.
    is_ending: bool,
    /// The number of addresses acquired, released and lost.
    counts: [u64; 3],
}

impl State {
    fn is_idle(&self) -> bool {
        self.config.is_empty() && self.owner.addresses().next().is_none()
    }
}

/// Whether `assignment` tells `node` to add its address.
fn is_for(assignment: &Assignment, node: NodeId) -> bool {
    assignment.node == node && !assignment.is_static
}

fn assigned_to(node: NodeId, applied: &AppliedAssignments) -> Assigned {
    let own = applied.assignments.iter().filter(|(_, assignment)| is_for(assignment, node));
    Assigned { index: applied.index, addresses: own.map(|(address, _)| *address).collect() }
}

impl Driver {
    /// Creates the driver, and publishes a first view in which all addresses are moving.
    #[must_use]
    pub fn new(deps: FloatingDeps) -> Arc<Self> {
        let me = Claimant { node: deps.meta.me(), incarnation: rand::random() };
        let (cluster, voters) = (deps.meta.cluster(), Voters((deps.voters)()));
        let is_alone =
            cluster.borrow().members.len() < 2 && voters.0 == [BTreeSet::from([me.node])];
        let new_witness = if is_alone { Witness::alone } else { Witness::new };
        let state = State {
            owner: Owner::new(me),
            assigned: Assigned::default(),
            reports: Reports::default(),
            locator: Locator::default(),
            planner: Planner::new(me.node),
            config: Arc::default(),
            digest: 0,
            control: None,
            access: None,
            survey: Survey::default(),
            surveyed: None,
            is_ending: false,
            counts: [0; 3],
        };
        let driver = Arc::new(Self {
            me,
            cluster,
            assignments: deps.meta.assignments(),
            live: deps.meta.floating(),
            witness: Mutex::new(new_witness(me.node, voters, HOLD, monotonic())),
            state: Mutex::new(state),
            wake: Notify::new(),
            kernel_work: Notify::new(),
            deps,
        });
        let mover: Weak<Self> = Arc::downgrade(&driver);
        driver.live.set_mover(mover as Weak<dyn Mover>);
        driver.config_changed();
        driver
    }

    /// A check that answers like `machine`, except where a lease knows better.
    #[must_use]
    pub fn address_check(&self, machine: Arc<dyn AddressCheck>) -> Arc<dyn AddressCheck> {
        Arc::new(LeaseCheck {
            me: self.me.node,
            machine,
            config: Arc::clone(&self.deps.config),
            assignments: self.assignments.clone(),
            live: Arc::clone(&self.live),
        })
    }

    /// Takes up a new configuration. Its addresses are in the view on return.
    pub fn config_changed(&self) {
        let mut state = self.state.lock();
        self.load_config(&mut state);
        self.publish(&mut state, monotonic());
        self.wake.notify_one();
    }

    /// Runs until it is dropped.
    pub async fn run(
        self: Arc<Self>,
        in_force: watch::Receiver<ActiveConfigVersion>,
        duty: impl Fn() -> Duty + Send + 'static,
    ) {
        tokio::join!(
            Arc::clone(&self).keep_stepping(duty),
            self.keep_calling_kernel(),
            self.keep_checking_access(),
            self.keep_planning(in_force),
        );
    }

    async fn keep_stepping(self: Arc<Self>, duty: impl Fn() -> Duty) {
        let (mut cluster, mut assignments) = (self.cluster.clone(), self.assignments.clone());
        let mut machine = self.deps.machine.clone();
        let (mut calls, mut commands) = (JoinSet::new(), Commands::default());
        loop {
            let (began, duty) = (monotonic(), duty());
            let round = self.step(duty);
            let is_active = round.is_some();
            if let Some((claims, report)) = round {
                self.send(&claims, &report, &mut calls);
            }
            commands.update(&self);
            self.kernel_work.notify_one();
            let is_busy = self.state.lock().owner.is_busy();
            let next = began + if is_busy { BUSY_INTERVAL } else { INTERVAL };
            // With very many addresses, the steps must leave time for the other tasks.
            sleep(monotonic().saturating_duration_since(began).clamp(MIN_PAUSE, BUSY_INTERVAL))
                .await;
            tokio::select! {
                () = self.wake.notified() => {}
                () = sleep_until(next.into()), if is_active => {}
                Ok(()) = assignments.changed(), if is_active => {}
                Ok(()) = machine.changed(), if is_active => {}
                // The level may have been raised, and `meta` records each change of its voters.
                Ok(()) = cluster.changed(), if !is_active => {}
            }
        }
    }

    /// Brings the owner and the view up to date. Returns the next round, unless there is nothing
    /// to claim or to report.
    fn step(&self, duty: Duty) -> Option<(Claims, Report)> {
        let voters = self.observe_voters(&mut self.witness.lock());
        let (mut guard, now) = (self.state.lock(), monotonic());
        let state = &mut *guard;
        self.load_config(state);
        let round = if state.is_idle() {
            state.reports = Reports::default();
            None
        } else {
            self.update_survey(state, now).then(|| self.advance(state, now, duty, &voters))
        };
        self.publish(state, now);
        round
    }

    fn observe_voters(&self, witness: &mut Witness) -> Voters {
        let voters = Voters((self.deps.voters)());
        witness.observe(monotonic(), &voters);
        voters
    }

    fn load_config(&self, state: &mut State) {
        let config = &self.deps.config.load().floating;
        if !Arc::ptr_eq(config, &state.config) {
            state.config = Arc::clone(config);
            (state.digest, state.surveyed) = (survey::digest(config), None);
        }
    }

    /// Returns false while it is unknown whether this process may change addresses.
    fn update_survey(&self, state: &mut State, now: Instant) -> bool {
        let Some(access) = &state.access else { return false };
        let machine = Arc::clone(&self.deps.machine.borrow());
        let applied = self.assignments.borrow().clone();
        let is_current = state.surveyed.as_ref().is_some_and(|(surveyed, index)| {
            Arc::ptr_eq(surveyed, &machine) && *index == applied.index
        });
        if !is_current || state.survey.reloading_since.is_some() {
            let claimed: Addresses = state.owner.addresses().map(|(address, _)| address).collect();
            let inputs = survey::Inputs {
                me: self.me.node,
                config: &state.config,
                machine: &machine,
                access,
                assignments: &applied.assignments,
                claimed: &claimed,
            };
            state.survey = state.survey.next(now, inputs);
            state.surveyed = Some((machine, applied.index));
        }
        true
    }

    fn advance(
        &self,
        state: &mut State,
        now: Instant,
        duty: Duty,
        voters: &Voters,
    ) -> (Claims, Report) {
        let applied = self.assignments.borrow().clone();
        if applied.index > state.assigned.index {
            state.assigned = assigned_to(self.me.node, &applied);
        }
        state.reports.forget_silent(now);
        let standing = self.cluster.borrow().members.get(&self.me.node).map(|me| me.standing);
        // The removal of a member waits for its leases, even those that no other node can take.
        let gives_up_all = state.is_ending || standing == Some(MemberLifecycle::Removing);
        let none = Addresses::new();
        let failing = state.held_groups(|it| it.is_active && it.node == self.me.node);
        let is_failing = |group: &str| failing.iter().any(|(name, _)| name == group);
        let judgement = self.deps.meta.health().judgement(self.me.node);
        let situation = Situation {
            config: &state.config,
            survey: &state.survey,
            assigned: if gives_up_all { &none } else { &state.assigned.addresses },
            reports: &state.reports,
            connections: &self.live,
            is_failing: &is_failing,
            can_accept: !judgement.refuses_alone() && judgement.lost_leader(self.me.node).is_none(),
        };
        state.owner.step(now, situation);
        for (event, addresses) in std::mem::take(&mut state.owner.events) {
            log::event(event, &addresses);
            let counter = match event {
                Event::Acquired => 0,
                Event::Released => 1,
                Event::Lapsed | Event::Dropped => 2,
                Event::Leaving => continue,
            };
            state.counts[counter] += addresses.len() as u64;
        }
        let report = Report {
            is_drained: duty == Duty::Drained
                || standing.is_some_and(|standing| standing != MemberLifecycle::Active),
            is_stopping: duty == Duty::Stopping,
            config_digest: state.digest,
            ..state.owner.report(now, &state.config, &state.survey)
        };
        log::candidacy(state.reports.get(self.me.node), &report);
        let claims = state.owner.holder.round(now, voters);
        state.reports.record(now, self.me, claims.round, report.clone());
        (claims, report)
    }

    fn publish(&self, state: &mut State, now: Instant) {
        let trials = state.held_groups(|it| it.is_trial).into_iter().collect();
        let State { owner, config, locator, reports, counts, .. } = state;
        let configured = config.addresses.iter().map(|(address, group)| (*address, &group.name));
        let removed = owner.addresses().filter(|(address, _)| config.group_of(*address).is_none());
        let assignments = Arc::clone(&self.assignments.borrow().assignments);
        let (time, addresses) = ((now, Timestamp::now()), configured.chain(removed));
        let view = locator.view(time, &self.live.view(), addresses, reports, &assignments);
        let [acquired, released, lost] = *counts;
        self.live.publish(View { trials, acquired, released, lost, ..view });
    }
}

/// One running command for each of the owner's jobs. Dropping it kills them.
#[derive(Default)]
struct Commands {
    runner: Arc<Runner>,
    tasks: JoinSet<()>,
    by_number: BTreeMap<u64, AbortHandle>,
}

impl Commands {
    /// Starts the new jobs, and kills the commands of those that were cancelled.
    fn update(&mut self, driver: &Arc<Driver>) {
        while self.tasks.try_join_next().is_some() {}
        let mut previous = std::mem::take(&mut self.by_number);
        let state = driver.state.lock();
        if let Some(command) = &state.config.command {
            for job in state.owner.jobs() {
                let task = previous.remove(&job.number).unwrap_or_else(|| {
                    let (driver, runner) = (Arc::clone(driver), Arc::clone(&self.runner));
                    self.tasks.spawn(run_job(driver, runner, program(command), job.clone()))
                });
                self.by_number.insert(job.number, task);
            }
        }
        previous.values().for_each(AbortHandle::abort);
    }
}

fn program(command: &AddressCommand) -> Program {
    let AddressCommand { program: path, arguments, timeout, retries } = command.clone();
    Program { path, arguments, timeout, retries }
}

async fn run_job(driver: Arc<Driver>, runner: Arc<Runner>, program: Program, job: Job) {
    let action = if job.stage == Stage::Attaching { Action::Acquire } else { Action::Release };
    let outcome = runner.run(&program, action, &job.group, &job.addresses).await;
    let outcome = outcome.map_err(|error| error.to_string());
    driver.state.lock().owner.job_ended(monotonic(), &job, outcome);
    driver.wake.notify_one();
}
