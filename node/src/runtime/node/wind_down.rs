//! The part of a shutdown in which the node gives its work away and ends its sessions.

use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_state::api::Meta as _;
use convoy_state::planned::{MAX_PAUSE, MAX_WAIT, SLOW_SERVER};
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use super::addresses;
use super::components::{Components, Controls};
use crate::runtime::cluster::reconciler::{keep_transferring_leadership, transfer_all_leadership};

const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Returns true if some group has no quorum, so that nothing more can be committed. `end_tasks` is
/// called once the node no longer serves. After a store failure, nothing is waited for.
pub(super) async fn run(
    components: &Components,
    controls: &Controls,
    failed: bool,
    end_tasks: impl Fn(),
) -> bool {
    if failed {
        end_tasks();
        close(components, Duration::ZERO, Duration::ZERO).await;
        return false;
    }
    let deadline = monotonic() + MAX_WAIT;
    let _announced = components.delivery.announce_switch(None);
    let (left, (), ()) = tokio::join!(
        transfer_all_leadership(&controls.reconciler),
        addresses::hand_over(components),
        controls.admission.wait_for_balancer(),
    );
    let is_stuck = !left.stuck.is_empty();
    let closing = async {
        if is_stuck {
            end_tasks();
            return close(components, MAX_PAUSE, MAX_PAUSE).await;
        }
        wait_for_slow_sessions(components, deadline).await;
        end_tasks();
        let grace = deadline.saturating_duration_since(monotonic()).max(MAX_PAUSE);
        close(components, grace, MAX_WAIT).await;
    };
    // This node sends no more mail, so it must not lead a partition while it waits for clients.
    let declining = keep_transferring_leadership(&controls.reconciler);
    tokio::select! {
        () = closing => is_stuck,
        never = declining, if left.kept.is_empty() => match never {},
    }
}

/// Keeps serving everyone while a client or a server is slow.
async fn wait_for_slow_sessions(components: &Components, deadline: Instant) {
    let has_slow = || {
        components.queue.floating().has_slow_client(monotonic())
            || components.delivery.unanswered(None).iter().any(|waited| *waited >= SLOW_SERVER)
    };
    if has_slow() && monotonic() < deadline {
        info!("waiting for slow sessions, and serving other clients meanwhile");
    }
    while has_slow() && monotonic() < deadline {
        sleep(POLL_INTERVAL).await;
    }
}

/// Takes no new connections, and gives this node's sessions and the tunnels of others time to end.
async fn close(components: &Components, grace: Duration, tunnel_grace: Duration) {
    let (sessions, (), ()) = tokio::join!(
        timeout(grace, components.delivery.stop()),
        components.tunnels.drain(tunnel_grace),
        components.ingress.drain(grace),
    );
    if sessions.is_err() {
        warn!("some sessions did not finish in time; their messages stay queued");
    }
}
