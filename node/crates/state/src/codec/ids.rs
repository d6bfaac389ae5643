//! Protobuf encoding of positions, message ids and queue names.

use bytes::Bytes;
use convoy_base::id::{GroupId, Locator, MessageId, QueueName};
use convoy_proto::storage as proto;

pub use crate::undecodable::Unreadable;

pub(super) type Result<T> = std::result::Result<T, Unreadable>;

pub(super) fn present<T>(value: Option<T>, what: &'static str) -> Result<T> {
    value.ok_or(Unreadable(what))
}

/// Encodes a locator as a position (log index and slot), omitting its group.
#[must_use]
pub fn position(locator: Locator) -> proto::Position {
    proto::Position { index: locator.index, slot: locator.slot.into() }
}

/// Decodes a position into a locator in `group`.
pub fn read_position(group: GroupId, position: Option<proto::Position>) -> Result<Locator> {
    let position = present(position, "position")?;
    let slot = u16::try_from(position.slot).map_err(|_| Unreadable("position"))?;
    Ok(Locator { group, index: position.index, slot })
}

/// Encodes a message id as 16 bytes.
#[must_use]
pub fn message_id(id: MessageId) -> Bytes {
    Bytes::copy_from_slice(&id.0.to_be_bytes())
}

/// Decodes a message id from 16 bytes.
pub fn read_message_id(bytes: &[u8]) -> Result<MessageId> {
    let bytes = bytes.try_into().map_err(|_| Unreadable("message id"))?;
    Ok(MessageId(u128::from_be_bytes(bytes)))
}

/// Encodes a queue name.
#[must_use]
pub fn queue_name(queue: &QueueName) -> proto::QueueName {
    proto::QueueName { domain: queue.domain.clone(), vmta: queue.vmta.clone() }
}

/// Decodes a queue name.
pub fn read_queue_name(queue: Option<proto::QueueName>) -> Result<QueueName> {
    let queue = present(queue, "queue name")?;
    Ok(QueueName { domain: queue.domain, vmta: queue.vmta })
}
