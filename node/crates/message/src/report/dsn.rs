//! Parser for the machine-readable part of a DSN (RFC 3464).

use super::fields::{self, Group};
use super::{About, Action, DeliveryReport, Original, RECIPIENTS_MAX, Reading, Reported, extract};
use crate::Status;

/// Fields that mark a group as a per-recipient group.
const OF_RECIPIENT: [&str; 4] = ["final-recipient", "original-recipient", "action", "status"];

/// Parses the `message/delivery-status` part.
pub(super) fn read(text: &[u8], original: Original) -> Reading {
    let groups = fields::groups(text);
    let of_message = |name| groups.iter().map(|group| group.get(name)).find(|v| !v.is_empty());
    let envid = extract::line(of_message("original-envelope-id").unwrap_or_default());
    let reporting_mta = of_message("reporting-mta").map(extract::value).map(extract::line);
    let reporting_mta = reporting_mta.unwrap_or_default();

    // Some servers omit the blank line between two recipients.
    let parted = groups.into_iter().flat_map(|group| group.parted_by("final-recipient"));
    let recipients: Vec<_> = parted
        .filter(|group| OF_RECIPIENT.iter().any(|name| group.has(name)))
        .take(RECIPIENTS_MAX + 1)
        .map(|group| reported(&group))
        .collect();
    match recipients.len() {
        0 => Reading::Broken(About::Delivery, "it names no recipient"),
        count if count > RECIPIENTS_MAX => {
            Reading::Broken(About::Delivery, "it lists too many recipients")
        }
        _ => Reading::Delivery(DeliveryReport {
            format: "dsn".into(),
            sender: String::new(),
            envid,
            reporting_mta,
            recipients,
            original,
        }),
    }
}

fn reported(group: &Group) -> Reported {
    let diagnostic = group.get("diagnostic-code");
    let status = match (extract::status(group.get("status")), extract::status(diagnostic)) {
        // Some servers put only the class in `Status`; the full code is then in the remote server's
        // diagnostic.
        (Some(Status(class, 0, 0)), Some(said)) if said.0 == class => Some(said),
        (status, said) => status.or(said),
    };
    let word = group.get("action").split_whitespace().next().unwrap_or_default();
    let action = Action::parse(word).unwrap_or(match status {
        Some(Status(2, ..)) => Action::Delivered,
        Some(Status(4, ..)) => Action::Delayed,
        Some(_) | None => Action::Failed,
    });
    let original = group.get("original-recipient");
    let recipient = extract::address(group.get("final-recipient"));
    let mta = extract::value(group.get("remote-mta"));
    Reported {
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
