//! Per-queue delivery activity (connections, retry times, recent events), as shown to operators.

use convoy_base::clock::Timestamp;

/// The subject of a queue event.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The queue as a whole: connections, limits, name resolution.
    Queue,
    /// A single recipient.
    Recipient,
    /// The mode of the queue, and which source addresses it may use.
    Mode,
}

/// A notable event on a queue, kept for display to operators.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// The subject of the event.
    pub kind: EventKind,
    /// When the event happened.
    pub at: Timestamp,
    /// A one-line description.
    pub text: String,
}

/// The delivery status of one queue. Delivery keeps only a few events per queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// The number of open connections.
    pub connections: u32,
    /// When the next connection is attempted, after the destination was unreachable.
    pub retry_at: Option<Timestamp>,
    /// When the earliest recipient is due, if the queue is currently idle.
    pub next_due: Option<Timestamp>,
    /// The last error that concerned the queue as a whole.
    pub last_error: Option<(Timestamp, String)>,
    /// Recent events, oldest first.
    pub events: Vec<Event>,
}
