//! The decision whether the node accepts new mail or rejects it temporarily.

use std::sync::Arc;

use convoy_admin::ports::RunState;
use convoy_base::id::NodeId;
use convoy_config::ActiveConfigVersion;
use convoy_ingress::Ingress;
use convoy_state::api::Meta as _;
use convoy_state::meta::model::{Cluster, MemberLifecycle};
use convoy_store::Queue;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::runtime::run_state::RunStateCell;

/// Opens and closes ingress according to the node's run state and its membership.
pub(crate) struct Admission {
    queue: Arc<Queue>,
    ingress: Arc<Ingress>,
    run_state: Arc<RunStateCell>,
    /// Whether startup is complete, which requires that at least one partition has had a leader.
    is_open: Mutex<bool>,
}

impl Admission {
    /// Creates the admission control, which rejects mail until [`Self::open`] is called.
    pub(crate) fn new(
        queue: Arc<Queue>,
        ingress: Arc<Ingress>,
        run_state: Arc<RunStateCell>,
    ) -> Self {
        Self { queue, ingress, run_state, is_open: Mutex::new(false) }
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
            tokio::select! {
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
        self.ingress.decline(!*is_open || self.should_reject_mail());
    }

    /// Completes startup. From now on, only the node's state determines whether it rejects clients.
    pub(crate) fn open(&self) {
        let mut is_open = self.is_open.lock();
        *is_open = true;
        let declining = self.should_reject_mail();
        self.ingress.end_hold(declining);
        self.ingress.decline(declining);
    }

    fn should_reject_mail(&self) -> bool {
        let active = is_active(&self.queue.cluster().borrow(), self.queue.me());
        // A draining node rejects mail even if the cluster does not know about the drain yet.
        let waits = matches!(self.run_state.get(), RunState::Draining | RunState::Starting);
        !active || waits
    }
}

/// Whether the node is an active member. A node outside any cluster counts as active. The member's
/// `leaving` flag is ignored: it mirrors the node's own state, and after a restart it still has the
/// previous run's value.
fn is_active(cluster: &Cluster, node: NodeId) -> bool {
    cluster.members.get(&node).is_none_or(|member| member.standing == MemberLifecycle::Active)
}
