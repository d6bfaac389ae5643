//! Tests of the `http-webhook-…` directives.

use std::time::Duration;

use super::*;

#[test]
fn a_webhook_has_the_defaults_of_the_powermta_guide() {
    let text = "<acct-file hook.json>\n http-webhook-url https://a.example/x\n</acct-file>\n";
    let config = parse_valid(text);
    let file = &config.acct_files[0];
    let webhook = file.webhook.as_ref().expect("a webhook");
    assert_eq!(file.max_size_bytes, 5 << 20);
    let endpoint = &webhook.endpoint;
    assert_eq!(endpoint.url.to_string(), "https://a.example/x");
    assert_eq!(webhook.max_interval, Duration::from_secs(300));
    assert_eq!(endpoint.io_timeout, Duration::from_secs(5));
    assert_eq!(endpoint.connect_timeout, Duration::from_secs(5));
    assert!(!endpoint.gzip && !webhook.log_verbose);
    assert!(endpoint.tls.versions.v1_3 && !endpoint.tls.ciphers.is_empty());
}

#[test]
fn invalid_webhook_settings_are_reported_at_their_position() {
    let with = |lines: &str| {
        format!("<acct-file h.csv>\nhttp-webhook-url https://a.example/\n{lines}\n</acct-file>")
    };
    let size = "3:10 error max-size of a webhook must be between 50K and 10M";
    check_diagnostics(&[
        (&with("max-size 50K"), &[]),
        (&with("max-size 49K"), &[size]),
        (&with("max-size 11M"), &[size]),
        (
            &with("http-webhook-max-interval 59s"),
            &["3:27 error http-webhook-max-interval must be at least 1m"],
        ),
        (&with("move-to /done"), &["3:9 error the files of a webhook cannot be moved"]),
        (
            "<acct-file \"|/bin/cat\">\nhttp-webhook-url http://a.example\n</acct-file>",
            &["2:18 error a webhook needs a file to buffer its records, not a pipe to a program"],
        ),
        (
            "<acct-file h.csv>\nhttp-webhook-url a.example\n</acct-file>",
            &["2:18 error `a.example` is not a URL such as https://events.example.com/mail"],
        ),
        (
            "<acct-file h.csv>\nhttp-webhook-log-verbose yes\n</acct-file>",
            &["2:26 warning http-webhook-log-verbose has no effect without http-webhook-url"],
        ),
    ]);
}
