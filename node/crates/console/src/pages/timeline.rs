//! The wording of a recipient's timeline. Performs no I/O.

use convoy_schema::admin::{HistoryEvent, HistoryEventKind};

/// The CSS class and the name of an event.
pub(super) fn badge(event: &HistoryEvent) -> (&'static str, &'static str) {
    match event.kind() {
        HistoryEventKind::Unspecified => ("neutral", "Event"),
        HistoryEventKind::Accepted => ("info", "Accepted"),
        HistoryEventKind::Deferred => ("warning", "Deferred"),
        HistoryEventKind::Delivered => ("ok", "Delivered"),
        HistoryEventKind::Bounced => ("critical", "Bounced"),
        HistoryEventKind::Deleted => ("neutral", "Deleted"),
        HistoryEventKind::RemoteBounce => ("critical", "Remote bounce"),
        HistoryEventKind::RemoteStatus => ("info", "Remote status"),
        HistoryEventKind::Complaint => ("critical", "Complaint"),
    }
}

/// The fields that apply to an event, with their labels.
pub(super) fn details(event: &HistoryEvent) -> Vec<(&'static str, &str)> {
    let remote = if event.kind() == HistoryEventKind::Accepted { "Client" } else { "Remote" };
    let fields = [
        (remote, &event.remote),
        ("User", &event.user),
        ("Source", &event.source_ip),
        ("Queue", &event.queue),
        ("Status", &event.status),
        ("TLS", &event.tls),
        (if event.tls.is_empty() { "TLS" } else { "Certificate" }, &event.tls_verdict),
    ];
    let given = fields.into_iter().filter(|(_, value)| !value.is_empty());
    given.map(|(label, value)| (label, value.as_str())).collect()
}
