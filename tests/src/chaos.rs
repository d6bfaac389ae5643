//! Chaos testing: declarative fault scenarios, and the engine that runs them against a cluster.

pub mod crash;
pub(crate) mod draw;
mod engine;
mod fault;
pub mod floating;
mod objects;
mod report;
mod rule;
mod scenarios;
pub mod soak;
mod stats;
pub mod storage;

use std::path::PathBuf;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

pub use self::draw::describe_round;
pub use self::engine::maintenance::{Maintenance, Pauses, Slowness, Task};
pub use self::engine::work::Work;
pub use self::engine::{Options, run};
pub use self::fault::{Family, FaultKind};
pub use self::report::{IdleUsage, Outcome, Report};
pub use self::scenarios::SCENARIOS;
pub use self::stats::TargetCheck;

/// The smallest cluster that survives the loss of one node.
const NODES: u8 = 3;

/// A sequence of faults that is injected into a cluster.
#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The name used on the command line.
    pub name: &'static str,
    /// A one-line description.
    pub about: &'static str,
    /// What the scenario requires of the test machine.
    pub needs: Needs,
    /// The number of nodes, which is also the replication factor.
    pub nodes: u8,
    /// The value of `queue-partitions`, unless it is the default.
    pub partitions: Option<u8>,
    /// Whether the faults may leave no majority. The recovery then takes longer than mail may wait
    /// in other scenarios.
    pub may_lose_majority: bool,
    /// The steps to execute, in order, while the load runs.
    pub steps: &'static [Step],
    /// How many times the steps are executed.
    pub times: u32,
    /// For how long pairs of faults are drawn after the steps.
    pub draws_for: Duration,
    /// If set, this round is repeated in place of all others.
    pub round: Option<u32>,
    /// Whether the mail belongs to a tenant.
    pub has_tenant: bool,
    /// Whether delivery has the features that `mtad init` turns on.
    pub has_features_of_init: bool,
    /// The limits of two receivers.
    pub limits: Limits,
    /// The share of [`Options::rate`] at which mail is submitted.
    pub load_share: f64,
    /// Whether the nodes depend on a name server and a content filter, and retry after ten minutes.
    pub has_services: bool,
    /// The addresses that float. They require services or maintenance.
    pub floating: Floating,
    /// Planned work, which takes the place of the steps.
    pub maintenance: Option<Maintenance>,
}

impl Scenario {
    /// A scenario that executes its steps once and has no special requirements.
    #[must_use]
    pub const fn new(name: &'static str, about: &'static str, steps: &'static [Step]) -> Self {
        Self {
            name,
            about,
            needs: Needs::Nothing,
            nodes: NODES,
            partitions: None,
            may_lose_majority: false,
            steps,
            times: 1,
            draws_for: Duration::ZERO,
            round: None,
            has_tenant: false,
            has_features_of_init: false,
            limits: Limits::DEFAULT,
            load_share: 1.0,
            has_services: false,
            floating: Floating::Nothing,
            maintenance: None,
        }
    }

    /// A scenario with faults of single machines. Its mail belongs to a tenant, and is little
    /// enough for the shares of the limits that two nodes have.
    #[must_use]
    pub const fn of_machines(
        name: &'static str,
        about: &'static str,
        needs: Needs,
        steps: &'static [Step],
    ) -> Self {
        Self { needs, has_tenant: true, load_share: 0.5, ..Self::new(name, about, steps) }
    }

    /// Like [`Self::of_machines`], for faults of what a node depends on.
    #[must_use]
    pub const fn of_services(
        name: &'static str,
        about: &'static str,
        steps: &'static [Step],
    ) -> Self {
        Self { has_services: true, ..Self::of_machines(name, about, Needs::Namespaces, steps) }
    }

    /// A scenario without faults, in which an operator maintains the cluster under a light load.
    #[must_use]
    pub const fn of_maintenance(
        name: &'static str,
        about: &'static str,
        plan: Maintenance,
    ) -> Self {
        let plain = Self::new(name, about, &[]).needs(Needs::Namespaces).floating(Floating::Both);
        Self { maintenance: Some(plan), load_share: 0.3, ..plain }
    }

    /// Sets the addresses that float.
    #[must_use]
    pub const fn floating(mut self, floating: Floating) -> Self {
        self.floating = floating;
        self
    }

    /// Sets for how long pairs of faults are drawn.
    #[must_use]
    pub const fn draws_for(mut self, time: Duration) -> Self {
        self.draws_for = time;
        self.may_lose_majority = true;
        self
    }

