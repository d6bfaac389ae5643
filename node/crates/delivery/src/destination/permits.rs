//! The right to another connection.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::settings::Priority;
use convoy_state::activity::EventKind;

use super::Destination;
use crate::context::Environment;
use crate::limits::{Bound, Permit};

/// Operators see that a queue waits for a connection after this time.
const LONG: Duration = Duration::from_secs(60);

impl Destination {
    /// Waits for the right to a connection. `more` is how many could be used. None when the queue has
    /// another priority or other limits meanwhile, and has to ask anew.
    pub(super) fn place(&self, more: u64) -> impl Future<Output = Option<Permit>> + use<> {
        let (env, queue) = (Arc::clone(&self.env), self.queue.clone());
        let (places, priority) = (self.limits.places.clone(), self.settings.priority);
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
    places: &[Bound],
    more: u64,
    priority: Priority,
) -> Permit {
    let mut acquiring = pin!(env.limits.acquire(places, more, priority));
    if let Ok(permit) = tokio::time::timeout(LONG, &mut acquiring).await {
        return permit;
    }
    let level = priority.level;
    let text =
        format!("no connection was free for a minute: others have them (queue-priority {level})");
    env.board.event(queue, EventKind::Queue, Timestamp::now(), &text);
    acquiring.await
}
