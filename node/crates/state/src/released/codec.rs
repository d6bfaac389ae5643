//! The released signatures of the encoding functions whose types have grown since.

use bytes::Bytes;
use convoy_schema::released::{convert, storage as proto};
use convoy_schema::storage;

use super::{AttemptReport, Envelope, OpenRecipient, Operation, PauseRules, Record, Submission};
use crate::codec::{self, Unreadable};

/// Encodes an envelope.
#[must_use]
pub fn envelope(envelope: &Envelope) -> proto::Envelope {
    convert(&codec::envelope(&envelope.clone().into()))
}

/// Decodes an envelope.
pub fn read_envelope(bytes: &[u8]) -> Result<Envelope, Unreadable> {
    codec::read_envelope(bytes).map(Into::into)
}

/// Encodes an accounting record.
#[must_use]
pub fn record(record: &Record) -> Bytes {
    encode_record(record.clone())
}

/// Encodes an accounting record by value.
#[must_use]
pub fn encode_record(record: Record) -> Bytes {
    codec::encode_record(record.into())
}

/// Decodes an accounting record.
pub fn read_record(bytes: &[u8]) -> Result<Record, Unreadable> {
    codec::read_record(bytes).map(Into::into)
}

/// Encodes a submission; `body` refers to the parts that hold its message data.
#[must_use]
pub fn submit(submission: &Submission, body: Vec<proto::BodyRef>) -> proto::Submit {
    let storage::Submit { envelope, records, body, shared, keyed, history_message_id, .. } =
        codec::submit(&submission.clone().into(), body);
    proto::Submit { envelope, records, body, shared, keyed, history_message_id }
}

/// Encodes delivery results. The caller encodes the DSN (`notice`) separately, because its body is
/// attached to the entry.
#[must_use]
pub fn report(report: &AttemptReport, notice: Option<proto::Submit>) -> proto::Report {
    let storage::Report { message, results, .. } = codec::report(&report.clone().into(), None);
    proto::Report { message, results: results.iter().map(convert).collect(), notice }
}

/// Encodes an operator command.
#[must_use]
pub fn operation(operation: &Operation) -> proto::Operation {
    codec::operation(&operation.clone().into())
}

/// Decodes the state of an open recipient.
pub fn read_waiting(recipient: u16, row: proto::RecipientRow) -> Result<OpenRecipient, Unreadable> {
    codec::read_waiting(recipient, convert(&row)).map(Into::into)
}

/// Encodes the pause rules.
#[must_use]
pub fn switches(rules: &PauseRules) -> proto::Switches {
    codec::switches(&rules.clone().into())
}

/// Decodes the pause rules.
#[must_use]
pub fn read_switches(rules: proto::Switches) -> PauseRules {
    codec::read_switches(rules).into()
}
