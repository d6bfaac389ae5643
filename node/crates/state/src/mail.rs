//! Queued messages, the results of attempts and the operations on recipients.

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, NodeId, QueueName};
use convoy_message::annotation::Annotation;
use convoy_message::{Class, Envelope, Outcome, Outcomes, Reason, Recipient, Record, RequireTls};

/// A received message to be stored.
#[derive(Clone, Debug)]
pub struct Submission {
    /// The envelope and other metadata.
    pub envelope: Envelope,
    /// The message as it will be sent: CRLF line ends, not dot-stuffed, trace headers included.
    pub body: Bytes,
    /// The receipt accounting records (type `r`), written with the message.
    pub records: Vec<Record>,
    /// What the submitter has attached for the message's events.
    pub annotation: Option<Box<Annotation>>,
}

impl Submission {
    /// A submission without accounting records and without an annotation.
    #[must_use]
    pub const fn new(envelope: Envelope, body: Bytes) -> Self {
        Self { envelope, body, records: Vec::new(), annotation: None }
    }

    /// Merges `annotation` into the one that the submission has, unless it is empty.
    pub fn annotate(&mut self, annotation: Annotation) {
        if annotation != Annotation::default() {
            self.annotation.get_or_insert_default().merge(annotation);
        }
    }
}

/// A message for one recipient, as ingress would store it, for a preflight check.
#[derive(Clone, Debug)]
pub struct Composed {
    /// The envelope.
    pub envelope: Envelope,
    /// The message.
    pub body: Bytes,
    /// The header field from which the envelope sender was taken, if none was given.
    pub sender_field: Option<&'static str>,
}

/// The state of one recipient that is not finished yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenRecipient {
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
    /// The earliest time for the next attempt.
    pub due: Timestamp,
    /// Attempts so far.
    pub attempts: u32,
    /// When the first attempt was made.
    pub first_attempt_at: Option<Timestamp>,
    /// The result of the last attempt.
    pub last: Option<Outcome>,
    /// The reason of `last`, if a later step depends on it.
    pub reason: Option<Reason>,
    /// How many attempts were deferred for a reason that [`Reason::is_limited`].
    pub limited_deferrals: u32,
    /// What adaptive shaping has postponed the recipient for since `last`, such as `sender domain
    /// a.example`. If it is set, so is `last`.
    pub postponed_for: Option<String>,
    /// Held by an operator (`mtactl list --hold`).
    pub held: bool,
    /// An attempt with an unknown result, if no result has been recorded since.
    pub unknown: Option<UnknownAttempt>,
    /// The priority within its queue.
    pub priority: u8,
}

impl OpenRecipient {
    /// A recipient that has had no attempt.
    #[must_use]
    pub const fn new(recipient: u16, due: Timestamp, priority: u8) -> Self {
        Self {
            recipient,
            due,
            attempts: 0,
            first_attempt_at: None,
            last: None,
            reason: None,
            limited_deferrals: 0,
            postponed_for: None,
            held: false,
            unknown: None,
            priority,
        }
    }

    /// The result that changes only the due time. `untried` makes the outcome if there is none yet.
    pub fn rescheduled(
        &self,
        due: Timestamp,
        untried: impl FnOnce() -> Outcome,
    ) -> RecipientResult {
        RecipientResult {
            reason: self.reason,
            postponed_for: self.postponed_for.clone(),
            ..RecipientResult::new(self.recipient, self.last.clone().unwrap_or_else(untried), due)
        }
    }

    /// Whether `outcome` is the last thing that has happened to the recipient.
    #[must_use]
    pub fn is_last(&self, outcome: &Outcome) -> bool {
        self.postponed_for.is_none() && self.last.as_ref() == Some(outcome)
    }

    /// The last outcome as users see it: its reason also says what the recipient is postponed for.
    #[must_use]
    pub fn last_as_shown(&self) -> Option<Outcome> {
        let mut last = self.last.clone()?;
        if let Some(subject) = &self.postponed_for {
            let separator = if last.reason.is_empty() { "" } else { "; " };
            last.reason.extend([separator, "postponed by adaptive shaping of ", subject]);
        }
        Some(last)
    }
}

