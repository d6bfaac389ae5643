//! The decision whether the node accepts new mail or rejects it temporarily.
//!
//! A node that drains or stops turns unready at once, but accepts for as long as clients are still
//! sent to it: by a load balancer that has not noticed yet, or by a floating address.

use std::sync::Arc;
use std::time::Duration;

use convoy_admin::ports::RunState;
use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_base::serial::Mutex;
use convoy_cluster::floating;
use convoy_config::ActiveConfigVersion;
use convoy_ingress::Ingress;
use convoy_state::api::Meta as _;
use convoy_state::meta::model::{Cluster, MemberLifecycle};
use convoy_state::planned::MAX_WAIT;
use convoy_store::Queue;
use tokio::sync::watch;

use crate::runtime::run_state::RunStateCell;

/// How long a load balancer may take to notice. The shipped HAProxy configuration takes 4 s.
const BALANCER_DELAY: Duration = Duration::from_secs(5);
/// The longest time for which floating addresses keep a drained node accepting.
const ADDRESS_DELAY: Duration = MAX_WAIT.saturating_add(Duration::from_secs(20));
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Opens and closes ingress according to the node's run state and its membership.
pub(crate) struct Admission {
    queue: Arc<Queue>,
    ingress: Arc<Ingress>,
    run_state: Arc<RunStateCell>,
    floating: Arc<floating::Driver>,
    /// Since when the node has been draining or stopping.
    leaving_since: Mutex<Option<Instant>>,
    /// Whether startup is complete, which requires that at least one partition has had a leader.
    is_open: Mutex<bool>,
}

impl Admission {
    /// Creates the admission control, which rejects mail until [`Self::open`] is called.
    pub(crate) fn new(
        queue: Arc<Queue>,
        ingress: Arc<Ingress>,
        run_state: Arc<RunStateCell>,
        floating: Arc<floating::Driver>,
    ) -> Self {
        let (leaving_since, is_open) = Default::default();
        Self { queue, ingress, run_state, floating, leaving_since, is_open }
    }

    /// Makes the node reject mail while it is draining, is being removed, or has no shared
    /// configuration yet.
    pub(crate) async fn watch_member_state(
        self: Arc<Self>,
        mut in_force: watch::Receiver<ActiveConfigVersion>,
    ) {
        let mut cluster = self.queue.cluster();
        loop {
            cluster.mark_unchanged();
            in_force.mark_unchanged();
            self.update();
            let is_closing = self.leaving_since.lock().is_some() && self.ingress.is_serving();
            tokio::select! {
                () = tokio::time::sleep(POLL_INTERVAL), if is_closing => {}
                changed = cluster.changed() => if changed.is_err() { return },
                changed = in_force.changed() => if changed.is_err() { return },
            }
        }
    }

    /// Starts or stops rejecting new mail temporarily, according to the node's current state.
    pub(crate) fn update(&self) {
        // Hold the lock until the decision is applied, so that an older decision cannot overwrite
        // it.
        let is_open = self.is_open.lock();
        self.decline(!*is_open || self.should_reject_mail());
    }

    /// Waits until a node that has begun to drain rejects mail, or its drain has ended.
    pub(crate) async fn close(&self) {
        loop {
            self.update();
            if self.leaving_since.lock().is_none() || !self.ingress.is_serving() {
                return;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until a load balancer has noticed that the node is stopping.
    pub(crate) async fn wait_for_balancer(&self) {
        let since = *self.leaving_since.lock().get_or_insert_with(monotonic);
        if self.ingress.is_serving() && self.queue.health().has_balancer() {
            tokio::time::sleep_until((since + BALANCER_DELAY).into()).await;
        }
    }

    fn decline(&self, declining: bool) {
        self.ingress.decline(declining);
        self.queue.health().update(|report| report.is_accepting = !declining);
    }

    /// Completes startup. From now on, only the node's state determines whether it rejects clients.
    pub(crate) fn open(&self) {
        let mut is_open = self.is_open.lock();
        *is_open = true;
        let declining = self.should_reject_mail();
        self.ingress.end_hold(declining);
        self.decline(declining);
    }

    fn should_reject_mail(&self) -> bool {
        let active = is_active(&self.queue.cluster().borrow(), self.queue.me());
        // A draining node rejects mail even if the cluster does not know about the drain yet.
        let mut leaving_since = self.leaving_since.lock();
        let since = match self.run_state.get() {
            RunState::Starting => return true,
            RunState::Stopping => return !self.ingress.is_serving(),
            RunState::Running if active => {
                *leaving_since = None;
                return false;
            }
            RunState::Running | RunState::Draining => *leaving_since.get_or_insert_with(monotonic),
        };
        let has_clients = (self.queue.health().has_balancer() && since.elapsed() < BALANCER_DELAY)
            || (self.floating.has_addresses_to_hand_over() && since.elapsed() < ADDRESS_DELAY);
        !self.ingress.is_serving() || !has_clients
    }
}

/// Whether the node is an active member. A node outside any cluster counts as active. The member's
/// `leaving` flag is ignored: it mirrors the node's own state, and after a restart it still has the
/// previous run's value.
fn is_active(cluster: &Cluster, node: NodeId) -> bool {
    cluster.members.get(&node).is_none_or(|member| member.standing == MemberLifecycle::Active)
}
