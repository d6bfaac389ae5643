//! Detects queues whose mail arrives a little too slowly to keep a connection open.
//!
//! Such a queue pays for a TLS handshake with every message. If many queues do, the handshakes slow
//! the node down, which lengthens the intervals further. The table outlives the destination, which
//! stops when its last connection closes.

use std::collections::HashMap;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;

/// A queue that needs a first connection twice within this time keeps idle ones for as long.
pub(crate) const INTERVAL: Duration = Duration::from_secs(10);
/// Maximum number of queues tracked. A full table is emptied, which costs each queue one handshake.
const QUEUES_MAX: usize = 10_000;

/// When each queue last needed a connection while it had none.
#[derive(Debug, Default)]
pub(crate) struct Reconnects(Mutex<HashMap<QueueName, Instant>>);

impl Reconnects {
    /// Records that `queue` needs a first connection. Returns true if it also needed one less than
    /// [`INTERVAL`] ago.
    pub(crate) fn record(&self, queue: &QueueName, now: Instant) -> bool {
        let mut queues = self.0.lock();
        if let Some(last) = queues.get_mut(queue) {
            return now < std::mem::replace(last, now) + INTERVAL;
        }
        if queues.len() >= QUEUES_MAX {
            queues.clear();
        }
        queues.insert(queue.clone(), now);
        false
    }
}