/// An attempt that may have succeeded: the sending node failed between the final dot and recording
/// the result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UnknownAttempt {
    /// The node that made the attempt.
    pub node: NodeId,
    /// The term in which that node was leader.
    pub term: u64,
    /// When the final dot was sent.
    pub at: Timestamp,
    /// How many attempts with an unknown result the recipient has had; always 0 at cluster format
    /// version 1, which keeps no count.
    pub count: u32,
}

/// An SMTP transaction whose final dot (the end of the message data) is being sent. From then until
/// the result is committed, only the sending node knows whether the server accepted the message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FinalDot {
    /// The message.
    pub locator: Locator,
    /// The term in which the sending node is leader.
    pub term: u64,
    /// When the final dot was sent.
    pub at: Timestamp,
    /// The recipient numbers, each with its number of previous attempts.
    pub recipients: Vec<(u16, u32)>,
}

/// A message with its open recipients, as loaded for an attempt or for an operator.
#[derive(Clone, Debug)]
pub struct Stored {
    /// Position in the store.
    pub locator: Locator,
    /// The envelope and other metadata.
    pub envelope: Envelope,
    /// The open recipients, by number.
    pub waiting: Vec<OpenRecipient>,
}

/// A message with its body, as loaded for an attempt.
#[derive(Clone, Debug)]
pub struct LoadedMessage {
    /// The envelope and open recipients.
    pub stored: Stored,
    /// The body; `None` if it exceeds the requested size or has a [`BodyFault`].
    pub body: Option<Bytes>,
}

/// The results of one delivery attempt for one message.
#[derive(Clone, Debug)]
pub struct AttemptReport {
    /// The message.
    pub locator: Locator,
    /// The result for each recipient. The result for a recipient that is already finished is
    /// skipped, together with its accounting record, so repeating a final result changes nothing.
    pub results: Vec<RecipientResult>,
    /// The DSN that these results cause. It is stored in the same entry, unless every result was
    /// skipped.
    pub notice: Option<Submission>,
    /// A copy of the delivered message. An entry stores only one message with the results, so if
    /// there is a copy, the DSN is submitted separately beforehand. A DSN that is submitted twice
    /// is deduplicated by its id.
    pub copy: Option<Submission>,
    /// How long the commit can be delayed without holding up a connection.
    pub wait: BatchDelay,
}

/// How long a command may wait for others to share its log entry.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BatchDelay {
    /// Not at all.
    #[default]
    No,
    /// Up to 20 ms, if its partition is busy.
    Brief,
    /// Up to 50 ms.
    Long,
    /// Until another command needs an entry, but no longer than [`NEXT_ENTRY_WAIT`].
    ForNextEntry,
}

/// How long a command waits for an entry of other commands before it gets its own.
pub const NEXT_ENTRY_WAIT: std::time::Duration = std::time::Duration::from_secs(30);

impl AttemptReport {
    /// Creates results without a DSN or copy.
    #[must_use]
    pub const fn of(locator: Locator, results: Vec<RecipientResult>) -> Self {
        Self { locator, results, notice: None, copy: None, wait: BatchDelay::No }
    }

    /// Counts the recipients by outcome. A recipient that was only moved or rescheduled, without an
    /// attempt, does not count as deferred.
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        self.results.iter().map(RecipientResult::outcomes).sum()
    }

    /// The mail (copy or DSN) that is stored in the same entry as the results.
    #[must_use]
    pub fn with_results(&self) -> Option<&Submission> {
        self.copy.as_ref().or(self.notice.as_ref())
    }

    /// The DSN that must be submitted separately before the results, because the entry with the
    /// results already stores a copy of the message.
    #[must_use]
    pub fn before_results(&self) -> Option<&Submission> {
        self.notice.as_ref().filter(|_| self.copy.is_some())
    }
}

