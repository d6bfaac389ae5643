//! Acquires the permit that a destination needs to open another connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::settings::Priority;
use convoy_state::activity::EventKind;

use super::Destination;
use crate::context::Environment;
use crate::limits::{LimitSpec, Permit};

/// After waiting this long for a permit, the queue records an event for operators.
const REPORT_WAIT_AFTER: Duration = Duration::from_secs(60);

impl Destination {
    /// Waits for a connection permit. `more` is how many connections the queue could use. Returns
    /// `None` if the queue's priority or limits change meanwhile, in which case the caller must ask
    /// again.
    pub(super) fn acquire_permit(&self, more: u64) -> impl Future<Output = Option<Permit>> + use<> {
        let (env, queue) = (Arc::clone(&self.env), self.queue.clone());
        let (places, priority) = (self.limits.connections.clone(), self.settings.priority);
        let changed = Arc::clone(&self.changed);
        async move {
            tokio::select! {
                biased;
                permit = wait(&env, &queue, &places, more, priority) => Some(permit),
                () = changed.notified() => None,
            }
        }
    }
}

async fn wait(
    env: &Environment,
    queue: &QueueName,
    places: &[LimitSpec],
    more: u64,
    priority: Priority,
) -> Permit {
    let mut acquiring = pin!(env.limits.acquire(places, more, priority));
    if let Ok(permit) = tokio::time::timeout(REPORT_WAIT_AFTER, &mut acquiring).await {
        return permit;
    }
    let level = priority.level;
    let text = format!(
        "no connection was free for a minute: all slots are used by other queues \
             (queue-priority {level})"
    );
    env.board.event(queue, EventKind::Queue, Timestamp::now(), &text);
    acquiring.await
}
