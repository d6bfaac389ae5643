//! Tests for the directives of implicit TLS and OAuth.

use std::path::Path;

use crate::source::MemoryFiles;
use crate::{Config, without_secrets};

const OAUTH: &str = "auth-username ann@x.example\nauth-oauth-token-url https://id.example/token\n\
    auth-oauth-client-id app\nauth-oauth-client-secret hush-1\nauth-oauth-refresh-token hush-2";

fn section(lines: &str) -> String {
    format!("log-file log\nsmtp-listener 127.0.0.1:25\n<domain x.example>\n{lines}\n</domain>\n")
}

fn config(lines: &str) -> Config {
    Config::from_text(&section(lines)).unwrap()
}

/// Whether the section is accepted, and the diagnostics as they are printed.
fn diagnostics(lines: &str) -> (bool, String) {
    let files = MemoryFiles::default().with("config", section(lines));
    let loaded = crate::load(Path::new("config"), &files);
    (loaded.config.is_some(), loaded.diagnostics.iter().map(ToString::to_string).collect())
}

#[test]
fn implicit_tls_follows_the_port_unless_it_is_set() {
    for (lines, on_465, on_587) in [
        ("", true, false),
        ("use-implicit-tls auto", true, false),
        ("use-implicit-tls yes", true, true),
        ("use-implicit-tls TRUE", true, true),
        ("use-implicit-tls no", false, false),
        ("use-implicit-tls false", false, false),
    ] {
        let mode = config(lines).queue("x.example", "{default}").implicit_tls;
        assert_eq!((mode.applies_to(465), mode.applies_to(587)), (on_465, on_587), "{lines}");
    }
}

#[test]
fn a_queue_without_starttls_may_still_use_implicit_tls() {
    for (lines, expected) in [
        ("", false),
        ("default-smtp-port 465", true),
        ("smtp-hosts a.example;b.example:465", true),
        ("smtp-hosts a.example:25\ndefault-smtp-port 465", false),
        ("smtp-hosts a.example:465\nuse-implicit-tls no", false),
    ] {
        let config = config(&format!("use-starttls no\n{lines}"));
        assert_eq!(config.queue("x.example", "{default}").may_use_tls(), expected, "{lines}");
    }
}

#[test]
fn oauth_secrets_are_never_shown() {
    let config = config(OAUTH);
    let settings = config.queue("x.example", "{default}");
    let oauth = settings.oauth.as_ref().unwrap();
    assert_eq!(oauth.client_secret.as_deref(), Some("hush-1"));
    assert_eq!(oauth.refresh_token.as_deref(), Some("hush-2"));
    for shown in [
        format!("{settings:?}"),
        format!("{:?}", config.show_settings("x.example", "{default}")),
        OAUTH.lines().map(without_secrets).collect(),
        diagnostics("auth-oauth-refresh-tokn hush-3").1,
        diagnostics("auth-oauth-client-secret=hush-4").1,
    ] {
        assert!(!shown.is_empty() && !shown.contains("hush"), "{shown}");
    }
}

#[test]
fn unusable_oauth_settings_are_named() {
    assert_eq!(diagnostics(&format!("{OAUTH}\nsmtp-tls-ca-file /ca")), (true, String::new()));
    let public = "auth-oauth-client-secret \"\"";
    for (change, is_accepted, expected) in [
        ("auth-oauth-token-url http://id.example/token", false, "must be an https URL"),
        ("auth-oauth-token-url id.example", false, "is not a URL"),
        ("auth-username \"\"", true, "OAuth needs auth-username"),
        ("auth-oauth-client-id \"\"", true, "OAuth needs auth-oauth-client-id"),
        (&format!("{public}\nauth-oauth-refresh-token \"\""), true, "client-secret or"),
        ("use-starttls no", true, "OAuth needs TLS"),
    ] {
        let (accepted, text) = diagnostics(&format!("{OAUTH}\n{change}"));
        assert!(accepted == is_accepted && text.contains(expected), "{change}: {text}");
    }
    let (accepted, text) = diagnostics("auth-oauth-scope mail");
    assert!(accepted && text.contains("no effect without auth-oauth-token-url"), "{text}");
}
