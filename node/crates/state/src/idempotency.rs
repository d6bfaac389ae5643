//! Idempotency keys: what the queue remembers so that a repeated request stores nothing twice.
//!
//! A request first reserves its key in the partition that the key maps to. The time of the
//! reservation and the key together give the ids of the request's messages. Every attempt, on any
//! node, therefore submits the same ids, and the partition that has a message drops its repetition.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;

/// The minimum time for which a key is remembered. The state machine depends on this value, so
/// changing it is a format change.
pub const KEY_LIFETIME: Duration = Duration::from_secs(24 * 3600);
/// The minimum time for which the ids of a request's messages are remembered. They outlast the key
/// although another partition may expire them. Changing this value is a format change too.
pub const ID_LIFETIME: Duration = Duration::from_secs(25 * 3600);

/// A request that has an idempotency key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyedRequest {
    /// A hash of the key and of the credential that it belongs to.
    pub key: [u8; 16],
    /// A hash of the request.
    pub digest: [u8; 16],
}

impl KeyedRequest {
    /// The id of the request's first message, given the time at which its key was reserved.
    #[must_use]
    pub const fn first_id(&self, reserved_at: Timestamp) -> MessageId {
        MessageId::new(reserved_at, u128::from_be_bytes(self.key))
    }
}

/// The state of a key after a request has tried to reserve it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reservation {
    /// The request must store its messages, starting with this id. Another attempt may have stored
    /// some of them.
    Open(MessageId),
    /// All messages of the request are stored, starting with this id.
    Complete(MessageId),
    /// The key belongs to a different request.
    Conflict,
}
