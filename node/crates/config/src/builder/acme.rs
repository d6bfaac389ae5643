//! Builds and checks the settings of ACME.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use super::{Checked, Diagnostic, Diagnostics, Scope, Setting, Settings, view};
use crate::combine;
use crate::model::acme::Acme;
use crate::model::address_list::is_complete;
use crate::settings::{Config, ServerTls};
use crate::syntax::network::parse_host;
use crate::syntax::url::WebUrl;
use crate::syntax::value::Value;

const HOST_NAME: &str = "acme-host-name";
const TERMS: &str = "acme-agree-to-terms";
const CONTACT: &str = "acme-contact";
const DIRECTORY: &str = "acme-directory";
const LISTENER: &str = "acme-listener";
/// The most names that Let's Encrypt puts into one certificate.
const MAX_NAMES: usize = 100;
const MAX_CONTACTS: usize = 10;
const MAX_URL_BYTES: usize = 2000;
/// The port to which a CA connects (RFC 8555 8.3).
const HTTP_PORT: u16 = 80;

pub(super) fn acme(global: &Settings, diagnostics: &mut Diagnostics) -> Acme {
    let top = view(Scope::Global, global);
    let lines = global.all(HOST_NAME);
    for (setting, word) in words(lines).take(MAX_NAMES) {
        if let Err(message) = parse_name(word) {
            diagnostics.error(&setting.item(word), message);
        }
    }
    if let Some((setting, _)) = words(lines).nth(MAX_NAMES) {
        diagnostics.error(&setting.keyword, format!("there are more than {MAX_NAMES} names"));
    }
    if let Some(setting) = top.last(DIRECTORY) {
        diagnostics.keep(check_directory(setting));
    }
    let listeners: BTreeSet<_> = global.all(LISTENER).iter().filter_map(listener).collect();
    Acme {
        names: names(global),
        directory: top.text(DIRECTORY).unwrap_or_default(),
        profile: top.text("acme-profile"),
        contacts: contacts(global.all(CONTACT), diagnostics),
        ca_file: top.path("acme-ca-file"),
        listeners: listeners.into_iter().collect(),
    }
}

/// The valid names in `acme-host-name`.
pub(super) fn names(global: &Settings) -> Vec<String> {
    let words = words(global.all(HOST_NAME)).take(MAX_NAMES);
    let names: BTreeSet<_> = words.filter_map(|(_, word)| parse_name(word).ok()).collect();
    names.into_iter().collect()
}

fn words(lines: &[Setting]) -> impl Iterator<Item = (&Setting, &str)> {
    lines.iter().flat_map(|setting| {
        let is_separator = |c: char| c.is_whitespace() || c == ',' || c == '"';
        let words = setting.text(0).unwrap_or_default().split(is_separator);
        words.filter(|word| !word.is_empty()).map(move |word| (setting, word))
    })
}

fn parse_name(word: &str) -> Result<String, String> {
    if word.contains('*') {
        return Err(format!(
            "`{word}` is a wildcard, which HTTP-01 cannot validate: list each name"
        ));
    }
    if word.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        return Err(format!("`{word}` is an IP address: give a host name"));
    }
    let is_label = |label: &str| {
        !label.contains(['_', '{']) && !label.starts_with('-') && !label.ends_with('-')
    };
    let name = parse_host(word).ok().filter(|name| name.split('.').all(is_label));
    match name {
        Some(name) if name.contains('.') => Ok(name),
        Some(_) => Err(format!("`{word}` is not a fully qualified host name")),
        None => Err(format!("`{word}` is not a host name")),
    }
}

fn check_directory(setting: &Setting) -> Result<(), Diagnostic> {
    let wrong = |message: String| Diagnostic::error(setting.at(0), message);
    let text = setting.text(0).unwrap_or_default();
    if text.len() > MAX_URL_BYTES {
        return Err(wrong(format!("the URL is longer than {MAX_URL_BYTES} bytes")));
    }
    let is_valid = text.parse::<WebUrl>().is_ok_and(|url| url.encrypted)
        && text.is_ascii()
        && !text.contains(['<', '>', '"', '`', '\\', '{', '}', '|', '^']);
    let expected = "an HTTPS URL such as https://ca.example.com/directory is expected";
    if is_valid { Ok(()) } else { Err(wrong(expected.to_owned())) }
}

fn contacts(lines: &[Setting], diagnostics: &mut Diagnostics) -> Vec<String> {
    let mut contacts = BTreeSet::new();
    for setting in lines.iter().take(MAX_CONTACTS) {
        let Some(text) = setting.text(0) else { continue };
        let address = text.strip_prefix("mailto:").unwrap_or(text);
        if is_complete(address) {
            contacts.insert(address.to_owned());
        } else {
            diagnostics.error(setting.at(0), "an address in the form USER@DOMAIN is expected");
        }
    }
    if let Some(setting) = lines.get(MAX_CONTACTS) {
        diagnostics.error(&setting.keyword, format!("there are more than {MAX_CONTACTS} contacts"));
    }
    contacts.into_iter().collect()
}

/// The address of a listener. The parser supplies the SMTP port if none is written.
fn listener(setting: &Setting) -> Option<SocketAddr> {
    let Some(Value::Listen(address)) = setting.value(0) else { return None };
    let text = setting.at(0).as_str().trim_matches('"');
    let has_port = text.ends_with(&format!(":{}", address.port()));
    Some(if has_port { *address } else { SocketAddr::new(address.ip(), HTTP_PORT) })
}