/// The result for one recipient.
#[derive(Clone, Debug)]
pub struct RecipientResult {
    /// Number of the recipient in the envelope, from 0.
    pub recipient: u16,
    /// What happened. With `Class::Deferred` the recipient stays queued; the other classes finish
    /// it.
    pub outcome: Outcome,
    /// Convoy's reason for the outcome.
    pub reason: Option<Reason>,
    /// For a deferred recipient: when to retry.
    pub next_due: Timestamp,
    /// Whether the attempt got as far as this recipient's SMTP transaction, and so counts as an
    /// attempt.
    pub counts_as_attempt: bool,
    /// For a deferred recipient: the queue to move it to, if any.
    pub moved_to: Option<QueueName>,
    /// For a deferred recipient: its new [`OpenRecipient::postponed_for`].
    pub postponed_for: Option<String>,
    /// The encoded accounting row (type `d`, `b` or `t`), if any accounting file records that type.
    pub record: Option<Bytes>,
}

impl RecipientResult {
    /// A result that does not count as an attempt, and has no accounting record.
    #[must_use]
    pub const fn new(recipient: u16, outcome: Outcome, next_due: Timestamp) -> Self {
        Self {
            recipient,
            outcome,
            reason: None,
            next_due,
            counts_as_attempt: false,
            moved_to: None,
            postponed_for: None,
            record: None,
        }
    }

    /// The recipient's outcome as counters; a deferral counts only if it was an attempt.
    #[must_use]
    pub fn outcomes(&self) -> Outcomes {
        match self.outcome.class {
            Class::Delivered => Outcomes { delivered: 1, ..Outcomes::default() },
            Class::Bounced => Outcomes { bounced: 1, ..Outcomes::default() },
            Class::Deferred => {
                Outcomes { deferred: u64::from(self.counts_as_attempt), ..Outcomes::default() }
            }
        }
    }
}

/// An operator command on queued recipients. It is replicated through the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Operation {
    /// Finish recipients without delivery. The proposer supplies the accounting rows of type `b`.
    Delete {
        /// The recipients to delete.
        targets: Vec<Target>,
    },
    /// Reschedule recipients, usually to make them due immediately.
    Schedule {
        /// The recipients to reschedule.
        targets: Vec<Target>,
        /// The new due time.
        at: Timestamp,
    },
    /// Put recipients on hold, or release them.
    Hold {
        /// The recipients to hold or release.
        targets: Vec<Target>,
        /// True to hold, false to release.
        held: bool,
    },
    /// Change the priority of recipients. Needs format 2.
    SetPriority {
        /// The recipients to change.
        targets: Vec<Target>,
        /// The new priority.
        priority: u8,
    },
}

/// One recipient named by an operation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The message.
    pub locator: Locator,
    /// Number of the recipient.
    pub recipient: u16,
    /// For a deletion: the accounting row.
    pub record: Option<Record>,
}

/// The result of bouncing recipients for an operator.
#[derive(Clone, Debug, Default)]
pub struct BounceResult {
    /// The number of recipients that were bounced.
    pub recipients: u64,
    /// How many of them a DSN reports.
    pub notified: u64,
    /// The recipients that were not bounced because their delivery is in flight.
    pub in_flight: Vec<Target>,
}

/// A stored message, reduced to some of its recipients.
///
/// A message can have 50,000 recipients in as many queues. Each queue therefore loads only its own
/// recipients, so that the cost of the message stays linear in their number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Excerpt {
    /// Position in the store.
    pub locator: Locator,
    /// The envelope, with only the selected recipients. A recipient's number is not its index in
    /// this list: use [`Self::recipient`] or [`Self::position`].
    pub envelope: Envelope,
    /// The selected recipients that are open, by number.
    pub waiting: Vec<OpenRecipient>,
    /// The number of each recipient in `envelope`, ascending.
    pub(crate) numbers: Vec<u16>,
}

