//! The data that message events need beyond the envelope and the accounting fields.
//!
//! `Envelope` and `Record` are released types and cannot grow, so this data is among the headers of
//! a record, under names that begin with a colon. No header field has such a name.

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;

use crate::{Record, RecordType};

const TRANSMISSION: &str = ":transmission";
const METADATA: &str = ":metadata";
const RECIPIENT_METADATA: &str = ":recipient-metadata";
const TAG: &str = ":tag";
const API_KEY: &str = ":api-key";
const SENT_ID: &str = ":sent-id";
const SENT_TO: &str = ":sent-to";
const SENT_AT: &str = ":sent-at";

/// What a submitter attaches to a message, to get it back in the message's events.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Annotation {
    /// The id with which the request was answered, unless it is the message's own.
    pub transmission: Option<MessageId>,
    /// The metadata of the request as a JSON object; may be empty.
    pub metadata: String,
    /// The metadata of the recipient, likewise. It takes precedence.
    pub recipient_metadata: String,
    /// The recipient's tags.
    pub tags: Vec<String>,
    /// The name of the API key with which the message was submitted; may be empty.
    pub api_key: String,
}

impl Annotation {
    /// The row that carries the annotation among the records of a submission, as far as the log
    /// entry. It is not stored as a row. `None` if the annotation is empty.
    #[must_use]
    pub fn into_row(self, at: Timestamp) -> Option<Record> {
        let transmission = self.transmission.map(|id| id.to_string()).unwrap_or_default();
        let values = [
            (TRANSMISSION, transmission),
            (METADATA, self.metadata),
            (RECIPIENT_METADATA, self.recipient_metadata),
            (API_KEY, self.api_key),
        ];
        let values = values.into_iter().filter(|(_, value)| !value.is_empty());
        let values = values.chain(self.tags.into_iter().map(|tag| (TAG, tag)));
        let headers: Vec<_> = values.map(|(name, value)| (name.to_owned(), value)).collect();
        (!headers.is_empty()).then(|| Record { headers, ..unlogged_receipt(at) })
    }

    /// Whether a record of a submission comes from [`Self::into_row`].
    #[must_use]
    pub fn is_row(record: &Record) -> bool {
        record.kind == RecordType::Receipt && record.is_unlogged && record.message.is_none()
    }

    /// The annotation among the records of a submission. If there are several, each value comes
    /// from the last one that has it, and the tags add up.
    #[must_use]
    pub fn of(records: &[Record]) -> Self {
        let mut found = Self::default();
        let rows = records.iter().filter(|record| Self::is_row(record));
        for (name, value) in rows.flat_map(|row| &row.headers) {
            match name.as_str() {
                TRANSMISSION => found.transmission = value.parse().ok(),
                METADATA => found.metadata.clone_from(value),
                RECIPIENT_METADATA => found.recipient_metadata.clone_from(value),
                API_KEY => found.api_key.clone_from(value),
                TAG => found.tags.push(value.clone()),
                _ => {}
            }
        }
        found
    }
}

/// The copy of a message that the valid token in a report or an unsubscribe link names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SentCopy {
    /// The message's id, which tokens from before format 3 lack.
    pub message: Option<MessageId>,
    /// The recipient.
    pub recipient: String,
    /// When the copy was sent.
    pub at: Timestamp,
}

impl SentCopy {
    /// Notes in the record of a report that it is about this copy.
    pub fn add_to(&self, record: &mut Record) {
        let id = self.message.map(|id| id.to_string()).unwrap_or_default();
        let values =
            [(SENT_ID, id), (SENT_TO, self.recipient.clone()), (SENT_AT, self.at.0.to_string())];
        record.headers.extend(values.map(|(name, value)| (name.to_owned(), value)));
    }

    /// The record of an unsubscribe by this copy's link. It is the only kind of receipt record that
    /// names a copy, and no accounting file shows it.
    #[must_use]
    pub fn unsubscribe(&self, tenant: &str, at: Timestamp) -> Record {
        let (tenant, rcpt) = (tenant.to_owned(), self.recipient.clone());
        let mut record = Record { tenant, rcpt, ..unlogged_receipt(at) };
        self.add_to(&mut record);
        record
    }

    /// The copy that a record is about, if a token has named one.
    #[must_use]
    pub fn of(record: &Record) -> Option<Self> {
        let value = |wanted: &str| {
            record.headers.iter().rfind(|(name, _)| name == wanted).map(|(_, value)| value)
        };
        Some(Self {
            at: Timestamp(value(SENT_AT)?.parse().ok()?),
            recipient: value(SENT_TO)?.clone(),
            message: value(SENT_ID)?.parse().ok(),
        })
    }
}

fn unlogged_receipt(at: Timestamp) -> Record {
    Record { is_unlogged: true, ..Record::new(RecordType::Receipt, at) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn annotations_are_read_back_from_their_rows() {
        assert_eq!(Annotation::default().into_row(Timestamp(1)), None);
        let header = Annotation {
            metadata: r#"{"a":1}"#.to_owned(),
            tags: vec!["x".to_owned(), String::new()],
            ..Annotation::default()
        };
        let request = Annotation {
            transmission: Some(MessageId(7)),
            recipient_metadata: r#"{"b":2}"#.to_owned(),
            ..Annotation::default()
        };
        let mut rows = vec![Record::new(RecordType::Receipt, Timestamp(1))];
        rows.extend([&header, &request].map(|it| it.clone().into_row(Timestamp(1)).unwrap()));
        assert_eq!(Vec::from_iter(rows.iter().map(Annotation::is_row)), [false, true, true]);
        let expected = Annotation { metadata: header.metadata, tags: header.tags, ..request };
        assert_eq!(Annotation::of(&rows), expected);
    }

    #[test]
    fn a_copy_is_read_back_with_or_without_its_id() {
        for message in [None, Some(MessageId(7))] {
            let copy = SentCopy { message, recipient: "a@b.example".to_owned(), at: Timestamp(5) };
            assert_eq!(SentCopy::of(&copy.unsubscribe("acme", Timestamp(6))), Some(copy));
        }
        assert_eq!(SentCopy::of(&Record::new(RecordType::FeedbackLoop, Timestamp(6))), None);
    }
}
