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
        (&with("http-webhook-max-interval 1s"), &[]),
        (
            &with("http-webhook-max-interval 0s"),
            &["3:27 error http-webhook-max-interval must be at least 1s"],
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

fn with_secrets(secrets: &[&str]) -> String {
    let lines = secrets.iter().map(|secret| format!("http-webhook-secret {secret}\n"));
    let lines: String = lines.collect();
    format!("<acct-file h.csv>\nhttp-webhook-url https://a.example/\n{lines}</acct-file>")
}

fn secret(bytes: usize) -> String {
    format!("whsec_{}", data_encoding::BASE64.encode(&vec![0xfb; bytes]))
}

#[test]
fn secrets_are_decoded_with_or_without_padding_and_never_printed() {
    let config = parse_valid(&with_secrets(&[&secret(64), secret(32).trim_end_matches('=')]));
    let secrets = &config.acct_files[0].webhook.as_ref().expect("a webhook").secrets;
    assert_eq!([&secrets[0].0[..], &secrets[1].0[..]], [&[0xfb; 64][..], &[0xfb; 32][..]]);
    assert_eq!(format!("{secrets:?}"), "[WebhookSecret, WebhookSecret]");
    let line = format!("http-webhook-secret {}", secret(32));
    assert_eq!(without_secrets(&line), "http-webhook-secret ********");
}

#[test]
fn invalid_secrets_are_reported() {
    let wrong = "3:21 error a webhook secret must be whsec_ followed by 24 to 64 bytes in base64";
    let valid = secret(24);
    check_diagnostics(&[
        (&with_secrets(&[&valid]), &[]),
        (&with_secrets(&[&secret(23)]), &[wrong]),
        (&with_secrets(&[&secret(65)]), &[wrong]),
        (&with_secrets(&[&valid.replace("whsec_", "")]), &[wrong]),
        (&with_secrets(&[&valid.replace('+', "-")]), &[wrong]),
        (
            &with_secrets(&[valid.as_str(); 3]),
            &["5:21 error a webhook can have at most two secrets"],
        ),
        (
            &format!("<acct-file h.csv>\nhttp-webhook-secret {valid}\n</acct-file>"),
            &["2:21 warning http-webhook-secret has no effect without http-webhook-url"],
        ),
    ]);
}
