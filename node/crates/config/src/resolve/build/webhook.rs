//! `http-webhook-…` of an `<acct-file>`.

use std::time::Duration;

use super::domain::client_tls;
use super::{Diagnostic, Diagnostics, Scope, View};
use crate::settings::{AcctTarget, CertificateFile, ClientTls, Endpoint, Webhook};

const PREFIX: &str = "http-webhook-";
/// Shorter ones would make a post of each record.
const INTERVAL_MIN: Duration = Duration::from_secs(60);
/// Bytes of a batch: what `max-size` may say, and what it is when it says nothing.
const BATCH_MIN: u64 = 50 << 10;
const BATCH_MAX: u64 = 10 << 20;
const BATCH_USUAL: u64 = 5 << 20;

/// Where the records are posted, if they are. Without the URL the other directives mean nothing.
pub(super) fn webhook(
    own: &View<'_>,
    target: &AcctTarget,
    diagnostics: &mut Diagnostics,
) -> Option<Webhook> {
    let Some(setting) = own.last("http-webhook-url") else {
        without_url(own, diagnostics);
        return None;
    };
    if matches!(target, AcctTarget::Pipe(_)) {
        let message = "a webhook needs a file that holds its records, not a program";
        diagnostics.error(setting.at(0), message);
    }
    if let Some(moved) = own.last("move-to") {
        let error = Diagnostic::error(moved.at(0), "the files of a webhook cannot be moved");
        let help = "they are removed when they are posted; a second <acct-file> keeps the records";
        diagnostics.push(error.with_help(help));
    }
    let max_interval = own.time("http-webhook-max-interval");
    if let Some(setting) = own.last("http-webhook-max-interval")
        && max_interval < INTERVAL_MIN
    {
        diagnostics.error(setting.at(0), "http-webhook-max-interval is at least 1m");
    }
    let wrong = |message| Diagnostic::error(setting.at(0), message);
    let url = diagnostics.keep(setting.text(0).unwrap_or_default().parse().map_err(wrong))?;
    let endpoint = Endpoint {
        url,
        extra_headers: own.path("http-webhook-extra-headers"),
        tls: tls(own),
        gzip: own.text("http-webhook-transfer-encoding").is_some(),
        connect_timeout: own.time("http-webhook-connect-timeout"),
        io_timeout: own.time("http-webhook-io-timeout"),
    };
    Some(Webhook { endpoint, max_interval, log_verbose: own.flag("http-webhook-log-verbose") })
}

/// Versions and ciphers are those of a queue about which nothing is said.
fn tls(own: &View<'_>) -> ClientTls {
    let file = |path| CertificateFile { path, password: None };
    ClientTls {
        certificate: own.path("http-webhook-certificate").map(file),
        ca_file: own.path("http-webhook-ca-file"),
        ..client_tls(&View::new(Scope::Domain, Vec::new()))
    }
}

fn without_url(own: &View<'_>, diagnostics: &mut Diagnostics) {
    const OTHERS: [&str; 8] = [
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
            diagnostics.warning(setting.at(0), message);
        }
    }
}

/// `max-size` of a webhook.
pub(super) fn batch_size(own: &View<'_>, diagnostics: &mut Diagnostics) -> u64 {
    let Some(setting) = own.last("max-size") else { return BATCH_USUAL };
    let size = own.size_bytes("max-size").unwrap_or(u64::MAX);
    if !(BATCH_MIN..=BATCH_MAX).contains(&size) {
        diagnostics.error(setting.at(0), "max-size of a webhook is between 50K and 10M");
    }
    size
}
