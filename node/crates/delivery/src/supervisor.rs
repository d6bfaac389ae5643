//! Starts the scheduler and the other tasks of which a node has one, and restarts the scheduler.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actix_rt::ArbiterHandle;
use convoy_base::id::QueueName;
use convoy_base::serial::{Mutex, Part, Scope};
use convoy_state::meta::throttle::ThrottleTarget;
use convoy_state::model::Wake;

use crate::backoff::sync::one_queue;
use crate::bulk::bring_forward;
use crate::context::SharedContext;
use crate::messages::{BackoffChanged, NewWork, RetryNow, SettingsChanged};
use crate::schedule::memory::QueueMemory;
use crate::scheduler::{Scheduler, new_mail};
use crate::{content, pool_routing, runtime};

/// Minimum interval between polls for new work, so that wake-ups are batched.
const WAKE_BATCH_INTERVAL: Duration = Duration::from_millis(2);
/// How often the supervisor checks that the scheduler is still running.
const WATCH_INTERVAL: Duration = Duration::from_secs(1);

/// The scheduler's address, which a restart replaces.
pub(crate) type SchedulerAddress = Arc<Mutex<Addr<Scheduler>>>;

pub(crate) fn start(shared: &Arc<SharedContext>, arbiter: &ArbiterHandle) -> SchedulerAddress {
    let scheduler = Arc::new(Mutex::new(start_scheduler(shared, arbiter)));
    arbiter.spawn(supervise(Arc::clone(shared), Arc::clone(&scheduler), arbiter.clone()));
    arbiter.spawn(enforce_limits(Arc::clone(shared)));
    arbiter.spawn(pace_connections(Arc::clone(shared)));
    arbiter.spawn(bring_forward::run(Arc::clone(shared)));
    arbiter.spawn(record_delays(Arc::clone(shared)));
    scheduler
}

fn start_scheduler(shared: &Arc<SharedContext>, arbiter: &ArbiterHandle) -> Addr<Scheduler> {
    let shared = Arc::clone(shared);
    let part = Part::task("scheduler", Scope::Node).frequent();
    runtime::start_actor(arbiter, part, move || Scheduler::new(shared))
}

/// The messages that [`supervise`] has yet to send to the scheduler.
#[derive(Default)]
struct UnsentToScheduler {
    wakes: Arc<[Wake]>,
    settings_changed: bool,
    backoff_changes: BTreeSet<ThrottleTarget>,
    to_retry: Vec<QueueName>,
}

impl UnsentToScheduler {
    /// Sends the next message. Returns false if there is none.
    async fn send_one(&mut self, scheduler: &Addr<Scheduler>) -> bool {
        if !self.wakes.is_empty() {
            if scheduler.send(NewWork(Arc::clone(&self.wakes))).await.is_ok() {
                self.wakes = Arc::default();
            }
        } else if self.settings_changed {
            self.settings_changed = scheduler.send(SettingsChanged).await.is_err();
        } else if !self.backoff_changes.is_empty() {
            // If the scheduler has died, the destinations of its replacement read the current mode
            // themselves.
            let changes = std::mem::take(&mut self.backoff_changes);
            let _gone = scheduler.send(BackoffChanged(changes)).await;
        } else if let Some(queue) = self.to_retry.pop() {
            // If the scheduler has died, its replacement rechecks every queue.
            let _gone = scheduler.send(RetryNow(queue)).await;
        } else {
            return false;
        }
        true
    }
}

/// Forwards new work and changes of pause rules to the scheduler, and restarts the scheduler if it
/// dies.
async fn supervise(
    shared: Arc<SharedContext>,
    scheduler: SchedulerAddress,
    arbiter: ArbiterHandle,
) {
    let mut pause_rules = shared.store.pause_rules.clone();
    let mut addresses = shared.routing.egress.changes();
    let mut proxies = shared.routing.proxies.recoveries();
    let awaiting_address = || shared.schedule.select(QueueMemory::end_wait_for_address);
    let mut unsent = UnsentToScheduler::default();
    let mut next_poll = tokio::time::Instant::now();
    loop {
        let address = scheduler.lock().clone();
        if !address.connected() {
            tracing::error!("the scheduler failed unexpectedly, restarting it");
            *scheduler.lock() = start_scheduler(&shared, &arbiter);
            continue;
        }
        if unsent.send_one(&address).await {
            continue;
        }
        tokio::select! {
            () = shared.runtime.stopped() => return,
            // Under load, collect all wake-ups of one interval into one actor message, because each
            // such message has to pass through every actor.
            wakes = async {
                tokio::time::sleep_until(next_poll).await;
                shared.store.source.wakes().await
            } => {
                next_poll = tokio::time::Instant::now() + WAKE_BATCH_INTERVAL;
                pool_routing::mover::on_new_work(&shared, &wakes);
                new_mail::on_new_work(&shared, &scheduler, &wakes);
                unsent.wakes = wakes.into();
            }
            changed = pause_rules.changed() => match changed {
                Ok(()) => {
                    // Earlier scans may have skipped mail that is no longer paused.
                    shared.schedule.reset_scans();
                    unsent.settings_changed = true;
                }
                Err(_) => return,
            },
            // Never fails: the sender lives as long as the shared context.
            Ok(()) = addresses.changed() => unsent.to_retry = awaiting_address(),
            Ok(()) = proxies.changed() => unsent.to_retry = awaiting_address(),
            changed = shared.backoff.changed() => {
                // A queue may be waiting for a source address that has just been re-enabled.
                if changed.iter().any(|subject| subject.source.is_some()) {
                    unsent.to_retry = awaiting_address();
                    unsent.to_retry.extend(changed.iter().filter_map(|it| restored(&shared, it)));
                }
                unsent.backoff_changes = changed;
            }
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
    }
}

/// The queue for which a change has enabled a floating address. It may be waiting for the hosts
/// that it has skipped after their refusal, and not for the address.
fn restored(shared: &SharedContext, changed: &ThrottleTarget) -> Option<QueueName> {
    let source = changed.source.filter(|it| shared.routing.egress.fails_over(*it))?;
    let (queue, _) = one_queue(&shared.config.load(), changed)?;
    (!shared.backoff.is_disabled(&queue, source)).then_some(queue)
}

/// Passes delays to the history until the node stops.
async fn record_delays(shared: Arc<SharedContext>) {
    tokio::select! {
        () = shared.runtime.stopped() => {}
        () = shared.observer.delays.run(Arc::clone(&shared.store.source)) => {}
    }
}

/// Resizes the windows that pace new connections.
async fn pace_connections(shared: Arc<SharedContext>) {
    shared.content.pacer.report_to(Arc::clone(&shared.store.source));
    while !shared.runtime.is_stopping() {
        tokio::time::sleep(content::pacing::TICK).await;
        shared.content.pacer.tick(shared.config.load().cluster_timing.max_round_trip());
    }
}

/// Grants or revokes connection slots whenever this node's share of a limit changes.
async fn enforce_limits(shared: Arc<SharedContext>) {
    let mut changed = shared.limits.changed();
    loop {
        tokio::select! {
            () = shared.runtime.stopped() => return,
            change = changed.changed() => if change.is_err() { return },
            () = tokio::time::sleep(WATCH_INTERVAL) => {}
        }
        shared.limits.rebalance();
    }
}
