//! A cache of the states of the largest queues, for the metrics. A state needs the store and the
//! other nodes, so it is derived in a task for which a scrape waits only briefly.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_proto::backlog::QueueState;

use crate::ports::Ports;
use crate::queues::state;

/// The number of queues whose state is exported.
pub(crate) const QUEUES_MAX: usize = 50;
/// How long states are used before they are derived again.
const MAX_STALENESS: Duration = Duration::from_secs(10);
/// How long a scrape waits for new states. It then exports the previous ones.
const MAX_WAIT: Duration = Duration::from_secs(1);

/// The latest states, and when their refresh began.
#[derive(Debug, Default)]
pub(crate) struct StateCache {
    refreshed_at: Mutex<Option<Instant>>,
    states: Arc<Mutex<Vec<QueueState>>>,
}

impl StateCache {
    /// The known states of `queues`, sorted by name.
    pub(crate) async fn of(&self, ports: &Arc<Ports>, mut queues: Vec<String>) -> Vec<QueueState> {
        queues.sort_unstable();
        if !queues.is_empty() && self.begin_refresh() {
            let (ports, states, queues) =
                (Arc::clone(ports), Arc::clone(&self.states), queues.clone());
            let refresh = tokio::spawn(async move {
                let derived = state::of_names(&ports, |_| true, queues).await;
                *states.lock() = derived;
            });
            let _late = tokio::time::timeout(MAX_WAIT, refresh).await;
        }
        self.states.lock().iter().filter(|state| queues.contains(&state.queue)).cloned().collect()
    }

    /// Returns false if the states are recent enough.
    fn begin_refresh(&self) -> bool {
        let (mut refreshed_at, now) = (self.refreshed_at.lock(), monotonic());
        let is_stale = refreshed_at.is_none_or(|at| at + MAX_STALENESS <= now);
        if is_stale {
            *refreshed_at = Some(now);
        }
        is_stale
    }
}