impl Excerpt {
    /// Sorts recipient numbers, and drops repeated ones and those that a message with `count`
    /// recipients does not have.
    #[must_use]
    pub fn select(numbers: &[u16], count: usize) -> Vec<u16> {
        let mut numbers = numbers.to_vec();
        numbers.retain(|number| usize::from(*number) < count);
        numbers.sort_unstable();
        numbers.dedup();
        numbers
    }

    /// Creates an excerpt without open recipients. `envelope` has only the recipients with the
    /// given `numbers`, which come from [`Self::select`]. An archive copy follows neither the
    /// tenant's schedule nor its demands on TLS, with which the tenant could make it bounce.
    #[must_use]
    pub fn new(locator: Locator, mut envelope: Envelope, numbers: Vec<u16>) -> Self {
        debug_assert!(numbers.is_sorted() && numbers.len() == envelope.recipients.len());
        if envelope.is_archive() {
            (envelope.schedule, envelope.require_tls) = (None, RequireTls::Unasked);
        }
        Self { locator, envelope, waiting: Vec::new(), numbers }
    }

    /// Reduces a complete message to the recipients with the given numbers.
    #[must_use]
    pub fn of(stored: Stored, numbers: &[u16]) -> Self {
        let Stored { locator, mut envelope, mut waiting } = stored;
        let numbers = Self::select(numbers, envelope.recipients.len());
        if numbers.len() < envelope.recipients.len() {
            let recipient = |number: &u16| envelope.recipients[usize::from(*number)].clone();
            envelope.recipients = numbers.iter().map(recipient).collect();
            waiting.retain(|open| numbers.binary_search(&open.recipient).is_ok());
            waiting.shrink_to_fit();
        }
        Self { waiting, ..Self::new(locator, envelope, numbers) }
    }

    /// The numbers of the selected recipients, open or not.
    #[must_use]
    pub fn numbers(&self) -> &[u16] {
        &self.numbers
    }

    /// The index in `envelope.recipients` of the recipient with this number.
    ///
    /// # Panics
    ///
    /// Panics if the recipient was not selected. Every recipient in `waiting` was.
    #[must_use]
    pub fn position(&self, number: u16) -> usize {
        self.numbers.binary_search(&number).expect("only selected recipients are looked up")
    }

    /// The recipient with this number. Panics like [`Self::position`].
    #[must_use]
    pub fn recipient(&self, number: u16) -> &Recipient {
        &self.envelope.recipients[self.position(number)]
    }

    /// Like [`Self::recipient`], for changing the recipient.
    pub fn recipient_mut(&mut self, number: u16) -> &mut Recipient {
        let position = self.position(number);
        &mut self.envelope.recipients[position]
    }
}

/// Selects all recipients.
impl From<Stored> for Excerpt {
    fn from(Stored { locator, envelope, waiting }: Stored) -> Self {
        let numbers = (0..=u16::MAX).take(envelope.recipients.len()).collect();
        Self { waiting, ..Self::new(locator, envelope, numbers) }
    }
}

/// A message found by its id.
#[derive(Clone, Debug)]
pub struct Located {
    /// The message's position in the log.
    pub locator: Locator,
    /// The term in which this node leads the message's partition, if it does.
    pub term: Option<u64>,
    /// The stored message; `None` if all its recipients are finished.
    pub stored: Option<Stored>,
}

#[cfg(test)]
mod tests {
    use convoy_base::id::GroupId;

    use super::*;

    #[test]
    fn an_archive_copy_ignores_the_tenants_demands_on_tls() {
        for asked in [RequireTls::Required, RequireTls::NotRequired] {
            let mut envelope = crate::testing::envelope(1, &["ann@a.example", "vault@b.example"]);
            (envelope.require_tls, envelope.recipients[1].is_archive) = (asked, true);
            let locator = Locator { group: GroupId::partition(0), index: 1, slot: 0 };
            let stored = Stored { locator, envelope, waiting: Vec::new() };
            let of = |number| Excerpt::of(stored.clone(), &[number]).envelope.require_tls;
            assert_eq!([of(0), of(1)], [asked, RequireTls::Unasked]);
        }
    }
}
