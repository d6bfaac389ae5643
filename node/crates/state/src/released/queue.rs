//! Frozen copies of the queue's public types, as they were released. The current types have gained
//! fields or variants, which would break code that uses the stable Rust API.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, QueueName};
use convoy_message::{Outcome, Outcomes};

use super::annotation;
use super::convert::{all, some};
use super::message::{Envelope, Record};
use crate::codec::postponed::{add_note, take_note};
use crate::codec::reason::of_older_row;
use crate::mail::{self, UnknownAttempt};

frozen! {
    #[derive(Clone, Debug)]
    Submission for mail::Submission {
        envelope: Envelope,
        body: Bytes,
        records: Vec<Record> [all, all],
    } + added { annotation } by [annotation::into_row, annotation::out_of_rows]

    #[derive(Clone, Debug)]
    Composed for mail::Composed {
        envelope: Envelope,
        body: Bytes,
        sender_field: Option<&'static str>,
    }

    #[derive(Clone, Debug, PartialEq, Eq)]
    OpenRecipient for mail::OpenRecipient {
        recipient: u16,
        due: Timestamp,
        attempts: u32,
        first_attempt_at: Option<Timestamp>,
        last: Option<Outcome>,
        held: bool,
        unknown: Option<UnknownAttempt>,
        priority: u8,
    } + added { postponed_for, reason, limited_deferrals } by [note_last, read_note_of_last]

    #[derive(Clone, Debug)]
    Stored for mail::Stored {
        locator: Locator,
        envelope: Envelope,
        waiting: Vec<OpenRecipient> [all, all],
    }

    #[derive(Clone, Debug)]
    LoadedMessage for mail::LoadedMessage {
        stored: Stored,
        body: Option<Bytes>,
    }

    #[derive(Clone, Debug)]
    AttemptReport for mail::AttemptReport {
        locator: Locator,
        results: Vec<RecipientResult> [all, all],
        notice: Option<Submission> [some, some],
        copy: Option<Submission> [some, some],
    } + added { wait }

    #[derive(Clone, Debug)]
    RecipientResult for mail::RecipientResult {
        recipient: u16,
        outcome: Outcome,
        next_due: Timestamp,
        counts_as_attempt: bool,
        moved_to: Option<QueueName>,
        record: Option<Bytes>,
    } + added { postponed_for, reason } by [note_result, read_note_of_result]

    #[derive(Clone, Debug, PartialEq, Eq)]
    Target for mail::Target {
        locator: Locator,
        recipient: u16,
        record: Option<Record> [some, some],
    }

    #[derive(Clone, Debug, Default)]
    Bounced for mail::BounceResult {
        recipients: u64,
        notified: u64,
        in_flight: Vec<Target> [all, all],
    }

    #[derive(Clone, Debug)]
    Located for mail::Located {
        locator: Locator,
        term: Option<u64>,
        stored: Option<Stored> [some, some],
    }
}

fn note_last(mut open: mail::OpenRecipient) -> mail::OpenRecipient {
    if let Some(last) = &mut open.last {
        add_note(&mut last.reason, open.postponed_for.as_deref());
    }
    open
}

fn read_note_of_last(mut open: mail::OpenRecipient) -> mail::OpenRecipient {
    open.postponed_for = open.last.as_mut().and_then(|last| take_note(&mut last.reason));
    open.reason = open.last.as_ref().and_then(of_older_row);
    open.limited_deferrals = open.attempts;
    open
}

fn note_result(mut result: mail::RecipientResult) -> mail::RecipientResult {
    add_note(&mut result.outcome.reason, result.postponed_for.as_deref());
    result
}

fn read_note_of_result(mut result: mail::RecipientResult) -> mail::RecipientResult {
    result.postponed_for = take_note(&mut result.outcome.reason);
    result.reason = of_older_row(&result.outcome);
    result
}

impl AttemptReport {
    /// See [`mail::AttemptReport::of`].
    #[must_use]
    pub const fn of(locator: Locator, results: Vec<RecipientResult>) -> Self {
        Self { locator, results, notice: None, copy: None }
    }

    /// See [`mail::AttemptReport::outcomes`].
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        self.results.iter().map(RecipientResult::outcomes).sum()
    }

    /// See [`mail::AttemptReport::with_results`].
    #[must_use]
    pub fn with_results(&self) -> Option<&Submission> {
        self.copy.as_ref().or(self.notice.as_ref())
    }

    /// See [`mail::AttemptReport::before_results`].
    #[must_use]
    pub fn before_results(&self) -> Option<&Submission> {
        self.notice.as_ref().filter(|_| self.copy.is_some())
    }
}

impl RecipientResult {
    /// See [`mail::RecipientResult::outcomes`].
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        mail::RecipientResult::from(self.clone()).outcomes()
    }
}

/// The released form of [`mail::Operation`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    Delete { targets: Vec<Target> },
    Schedule { targets: Vec<Target>, at: Timestamp },
    Hold { targets: Vec<Target>, held: bool },
    SetPriority { targets: Vec<Target>, priority: u8 },
}

macro_rules! convert_operation {
    ($from:ty => $to:ty) => {
        impl From<$from> for $to {
            fn from(operation: $from) -> Self {
                type Given = $from;
                match operation {
                    Given::Delete { targets } => Self::Delete { targets: all(targets) },
                    Given::Schedule { targets, at } => Self::Schedule { targets: all(targets), at },
                    Given::Hold { targets, held } => Self::Hold { targets: all(targets), held },
                    Given::SetPriority { targets, priority } => {
                        Self::SetPriority { targets: all(targets), priority }
                    }
                }
            }
        }
    };
}

convert_operation!(Operation => mail::Operation);
convert_operation!(mail::Operation => Operation);
