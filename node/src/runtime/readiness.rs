//! Startup readiness: opens the listeners to clients once mail can be stored, and reports readiness
//! to standard output, the log, the service manager and the other nodes.
//!
//! A node starts with its listeners on hold, so clients can connect but get no greeting. The hold
//! ends when a partition has a leader, the node's time is confirmed, and the node has caught up
//! with the `meta` group. Catching up must come first, because replaying old `meta` entries could
//! make the node drop clients that it has already greeted. If there is no leader or no confirmed
//! time after `HOLD_TIMEOUT`, clients get `421`.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::{Ports, own_refusal};
use convoy_base::clock;
use convoy_ingress::Ingress;
use convoy_proto::machine::RefusalReason;
use convoy_state::api::{Export as _, Meta as _};
use convoy_state::health::MachineHealth;
use convoy_store::Queue;
use sd_notify::NotifyState;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::adapters::health;
use super::cluster::admission::Admission;
use super::output::print_line;

/// How long clients are kept waiting for the greeting. An election takes a second or two.
const HOLD_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a node runs before it may become a voter. One that fails at once thus stays a learner.
const MIN_UPTIME: Duration = Duration::from_secs(2);
/// Polling interval while the node is starting.
const STARTING_STEP: Duration = Duration::from_millis(10);
/// Polling interval while the node waits for other nodes or for an operator.
const WAITING_STEP: Duration = Duration::from_millis(100);
/// Interval between updates of the node's report and the service manager's status.
const STATUS_STEP: Duration = Duration::from_secs(1);

/// Ends the hold on the listeners.
pub(super) async fn open(queue: Arc<Queue>, ingress: Arc<Ingress>, admission: Arc<Admission>) {
    let starting = async {
        wait_until_storable(&queue, STARTING_STEP).await;
        let is_alone = queue.cluster().borrow().members.len() < 2;
        while !is_alone && queue.catch_up().await.is_err() {
            sleep(WAITING_STEP).await;
        }
    };
    // After a timeout, reject clients only if mail cannot be stored. Failing to catch up with
    // the `meta` group is no reason to, because partitions can store mail even while that group has
    // no quorum.
    if timeout(HOLD_TIMEOUT, starting).await.is_err() && !can_store(&queue) {
        ingress.end_hold(true);
        wait_until_storable(&queue, WAITING_STEP).await;
        let _timed_out = timeout(HOLD_TIMEOUT, queue.catch_up()).await;
    }
    admission.open();
}

/// Lets the node become a voter once it has run for a moment.
pub(super) async fn complete_start(health: Arc<MachineHealth>) {
    sleep(MIN_UPTIME).await;
    health.process().complete_start();
}

fn can_store(queue: &Queue) -> bool {
    clock::is_confirmed() && health::has_leader(queue)
}

async fn wait_until_storable(queue: &Queue, step: Duration) {
    while !can_store(queue) {
        sleep(step).await;
    }
}

/// Prints `mtad: ready` when the node first accepts mail, and until then prints what it is waiting
/// for. Keeps the node's report and the service manager's status up to date until it is aborted.
pub(super) async fn report(ingress: Arc<Ingress>, ports: Arc<Ports>) {
    let machine = ports.meta.health();
    machine.publish_refusal(own_refusal(&ports));
    while ingress.is_on_hold() {
        sleep(STARTING_STEP).await;
    }
    let (mut reported, mut was_ready) = (None, false);
    loop {
        let refusing = own_refusal(&ports);
        machine.publish_refusal(refusing);
        if reported != Some(refusing) {
            if !was_ready {
                print(refusing);
            }
            let status = refusing.map_or("ready".to_owned(), |why| format!("not ready: {why}"));
            health::notify_systemd(NotifyState::Status(&status));
            // Complete systemd's start job even if the node still lacks a quorum or a
            // configuration, because the commands that provide them run after `systemctl start` has
            // returned.
            if reported.is_none() {
                health::notify_systemd(NotifyState::Ready);
            }
            reported = Some(refusing);
            was_ready |= refusing.is_none();
        }
        sleep(if was_ready { STATUS_STEP } else { WAITING_STEP }).await;
    }
}

fn print(refusing: Option<RefusalReason>) {
    match refusing {
        None => {
            info!("mtad ready");
            print_line("mtad: ready");
        }
        Some(why) => {
            warn!("mtad is running but not accepting mail yet: {why}");
            print_line(format_args!("mtad: not ready: {why}"));
        }
    }
}
