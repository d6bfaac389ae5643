//! Renders tenants as text and as data.

use convoy_proto::objects::{Rate, Tenant, TenantOptions, TenantReply};
use serde_json::{Value, json};

use super::values::{NO_FILTERS, UNASSIGNED, UNLIMITED, choice, rate_text};
use crate::format::{plain, time, time_zoned};
use crate::output::CommandOutput;
use crate::table::Columns;

/// The number of names of a list that a table shows.
const NAMES_IN_TABLE: usize = 2;

/// The confirmation of a command that changes a tenant.
pub(super) fn changed(reply: &TenantReply, action: &str) -> CommandOutput {
    let tenant = reply.tenant.clone().unwrap_or_default();
    let message = match reply.changed {
        true => format!("Tenant {} {action}.", tenant.name),
        false => "Nothing was changed: this was already the case.".to_owned(),
    };
    let tenant = data(&tenant, &reply.options.clone().unwrap_or_default());
    let data = json!({"tenant": tenant, "changed": reply.changed, "warning": reply.warnings});
    CommandOutput { text: warnings(reply), data, message }
}

fn warnings(reply: &TenantReply) -> String {
    reply.warnings.iter().map(|warning| format!("warning: {}\n", plain(warning))).collect()
}

pub(super) fn list(tenants: &[(Tenant, TenantOptions)]) -> CommandOutput {
    let table = Columns::of(tenants.iter().map(|(tenant, _)| tenant))
        .left("tenant", |tenant| &tenant.name)
        .left("state", state)
        .right("weight", |tenant| tenant.weight)
        .left("max msg rate", |tenant| rates(&tenant.max_message_rates))
        .left("max rcpt rate", |tenant| rates(&tenant.max_recipient_rates))
        .right("max queued", |tenant| limit(tenant.max_queued_recipients))
        .right("max bytes", |tenant| limit(tenant.max_queued_bytes))
        .left("sender domains", |tenant| {
            let domains = &tenant.sender_domains;
            let (shown, rest) = domains.split_at(domains.len().min(NAMES_IN_TABLE));
            let more =
                if rest.is_empty() { String::new() } else { format!(" and {} more", rest.len()) };
            names(shown) + &more
        });
    let items: Vec<_> = tenants.iter().map(|(tenant, options)| data(tenant, options)).collect();
    let data = json!({"tenant": items, "total": tenants.len()});
    CommandOutput::data(format!("{}{} tenant(s).\n", table.text(), tenants.len()), data)
}

pub(super) fn show(reply: &TenantReply) -> CommandOutput {
    let tenant = reply.tenant.clone().unwrap_or_default();
    let revision = tenant.revision.unwrap_or_default();
    let options = reply.options.clone().unwrap_or_default();
    let queued = reply.usage.map_or_else(
        || format!("unknown: {}", reply.usage_problem),
        |usage| format!("{} recipients, {} bytes", usage.queued_recipients, usage.queued_bytes),
    );
    let lines = [
        ("name", tenant.name.clone()),
        ("state", state(&tenant).to_owned()),
        ("queued", queued),
        ("sender-domains", names(&tenant.sender_domains)),
        ("bounce-domains", or_none(&options.bounce_domains)),
        ("return-path-domain", return_path_domain(&options).unwrap_or("none").to_owned()),
        ("vmtas", names(&tenant.vmtas)),
        ("content-filters", or_none(&tenant.content_filters)),
        ("max-msg-rate", rates(&tenant.max_message_rates)),
        ("max-rcpt-rate", rates(&tenant.max_recipient_rates)),
        ("max-queued-recipients", limit(tenant.max_queued_recipients)),
        ("max-queued-bytes", limit(tenant.max_queued_bytes)),
        ("weight", tenant.weight.to_string()),
        ("suppress-hard-bounces", choice(tenant.suppress_hard_bounces)),
        ("suppress-complaints", choice(tenant.suppress_complaints)),
        ("one-click-unsubscribe", choice(tenant.one_click_unsubscribe)),
        ("dsn-for-suppressed", choice(options.dsn_for_suppressed)),
        ("protect-learned-entries", choice(Some(options.protect_learned_entries))),
        ("max-suppressions", limit(options.max_suppressions)),
        ("version", revision.version.to_string()),
        ("created", time(revision.created_at)),
        ("updated", time(revision.updated_at)),
    ];
    let own_pauses: Vec<_> = reply.own_pauses.iter().map(|it| it.name.clone()).collect();
    let paused = own_pauses.iter().map(|name| ("paused-by-tenant", name.clone()));
    let lines = lines
        .into_iter()
        .chain(paused)
        .map(|(name, value): (&str, String)| format!("{name:<22} {}\n", plain(&value)));
    let text = lines.chain([warnings(reply)]).collect();
    let queued = reply
        .usage
        .map(|usage| json!({"recipients": usage.queued_recipients, "bytes": usage.queued_bytes}));
    let tenant = data(&tenant, &options);
    let mut data = json!({"tenant": tenant, "queued": queued, "warning": reply.warnings});
    if !own_pauses.is_empty() {
        data["pausedByTenant"] = json!(own_pauses);
    }
    if reply.usage.is_none() {
        data["queuedProblem"] = json!(reply.usage_problem);
    }
    CommandOutput::data(text, data)
}

