//! Counts the work that storing and replicating mail causes in this process. The counts vary far
//! less between runs than times do, and cloud providers charge for some of them.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

/// The entries that were appended to the Raft logs of this node.
pub static LOG_ENTRIES: Counter = Counter::new();
/// The syncs of the store's write-ahead log.
pub static LOG_SYNCS: Counter = Counter::new();
/// The bytes that were sent to other nodes, before encryption.
pub static PEER_BYTES_SENT: Counter = Counter::new();
/// The bytes that were received from other nodes, after decryption.
pub static PEER_BYTES_RECEIVED: Counter = Counter::new();
/// The new messages that were handed to a partition's leader on another node.
pub static FORWARDED_MESSAGES: Counter = Counter::new();

static PEER_CALLS: parking_lot::Mutex<BTreeMap<String, u64>> =
    parking_lot::Mutex::new(BTreeMap::new());

/// A count since the start of the process.
#[derive(Debug)]
pub struct Counter(AtomicU64);

impl Counter {
    const fn new() -> Self {
        Self(AtomicU64::new(0))
    }

    /// Adds to the count.
    pub fn add(&self, amount: usize) {
        self.0.fetch_add(amount as u64, Ordering::Relaxed);
    }

    /// The count so far.
    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

/// Counts a call from another node, or a further request on a stream that it keeps open. `call` is
/// a service and its method, such as `Peer/Append`.
pub fn count_peer_call(call: &str) {
    let mut calls = PEER_CALLS.lock();
    match calls.get_mut(call) {
        Some(count) => *count += 1,
        None => _ = calls.insert(call.to_owned(), 1),
    }
}

/// The number of calls from other nodes, by service and method.
#[must_use]
pub fn peer_calls() -> BTreeMap<String, u64> {
    PEER_CALLS.lock().clone()
}
