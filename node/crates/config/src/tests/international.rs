//! Both spellings of an international domain work in every setting, whichever the message uses.

use super::*;
use crate::model::pattern_list::PatternListInput;
use crate::syntax::url::WebUrl;

const A_LABELS: &str = "xn--bcher-kva.example";
const SPELLINGS: [&str; 4] =
    ["bücher.example", "BÜCHER.Example", A_LABELS, "XN--BCHER-KVA.example"];

/// Calls `check` for each spelling in the configuration, in place of `{D}`, and in the message.
fn for_all_spellings(text: &str, check: impl Fn(&Config, &str) -> bool) {
    for configured in SPELLINGS {
        let config = parse_valid(&text.replace("{D}", configured));
        for used in SPELLINGS {
            assert!(check(&config, used), "{text}: {configured} and {used}");
        }
    }
}

#[test]
fn lists_and_relay_rules_match() {
    for rule in [
        "relay-domain {D}",
        "relay-domain [*.]{D}",
        "relay-address a@{D}",
        "relay-address /@{D}$/",
        "host-name {D}\nalias a b@c.example",
    ] {
        for_all_spellings(rule, |config, domain| config.relay_allowed("a", domain));
    }
    for entry in ["domain {D}", "address a@{D}", "address *@{D}", "address /^a@{D}/"] {
        let text = format!(
            "<address-list l>\n{entry}\n</address-list>\n<source 0/0>\nsuppression-lists l\n</source>"
        );
        for_all_spellings(&text, |config, domain| {
            let source = config.source([10, 0, 0, 1].into(), None, None);
            config.suppressed_by(&source, "a", domain).is_some()
        });
    }
    for_all_spellings("relay-address /@(?!{D})/", |config, domain| {
        !config.relay_allowed("a", domain)
    });
}

#[test]
fn sections_aliases_keys_and_rewriting_match() {
    let text = "domain-macro m {D}\n<domain *.$m>\nqueue-to {D}\n</domain>\nalias a@{D} b@{D}\n\
        domain-key s,{D},k\n<rewrite-list r>\nmail-from *@{D} c@{D}\nfrom-domain {D} x.{D}\n\
        </rewrite-list>\n<source 0/0>\nbcc d@{D}\n</source>\n";
    for_all_spellings(text, |config, domain| {
        let is =
            |found: &str, start: &str| found.eq_ignore_ascii_case(&format!("{start}{A_LABELS}"));
        let rewriting = &config.rewrite_lists["r"];
        let source = config.source([10, 0, 0, 1].into(), None, None);
        is(&config.queue_domain(&format!("x.{domain}"), "v"), "")
            && is(&config.forwarded("a", domain)[0], "b@")
            && is(&config.domain_keys.fitting("v", &domain.to_lowercase())[0].domain, "")
            && is(&rewriting.sender(&format!("a@{domain}")).unwrap(), "c@")
            && is(rewriting.author_domain(domain).unwrap(), "x.")
            && is(source.bcc.as_ref().unwrap(), "d@")
    });
}

#[test]
fn pattern_lists_match() {
    for (line, expected) in [
        ("mail-from /@{D}$/", Some("v")),
        ("rcpt-to /^a@{D}$/", Some("v")),
        ("header From /<a@{D}>/", Some("v")),
        ("mail-from /@(?!{D})/", None),
    ] {
        let text = format!(
            "<virtual-mta v>\n</virtual-mta>\n<pattern-list l>\n{line} virtual-mta=v\n</pattern-list>"
        );
        for_all_spellings(&text, |config, domain| {
            let sender = format!("a@{domain}");
            let header = |_: &str| Some(format!(" Ann <{sender}>"));
            let recipients = std::slice::from_ref(&sender);
            let message = PatternListInput { sender: &sender, recipients, header: &header };
            config.pattern_lists.choose("l", &message) == expected
        });
    }
}

#[test]
fn hosts_are_converted_to_a_labels() {
    let url: WebUrl = "https://Bücher.example:8443/a".parse().unwrap();
    assert_eq!((url.host.as_str(), url.port), (A_LABELS, 8443));
    let config = parse_valid("cluster-address bücher.example:2526");
    assert_eq!(config.server.cluster_address.unwrap(), format!("{A_LABELS}:2526"));
    let rollup = "<domain a.example>\nqueue-to bücher.rollup\n</domain>\n<domain xn--bcher-kva.rollup>\n</domain>";
    check_diagnostics(&[(rollup, &[])]);
}
