//! Adapts a stored message for sending, without copying one that can be sent as it is.
//!
//! Folding and conversion happen at each attempt and not when mail is received. They therefore
//! cover added header fields, and local delivery agents get the lines that the sender wrote.

use bytes::Bytes;
use convoy_message::header_repair::{Repair, repair};
use convoy_message::transport::{self, Width};

/// Repairs a malformed header. Ingress does the same, but release 0.1.0 queues such mail unchanged.
pub(crate) fn with_repaired_header(message: Bytes) -> Bytes {
    match repair(&message) {
        Some(Repair { text, rest }) => [&text, &message[rest..]].concat().into(),
        None => message,
    }
}

/// Whether the message that consists of `start` and `rest` has no long line and is within `width`.
/// `start` consists of whole lines.
pub(crate) fn fits((start, rest): &(Bytes, Bytes), width: Width) -> bool {
    transport::fits(start, width) && transport::fits(rest, width)
}

/// Returns the message that consists of `start` and `rest` with its long lines folded and its body
/// within `width`.
pub(crate) fn for_smtp((start, rest): (Bytes, Bytes), width: Width) -> Bytes {
    let message = if start.is_empty() { rest } else { [start, rest].concat().into() };
    transport::adapt(&message, width).into()
}
