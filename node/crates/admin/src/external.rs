//! The findings about services that the cluster uses but does not run: the endpoints of webhooks,
//! and the DNS records of DKIM keys. The overview and `doctor` both show them.
//!
//! These faults do not stop delivery, and a tenant can cause any number of them. They are therefore
//! only warnings, and the cluster's health summary names only a few. The full list of findings
//! names more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::admin::{AcctWebhook, HealthFinding};
use convoy_proto::finding::Kind;
use convoy_proto::format::{age, time};
use convoy_proto::webhooks::{StoredWebhook, Webhook};
use convoy_state::meta::webhooks::value;

use crate::ports::Ports;
use crate::ports::dkim_faults::DkimFault;
use crate::ports::increases::QUIET;
use crate::webhooks::oldest_age_s;

/// How long the posts of a webhook must have failed. A restart of its endpoint is shorter.
const WEBHOOK_GRACE: Duration = Duration::from_secs(30);
/// A webhook is behind once an event has waited for longer than this.
const MAX_BACKLOG_S: u64 = 3600;
/// The most webhooks, and the most records, that the health names.
const NAMED_MAX: usize = 3;

/// The findings of this node. Everything is read from memory.
pub(crate) fn findings(ports: &Ports) -> Vec<HealthFinding> {
    let of_records = dkim_records(&ports.monitor.dkim_faults.lock());
    [of_records, webhooks(ports)].concat()
}

/// Like [`findings`], with up to `limit` of each kind and no entry that counts the rest.
pub(crate) fn named(ports: &Ports, limit: usize) -> Vec<HealthFinding> {
    let mut named: Vec<_> =
        ports.monitor.dkim_faults.lock().iter().take(limit).map(dkim_record).collect();
    named.extend(all_webhooks(ports).into_iter().take(limit));
    named
}

/// The failing webhooks of both kinds, if this node is the collector.
pub(crate) fn webhooks(ports: &Ports) -> Vec<HealthFinding> {
    shorten(all_webhooks(ports), "webhook(s) are failing", "see `mtactl webhook list`")
}

fn all_webhooks(ports: &Ports) -> Vec<HealthFinding> {
    let of_events = crate::webhooks::posted_here(ports);
    failing_webhooks(&ports.accounting.webhooks(), &of_events, Timestamp::now())
}

fn failing_webhooks(
    of_accounting: &BTreeMap<String, AcctWebhook>,
    of_events: &[Arc<StoredWebhook>],
    now: Timestamp,
) -> Vec<HealthFinding> {
    let has_lasted = |since: u64| since > 0 && now.since(Timestamp(since)) >= WEBHOOK_GRACE;
    let problem = |name: String, since: u64, error: &str, command: &str| {
        let text = format!("the {name} has been failing since {}: {error}", time(since));
        let step = format!("repair its endpoint, and see `mtactl {command}`");
        Kind::WebhookFailing.of(name, text).since(since).with_step(&step)
    };
    let mut problems = Vec::new();
    for (file, status) in of_accounting.iter().filter(|(_, it)| has_lasted(it.failing_ms)) {
        let name = format!("accounting webhook of {file}");
        problems.push(problem(name, status.failing_ms, &status.error, "acct status"));
    }
    for webhook in enabled(of_events) {
        if let Some(status) = webhook.status.as_ref().filter(|it| has_lasted(it.failing_since)) {
            let (name, command) = name_and_command(webhook);
            problems.push(problem(name, status.failing_since, &status.error, &command));
        }
    }
    problems
}

/// The advisory findings about the backlogs of these webhooks, those of the operator first.
pub(crate) fn backlogs(all: &[Arc<StoredWebhook>], now: Timestamp) -> Vec<HealthFinding> {
    let mut findings = Vec::new();
    for webhook in enabled(all) {
        let Some(status) = &webhook.status else { continue };
        let (name, command) = name_and_command(webhook);
        let step = format!("see `mtactl {command}`");
        if status.dropped_at > 0 && now.since(Timestamp(status.dropped_at)) < QUIET {
            let evidence = format!("the {name} dropped events at {}", time(status.dropped_at));
            findings.push(Kind::WebhookEventsDropped.of(&name, evidence).with_step(&step));
        }
        let age_s = oldest_age_s(status, now);
        if age_s > MAX_BACKLOG_S && status.failing_since == 0 {
            let evidence = format!("an event has waited {} for the {name}", age(age_s));
            findings.push(Kind::WebhookBehind.of(&name, evidence).with_step(&step));
        }
    }
    findings
}

/// The enabled webhooks, those of the operator first.
fn enabled(all: &[Arc<StoredWebhook>]) -> Vec<&Webhook> {
    let mut enabled: Vec<_> = all.iter().map(|stored| value(stored)).collect();
    enabled.retain(|webhook| !webhook.disabled);
    enabled.sort_by_key(|webhook| !webhook.tenant.is_empty());
    enabled
}

