//! The metrics of replicated webhooks, which only the collector exports. Tenants create webhooks,
//! so only a bounded number of them is named.

use std::cmp::Reverse;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_proto::webhooks::{StoredWebhook, Webhook, WebhookStatus};
use convoy_state::meta::webhooks::value;

use super::writer::{MetricsWriter, label};

const MAX_NAMED: usize = 50;
const STATES: [&str; 3] = ["ok", "failing", "disabled"];

pub(super) fn write(page: &mut MetricsWriter, all: &[Arc<StoredWebhook>], now: Timestamp) {
    let all = all.iter().map(|stored| value(stored));
    let mut all: Vec<_> = all.map(|it| (it, it.status.clone().unwrap_or_default())).collect();
    let count = |name| all.iter().filter(|(it, status)| state(it, status) == name).count();
    page.family(
        "convoy_event_webhooks",
        "gauge",
        "Webhooks of mtactl webhook, by state: ok, failing or disabled; only on the collector.",
        STATES.iter().filter(|_| !all.is_empty()).map(|name| (label("state", name), count(*name))),
    );
    let age = |status: &WebhookStatus| crate::webhooks::oldest_age_s(status, now);
    all.retain(|(webhook, _)| !webhook.disabled);
    all.sort_by_key(|(webhook, status)| (!webhook.tenant.is_empty(), Reverse(age(status))));
    all.truncate(MAX_NAMED);
    let mut family = |name: &str, kind: &str, about: &str, of: &dyn Fn(&WebhookStatus) -> u64| {
        let series = all.iter().map(|(it, status)| {
            (format!("{},{}", label("tenant", &it.tenant), label("webhook", &it.name)), of(status))
        });
        let which = "the collector names 50 enabled ones: global, then those furthest behind.";
        page.family(name, kind, &format!("{about}; {which}"), series);
    };
    let about = "Records in the backlog of a webhook";
    family("convoy_event_webhook_waiting_events", "gauge", about, &|status| status.waiting);
    let about = "Age of the oldest record in the backlog of a webhook";
    family("convoy_event_webhook_oldest_seconds", "gauge", about, &age);
    let about = "Records that the endpoint of a webhook has accepted";
    family("convoy_event_webhook_posted_events_total", "counter", about, &|status| status.posted);
    let about = "Records dropped from the backlog of a webhook";
    family("convoy_event_webhook_dropped_events_total", "counter", about, &|status| status.dropped);
}

const fn state(webhook: &Webhook, status: &WebhookStatus) -> &'static str {
    match (webhook.disabled, status.failing_since) {
        (true, _) => "disabled",
        (false, 0) => "ok",
        (false, _) => "failing",
    }
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    /// A failing webhook whose oldest event has this time.
    pub(in crate::node::metrics) fn failing(tenant: &str, since: u64) -> Arc<StoredWebhook> {
        let status = WebhookStatus {
            waiting: 3,
            waiting_since: since,
            failing_since: 1,
            ..WebhookStatus::default()
        };
        let (tenant, name, status) = (tenant.to_owned(), "events".to_owned(), Some(status));
        let webhook = Some(Webhook { tenant, name, status, ..Webhook::default() });
        Arc::new(StoredWebhook { webhook, ..StoredWebhook::default() })
    }

    #[test]
    fn global_webhooks_and_those_furthest_behind_are_named() {
        let mut all: Vec<_> = (1..=60).rev().map(|n| failing(&format!("t{n}"), n * 1000)).collect();
        all.push(failing("", 99_000));
        let mut page = MetricsWriter::default();
        write(&mut page, &all, Timestamp(100_000));
        let age = |tenant: &str| {
            let series = format!(r#"oldest_seconds{{tenant="{tenant}",webhook="events"}} "#);
            page.text.lines().find_map(|line| Some(line.split_once(&series)?.1))
        };
        assert_eq!(["", "t1", "t49", "t50"].map(age), [Some("1"), Some("99"), Some("51"), None]);
        assert!(page.text.contains("convoy_event_webhooks{state=\"failing\"} 61\n"));
    }
}
