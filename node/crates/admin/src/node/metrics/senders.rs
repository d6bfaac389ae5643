//! The metrics of the top senders. Only the collector has them, so each series exists once.

use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_proto::senders::{ListSendersRequest, Sender, SenderKind};

use super::writer::{MetricsWriter, label};
use crate::ports::Ports;
use crate::rpc::fan_out::Scope;

const MAX_SENDERS: u32 = 20;
/// How long a scrape waits for the store, which a stalled disk blocks.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Reads and renders the metrics of the senders, and that of their DKIM records.
pub(crate) async fn metrics(ports: &Ports) -> String {
    let of_senders = top_senders(ports).await;
    let of_records = super::dkim_records::text(&ports.monitor.dkim_faults.lock());
    of_senders + &of_records
}

async fn top_senders(ports: &Ports) -> String {
    if ports.meta.leader(GroupId::ACCOUNTING) != Some(ports.meta.me()) {
        return text(&[]);
    }
    let request = ListSendersRequest { max_items: MAX_SENDERS, ..ListSendersRequest::default() };
    let listing = tokio::time::timeout(TIMEOUT, crate::senders::list(ports, Scope::Here, request));
    text(&listing.await.ok().and_then(Result::ok).unwrap_or_default().senders)
}

fn is_confirmed(sender: &Sender) -> bool {
    sender.is_unusual() && !sender.is_unconfirmed
}

/// A tenant is left to its unusual user or key, so that stopping that account ends the alert.
fn needs_action(sender: &Sender, all: &[Sender]) -> bool {
    let is_cause = |other: &Sender| {
        matches!(other.kind(), SenderKind::User | SenderKind::ApiKey)
            && is_confirmed(other)
            && other.tenant == sender.name
    };
    let is_explained = sender.kind() == SenderKind::Tenant && all.iter().any(is_cause);
    is_confirmed(sender) && !sender.stopped && !is_explained
}

pub(super) fn text(senders: &[Sender]) -> String {
    let labels = |sender: &Sender| {
        [label("kind", sender.kind().name()), label("sender", &sender.name)].join(",")
    };
    let series = |value: fn(&Sender) -> Option<u64>| {
        senders.iter().filter_map(move |sender| Some((labels(sender), value(sender)?)))
    };
    let mut page = MetricsWriter::default();
    page.family(
        "convoy_sender_recipients_last_minute",
        "gauge",
        "Recipients that a user, API key, tenant or client has submitted to the cluster in the \
         last minute; only the collector exports it, for the first 20 of `mtactl show senders`.",
        series(|sender| Some(sender.last_minute)),
    );
    page.family(
        "convoy_sender_usual_recipients_per_hour",
        "gauge",
        "The usual rate of those senders.",
        series(|sender| sender.usual_per_hour),
    );
    page.family(
        "convoy_sender_unusual",
        "gauge",
        "1 if one of those senders submits far more than usual and has not been stopped.",
        senders.iter().map(|sender| (labels(sender), u64::from(needs_action(sender, senders)))),
    );
    page.text
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// An unusual user.
    pub(in crate::node::metrics) fn sender() -> Sender {
        Sender {
            kind: SenderKind::User.into(),
            name: "app".to_owned(),
            last_minute: 900,
            usual_per_hour: Some(7),
            unusual_since_ms: 1,
            ..Sender::default()
        }
    }

    #[test]
    fn a_stopped_sender_no_longer_alerts_and_an_unknown_rate_is_left_out() {
        let name = "b\"".to_owned();
        let text =
            text(&[sender(), Sender { name, stopped: true, usual_per_hour: None, ..sender() }]);
        let samples: Vec<_> = text.lines().filter(|line| !line.starts_with('#')).collect();
        let expected = [
            r#"convoy_sender_recipients_last_minute{kind="user",sender="app"} 900"#,
            r#"convoy_sender_recipients_last_minute{kind="user",sender="b\""} 900"#,
            r#"convoy_sender_usual_recipients_per_hour{kind="user",sender="app"} 7"#,
            r#"convoy_sender_unusual{kind="user",sender="app"} 1"#,
            r#"convoy_sender_unusual{kind="user",sender="b\""} 0"#,
        ];
        assert_eq!(samples, expected);
    }

    #[test]
    fn a_burst_without_a_past_raises_no_alert() {
        assert!(needs_action(&sender(), &[]));
        assert!(!needs_action(&Sender { is_unconfirmed: true, ..sender() }, &[]));
    }

    #[test]
    fn revoking_the_unusual_user_of_a_tenant_ends_the_alert() {
        let unusual = Sender { unusual_since_ms: 1, tenant: "acme".into(), ..Sender::default() };
        let tenant =
            Sender { kind: SenderKind::Tenant.into(), name: "acme".into(), ..unusual.clone() };
        let user = Sender { kind: SenderKind::User.into(), stopped: true, ..unusual };
        assert!(needs_action(&tenant, &[]));
        let all = [user, tenant];
        assert!(!all.iter().any(|sender| needs_action(sender, &all)));
    }
}
