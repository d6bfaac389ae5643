//! Builds the webhook settings of an `<acct-file>` from its `http-webhook-…` directives, and
//! those of replicated webhooks.

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::time::Duration;

use data_encoding::BASE64_NOPAD;

use super::domain::client_tls;
use super::{Diagnostic, Diagnostics, Scope, Setting, Settings, View, view};
use crate::model::webhooks::WebhookSettings;
use crate::settings::{AcctTarget, CertificateFile, ClientTls, Endpoint, Webhook, WebhookSecret};
use crate::syntax::value::Value;

const PREFIX: &str = "http-webhook-";
/// The lowest allowed `http-webhook-max-interval`. The accounting log stores it in whole seconds.
const INTERVAL_MIN: Duration = Duration::from_secs(1);
/// The minimum, maximum and default of a webhook's `max-size`, the batch size in bytes.
const BATCH_MIN: u64 = 50 << 10;
const BATCH_MAX: u64 = 10 << 20;
const BATCH_DEFAULT: u64 = 5 << 20;
/// The key sizes that the Standard Webhooks specification allows.
const SECRET_BYTES: RangeInclusive<usize> = 24..=64;
/// The old and the new secret during a rotation.
const SECRETS_MAX: usize = 2;

/// The webhook that records are posted to, if any. Without `http-webhook-url` the other webhook
/// directives have no effect.
pub(super) fn webhook(
    own: &View<'_>,
    target: &AcctTarget,
    diagnostics: &mut Diagnostics,
) -> Option<Webhook> {
    let Some(setting) = own.last("http-webhook-url") else {
        warn_without_url(own, diagnostics);
        return None;
    };
    if matches!(target, AcctTarget::Pipe(_)) {
        let message = "a webhook needs a file to buffer its records, not a pipe to a program";
        diagnostics.error(setting.at(0), message);
    }
    if let Some(moved) = own.last("move-to") {
        let error = Diagnostic::error(moved.at(0), "the files of a webhook cannot be moved");
        let help =
            "they are deleted after they are posted; add a second <acct-file> to keep the records";
        diagnostics.push(error.with_help(help));
    }
    let max_interval = own.time("http-webhook-max-interval");
    if let Some(setting) = own.last("http-webhook-max-interval")
        && max_interval < INTERVAL_MIN
    {
        diagnostics.error(setting.at(0), "http-webhook-max-interval must be at least 1s");
    }
    let wrong = |message| Diagnostic::error(setting.at(0), message);
    let url = diagnostics.keep(setting.text(0).unwrap_or_default().parse().map_err(wrong))?;
    let endpoint = Endpoint {
        url,
        extra_headers: own.path("http-webhook-extra-headers"),
        tls: tls(own.path("http-webhook-certificate"), own.path("http-webhook-ca-file")),
        gzip: own.text("http-webhook-transfer-encoding").is_some(),
        connect_timeout: own.time("http-webhook-connect-timeout"),
        io_timeout: own.time("http-webhook-io-timeout"),
    };
    let log_verbose = own.flag("http-webhook-log-verbose");
    let secrets = secrets(own.all("http-webhook-secret"), diagnostics);
    Some(Webhook { endpoint, max_interval, log_verbose, secrets })
}

/// The settings of the top-level `webhook-…` directives.
pub(super) fn settings(global: &Settings, diagnostics: &mut Diagnostics) -> WebhookSettings {
    let own = view(Scope::Global, global);
    let network = |setting: &Setting| match setting.value(0) {
        Some(Value::Network(network)) => Some(*network),
        _ => None,
    };
    let max_backlog_age = own.time_or_never("webhook-max-backlog-age").unwrap_or(Duration::MAX);
    if let Some(setting) = own.last("webhook-max-backlog-age")
        && max_backlog_age < Duration::from_secs(1)
    {
        diagnostics.error(setting.at(0), "webhook-max-backlog-age must be at least 1s");
    }
    WebhookSettings {
        allowed_networks: own.all("webhook-allow-network").iter().filter_map(network).collect(),
        tls: tls(None, own.path("webhook-ca-file")),
        max_backlog: own.number("webhook-max-backlog").into(),
        max_backlog_age,
    }
}

/// The keys with which requests are signed.
pub(super) fn secrets(settings: &[Setting], diagnostics: &mut Diagnostics) -> Vec<WebhookSecret> {
    if let Some(excess) = settings.get(SECRETS_MAX) {
        diagnostics.error(excess.at(0), "a webhook can have at most two secrets");
    }
    let secrets = settings.iter().filter_map(|setting| {
        let wrong = "a webhook secret must be whsec_ followed by 24 to 64 bytes in base64";
        let help = "create one with: echo whsec_$(openssl rand -base64 32)";
        let error = || Diagnostic::error(setting.at(0), wrong).with_help(help);
        diagnostics.keep(setting.text(0).and_then(decode_secret).ok_or_else(error))
    });
    secrets.collect()
}

fn decode_secret(text: &str) -> Option<WebhookSecret> {
    let encoded = text.strip_prefix("whsec_")?.trim_end_matches('=');
    let key = BASE64_NOPAD.decode(encoded.as_bytes()).ok()?;
    SECRET_BYTES.contains(&key.len()).then_some(WebhookSecret(key))
}

/// The webhook's TLS settings. Versions and ciphers are the defaults of `<domain>`.
pub(super) fn tls(certificate: Option<PathBuf>, ca_file: Option<PathBuf>) -> ClientTls {
    let file = |path| CertificateFile { path, password: None };
    ClientTls {
        certificate: certificate.map(file),
        ca_file,
        ..client_tls(&View::new(Scope::Domain, Vec::new()))
    }
}

fn warn_without_url(own: &View<'_>, diagnostics: &mut Diagnostics) {
    const OTHERS: [&str; 9] = [
        "secret",
        "extra-headers",
        "certificate",
        "ca-file",
        "max-interval",
        "transfer-encoding",
        "log-verbose",
        "connect-timeout",
        "io-timeout",
    ];
    for name in OTHERS.map(|name| format!("{PREFIX}{name}")) {
        if let Some(setting) = own.last(&name) {
            let message = format!("{name} has no effect without http-webhook-url");
            diagnostics.warning_with_help(
                setting.at(0),
                message,
                "add http-webhook-url URL, or remove this line",
            );
        }
    }
}

/// Reads and validates the `max-size` of a webhook, in bytes.
pub(super) fn batch_size(own: &View<'_>, diagnostics: &mut Diagnostics) -> u64 {
    let Some(setting) = own.last("max-size") else { return BATCH_DEFAULT };
    let size = own.size_bytes("max-size").unwrap_or(u64::MAX);
    if !(BATCH_MIN..=BATCH_MAX).contains(&size) {
        diagnostics.error(setting.at(0), "max-size of a webhook must be between 50K and 10M");
    }
    size
}
