//! Builds the effective `<source>` settings of one client, and the `<source-group>` sections.

use std::collections::HashMap;

use super::{Checked, Scope, Settings, View, merged, view};
use crate::settings::{AddDate, DnsCheck, DsnReturn, InboundChecks, SourceGroup, SourceSettings};

/// All source groups by name. Groups with the same name are merged.
pub(super) fn source_groups(root: &Checked) -> HashMap<String, SourceGroup> {
    let group = |(section, settings): (&Checked, Settings)| {
        let own = view(Scope::SourceGroup, &settings);
        let group = SourceGroup {
            max_smtp_in: own.limit("max-smtp-in"),
            reserved_smtp_in: own.limit("reserved-smtp-in").unwrap_or_default(),
        };
        (section.name.clone(), group)
    };
    merged(root, Scope::SourceGroup).into_iter().map(group).collect()
}

/// The default of `max-message-size` for an untrusted client.
const UNTRUSTED_SIZE_BYTES: u64 = 50 << 20;

/// Resolves all ingress settings of one client from its layers of `<source>` sections. A client
/// `is_known` if it has logged in or has no need to, as a pickup file.
pub(crate) fn source_settings(name: String, view: &View<'_>, is_known: bool) -> SourceSettings {
    let is_trusted = is_known || view.flag("always-allow-relaying") || view.flag("require-auth");
    let if_trusted = |name| view.written_flag(name).unwrap_or(is_trusted);
    let has_size = is_trusted || view.written("max-message-size").is_some();
    let size = view.size_bytes("max-message-size");
    SourceSettings {
        name,
        always_allow_relaying: view.flag("always-allow-relaying"),
        smtp_service: view.flag("smtp-service"),
        allow_starttls: view.flag("allow-starttls"),
        require_starttls_before_auth: view.flag("require-starttls-before-auth"),
        allow_unencrypted_plain_auth: view.flag("allow-unencrypted-plain-auth"),
        allow_auth: view.flag("allow-auth"),
        require_auth: view.flag("require-auth"),
        max_auth_failure_rate: view.rate("smtp-max-auth-failure-rate"),
        source_group: view.text("source-group"),
        accept_invalid_recipients: view.flag("accept-invalid-recipients"),
        lenient_smtp_syntax: view.flag("lenient-smtp-syntax"),
        suppression_lists: view.list("suppression-lists"),
        auto_qualify_domain: view.flag("auto-qualify-domain"),
        default_virtual_mta: view.text("default-virtual-mta"),
        pattern_list: view.text("pattern-list"),
        process_x_virtual_mta: view.flag("process-x-virtual-mta"),
        retain_x_virtual_mta: view.flag("retain-x-virtual-mta"),
        allow_empty_x_virtual_mta: view.flag("allow-empty-x-virtual-mta"),
        reject_invalid_virtual_mta: view.flag("reject-invalid-virtual-mta"),
        process_x_job: view.flag("process-x-job"),
        retain_x_job: view.flag("retain-x-job"),
        jobid_header: view.text("jobid-header"),
        jobid_prefix: view.text("jobid-prefix"),
        default_tenant: view.text("default-tenant").map(|name| name.to_ascii_lowercase()),
        content_filters: view.list("content-filters"),
        process_x_envid: view.flag("process-x-envid"),
        process_x_schedule: if_trusted("process-x-schedule"),
        retain_x_schedule: view.flag("retain-x-schedule"),
        process_x_dkim_options: view.flag("process-x-dkim-options"),
        retain_x_dkim_options: view.flag("retain-x-dkim-options"),
        process_x_dkim_key: view.flag("process-x-dkim-key"),
        retain_x_dkim_key: view.flag("retain-x-dkim-key"),
        add_received_header: view.flag("add-received-header"),
        hide_message_source: view.flag("hide-message-source"),
        remove_headers: removed(view),
        rewrite_list: view.text("rewrite-list"),
        add_date_header: add_date(view, if_trusted("add-date-header")),
        dates_when_sent: view.text("date-header-time").as_deref() == Some("delivery"),
        add_message_id_header: if_trusted("add-message-id-header"),
        names_vmta: view.flag("add-x-virtual-mta-header"),
        verp_default: view.flag("verp-default"),
        bcc: view.text("bcc"),
        max_message_size_bytes: size.or((!has_size).then_some(UNTRUSTED_SIZE_BYTES)),
        max_message_hops: view.number("max-message-hops"),
        max_rcpt_per_message: view.limit("max-rcpt-per-message"),
        too_many_rcpts_fails_message: view.flag("too-many-rcpts-fails-message"),
        allow_chunking: view.flag("allow-chunking"),
        allow_mailmerge: view.flag("allow-mailmerge") || view.flag("always-allow-api-submission"),
        allow_smtputf8: view.flag("allow-smtputf8"),
        smtp_data_timeout: view.time("smtp-data-timeout"),
        smtp_command_timeout: view.time("smtp-command-timeout"),
        disconnect_on_transient_error: view.flag("disconnect-on-transient-error"),
        suppress_local_dsn: view.flag("suppress-local-dsn"),
        dsn_return_default: dsn_return(view),
        checks: checks(view),
        log_connections: view.flag("log-connections"),
        log_commands: view.flag("log-commands"),
        log_data: view.flag("log-data"),
        log_tls: view.flag("log-tls"),
    }
}

fn removed(view: &View<'_>) -> Vec<String> {
    let mut names = view.list("remove-header");
    names.extend(view.flag("remove-received-headers").then(|| "received".to_owned()));
    if view.flag("remove-bcc-headers") {
        names.extend(["bcc", "resent-bcc"].map(str::to_owned));
    }
    names
}

fn add_date(view: &View<'_>, adds: bool) -> AddDate {
    match view.text("add-date-header").as_deref() {
        Some("override") => AddDate::Override,
        _ if adds => AddDate::Yes,
        Some(_) | None => AddDate::No,
    }
}

fn dsn_return(view: &View<'_>) -> DsnReturn {
    match view.text("dsn-return-default").as_deref() {
        Some("headers") => DsnReturn::Headers,
        Some("full") => DsnReturn::Full,
        Some(_) | None => DsnReturn::System,
    }
}

fn checks(view: &View<'_>) -> InboundChecks {
    let seen = |traces| DnsCheck { traces: view.flag(traces), ..DnsCheck::default() };
    let spf = view.flag("check-spf-inbound").then(|| DnsCheck {
        rejects_fail: view.flag("reject-spf-check-fail"),
        rejects_temperror: view.flag("reject-spf-check-temperror"),
        rejects_permerror: view.flag("reject-spf-check-permerror"),
        ..seen("trace-spf-check")
    });
    let iprev = view.flag("check-iprev-inbound").then(|| DnsCheck {
        rejects_fail: view.flag("reject-iprev-check-fail"),
        rejects_temperror: view.flag("reject-iprev-check-temperror"),
        rejects_permerror: view.flag("reject-iprev-check-permerror"),
        ..seen("trace-iprev-check")
    });
    let mfrom = || view.flag("check-mfrom-inbound").then(|| seen("trace-spf-check"));
    let spf = spf.or_else(mfrom);
    InboundChecks {
        spf,
        spf_max_voids: spf.map_or(0, |_| view.number("check-spf-inbound-max-void-lookups")),
        iprev,
        dkim: view.flag("check-dkim-inbound").then(|| seen("trace-dkim-check")),
    }
}
