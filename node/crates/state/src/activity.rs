//! What goes on at a queue, as delivery sees it and operators are told.

use convoy_base::clock::Timestamp;

/// What an event is about.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EventKind {
    /// The queue as a whole: connections, limits, name resolution.
    Queue,
    /// One recipient.
    Recipient,
    /// The mode of the queue, and which source addresses it may use.
    Mode,
}

/// Something worth telling that happened on a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Event {
    /// What it is about.
    pub kind: EventKind,
    /// When.
    pub at: Timestamp,
    /// One line.
    pub text: String,
}

/// What delivery knows about one queue. Lists are short: delivery keeps a few events per queue.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// Open connections.
    pub connections: u32,
    /// When the queue is tried again, after it could not be reached.
    pub retry_at: Option<Timestamp>,
    /// When its earliest recipient is due, if nobody works on the queue now.
    pub next_due: Option<Timestamp>,
    /// The last error that concerned the queue as a whole.
    pub last_error: Option<(Timestamp, String)>,
    /// Recent events, oldest first.
    pub events: Vec<Event>,
}