    /// Sets what the scenario requires of the test machine.
    #[must_use]
    pub const fn needs(mut self, needs: Needs) -> Self {
        self.needs = needs;
        self
    }

    /// Sets how many times the steps are executed.
    #[must_use]
    pub const fn times(mut self, times: u32) -> Self {
        self.times = times;
        self
    }

    fn has_middlebox(&self) -> bool {
        self.steps.iter().any(|step| {
            matches!(step, Step::Begin(kind, _) | Step::Inject(kind, _)
                if matches!(kind, FaultKind::Middlebox(..)))
        })
    }
}

/// Cluster-wide limits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// The connections to `limited.example`.
    pub connections: u32,
    /// The recipients per minute of `rate.example`.
    pub per_minute: u32,
}

impl Limits {
    /// The limits of `make chaos`.
    pub const DEFAULT: Self = Self { connections: 5, per_minute: 900 };
}

/// The floating addresses of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Floating {
    /// None.
    Nothing,
    /// The address of a listener.
    Listener,
    /// That, and the source address of all mail. Both prefer the first node.
    Both,
}

/// What a scenario requires of the test machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Needs {
    /// No requirements: the nodes run on loopback addresses.
    Nothing,
    /// Network namespaces, which require root.
    Namespaces,
    /// A C compiler, to build the preloaded library that injects disk and clock faults.
    Shim,
    /// A small file system for each node, which requires root.
    SmallDisks,
    /// TCP proxies between the nodes.
    Proxies,
    /// All of these except the proxies.
    Machines,
    /// All of these.
    Everything,
}

/// Selects the node that a step applies to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NodeSelector {
    /// The node that leads the most partitions.
    Leader,
    /// The node that leads the fewest partitions.
    Follower,
    /// The leader of the accounting group.
    Collector,
    /// The leader of a partition, in its role of granting the nodes their shares of cluster-wide
    /// limits.
    Granting,
    /// The leader of the meta group.
    Meta,
    /// The node that has the floating listener.
    ListenerOwner,
    /// The node that has the floating source address.
    SourceOwner,
    /// The node with this number.
    Node(u8),
    /// The node this many places after the one that was selected last; 0 is that node itself.
    Next(u8),
}

/// One step of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Waits for about this many milliseconds.
    Wait(u64),
    /// Waits until the cluster is healthy.
    Healthy,
    /// Makes this node the leader of all partitions, so that it alone uses up every cluster-wide
    /// limit.
    Gather(NodeSelector),
    /// Sends `kill -9`, and measures how long it takes until the node's mail is delivered again.
    Kill(NodeSelector),
    /// Sends `kill -9` to all nodes at once.
    KillAll,
    /// Kills all nodes and discards the data that they had not synced.
    PowerCut,
    /// Starts every node that is down.
    Restart,
    /// Sends SIGTERM and waits for the node to exit.
    Terminate(NodeSelector),
    /// Runs `cluster drain` and measures how long the drain takes.
    Drain(NodeSelector),
    /// Runs `cluster undrain` on the node that was drained.
    Undrain,
    /// Kills a node, wipes its disk and replaces it with a new node.
    Replace(NodeSelector),
    /// Adds a new node to the cluster.
    Join,
    /// Runs `cluster drain` and `cluster remove`, then stops the process.
    Remove(NodeSelector),
    /// Runs `config push` with a modified configuration.
    Push,
    /// Runs an operator's command, which the faults may make fail.
    Try(Work),
    /// Makes the node's fsyncs fail; the node must exit.
    FailSync(NodeSelector),
    /// Begins a fault, in addition to those that have not ended.
    Begin(FaultKind, NodeSelector),
    /// Checks that faulty nodes hand over their roles, and waits for the mail that must flow.
    /// During a backlog, it waits until the nodes reply `452` instead.
    Check,
    /// Notes the leader and the term of every group.
    NoteLeaders,
    /// Checks that these have not changed.
    SameLeaders,
    /// Kills the selected node and starts it again, while the faults last.
    Reboot,
    /// Ends all faults, starts the nodes that are down, and waits until the cluster has recovered.
    End,
    /// `Begin`, `Check` and `End`.
    Inject(FaultKind, NodeSelector),
}

/// How long the load continues after the last step.
const LOAD_AFTER_LAST_STEP: Duration = Duration::from_secs(3);

/// An empty directory for a run. The process id and a counter keep the runs of one scenario apart.
fn directory(name: &str) -> anyhow::Result<PathBuf> {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let run = RUNS.fetch_add(1, Ordering::Relaxed);
    crate::cluster::fresh_directory(&format!("convoy-chaos/{name}-{}-{run}", std::process::id()))
}
