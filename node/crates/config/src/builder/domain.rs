//! Builds the effective `<domain>` settings of one queue.

use std::sync::Arc;
use std::time::Duration;

use convoy_message::RecordType;
use ipnet::{IpNet, Ipv4Net};

use super::View;
use super::listener::{certificate, groups, suites};
use super::signature::signature;
use super::smart_host::{credentials, implicit_tls, oauth, route};
use crate::model::warm_up::parse_schedule;
use crate::settings::{
    Backoff, BounceUponNoMx, ClientTls, DeliveryType, DomainSettings, Endpoint, FileFormat,
    Interruption, PerSource, Priority, Rate, RecordedEvents, TlsFallback, TlsVersions,
};
use crate::syntax::command_line;
use crate::syntax::url::WebUrl;
use crate::syntax::value::Value;

/// Recipients per transaction when the configuration says unlimited.
const MAX_RCPT_PER_TRANSACTION: u32 = 100_000;
/// The default of `retry-after`, which many configurations repeat.
const DEFAULT_RETRY: Duration = Duration::from_mins(10);

/// Resolves all delivery settings of one queue from its layers of `<domain>` sections. This is a
/// table with one row per field, and is therefore not split.
pub(crate) fn domain_settings(view: &View<'_>) -> DomainSettings {
    let port = view.number("default-smtp-port");
    let delivery_type = delivery_type(view);
    let optional_times = |name| view.value(name).map(|_| view.times(name)).unwrap_or_default();
    DomainSettings {
        macros_preserve_case: view.flag("macro-variables-preserve-case"),
        use_starttls: view.flag("use-starttls"),
        require_starttls: view.flag("require-starttls"),
        use_dane: view.flag("use-dane"),
        requires_dnssec: view.written_flag("use-dane") == Some(true),
        use_mta_sts: view.flag("use-mta-sts"),
        tls_fallback: tls_fallback(view),
        tls: client_tls(view),
        reuse_ssl_session: view.flag("reuse-ssl-session"),
        implicit_tls: implicit_tls(view),
        auth: credentials(view),
        oauth: oauth(view),
        use_unencrypted_plain_auth: view.flag("use-unencrypted-plain-auth"),
        smtp_hosts: route(view),
        disable_mx_rollup: view.flag("disable-mx-rollup"),
        default_smtp_port: u16::try_from(port).unwrap_or(25),
        max_smtp_out: view.limit("max-smtp-out"),
        max_msg_per_connection: view.limit("max-msg-per-connection"),
        max_rcpt_per_transaction: max_rcpt(view, &delivery_type),
        delivery_type,
        max_errors_per_connection: view.limit("max-errors-per-connection"),
        max_msg_rate: view.rate("max-msg-rate"),
        max_connect_rate: view.rate("max-connect-rate"),
        max_data_volume_rate: view.data_rate("max-data-volume-rate"),
        priority: priority(view),
        source_ip_max_smtp_out: per_source_connections(view),
        source_ip_max_connect_rate: PerSource(
            view.per_source("source-ip-max-connect-rate", rate_of),
        ),
        source_ip_max_msg_rate: PerSource(view.per_source("source-ip-max-msg-rate", rate_of)),
        source_ip_max_data_volume_rate: PerSource(
            view.per_source("source-ip-max-data-volume-rate", data_rate_of),
        ),
        smtp_out_rampup_interval: view.time("smtp-out-rampup-interval"),
        adaptive_shaping: view.flag("adaptive-shaping").then(|| view.time("adaptive-interval")),
        shaping_replaces_backoff: view.written_flag("adaptive-shaping") == Some(true),
        mx_connection_attempts: view.limit("mx-connection-attempts"),
        retry_after: view.times("retry-after"),
        retry_after_greylisting: optional_times("retry-after-greylisting"),
        probes_unknown_deferrals: view.times("retry-after").first() == Some(&DEFAULT_RETRY),
        retry_after_throttling: optional_times("retry-after-throttling"),
        pipeline_messages: view.flag("pipeline-messages"),
        holds_warm_up_when_throttled: view.flag("hold-warm-up-when-throttled"),
        retry_recipients_after: view.time("retry-recipients-after"),
        retry_after_dns_error: view.time("retry-after-dns-error"),
        retry_upon_new_mail: view.flag("retry-upon-new-mail"),
        bounce_after: view.time("bounce-after"),
        bounce_upon_no_mx: bounce_upon_no_mx(view),
        bounce_upon_5xx_greeting: view.flag("bounce-upon-5xx-greeting"),
        bounce_upon_transfer_failure: view.flag("bounce-upon-transfer-failure"),
        bounce_upon_pix_transfer_failure: view.flag("bounce-upon-pix-transfer-failure"),
        smtp_421_means_mx_unavailable: view.flag("smtp-421-means-mx-unavailable"),
        smtp_553_means_invalid_mailbox: view.written_flag("smtp-553-means-invalid-mailbox"),
        assume_delivery_upon_data_termination_timeout: view
            .flag("assume-delivery-upon-data-termination-timeout"),
        connect_timeout: view.time("connect-timeout"),
        smtp_greeting_timeout: view.time("smtp-greeting-timeout"),
        data_send_timeout: view.time("data-send-timeout"),
        smtp_data_termination_timeout: view.time("smtp-data-termination-timeout"),
        smtp_multiple_line_response_timeout: view.time("smtp-multiple-line-response-timeout"),
        connection_idle_timeout: view.time("connection-idle-timeout"),
        share_connections: view.flag("share-connections"),
        domain_affinity: view.flag("domain-affinity"),
        ignore_8bitmime: view.flag("ignore-8bitmime"),
        convert_to_7bit: view.written_flag("convert-to-7bit"),
        ignore_chunking: view.flag("ignore-chunking"),
        ignore_pipelining: view.flag("ignore-pipelining"),
        ignore_dsn: view.flag("ignore-dsn"),
        pix_bug_workaround: view.flag("pix-bug-workaround"),
        check_spf_outbound: view.flag("check-spf-outbound"),
        remove_headers: view.list("remove-header"),
        bcc_upon_delivery: view.text("bcc-upon-delivery"),
        notify_of_delay_every: view
            .time_or_never("notify-of-delay-every")
            .filter(|interval| !interval.is_zero()),
        plain_notices: view.text("dsn-format").as_deref() == Some("plain-text"),
        deliver_local_dsn: view.flag("deliver-local-dsn"),
        replace_smtp_421_service_response: view.flag("replace-smtp-421-service-response"),
        signatures: [signature(view, "dkim-"), signature(view, "second-dkim-")],
        dkim_hold_unsigned: view.flag("dkim-hold-unsigned"),
        disable_acct_records: disabled_records(view),
        smtp_pattern_list: view.text("smtp-pattern-list"),
        backoff: backoff(view),
        reroute_to: view.text("reroute-to-virtual-mta"),
        cold_schedule: cold_schedule(view),
        reenable_source_ip_after: view.time_or_never("reenable-source-ip-after"),
        disabled_source_ip_notify: view.list("disabled-source-ip-notify"),
        log_disabled_ips: view.flag("log-disabled-ips"),
        allow_cancel_during_transfer: view.flag("allow-cancel-during-transfer"),
        log_connections: view.flag("log-connections"),
        log_commands: view.flag("log-commands"),
        log_data: view.flag("log-data"),
        log_resolution: view.flag("log-resolution"),
        log_transfer_failures: view.flag("log-transfer-failures"),
        log_messages: view.flag("log-messages"),
        log_tls: view.flag("log-tls"),
        events: RecordedEvents {
            most: view.number("max-events-recorded"),
            tracks_recipients: view.flag("track-recipient-events"),
        },
    }
}

