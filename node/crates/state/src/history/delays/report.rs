//! Builds the reports of delays for the history.

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};
use convoy_message::{Envelope, Schedule};
use convoy_proto::delays::{Delay, DelayCause, DelayReport};
use convoy_proto::format::pause as describe_pause;
use convoy_proto::objects::{Pause, PauseTarget};

/// The size at which a text is cut off.
const TEXT_BYTES_MAX: usize = 400;
/// The most gaps of a schedule that are reported.
const GAPS_MAX: usize = 10;

/// Whose mail a delay concerns.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    Queue(&'a str),
    /// The pauses that are confined to this tenant.
    Tenant(&'a str),
    /// All other pauses.
    Pauses,
    /// The message with this id.
    Message(&'a str),
    /// A message id, and a recipient as the history stores it.
    Recipient(&'a str, &'a str),
}

impl Subject<'_> {
    /// The id in the name of a [`Self::Message`].
    pub(crate) fn message_in(name: &str) -> Option<&str> {
        name.strip_prefix("message/")
    }

    pub(crate) fn name(self) -> String {
        match self {
            Self::Queue(queue) => format!("queue/{queue}"),
            Self::Tenant(tenant) => format!("tenant/{tenant}"),
            Self::Pauses => "pauses".to_owned(),
            Self::Message(id) => format!("message/{id}"),
            Self::Recipient(id, rcpt) => format!("message/{id}/{rcpt}"),
        }
    }
}

/// An interval with its cause and its details.
#[must_use]
pub fn delay(cause: DelayCause, (since, until): (Timestamp, Timestamp), text: &str) -> Delay {
    let text = text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    Delay { cause: cause.into(), since_ms: since.0, until_ms: until.0, text, ..Delay::default() }
}

fn report(subject: Subject<'_>, delay: Delay, at: Timestamp) -> DelayReport {
    DelayReport { subject: subject.name(), delay: Some(delay), at_ms: at.0, ..Default::default() }
}

/// The report that all mail of a queue is delayed.
#[must_use]
pub fn of_queue(queue: &QueueName, delay: Delay, now: Timestamp) -> DelayReport {
    let queue = queue.to_string();
    report(Subject::Queue(&queue), Delay { queue: queue.clone(), ..delay }, now)
}

/// The report that the delays with the cause of `report` end now.
#[must_use]
pub fn end_of(report: DelayReport, now: Timestamp) -> DelayReport {
    let delay = report.delay.map(|delay| Delay { since_ms: now.0, until_ms: now.0, ..delay });
    DelayReport { delay, at_ms: now.0, is_end: true, ..report }
}

/// The report that an operator has held or released a recipient.
#[must_use]
pub fn of_hold(id: MessageId, rcpt: String, is_held: bool, now: Timestamp) -> DelayReport {
    let held = delay(DelayCause::Hold, (now, Timestamp(u64::MAX)), "held by an operator");
    // The history adds the recipient to the subject, after it has applied the privacy policy.
    let held = DelayReport { rcpt, ..report(Subject::Message(&id.to_string()), held, now) };
    if is_held { held } else { end_of(held, now) }
}

/// The report that a pause is in force, and is assumed to be so `until` then.
#[must_use]
pub fn of_pause(mut pause: Pause, now: Timestamp, until: Timestamp) -> DelayReport {
    let note = pause.note.take();
    let mut text = describe_pause(&pause);
    if let Some(note) = &note {
        let separator = if note.reason.is_empty() { "" } else { ": " };
        text += &format!(" by {}{separator}{}", note.author, note.reason);
    }
    let is_suspension = pause.target() == PauseTarget::SuspendedTenant;
    let cause = if is_suspension { DelayCause::Suspension } else { DelayCause::Pause };
    let is_of_tenant = is_suspension || pause.target() == PauseTarget::Tenant;
    let tenant = if is_of_tenant { Some(pause.name.as_str()) } else { pause.tenant.as_deref() };
    let since = note.map_or(now, |note| Timestamp(note.since));
    let subject = tenant.map_or(Subject::Pauses, Subject::Tenant);
    let report = report(subject, delay(cause, (since, until), &text), now);
    DelayReport { pause: Some(pause), ..report }
}

/// The delays with which a message was accepted: a content filter's hold, and its schedule.
pub(crate) fn of_acceptance(envelope: &Envelope) -> Vec<DelayReport> {
    let at = envelope.received_at;
    let hold = |reason: &str| delay(DelayCause::Hold, (at, Timestamp(u64::MAX)), reason);
    let gap = |(since, until): (Timestamp, Timestamp)| {
        let text = format!("the sender's schedule allows the message from {until}");
        delay(DelayCause::Schedule, (since, until), &text)
    };
    let gaps = envelope.schedule.as_deref().map(|it| gaps(it, at)).unwrap_or_default();
    let delays = envelope.hold_reason.as_deref().map(hold).into_iter();
    let delays = delays.chain(gaps.into_iter().map(gap));
    delays.map(|delay| report(Subject::Message(&envelope.id.to_string()), delay, at)).collect()
}

/// The times from `from` on in which a schedule allows no sending yet.
fn gaps(schedule: &Schedule, mut from: Timestamp) -> Vec<(Timestamp, Timestamp)> {
    let (mut spans, mut gaps) = (schedule.spans().to_vec(), Vec::new());
    spans.sort_by_key(|span| span.from);
    for span in spans {
        if from < span.from && gaps.len() < GAPS_MAX {
            gaps.push((from, span.from));
        }
        from = from.max(span.until);
    }
    gaps
}
