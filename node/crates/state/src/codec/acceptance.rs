//! The outbox row that tells the history of a stored message. It is a `Record` that no accounting
//! file shows, and stands for all recipients of the message.

use bytes::Bytes;
use convoy_message::{Envelope, Record};
use convoy_proto::accounting::Annotation;
use convoy_proto::delays::DelayReport;
use convoy_proto::storage as proto;
use prost::Message as _;

use super::delay::read_delay;
use super::envelope::read_envelope;
use super::ids::{Result, Unreadable, message_id};
use super::record::from_fields;

/// A message that a partition has stored.
#[derive(Clone, Debug)]
pub struct Acceptance {
    /// The envelope as it was stored.
    pub envelope: Envelope,
    /// The Message-ID header, without angle brackets.
    pub message_id: String,
    /// How many messages the partition had stored before this one.
    pub number: u64,
    /// What the submitter has attached to the message.
    pub annotation: Annotation,
}

/// A decoded row of an outbox.
#[derive(Clone, Debug)]
#[allow(clippy::large_enum_variant, reason = "a value is taken apart as soon as it is decoded")]
pub enum CollectedRow {
    /// An accounting record.
    Record(Record),
    /// A row for the history only.
    Acceptance(Acceptance),
    /// A delay, for the history only.
    Delay(DelayReport),
}

/// Encodes the annotation of a submission.
pub(crate) fn annotation(given: &convoy_message::annotation::Annotation) -> Bytes {
    let stored = Annotation {
        transmission_id: given.transmission.map(message_id).unwrap_or_default(),
        metadata: given.metadata.clone(),
        recipient_metadata: given.recipient_metadata.clone(),
        tags: given.tags.clone(),
        metadata_of: None,
        api_key: given.api_key.clone(),
        copy: given.copy.clone(),
        submitted_sender: given.submitted_sender.clone(),
    };
    stored.encode_to_vec().into()
}

/// Encodes the row for a message whose envelope and annotation are already encoded.
#[must_use]
pub fn acceptance(envelope: Bytes, message_id: String, number: u64, annotation: Bytes) -> Vec<u8> {
    let record = proto::Record {
        kind: proto::RecordType::Receipt.into(),
        unlogged: true,
        acceptance: Some(proto::Acceptance { envelope, message_id, number, annotation }),
        ..proto::Record::default()
    };
    record.encode_to_vec()
}

/// Decodes a row of an outbox.
pub fn read_row(bytes: &[u8]) -> Result<CollectedRow> {
    let mut fields = proto::Record::decode(bytes).map_err(|_| Unreadable("record"))?;
    if let Some(report) = read_delay(&fields) {
        return Ok(CollectedRow::Delay(report));
    }
    let Some(accepted) = fields.acceptance.take() else {
        return from_fields(fields).map(CollectedRow::Record);
    };
    let proto::Acceptance { envelope, message_id, number, annotation } = accepted;
    let envelope = read_envelope(&envelope)?;
    let annotation = Annotation::decode(annotation).map_err(|_| Unreadable("annotation"))?;
    Ok(CollectedRow::Acceptance(Acceptance { envelope, message_id, number, annotation }))
}