/// The maximum number of recipients per transaction. It is 1 for pipe and HTTP delivery, which run
/// the command or send the request for one recipient and record the result before the next.
fn max_rcpt(view: &View<'_>, delivery_type: &DeliveryType) -> u32 {
    if matches!(delivery_type, DeliveryType::Pipe { .. } | DeliveryType::Http(_)) {
        return 1;
    }
    view.limit("max-rcpt-per-transaction").unwrap_or(MAX_RCPT_PER_TRANSACTION)
}

fn priority(view: &View<'_>) -> Priority {
    let may_interrupt = view.flag("allow-priority-interruption");
    let at_once = view.flag("allow-priority-interruption-during-transfer");
    let interruption = match (may_interrupt, at_once) {
        (false, _) => Interruption::Never,
        (true, false) => Interruption::AfterMessage,
        (true, true) => Interruption::AtOnce,
    };
    let level = u8::try_from(view.number("queue-priority")).unwrap_or(u8::MAX);
    Priority { level, interruption }
}

/// The daily warm-up quotas. A schedule that is zero on every day is treated as no schedule.
fn cold_schedule(view: &View<'_>) -> Arc<[u64]> {
    let text = view.text("max-cold-virtual-mta-msg").unwrap_or_default();
    let schedule = parse_schedule(&text).unwrap_or_default();
    if schedule.iter().any(|most| *most > 0) { schedule.into() } else { Arc::default() }
}

