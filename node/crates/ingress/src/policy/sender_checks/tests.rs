//! Tests of the sender checks against fake DNS data, including failures and timeouts.

use std::collections::HashMap;

use convoy_config::settings::Config;
use convoy_dns::Mx;
use convoy_message::address::ReversePath;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::*;

/// A fake DNS zone. Queries for names that start with `slow` never complete.
#[derive(Default)]
struct Zone {
    texts: HashMap<&'static str, &'static str>,
    names: HashMap<&'static str, &'static str>,
    addresses: HashMap<&'static str, &'static str>,
}

fn found<T>(name: &str, value: Option<T>) -> BoxFuture<'static, Result<Vec<T>, DnsError>>
where
    T: Send + 'static,
{
    match name {
        name if name.starts_with("slow") => std::future::pending().boxed(),
        name if name.starts_with("down") => {
            std::future::ready(Err(DnsError::Temporary("server failure".to_owned()))).boxed()
        }
        _ => {
            let found = value.map(|value| vec![value]).ok_or(DnsError::NoSuchDomain);
            std::future::ready(found).boxed()
        }
    }
}

impl Resolve for Zone {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        found(&domain, None)
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        let value = self.addresses.get(host.as_str());
        found(&host, value.map(|text| text.parse().unwrap()))
    }

    fn names(&self, address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        let name = self.names.get(address.to_string().as_str()).map(|name| (*name).to_owned());
        let is_down = name.as_deref() == Some("down");
        found(if is_down { "down" } else { "" }, name)
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        found(&name, self.texts.get(name.as_str()).map(|text| (*text).to_owned()))
    }

    fn clear_cache(&self) {}
}

fn checks() -> SenderChecks {
    let zone = Zone {
        texts: HashMap::from([
            ("good.example", "v=spf1 ip4:192.0.2.0/24 -all"),
            ("bad.example", "v=spf1 nonsense"),
        ]),
        names: HashMap::from([
            ("192.0.2.1", "host.good.example"),
            ("192.0.2.2", "host.good.example"),
            ("192.0.2.4", "down"),
            ("192.0.2.5", "down.example"),
            ("192.0.2.66", "slow.example"),
        ]),
        addresses: HashMap::from([("host.good.example", "192.0.2.1")]),
    };
    SenderChecks { timeout: Duration::from_millis(50), ..SenderChecks::new(Arc::new(zone)) }
}

fn claim(source: &str, sender: &str) -> SenderClaim {
    let config =
        Config::from_text(&format!("host-name mx.example\n<source 0/0>\n{source}</source>\n"));
    SenderClaim {
        settings: config.unwrap().source([192, 0, 2, 1].into(), None, None),
        greeting: "good.example".to_owned(),
        sender: ReversePath::parse(sender).unwrap(),
    }
}

async fn check_dkim(message: &mut BytesMut) -> CheckResults {
    let turn = (&Workers::default(), &Party::Operator);
    checks().check_dkim(DnsCheck::default(), turn, message).await
}

/// Runs the sender checks and returns the first result and the code of the rejection reply.
async fn run_checks(source: &str, sender: &str, client: &str) -> (String, Option<u16>) {
    let claim = claim(source, sender);
    let client = client.parse().unwrap();
    let (findings, refusal) = checks().check_sender(&claim, client, &Party::address(client)).await;
    let first = findings.results.first();
    let first = first.map(|one| format!("{}={}", one.method, one.judgement.verdict.name()));
    (first.unwrap_or_default(), refusal.map(|reply| reply.code()))
}

#[tokio::test]
async fn spf_results_reject_mail_as_the_source_configures() {
    let spf = "check-spf-inbound yes\n";
    let lenient = "check-spf-inbound yes\nreject-spf-check-fail no\n\
        reject-spf-check-temperror no\nreject-spf-check-permerror no\n";
    let mfrom = "check-mfrom-inbound yes\n";
    for (sender, client, result, code) in [
        ("<a@good.example>", "192.0.2.1", "spf=pass", None),
        ("<a@good.example>", "::ffff:192.0.2.1", "spf=pass", None),
        ("<a@good.example>", "198.51.100.1", "spf=fail", Some(550)),
        ("<>", "198.51.100.1", "spf=fail", Some(550)),
        ("<a@bad.example>", "192.0.2.1", "spf=permerror", Some(550)),
        ("<a@down.example>", "192.0.2.1", "spf=temperror", Some(451)),
        ("<a@slow.example>", "192.0.2.1", "spf=temperror", Some(451)),
        ("<a@none.example>", "192.0.2.1", "spf=none", None),
    ] {
        assert_eq!(run_checks(spf, sender, client).await, (result.to_owned(), code), "{sender}");
        for source in [lenient, mfrom] {
            assert_eq!(
                run_checks(source, sender, client).await,
                (result.to_owned(), None),
                "{sender}"
            );
        }
    }
    assert_eq!(run_checks("", "<a@good.example>", "198.51.100.1").await, (String::new(), None));
}

