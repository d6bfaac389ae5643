//! The data about a submission that is not in its envelope but is returned in its message events,
//! such as the submitter's metadata and tags.

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;

/// The header field in which a request's metadata is stored if accounting records it. It is not sent.
pub const METADATA_FIELD: &str = "X-Metadata";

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
    /// The recipient that the `bcc` of the source has added; may be empty.
    pub copy: String,
    /// The sender that the client gave, if the envelope has another; may be empty.
    pub submitted_sender: String,
}

impl Annotation {
    /// Adds a later annotation. The values that it has replace these, and the tags add up.
    pub fn merge(&mut self, mut later: Self) {
        self.transmission = later.transmission.or(self.transmission);
        for (own, value) in [
            (&mut self.metadata, later.metadata),
            (&mut self.recipient_metadata, later.recipient_metadata),
            (&mut self.api_key, later.api_key),
            (&mut self.copy, later.copy),
            (&mut self.submitted_sender, later.submitted_sender),
        ] {
            if !value.is_empty() {
                *own = value;
            }
        }
        self.tags.append(&mut later.tags);
    }

    /// The length of its texts.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let texts = [
            &self.metadata,
            &self.recipient_metadata,
            &self.api_key,
            &self.copy,
            &self.submitted_sender,
        ];
        texts.into_iter().chain(&self.tags).map(String::len).sum()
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
