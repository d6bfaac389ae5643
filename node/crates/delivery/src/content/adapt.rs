//! Adapts a stored message for sending, without copying one that can be sent as it is.
//!
//! Folding and conversion happen at each attempt and not when mail is received. They therefore
//! cover added header fields, and local delivery agents get the lines that the sender wrote.

use bytes::Bytes;
use convoy_mailauth::{dkim, dmarc};
use convoy_message::header_repair::{Repair, repair};
use convoy_message::headers::Headers;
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

/// Adapts the message that consists of `start` and `rest` to SMTP's line limit and to `width`.
/// Returns `None` if it is to be sent as it is.
///
/// Long lines stay if shortening them would cost the message its only signature, or that for DMARC.
/// `own_signatures` returns the fields with which this node would sign a message. A conversion is
/// made regardless: the operator has declared that the server needs it.
pub(crate) fn for_smtp(
    (start, rest): (Bytes, Bytes),
    width: Width,
    own_signatures: impl FnOnce(&Bytes) -> String,
) -> Option<Bytes> {
    let message: Bytes = if start.is_empty() { rest } else { [start, rest].concat().into() };
    let converts =
        width == Width::SevenBit && !message[Headers::parse(&message).body_offset()..].is_ascii();
    let adapted = Bytes::from(transport::adapt(&message, width));
    let is_used =
        adapted != message && (converts || !loses_signature(&message, &adapted, own_signatures));
    is_used.then_some(adapted)
}

/// Whether the change breaks a signature or an ARC chain and this node adds no signature, or breaks
/// one that may be aligned with the `From` domain and this node adds none for that domain or a
/// parent of it.
fn loses_signature(
    message: &[u8],
    adapted: &Bytes,
    own_signatures: impl FnOnce(&Bytes) -> String,
) -> bool {
    let (headers, broken) = (Headers::parse(message), dkim::broken_signatures(message, adapted));
    if broken.is_empty() && headers.count("arc-message-signature") == 0 {
        return false;
    }
    let own = dkim::signing_domains(&Headers::parse(own_signatures(adapted).as_bytes()));
    own.is_empty()
        || dmarc::author_domain(&headers).is_ok_and(|author| {
            // Aligned domains have at least their last two labels in common.
            let may_be_aligned =
                |domain: &String| domain.rsplit('.').take(2).eq(author.rsplit('.').take(2));
            let is_parent =
                |domain: &String| author == *domain || author.ends_with(&format!(".{domain}"));
            broken.iter().any(may_be_aligned) && !own.iter().any(is_parent)
        })
}
