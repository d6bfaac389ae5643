//! Builds the web monitor's settings from the `http-…` directives.

use std::time::Duration;

use convoy_base::id::Role;

use super::listener::{http_proxy, suites};
use super::{Diagnostic, Diagnostics, Scope, Setting, Settings, View, view};
use crate::model::auth_proxy::AuthProxy;
use crate::model::monitor::{RowOrder, WebAccess, WebMonitor};
use crate::settings::{ServerTls, TlsVersions, TrustedProxies};
use crate::syntax::value::Value;

/// Reads the web monitor's directives. Its TLS settings are filled in later, after the listeners
/// have been built.
pub(super) fn web_monitor(top: &View<'_>, diagnostics: &mut Diagnostics) -> WebMonitor {
    let line = |setting: &Setting| match setting.value(0)? {
        Value::Network(network) => Some((*network, role(setting.text(1)?))),
        _ => None,
    };
    let keys = top.all("http-api-key").iter().filter_map(|setting| {
        let key = setting.text(0)?;
        let wrong = "an API key must consist of 32 to 128 letters, digits and underscores";
        let error = || Diagnostic::error(setting.at(0), wrong);
        diagnostics.keep(is_key(key).then(|| key.to_owned()).ok_or_else(error))
    });
    // The legacy access directives have no order among themselves. The first matching network
    // applies, so denials are placed before grants to make them always win.
    let old = |name: &str, role: Option<Role>| {
        top.all(name).iter().filter_map(move |setting| match setting.value(0)? {
            Value::Network(network) => Some((*network, role)),
            _ => None,
        })
    };
    let access = WebAccess {
        networks: top
            .all("http-access")
            .iter()
            .filter_map(line)
            .chain(old("no-http-mgmt-source", None))
            .chain(old("http-mgmt-source", Some(Role::Monitor)))
            .collect(),
        keys: keys.collect(),
        proxy: http_proxy(top, ["http-proxy-protocol", "http-proxy-header"], diagnostics),
        auth_proxy: auth_proxy(top, diagnostics),
        idle_time: idle_time(top, diagnostics),
    };
    WebMonitor {
        port: u16::try_from(top.number("http-mgmt-port")).unwrap_or(0),
        access,
        csrf_protection: top.flag("http-csrf-protection"),
        max_items: top.number("http-default-max-items"),
        order: match top.text("http-default-sort-order").as_deref() {
            Some("name") => RowOrder::Name,
            Some("size") => RowOrder::Size,
            Some(_) | None => RowOrder::Recipients,
        },
        log_requests: top.flag("http-log-requests"),
        log_data: top.flag("http-log-data"),
        log_tls: top.flag("http-log-tls"),
        redirect_to_https: top.flag("http-redirect-to-https"),
        strict_transport_s: top.number("http-strict-transport-security-max-age"),
        tls: None,
    }
}

fn auth_proxy(top: &View<'_>, diagnostics: &mut Diagnostics) -> AuthProxy {
    let mut proxy = AuthProxy {
        trusted: TrustedProxies(Vec::new()),
        user_header: header_name(top, "http-auth-user-header", diagnostics),
        groups_header: header_name(top, "http-auth-groups-header", diagnostics),
        groups_separator: top.text("http-auth-groups-separator").unwrap_or_default(),
        groups: Vec::new(),
    };
    for setting in top.all("http-auth-proxy") {
        match setting.value(0) {
            Some(Value::Network(network)) if network.prefix_len() > 0 => {
                proxy.trusted.0.push(*network);
            }
            _ => {
                let wrong = "every client could claim to be any user: list only the proxies";
                diagnostics.push(Diagnostic::error(setting.at(0), wrong));
            }
        }
    }
    for setting in top.all("http-auth-group") {
        let group = setting
            .text(0)
            .filter(|group| !group.is_empty() && !group.contains(&proxy.groups_separator));
        match group.zip(setting.text(1).and_then(role)) {
            Some((group, role)) => proxy.groups.push((group.to_owned(), role)),
            None => {
                let wrong = "the name of a group must not be empty or contain the separator";
                diagnostics.push(Diagnostic::error(setting.at(0), wrong));
            }
        }
    }
    proxy
}

fn header_name(top: &View<'_>, directive: &str, diagnostics: &mut Diagnostics) -> String {
    let name = top.text(directive).unwrap_or_default();
    let is_valid = (1..=64).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    if let Some(setting) = top.last(directive).filter(|_| !is_valid) {
        let wrong = "the name of a header must consist of 1 to 64 letters, digits and hyphens";
        diagnostics.push(Diagnostic::error(setting.at(0), wrong));
    }
    name
}

fn idle_time(top: &View<'_>, diagnostics: &mut Diagnostics) -> Option<Duration> {
    let setting = top.last("http-session-idle-time")?;
    let time = top.time("http-session-idle-time");
    let is_valid = (1..=7 * 86_400).contains(&time.as_secs());
    let error = || Diagnostic::error(setting.at(0), "the idle time must be between 1s and 7d");
    diagnostics.keep(is_valid.then_some(time).ok_or_else(error))
}

/// The role that an `http-access` level grants.
fn role(level: &str) -> Option<Role> {
    match level {
        "monitor" | "monitor,deny-logs" => Some(Role::Monitor),
        "operator" => Some(Role::Operator),
        "admin" => Some(Role::Admin),
        _ => None,
    }
}

/// The web monitor's TLS settings: the SMTP listeners' certificates, with the monitor's own TLS
/// versions, ciphers and client CA file.
pub(super) fn tls(usual: ServerTls, global: &Settings) -> ServerTls {
    let top = view(Scope::Global, global);
    ServerTls {
        versions: TlsVersions {
            v1_2: top.flag("http-tls-allow-tlsv1.2"),
            v1_3: top.flag("http-tls-allow-tlsv1.3"),
        },
        ciphers: top.text("http-tls-ciphers").unwrap_or_default(),
        ciphersuites: suites(&top, "http-tls-tlsv1.3-ciphersuites"),
        ca_file: top.path("http-tls-ca-file"),
        crl_file: None,
        require_client_certificate: false,
        ..usual
    }
}

fn is_key(text: &str) -> bool {
    let letter = |b: u8| b.is_ascii_alphanumeric() || b == b'_';
    (32..=128).contains(&text.len()) && text.bytes().all(letter)
}