/// Reports settings that are missing or have no effect. Call this only on a complete configuration.
pub(crate) fn check(root: &Checked, config: &Config, diagnostics: &mut Diagnostics) {
    let own = || root.settings.iter().filter(|setting| setting.row.name.starts_with("acme-"));
    let global = Settings::new(own().cloned());
    let Some(first) = global.all(HOST_NAME).iter().find(|line| line.text(0).is_some()) else {
        // In a cluster, the names are in the shared configuration, not in the node's own file.
        let is_part = config.server.cluster_listener.is_some() && combine::is_local(root);
        for setting in own().filter(|setting| !is_part && setting.row.name != HOST_NAME) {
            let message = format!("{} has no effect without {HOST_NAME}", setting.row.name);
            diagnostics.warning_with_help(
                &setting.keyword,
                message,
                "add acme-host-name NAME, or remove this line",
            );
        }
        return;
    };
    let at = &first.keyword;
    if !view(Scope::Global, &global).flag(TERMS) {
        let message = format!("{HOST_NAME} needs your agreement to the CA's terms of service");
        let help = format!("read the terms, then add {TERMS} yes");
        diagnostics.push(Diagnostic::error(at, message).with_help(help));
    }
    if config.acme.listeners.is_empty() {
        let message =
            format!("this node has no {LISTENER}, so it cannot answer the CA's challenges");
        let help = format!("add {LISTENER} 0/0:{HTTP_PORT} to the node's own configuration");
        diagnostics.push(Diagnostic::warning(at, message).with_help(help));
    }
    let host = &config.server.host_name;
    let has_file = |tls: &ServerTls| tls.certificate_files().next().is_some();
    let is_covered = config.acme.names.iter().any(|name| name.eq_ignore_ascii_case(host));
    if config.acme.is_on() && !is_covered && !config.listener_tls().any(has_file) {
        let message = format!("no certificate covers this node's host name, {host}");
        let help = format!("add {HOST_NAME} {host}");
        diagnostics.push(Diagnostic::warning(at, message).with_help(help));
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::*;
    use crate::source::MemoryFiles;

    const ON: &str = "host-name mx.example.com\nlog-file log\nsmtp-listener 127.0.0.1:25\n\
                      <source 0/0>\nallow-starttls yes\n</source>\n\
                      acme-agree-to-terms yes\nacme-listener 0/0\nacme-host-name mx.example.com\n";

    fn diagnostics(text: &str) -> Vec<(bool, String)> {
        let files = MemoryFiles::default().with("config", text);
        let found = crate::load(Path::new("config"), &files).diagnostics;
        found.into_iter().map(|found| (found.is_error(), found.message)).collect()
    }

    #[test]
    fn acme_names_are_normalised_and_give_listeners_tls_without_a_file() {
        let text = format!(
            "{ON}acme-host-name MX.example.com., \"bücher.example\"\ta.example # more\n\
             acme-contact mailto:a@example.com\nacme-listener [::1]:25\n\
             smtp-listener 127.0.0.1:465 tls=yes\n\
             <smtp-listener 127.0.0.1:26>\ntls-certificate \"\"\n</smtp-listener>\n\
             <transmissions-api-listener 127.0.0.1:443>\n</transmissions-api-listener>\n"
        );
        let config = Config::from_text(&text).unwrap();
        let acme = &config.acme;
        assert_eq!(acme.names, ["a.example", "mx.example.com", "xn--bcher-kva.example"]);
        assert_eq!(acme.contacts, ["a@example.com"]);
        assert_eq!(acme.directory, "https://acme-v02.api.letsencrypt.org/directory");
        assert_eq!(acme.listeners.iter().map(SocketAddr::port).collect::<Vec<_>>(), [80, 25]);
        let has_tls: Vec<_> = config.listeners.iter().map(|it| it.tls.is_some()).collect();
        assert_eq!(has_tls, [true, true, false]);
        assert_eq!(config.api.listeners.len(), 1);
        assert!(config.listener_tls().all(|tls| tls.certificate_files().next().is_none()));
    }

    #[test]
    fn acme_mistakes_are_reported() {
        assert_eq!(diagnostics(ON), []);
        let with = |line: &str| format!("{ON}{line}\n");
        let many: String = (0..MAX_NAMES).map(|n| format!(" n{n}.example")).collect();
        for (text, is_error, expected) in [
            (ON.replace("terms yes", "terms no"), true, "terms of service"),
            (with("acme-host-name *.example.com"), true, "is a wildcard"),
            (with("acme-host-name 192.0.2.1"), true, "is an IP address"),
            (with("acme-host-name [2001:db8::1]"), true, "is an IP address"),
            (with("acme-host-name mx"), true, "not a fully qualified"),
            (with("acme-host-name a_b.example"), true, "not a host name"),
            (with("acme-host-name https://a.example"), true, "not a host name"),
            (with(&format!("acme-host-name{many}")), true, "more than 100 names"),
            (with("acme-directory http://ca.example/dir"), true, "an HTTPS URL"),
            (with("acme-directory \"\""), true, "an HTTPS URL"),
            (with("acme-contact postmaster"), true, "USER@DOMAIN"),
            (ON.replace("acme-listener 0/0\n", ""), false, "has no acme-listener"),
            (ON.replace("acme-host-name mx.", "acme-host-name a."), false, "host name, mx."),
            (ON.replace("acme-host-name", "#"), false, "has no effect without"),
            (ON.replace("starttls yes", "starttls no"), false, "no listener offers"),
        ] {
            let found = diagnostics(&text);
            let is_expected = |(error, message): &(bool, String)| {
                *error == is_error && message.contains(expected)
            };
            assert!(!found.is_empty() && found.iter().all(is_expected), "{text}{found:?}");
        }
    }
}
