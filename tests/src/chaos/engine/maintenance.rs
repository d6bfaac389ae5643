//! Planned maintenance under load, with slow clients and slow receivers present. The other clients
//! and receivers must hardly notice it.

mod balancer;
mod checks;
mod clients;
mod slow;
mod tasks;

use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use convoy_base::clock::Timestamp;
use tokio::time::sleep;

use self::checks::Observed;
pub use self::checks::Pauses;
use self::clients::Clients;
use self::slow::SlowPeers;
pub use self::slow::Slowness;
pub use self::tasks::Task;
use super::addresses::{LISTENER, SOURCE};
use super::{NODES, Options, mail};
use crate::chaos::objects::ObjectWriter;
use crate::chaos::{Outcome, Scenario};
use crate::client::submit;
use crate::cluster::host_name;
use crate::history::{At, Sent};
use crate::invariants::{CheckResult, Tolerance, check_invariants, check_results};
use crate::load::Load;
use crate::node::eventually;
use crate::test_run::{RunSpec, TestRun};

/// The port of the floating listener.
const PORT: u16 = 587;
/// The time after a task that still counts towards it.
const REST: Duration = Duration::from_secs(2);

/// What the operator does in a scenario, and who is slow meanwhile.
#[derive(Clone, Copy, Debug)]
pub struct Maintenance {
    /// The tasks, in order.
    pub tasks: &'static [Task],
    /// The slow clients and receivers.
    pub slowness: Slowness,
}

impl Maintenance {
    /// The maintenance of a week.
    pub const WEEK: Self = Self {
        tasks: &[
            Task::DrainAndRestart(0),
            Task::DrainAndRestart(1),
            Task::DrainAndRestart(2),
            Task::Push,
            Task::Add(2),
            Task::Remove(3),
            Task::Remove(4),
            Task::ReplaceListenerOwner,
            Task::RotateCa,
        ],
        slowness: Slowness::Mixed,
    };

    /// How many machines are a node at some time.
    fn machines(self) -> u8 {
        let added = |task: &Task| match *task {
            Task::Add(count) => count,
            other => u8::from(other == Task::ReplaceListenerOwner),
        };
        NODES + self.tasks.iter().map(added).sum::<u8>()
    }
}

/// Adds the slow receivers, the floating addresses and the listeners. Both addresses begin on the
/// first node.
pub(super) fn prepare(spec: &mut RunSpec, scenario: &Scenario, plan: Maintenance) -> Result<()> {
    let network = spec.topology.network()?;
    network.grow(plan.machines() - 1)?;
    let (host, listener, source) = (network.host(), network.on(LISTENER), network.on(SOURCE));
    mail::retry_slowly(&mut spec.targets, scenario);
    spec.targets.extend(slow::targets());
    // With these addresses the targets set their own retry intervals, but need a route.
    spec.mx_addresses = vec![host; spec.targets.len()];
    for target in &mut spec.targets {
        target.directives += &format!("\n smtp-hosts [{host}]");
    }
    let first = host_name(0);
    spec.extra_config += &format!(
        "floating-address {listener} prefer={first}\nfloating-address {source} prefer={first}\n\
         smtp-source-host {source}\nsmtp-listener {listener}:{PORT}\n{}",
        balancer::node_directives(host)
    );
    Ok(())
}

/// Does the tasks under load, and checks the invariants and the pauses.
pub(super) async fn attempt_on(
    test_run: &mut TestRun,
    scenario: &Scenario,
    plan: Maintenance,
    options: Options,
    directory: &Path,
    outcome: &mut Outcome,
) -> Result<CheckResult> {
    let network = test_run.cluster.topology.network()?;
    let (listener, source) = (SocketAddr::new(network.on(LISTENER), PORT), network.on(SOURCE));
    tasks::push(&test_run.cluster, "").await?;
    let (_haproxy, front) = balancer::start(&test_run.cluster, plan.machines(), directory).await?;
    let entrances = [listener, front];
    let to = format!("first@{}", mail::BULK_DOMAIN);
    for entrance in entrances {
        let accepts = async || submit(entrance, &[&to], "Subject: x\n\nhi").await.ok();
        eventually(&format!("{entrance} to accept mail"), accepts).await?;
    }
    let domains = mail::DOMAINS.map(str::to_owned).to_vec();
    let load = Load { domains, ..mail::load(test_run, scenario, options) };
    mail::suppress(test_run, &load, false).await?;

    let mut slow = SlowPeers::start(test_run, plan.slowness, entrances);
    slow.stall(test_run).await?;
    let rate = options.rate * scenario.load_share;
    let clients = Clients::start(load.clone(), entrances, rate, test_run.start);
    let writer = ObjectWriter::start(&test_run.cluster);
    let steps = Box::pin(work(test_run, plan.tasks, &mut slow, directory)).await?;
    let (submissions, changes) = tokio::join!(clients.stop(), writer.stop());
    let (submissions, slow) = (submissions?, slow.stop(test_run).await);
    slow::release_held(test_run).await?;

    let mut sent: Vec<Sent> = submissions.iter().map(|one| one.sent.clone()).collect();
    sent.extend(slow.sent.iter().cloned());
    let mut history = mail::history(test_run, &load, sent).await?;
    slow::excuse_duplicates(&mut history);
    let observed = Observed {
        history: &history,
        load: &load,
        submissions: &submissions,
        slow: &slow,
        end: test_run.now(),
    };
    outcome.pauses = observed.pauses(&steps);
    let mut result = check_invariants(&history, Tolerance::default());
    result.violations.extend(check_results(&history));
    if crate::simulation::control::is_simulated() {
        result.violations.extend(mail::check_report(test_run).await?);
    }
    result.violations.extend(observed.check(source));
    result.violations.extend(outcome.pauses.iter().filter_map(Pauses::check));
    result.violations.extend(changes?.check(&test_run.cluster).await?);
    Ok(result)
}

/// Does the tasks, and returns each with its beginning and its end. No time is between two of them.
async fn work(
    test_run: &mut TestRun,
    tasks: &[Task],
    slow: &mut SlowPeers,
    directory: &Path,
) -> Result<Vec<(Task, At, At)>> {
    let mut journal = File::create(directory.join("steps"))?;
    let (mut steps, mut from) = (Vec::new(), test_run.now());
    for (number, &task) in tasks.iter().enumerate() {
        if number > 0 {
            slow.stall(test_run).await.with_context(|| format!("before {task:?}"))?;
        }
        writeln!(journal, "{} {:.1?} {task:?}", Timestamp::now(), test_run.now())?;
        let done = Box::pin(task.execute(&mut test_run.cluster)).await;
        // An exit is the likely cause of any other failure.
        tasks::check_exits(&mut test_run.cluster).and(done).with_context(|| format!("{task:?}"))?;
        sleep(REST).await;
        let until = test_run.now();
        steps.push((task, from, until));
        from = until;
    }
    Ok(steps)
}
