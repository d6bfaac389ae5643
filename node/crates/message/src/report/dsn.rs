//! Parser for the machine-readable part of a DSN (RFC 3464).

use super::extract;
use super::fields::{self, Group};
use super::parsed::{
    Action, DeliveryReport, OriginalHeader, ParsedReport, RECIPIENTS_MAX, RecipientStatus,
    ReportKind,
};
use crate::outcome::Status;

/// The DSN fields whose presence shows that a group of fields describes one recipient rather than
/// the whole message.
const PER_RECIPIENT_FIELDS: [&str; 4] =
    ["final-recipient", "original-recipient", "action", "status"];

/// Why a DSN without a group of recipient fields is malformed.
pub(super) const NO_RECIPIENT: &str = "it names no recipient";

/// Parses the `message/delivery-status` part.
pub(super) fn read(text: &[u8], original: OriginalHeader) -> ParsedReport {
    let groups = fields::groups(text);
    let message_field = |name| groups.iter().map(|group| group.get(name)).find(|v| !v.is_empty());
    let envid = extract::line(message_field("original-envelope-id").unwrap_or_default());
    let reporting_mta = message_field("reporting-mta").map(extract::value).map(extract::line);
    let reporting_mta = reporting_mta.unwrap_or_default();

    // Some servers omit the blank line between two recipients.
    let split = groups.into_iter().flat_map(|group| group.split_at_repeats("final-recipient"));
    let recipients: Vec<_> = split
        .filter(|group| PER_RECIPIENT_FIELDS.iter().any(|name| group.has(name)))
        .take(RECIPIENTS_MAX + 1)
        .map(|group| recipient_status(&group))
        .collect();
    match recipients.len() {
        0 => ParsedReport::Broken(ReportKind::Delivery, NO_RECIPIENT),
        count if count > RECIPIENTS_MAX => {
            ParsedReport::Broken(ReportKind::Delivery, "it lists too many recipients")
        }
        _ => ParsedReport::Delivery(DeliveryReport {
            format: "dsn".into(),
            sender: String::new(),
            envid,
            reporting_mta,
            recipients,
            original,
        }),
    }
}

fn recipient_status(group: &Group) -> RecipientStatus {
    let diagnostic = group.get("diagnostic-code");
    let status = match (extract::status(group.get("status")), extract::status(diagnostic)) {
        // Some servers put only the class in `Status`; the full code is then in the remote server's
        // diagnostic.
        (Some(Status(class, 0, 0)), Some(from_diagnostic)) if from_diagnostic.0 == class => {
            Some(from_diagnostic)
        }
        (status, from_diagnostic) => status.or(from_diagnostic),
    };
    let word = group.get("action").split_whitespace().next().unwrap_or_default();
    let is_final = ["failure", "expired"].iter().any(|other| word.eq_ignore_ascii_case(other));
    let action = Action::parse(word).unwrap_or(match status {
        _ if is_final => Action::Failed,
        Some(Status(2, ..)) => Action::Delivered,
        Some(Status(4, ..)) => Action::Delayed,
        Some(_) | None => Action::Failed,
    });
    let original = group.get("original-recipient");
    let recipient = extract::address(group.get("final-recipient"));
    let mta = extract::value(group.get("remote-mta"));
    RecipientStatus {
        action,
        recipient: recipient.or_else(|| extract::address(original)).unwrap_or_default(),
        original_recipient: extract::typed(original),
        status: status.unwrap_or(match action {
            Action::Failed => Status(5, 0, 0),
            Action::Delayed => Status(4, 0, 0),
            Action::Delivered | Action::Relayed | Action::Expanded => Status(2, 0, 0),
        }),
        diagnostic: extract::typed(diagnostic),
        mta: extract::host(mta).unwrap_or_else(|| extract::line(mta)),
    }
}