fn data(tenant: &Tenant, options: &TenantOptions) -> Value {
    let revision = tenant.revision.unwrap_or_default();
    let texts = |rates: &[Rate]| rates.iter().map(rate_text).collect::<Vec<_>>();
    json!({
        "name": tenant.name,
        "suspended": tenant.suspended,
        "paused": tenant.paused,
        "senderDomains": tenant.sender_domains,
        "vmtas": tenant.vmtas,
        "contentFilters": tenant.content_filters,
        "maxMsgRate": texts(&tenant.max_message_rates),
        "maxRcptRate": texts(&tenant.max_recipient_rates),
        "maxQueuedRecipients": tenant.max_queued_recipients,
        "maxQueuedBytes": tenant.max_queued_bytes,
        "weight": tenant.weight,
        "suppressHardBounces": tenant.suppress_hard_bounces,
        "suppressComplaints": tenant.suppress_complaints,
        "oneClickUnsubscribe": tenant.one_click_unsubscribe,
        "bounceDomains": options.bounce_domains,
        "returnPathDomain": return_path_domain(options),
        "protectLearnedEntries": options.protect_learned_entries,
        "maxSuppressions": options.max_suppressions,
        "dsnForSuppressed": options.dsn_for_suppressed,
        "version": revision.version,
        "created": time_zoned(revision.created_at),
        "updated": time_zoned(revision.updated_at),
    })
}

fn return_path_domain(options: &TenantOptions) -> Option<&str> {
    Some(options.return_path_domain.as_str()).filter(|domain| !domain.is_empty())
}

const fn state(tenant: &Tenant) -> &'static str {
    match (tenant.suspended, tenant.paused) {
        (true, _) => "suspended",
        (false, true) => "paused",
        (false, false) => "active",
    }
}

fn names(names: &[String]) -> String {
    if names.is_empty() { UNASSIGNED.to_owned() } else { names.join(",") }
}

fn or_none(names: &[String]) -> String {
    if names.is_empty() { NO_FILTERS.to_owned() } else { names.join(",") }
}

fn rates(rates: &[Rate]) -> String {
    let texts: Vec<_> = rates.iter().map(rate_text).collect();
    if texts.is_empty() { UNLIMITED.to_owned() } else { texts.join(",") }
}

fn limit(limit: Option<u64>) -> String {
    limit.map_or_else(|| UNLIMITED.to_owned(), |limit| limit.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unknown_usage_is_shown_with_its_reason() {
        let reply = TenantReply { usage_problem: "p1 has no leader".into(), ..Default::default() };
        let shown = show(&reply);
        assert!(shown.text.contains("unknown: p1 has no leader\n"), "{}", shown.text);
        assert_eq!(shown.data["queuedProblem"], "p1 has no leader");
    }
}