/// The back-off mode counterparts of a queue's limit directives.
pub const BACKOFF_LIMITS: [&str; 4] = [
    "backoff-max-smtp-out",
    "backoff-max-msg-rate",
    "backoff-max-connect-rate",
    "backoff-max-data-volume-rate",
];

/// Given the name of a normal-mode limit directive, returns the name of the directive that sets
/// this limit in back-off mode. That is the `backoff-` counterpart if it is set explicitly or if
/// its default is stricter than the normal limit, and otherwise `normal` itself.
pub(crate) fn limit_in_backoff<'n>(view: &View<'_>, normal: &'n str) -> &'n str {
    let own = BACKOFF_LIMITS.into_iter().find(|own| own.strip_prefix("backoff-") == Some(normal));
    let applies = |own: &&str| {
        let is_less = |most: u32| view.limit(normal).is_none_or(|normal| most < normal);
        view.last(own).is_some() || view.limit(own).is_some_and(is_less)
    };
    own.filter(applies).unwrap_or(normal)
}

fn backoff(view: &View<'_>) -> Backoff {
    let effective = |normal| limit_in_backoff(view, normal);
    Backoff {
        max_smtp_out: view.limit(effective("max-smtp-out")),
        max_msg_rate: view.rate(effective("max-msg-rate")),
        max_connect_rate: view.rate(effective("max-connect-rate")),
        max_data_volume_rate: view.data_rate(effective("max-data-volume-rate")),
        retry_after: view.times("backoff-retry-after"),
        notify: view.list("backoff-notify"),
        to_normal_after: view.time_or_never("backoff-to-normal-after"),
        to_normal_after_delivery: view.flag("backoff-to-normal-after-delivery"),
        upon_all_sources_disabled: view.flag("backoff-upon-all-sources-disabled"),
        reroute_to: view.text("backoff-reroute-to-virtual-mta"),
    }
}

fn delivery_type(view: &View<'_>) -> DeliveryType {
    let kind = view.text("type").unwrap_or_else(|| "smtp".to_owned());
    let available = match kind.as_str() {
        "smtp" => Some(DeliveryType::Smtp),
        "discard" => Some(DeliveryType::Discard { as_bounce: view.flag("discard-as-bounce") }),
        "file" => view
            .text("file-destination")
            .map(|destination| DeliveryType::File { format: file_format(view), destination }),
        "pipe" => {
            let command = view.text("command").and_then(|line| command_line::split(&line).ok());
            command.map(|command| DeliveryType::Pipe { command })
        }
        "http-delivery" => endpoint(view).map(|to| DeliveryType::Http(Box::new(to))),
        _ => None,
    };
    available.unwrap_or(DeliveryType::Unavailable(kind))
}

