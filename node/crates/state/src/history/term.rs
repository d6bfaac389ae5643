//! Search terms, their hashes, and the postings that say which chunk has a term.

use std::borrow::Cow;
use std::hash::Hasher as _;

use convoy_message::address::unquoted;
use convoy_proto::accounting::RecipientEvent;
use convoy_proto::idn;
use siphasher::sip::SipHasher13;

use super::details::annotation;
use super::event::is_report;
use crate::statistics::{DAY_MS, Facts, HOUR_MS};

/// The hash of a term (4 bytes) and the number of a chunk (2 bytes), both big-endian.
pub(super) type Posting = [u8; 6];

/// A field of an event by which it can be found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Id,
    Rcpt,
    Sender,
    MessageId,
    /// The Message-ID of an accepted message, which no number of reports can make slow to find.
    AcceptedMessageId,
    /// The Message-ID to which a bounce or complaint refers.
    ReportedMessageId,
    Job,
    Tenant,
    /// The id in the one event of a message that has its annotation. Format 3.
    AnnotatedId,
    /// The SMTP user in an acceptance. Format 3.
    User,
    /// These belong to the events that reports count. Format 3.
    Outcome,
    Provider,
    Source,
    Category,
    Hour,
    Day,
    /// The recipient that the token of a report names. Format 5.
    ReportedRcpt,
}

impl Field {
    const ALL: [Self; 17] = [
        Self::Id,
        Self::Rcpt,
        Self::Sender,
        Self::MessageId,
        Self::AcceptedMessageId,
        Self::ReportedMessageId,
        Self::Job,
        Self::Tenant,
        Self::AnnotatedId,
        Self::User,
        Self::Outcome,
        Self::Provider,
        Self::Source,
        Self::Category,
        Self::Hour,
        Self::Day,
        Self::ReportedRcpt,
    ];

    /// The field's value in the spelling in which it is compared; `None` if the event has none.
    fn of(self, event: &RecipientEvent) -> Option<Cow<'_, [u8]>> {
        let number = |number: u64| Some(Cow::Owned(number.to_be_bytes().to_vec()));
        let text: &str = match self {
            Self::Id => return Some(Cow::Borrowed(&*event.id)).filter(|id| !id.is_empty()),
            Self::AnnotatedId => return annotation(event).map(|_| Cow::Borrowed(&*event.id)),
            // This is the empty place of a removed event, and not the null sender.
            Self::Sender if event.event.is_none() && event.details.is_none() => return None,
            Self::Sender => return Some(self.normalise(&event.sender)),
            Self::ReportedMessageId if !is_report(event) => return None,
            Self::AcceptedMessageId if is_report(event) => return None,
            Self::MessageId | Self::AcceptedMessageId | Self::ReportedMessageId => {
                &event.message_id
            }
            Self::Rcpt => &event.rcpt,
            Self::ReportedRcpt if event.id.is_empty() => return None,
            Self::ReportedRcpt => &event.details.as_ref()?.recipient,
            Self::Job => &event.job,
            Self::Tenant => &event.tenant,
            Self::User => &event.details.as_ref().and(event.event.as_ref())?.user,
            Self::Outcome => return number(Facts::of(event)?.outcome as u64),
            Self::Provider => Facts::of(event)?.provider,
            Self::Source => Facts::of(event)?.source_ip,
            Self::Category => Facts::of(event)?.category,
            Self::Hour => return number(Facts::of(event)?.at_ms / HOUR_MS),
            Self::Day => return number(Facts::of(event)?.at_ms / DAY_MS),
        };
        (!text.is_empty()).then(|| self.normalise(text))
    }

    /// All values by which the field finds an event. A message whose sender was replaced has two.
    fn values(self, event: &RecipientEvent) -> impl Iterator<Item = Cow<'_, [u8]>> {
        let has_second = self == Self::Sender && !event.submitted_sender.is_empty();
        self.of(event)
            .into_iter()
            .chain(has_second.then(|| self.normalise(&event.submitted_sender)))
    }

    /// Ignores case, as the filters of `list` do, and the different spellings of an address.
    fn normalise(self, text: &str) -> Cow<'_, [u8]> {
        if !text.bytes().any(|byte| byte.is_ascii_uppercase() || byte == b'"' || byte > 0x7f) {
            return Cow::Borrowed(text.as_bytes());
        }
        if !matches!(self, Self::Rcpt | Self::ReportedRcpt | Self::Sender) {
            return Cow::Owned(text.to_ascii_lowercase().into_bytes());
        }
        let address = unquoted(text).to_ascii_lowercase();
        Cow::Owned(match address.rsplit_once('@') {
            Some((local, domain)) => format!("{local}@{}", idn::to_ascii(domain)).into_bytes(),
            None => address.into_bytes(),
        })
    }

    /// The hash is keyed, so that senders cannot choose addresses that fill one bucket.
    fn hash(self, key: u64, value: &[u8]) -> u32 {
        let mut hasher = SipHasher13::new_with_keys(key, self as u64);
        hasher.write(value);
        (hasher.finish() >> 32) as u32
    }
}

/// The condition that a field has a value.
#[derive(Clone, Debug)]
pub(super) struct Term {
    field: Field,
    value: Vec<u8>,
}

impl Term {
    pub(super) fn new(field: Field, text: &str) -> Self {
        Self { field, value: field.normalise(text).into_owned() }
    }

    pub(super) fn number(field: Field, number: u64) -> Self {
        Self { field, value: number.to_be_bytes().into() }
    }

    pub(super) fn id(id: &[u8]) -> Self {
        Self { field: Field::Id, value: id.to_vec() }
    }

    /// The term for a tenant; `None` for the empty name.
    pub(super) fn tenant(name: &str) -> Option<Self> {
        (!name.is_empty()).then(|| Self::new(Field::Tenant, name))
    }

    pub(super) fn annotated(id: &[u8]) -> Self {
        Self { field: Field::AnnotatedId, value: id.to_vec() }
    }

    pub(super) fn matches(&self, event: &RecipientEvent) -> bool {
        self.field.values(event).any(|value| *value == *self.value)
    }

    pub(super) fn hash(&self, key: u64) -> u32 {
        self.field.hash(key, &self.value)
    }
}

/// The hashes of the terms of one chunk, sorted and each once.
pub(super) fn hashes(key: u64, events: &[RecipientEvent]) -> Vec<u32> {
    let mut hashes = Vec::with_capacity(events.len() * Field::ALL.len());
    for event in events {
        for field in Field::ALL {
            hashes.extend(field.values(event).map(|value| field.hash(key, &value)));
        }
    }
    hashes.sort_unstable();
    hashes.dedup();
    hashes
}

/// The postings of the chunk with this number and these hashes.
pub(super) fn postings(chunk: u16, hashes: &[u32]) -> Vec<Posting> {
    let [high, low] = chunk.to_be_bytes();
    let posting = |[a, b, c, d]: [u8; 4]| [a, b, c, d, high, low];
    hashes.iter().map(|hash| posting(hash.to_be_bytes())).collect()
}

/// The chunks that the postings of a row name for `hash`.
pub(super) fn chunks_with(row: &[u8], hash: u32) -> Vec<u16> {
    let hash = hash.to_be_bytes();
    let found = row.as_chunks::<6>().0.iter().filter(|posting| posting.starts_with(&hash));
    found.map(|posting| u16::from_be_bytes([posting[4], posting[5]])).collect()
}
