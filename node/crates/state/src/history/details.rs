//! Builds the details that the history stores with each event from format 3 on, such as its type,
//! submitter and bounce category. Webhooks and the REST API need them for their message events.

use convoy_message::signal::is_objection;
use convoy_message::{Reason, Record};
use convoy_proto::accounting::{Annotation, EventDetails, RecipientEvent, Submitter};
use convoy_proto::admin::HistoryEventKind as Kind;
use convoy_proto::events::{EventType, OwnFailure};

use crate::codec;

/// Whether this is the domain of a queue in which the mail to a bounce or FBL processor ends.
pub(crate) fn is_processor_queue(domain: &str) -> bool {
    matches!(domain, "{bounceprocessor}" | "{feedbackloop}")
}

/// The details of a record. `value` prepares the text of an accounting column for storage.
pub(super) fn of(
    kind: Kind,
    record: &Record,
    value: impl Fn(&str, &str) -> String,
) -> EventDetails {
    let is_failure = !matches!(kind, Kind::Accepted | Kind::Delivered);
    let own = EventDetails {
        r#type: event_type(kind, record).into(),
        at_ms: record.logged_at.0,
        accepted_ms: record.queued_at.map_or(0, |at| at.0),
        bounce_category: if is_failure { record.bounce_cat.clone() } else { String::new() },
        submitter: (matches!(kind, Kind::Accepted | Kind::Bounced) && !record.is_archive)
            .then(|| submitter(record, &value)),
        ..EventDetails::default()
    };
    if !is_late_kind(kind) {
        return own;
    }
    let Some(copy) = &record.sent_copy else {
        // Below format 3, a token gives a report only its tenant.
        return EventDetails { unverified: record.tenant.is_empty(), ..own };
    };
    EventDetails {
        accepted_ms: copy.at.0,
        about: copy.message.map(codec::message_id).unwrap_or_default(),
        recipient: value("rcpt", &copy.recipient),
        ..own
    }
}

/// The user, or else the client. Only an acceptance has the API key, from its annotation.
fn submitter(record: &Record, value: &impl Fn(&str, &str) -> String) -> Submitter {
    match record.rcv_smtp_user.as_str() {
        "" => Submitter {
            client: value("rcvSourceIp", &record.rcv_source_ip),
            ..Submitter::default()
        },
        user => Submitter { user: value("rcvSmtpUser", user), ..Submitter::default() },
    }
}

pub(crate) fn event_type(kind: Kind, record: &Record) -> EventType {
    // Only mail that the cluster has generated has no submitting client.
    let is_submitted = !record.src_mta.is_empty()
        && !record.queue.split_once('/').is_some_and(|(domain, _)| is_processor_queue(domain));
    let is_suppressed =
        matches!(record.reason, Some(Reason::Suppressed | Reason::SuppressedAfterBounce));
    let objects = || record.report.as_ref().is_some_and(|it| is_objection(&it.feedback_type));
    match kind {
        Kind::Unspecified => EventType::ListUnsubscribe,
        Kind::RemoteBounce => EventType::OutOfBand,
        Kind::Complaint if objects() => EventType::SpamComplaint,
        Kind::Complaint | Kind::RemoteStatus => EventType::Unspecified,
        _ if !is_submitted => EventType::Unspecified,
        Kind::Accepted => EventType::Injection,
        Kind::Delivered => EventType::Delivery,
        Kind::Deferred => EventType::Delay,
        Kind::Bounced if is_suppressed => EventType::PolicyRejection,
        Kind::Bounced | Kind::Deleted => EventType::Bounce,
    }
}

pub(super) const fn own_failure(reason: Option<Reason>) -> OwnFailure {
    match reason {
        Some(Reason::Suppressed) => OwnFailure::Suppressed,
        Some(Reason::SuppressedAfterBounce) => OwnFailure::SuppressedAfterBounce,
        Some(Reason::Deleted) => OwnFailure::Deleted,
        Some(Reason::QueueBounced) => OwnFailure::QueueBounced,
        _ => OwnFailure::Unspecified,
    }
}

/// Whether events of this kind are reports or unsubscribes, which come after a message has left the
/// queue.
pub(super) const fn is_late_kind(kind: Kind) -> bool {
    matches!(kind, Kind::Unspecified | Kind::RemoteBounce | Kind::RemoteStatus | Kind::Complaint)
}

pub(super) fn annotation(event: &RecipientEvent) -> Option<&Annotation> {
    event.details.as_ref()?.annotation.as_ref()
}

pub(super) fn is_erased(event: &RecipientEvent) -> bool {
    event.details.as_ref().is_some_and(|it| it.erased)
}

/// Leaves out the request's metadata if an earlier event of the chunk has the same, as the messages
/// of one request do. With `has_shares`, another tenant's event may be removed first.
pub(super) fn share_metadata(
    event: &mut RecipientEvent,
    chunk: &[RecipientEvent],
    has_shares: bool,
) {
    let tenant = &event.tenant;
    let own = event.details.as_mut().and_then(|details| details.annotation.as_mut());
    let Some(own) = own.filter(|own| !own.metadata.is_empty()) else { return };
    let is_same = |it: &RecipientEvent| {
        (!has_shares || it.tenant == *tenant)
            && annotation(it).is_some_and(|it| it.metadata == own.metadata)
    };
    if let Some((index, _)) = (0..).zip(chunk).find(|(_, earlier)| is_same(earlier)) {
        (own.metadata, own.metadata_of) = (String::new(), Some(index));
    }
}