/// The endpoint for HTTP delivery. It uses the same TLS settings and timeouts as delivery to SMTP
/// servers.
fn endpoint(view: &View<'_>) -> Option<Endpoint> {
    let url_of = |view: &View<'_>| view.text("http-delivery-url")?.parse::<WebUrl>().ok();
    let (url, headers) = (url_of(view)?, "http-delivery-extra-headers");
    // The headers may have a secret, which belongs to the host of the URL beside them.
    let is_meant =
        url_of(&view.starting_at(view.rank(headers))).is_none_or(|it| it.host == url.host);
    Some(Endpoint {
        url,
        extra_headers: view.path(headers).filter(|_| is_meant),
        tls: client_tls(view),
        gzip: false,
        connect_timeout: view.time("connect-timeout"),
        io_timeout: view.time("smtp-data-termination-timeout"),
    })
}

fn file_format(view: &View<'_>) -> FileFormat {
    match view.text("file-format").as_deref() {
        Some("newfile-pickup") => FileFormat::NewfilePickup,
        Some("append-mbox") => FileFormat::AppendMbox,
        Some(_) | None => FileFormat::NewfilePlain,
    }
}

pub(super) fn client_tls(view: &View<'_>) -> ClientTls {
    ClientTls {
        certificate: view.last("smtp-client-certificate").and_then(certificate),
        ca_file: view.path("smtp-tls-ca-file"),
        versions: TlsVersions {
            v1_2: view.flag("smtp-tls-allow-tlsv1.2"),
            v1_3: view.flag("smtp-tls-allow-tlsv1.3"),
        },
        ciphers: view.text("smtp-tls-ciphers").unwrap_or_default(),
        ciphersuites: suites(view, "smtp-tls-tlsv1.3-ciphersuites"),
        groups: groups(view, "smtp-tls-groups"),
    }
}

fn tls_fallback(view: &View<'_>) -> TlsFallback {
    match view.text("tls-fallback").as_deref() {
        Some("after-delay") => TlsFallback::AfterDelay,
        Some("never") => TlsFallback::Never,
        Some(_) | None => TlsFallback::AtOnce,
    }
}

fn bounce_upon_no_mx(view: &View<'_>) -> BounceUponNoMx {
    match view.value("bounce-upon-no-mx") {
        Some(Value::Bool(true)) => BounceUponNoMx::Always,
        Some(Value::Time(time)) => BounceUponNoMx::After(*time),
        _ => BounceUponNoMx::Never,
    }
}

fn disabled_records(view: &View<'_>) -> Vec<RecordType> {
    match view.value("disable-acct-records") {
        Some(Value::Records(types)) => types.clone(),
        _ => Vec::new(),
    }
}

/// Connection limits per source address. The legacy `max-smtp-out-per-source-ip` applies to every
/// address that no `source-ip-max-smtp-out` line covers.
fn per_source_connections(view: &View<'_>) -> PerSource<u32> {
    let mut limits = view.per_source("source-ip-max-smtp-out", count);
    if let Some(limit) = view.limit("max-smtp-out-per-source-ip") {
        limits.insert(0, (IpNet::V4(Ipv4Net::default()), Some(limit)));
    }
    PerSource(limits)
}

/// Reads a value as a limit. `None` means unlimited, which is also the meaning of 0.
pub(super) fn count(value: &Value) -> Option<u32> {
    match value {
        Value::Integer(n) if *n > 0 => Some(u32::try_from(*n).unwrap_or(u32::MAX)),
        _ => None,
    }
}

const fn rate_of(value: &Value) -> Option<Rate> {
    match value {
        Value::Rate(rate) => *rate,
        _ => None,
    }
}

const fn data_rate_of(value: &Value) -> Option<Rate> {
    match value {
        Value::DataRate(rate) => *rate,
        _ => None,
    }
}
