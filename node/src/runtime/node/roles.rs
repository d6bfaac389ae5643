//! Starts the tasks that work for the whole cluster while this node leads a group, under the
//! watchdog. Also probes the threads that all such work needs.

use std::sync::Arc;
use std::time::Duration;

use actix_rt::ArbiterHandle;
use convoy_admin::Ports;
use convoy_admin::objects::signing_keys;
use convoy_cluster::tls::ticket_secrets;
use convoy_secret::recipient_token::generate_secret;
use convoy_state::api::Meta as _;
use convoy_state::learning::ensure_secret;
use convoy_state::watchdog::{Affects, Watchdog};
use convoy_store::Queue;
use futures_util::FutureExt as _;
use tokio::sync::oneshot;
use tokio::task::JoinHandle;

use super::components::Components;

/// How often each thread is probed.
const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// Spawns the tasks. They run until shutdown.
pub(super) fn spawn(
    components: &Components,
    admin_ports: &Arc<Ports>,
    webhooks: &convoy_admin::webhooks::Service,
    arbiters: Vec<ArbiterHandle>,
) -> Vec<JoinHandle<()>> {
    let Components { runtime, queue, delivery, peers, accounting, .. } = components;
    let watchdog = queue.health().watchdog().clone();
    let of_meta_leader = [
        ("DKIM key upkeep", signing_keys::upkeep::run(Arc::clone(admin_ports)).boxed()),
        ("sealing of webhook secrets", webhooks.reseal_secrets().boxed()),
        ("expiry of pauses", convoy_admin::end_expired_pauses(Arc::clone(admin_ports)).boxed()),
        (
            "withdrawal of suppressions",
            convoy_admin::withdraw_suppressions(Arc::clone(admin_ports)).boxed(),
        ),
        ("ticket secret rotation", ticket_secrets::run(queue.clone()).boxed()),
        ("recipient token setup", ensure_secret(queue.clone(), generate_secret).boxed()),
        ("adaptive shaping", delivery.shape(queue.clone(), Arc::clone(peers)).boxed()),
        (
            "refusal wave task",
            delivery.follow_waves(queue.clone(), Arc::clone(peers), queue.clone()).boxed(),
        ),
        ("back-off task", delivery.share_modes(queue.clone(), queue.clone()).boxed()),
        ("pool routing", delivery.route_around_blocks(queue.clone()).boxed()),
        ("warm-up task", delivery.hold_warm_ups(queue.clone()).boxed()),
        ("circuit breaker task", components.circuit_breakers().boxed()),
    ];
    let mut tasks = components.tls.spawn_tasks(runtime, &watchdog);
    for (name, task) in of_meta_leader {
        tasks.push(runtime.spawn(watchdog.watch(name, Affects::META, task)));
    }
    let posting = watchdog.watch("webhook supervisor", Affects::ACCOUNTING, webhooks.post_events());
    tasks.push(runtime.spawn(posting));
    for arbiter in arbiters {
        tasks.push(runtime.spawn(probe_arbiter(arbiter, watchdog.clone())));
    }
    tasks.push(runtime.spawn(probe_readers(Arc::clone(queue), watchdog)));
    let floating = Arc::clone(&components.floating);
    let has_failed_on = move |address, node| floating.has_failed_on(address, node);
    tasks.push(runtime.spawn(delivery.follow_moves(&**queue, has_failed_on)));
    tasks.push(runtime.spawn(accounting.measure_lag()));
    tasks.push(runtime.spawn(convoy_admin::measure_files(Arc::clone(admin_ports))));
    tasks.push(runtime.spawn(convoy_admin::check_blocklists(Arc::clone(admin_ports))));
    tasks.push(runtime.spawn(convoy_admin::watch_findings(Arc::clone(admin_ports))));
    tasks
}

/// Checks that an arbiter, which runs the sessions of any partition, still takes up new work.
async fn probe_arbiter(arbiter: ArbiterHandle, watchdog: Watchdog) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let _step = watchdog.step("SMTP thread", Affects::Partitions);
        let (answer, answered) = oneshot::channel();
        arbiter.spawn_fn(move || _ = answer.send(()));
        if answered.await.is_err() {
            // The arbiters end only with the node.
            return;
        }
    }
}

/// Checks that the threads that read the store still answer. Any read will do.
async fn probe_readers(queue: Arc<Queue>, watchdog: Watchdog) {
    loop {
        tokio::time::sleep(PROBE_INTERVAL).await;
        let _step = watchdog.step("reader of the store", Affects::All);
        queue.configuration(0).await;
    }
}