/// The words that name a webhook, and the arguments of `mtactl` that show it.
fn name_and_command(webhook: &Webhook) -> (String, String) {
    let (name, (owner, option)) = (&webhook.name, tenant_words(&webhook.tenant));
    (format!("webhook {name}{owner}"), format!("webhook show {name}{option}"))
}

/// The problems of these records.
pub(crate) fn dkim_records(faults: &[DkimFault]) -> Vec<HealthFinding> {
    let problems = faults.iter().map(dkim_record).collect();
    shorten(problems, "DKIM record(s) are missing or wrong", "search the log for `DKIM record`")
}

fn dkim_record(fault: &DkimFault) -> HealthFinding {
    let DkimFault { name, domain, tenant, problem, was_published } = fault;
    let (owner, option) = tenant_words(tenant);
    let statement = match was_published {
        true => format!("the DKIM record {name}{owner} has been deleted or changed"),
        false => {
            format!("mail is signed, but the DKIM record {name} is not published correctly")
        }
    };
    let step = format!("publish the record that `mtactl dkim check {domain}{option}` prints");
    Kind::DkimRecordWrong.of(name, format!("{statement}: {problem}")).with_step(&step)
}

/// The words that name a tenant in a sentence, and in a command.
fn tenant_words(tenant: &str) -> (String, String) {
    match tenant {
        "" => (String::new(), String::new()),
        _ => (format!(" of tenant {tenant}"), format!(" --tenant {tenant}")),
    }
}

/// Replaces the problems beyond [`NAMED_MAX`] by their number.
fn shorten(mut problems: Vec<HealthFinding>, statement: &str, fix: &str) -> Vec<HealthFinding> {
    if problems.len() > NAMED_MAX {
        let evidence = format!("{} more {statement}", problems.len() - NAMED_MAX);
        let first = problems.swap_remove(NAMED_MAX);
        problems.truncate(NAMED_MAX);
        let (subject, statement) = Default::default();
        problems.push(HealthFinding { subject, statement, evidence, ..first }.with_step(fix));
    }
    problems
}

#[cfg(test)]
mod tests {
    use convoy_proto::webhooks::WebhookStatus;

    use super::*;

    fn of_events(tenant: &str, failing_since: u64, disabled: bool) -> Arc<StoredWebhook> {
        let status = Some(WebhookStatus { failing_since, ..WebhookStatus::default() });
        let (tenant, name) = (tenant.to_owned(), "events".to_owned());
        let webhook = Some(Webhook { tenant, name, status, disabled, ..Webhook::default() });
        Arc::new(StoredWebhook { webhook, ..StoredWebhook::default() })
    }

    #[test]
    fn a_recent_drop_and_an_old_backlog_are_advisory() {
        for (dropped_at, waiting_since, disabled, expected) in [
            (0, 9_000_000, false, ""),
            (9_900_000, 9_000_000, false, "WebhookEventsDropped"),
            (9_000_000, 9_000_000, false, ""),
            (0, 1, false, "WebhookBehind"),
            (9_900_000, 1, true, ""),
        ] {
            let status =
                Some(WebhookStatus { dropped_at, waiting: 1, waiting_since, ..Default::default() });
            let webhook = Some(Webhook { status, disabled, ..Webhook::default() });
            let stored = Arc::new(StoredWebhook { webhook, ..StoredWebhook::default() });
            let found = backlogs(&[stored], Timestamp(10_000_000));
            assert!(found.iter().all(|it| it.is_advisory));
            assert_eq!(found.into_iter().map(|it| it.name).collect::<String>(), expected);
        }
    }

    #[test]
    fn lasting_failures_of_webhooks_are_named_with_those_of_the_operator_first() {
        let failing = AcctWebhook { failing_ms: 1, ..AcctWebhook::default() };
        let files = BTreeMap::from([
            ("a.json".to_owned(), failing),
            ("b.json".to_owned(), AcctWebhook::default()),
        ]);
        let events = [
            of_events("disabled", 1, true),
            of_events("fine", 0, false),
            of_events("brief", 40_000, false),
            of_events("acme", 1, false),
            of_events("shop", 1, false),
            of_events("", 1, false),
        ];
        let found = failing_webhooks(&files, &events, Timestamp(60_000));
        let subjects: Vec<_> =
            found.iter().filter_map(|it| it.evidence.split(" has been").next()).collect();
        let expected = [
            "the accounting webhook of a.json",
            "the webhook events",
            "the webhook events of tenant acme",
            "the webhook events of tenant shop",
        ];
        assert_eq!(subjects, expected);
        assert!(
            found[2].next_step.ends_with("`mtactl webhook show events --tenant acme`"),
            "{found:?}"
        );
    }
}