#[tokio::test]
async fn iprev_requires_forward_confirmed_reverse_dns() {
    let strict = "check-iprev-inbound yes\nreject-iprev-check-fail yes\n\
        reject-iprev-check-temperror yes\nreject-iprev-check-permerror yes\n";
    for (client, result, code) in [
        ("192.0.2.1", "iprev=pass", None),
        ("192.0.2.2", "iprev=fail", Some(550)),
        ("192.0.2.3", "iprev=permerror", Some(550)),
        ("192.0.2.4", "iprev=temperror", Some(451)),
        ("192.0.2.5", "iprev=temperror", Some(451)),
    ] {
        assert_eq!(run_checks(strict, "<>", client).await, (result.to_owned(), code), "{client}");
        let found = run_checks("check-iprev-inbound yes\n", "<>", client).await;
        assert_eq!(found, (result.to_owned(), None), "{client}");
    }
}

#[tokio::test]
async fn traced_dns_queries_appear_in_the_header_and_the_log() {
    let source = "check-spf-inbound yes\ntrace-spf-check yes\ncheck-iprev-inbound yes\n";
    let client = [192, 0, 2, 1].into();
    let (party, traced) = (&Party::address(client), claim(source, "<a@good.example>"));
    let (findings, _) = checks().check_sender(&traced, client, party).await;
    assert_eq!(
        findings.fields("mx.example"),
        "Authentication-Results: mx.example;\r\n\tspf=pass smtp.mailfrom=a@good.example;\r\n\
         \tiprev=pass policy.iprev=192.0.2.1\r\n\
         X-DNS-Trace: spf\r\n\tTXT good.example: v=spf1 ip4:192.0.2.0/24 -all\r\n"
    );
    assert_eq!(
        findings.log_lines(),
        ["spf: TXT good.example: v=spf1 ip4:192.0.2.0/24 -all", "spf: pass"]
    );
    let hidden = claim("check-iprev-inbound yes\nhide-message-source yes\n", "<>");
    let (findings, _) = checks().check_sender(&hidden, client, party).await;
    let fields = findings.fields("mx.example");
    assert_eq!(fields, "Authentication-Results: mx.example;\r\n\tiprev=pass\r\n");
}

#[tokio::test]
async fn dkim_verification_leaves_the_message_unchanged() {
    let signature = "DKIM-Signature: v=1; a=rsa-sha256; d=DOMAIN; s=x; h=from; bh=AAAA; b=AAAA\r\n";
    for (domain, expected) in
        [("", "dkim=none"), ("good.example", "dkim=permerror reason=\"there is no key\"")]
    {
        let field = if domain.is_empty() { "" } else { &signature.replace("DOMAIN", domain) };
        for size in [10, 2 * MAX_INLINE_HASH_BYTES] {
            let mut message = BytesMut::zeroed(HEADROOM_BYTES);
            message.extend_from_slice(format!("{field}From: a@b.example\r\n\r\n").as_bytes());
            message.extend(std::iter::repeat_n(b'x', size));
            let before = message.clone();
            let findings = check_dkim(&mut message).await;
            let fields = findings.fields("mx.example");
            assert!(fields.contains(expected), "{fields}");
            assert_eq!(message, before);
        }
    }
}

#[tokio::test]
async fn a_dkim_key_lookup_timeout_is_a_temporary_error() {
    let mut text = String::new();
    for selector in ["slow", "down", "x"] {
        text.push_str(&format!(
            "DKIM-Signature: v=1; a=rsa-sha256; d=b.example; s={selector}; h=from; bh=AAAA; b=AAAA\r\n"
        ));
    }
    // The key lookup for the first signature hangs and uses up the timeout that all three
    // signatures share.
    let mut message = BytesMut::zeroed(HEADROOM_BYTES);
    message.extend_from_slice(format!("{text}From: a@b.example\r\n\r\n").as_bytes());
    let findings = check_dkim(&mut message).await;
    let verdicts: Vec<_> = findings.results.iter().map(|one| one.judgement.verdict).collect();
    assert_eq!(verdicts, [Verdict::TempError; 3]);
}

#[tokio::test]
async fn hanging_checks_of_one_party_do_not_delay_those_of_another() {
    let checks = SenderChecks { timeout: Duration::from_secs(3600), ..checks() };
    let [a, b] = ["a", "b"].map(|name| Party::of(Some(name)));
    let hang = |_| checks.bounded(&a, std::future::pending::<()>());
    let mut hanging: Vec<_> = (0..2 * MAX_CHECKS).map(hang).map(Box::pin).collect();
    for check in &mut hanging {
        assert!(check.now_or_never().is_none());
    }
    assert_eq!(checks.permits.held_by(&a), MAX_CHECKS / 2);
    assert!(checks.bounded(&b, async {}).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn a_name_that_does_not_resolve_in_time_delays_one_message() {
    let (checks, started) = (checks(), tokio::time::Instant::now());
    let name =
        async |client: &str| checks.client_name(client.parse().unwrap(), &Party::Operator).await;
    for _ in 0..3 {
        assert!(matches!(name("192.0.2.66").await, ClientName::Undecided { pointer: None, .. }));
    }
    assert_eq!(name("192.0.2.1").await.confirmed(), Some("host.good.example"));
    assert_eq!(name("192.0.2.2").await, ClientName::Unconfirmed("host.good.example".to_owned()));
    assert_eq!(name("192.0.2.5").await.pointer(), Some("down.example"));
    assert_eq!(name("::1").await.confirmed(), Some("localhost"));
    assert!((NAME_TIMEOUT..2 * NAME_TIMEOUT).contains(&started.elapsed()));
}
