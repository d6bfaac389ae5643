//! Tests of `domain-key` and the DKIM signing directives.

use std::time::Duration;

use convoy_mailauth::dkim::Canon;

use super::*;
use crate::settings::{Identity, Sign};

/// The keys that match a domain, as `selector@signing-domain`, in order of precedence.
fn matching_keys(config: &Config, vmta: &str, domain: &str) -> Vec<String> {
    let fits = config.domain_keys.fitting(vmta, domain);
    fits.iter().map(|fit| format!("{}@{}", fit.key.selector, fit.domain)).collect()
}

#[test]
fn keys_match_in_file_order_including_those_of_parent_domains() {
    let config = parse_valid(
        "domain-macro brands a.example, b.example\n\
         domain-key g1,shop.example,/k/g1\n\
         domain-key any , * ,  /k/any\n\
         domain-key g2,news.shop.example,/k/g2\n\
         domain-key m1,$brands,/k/m1\n\
         <virtual-mta v1>\n domain-key v1,shop.example,/k/v1\n</virtual-mta>\n\
         <virtual-mta v2>\n smtp-source-host 10.0.0.1 x.example\n</virtual-mta>\n\
         <virtual-mta-pool p>\n virtual-mta v1\n virtual-mta v2\n \
         domain-key p1,*.shop.example,/k/p1\n</virtual-mta-pool>\n\
         <domain-key-list c7>\n domain-key c1,shop.example,/k/c1\n</domain-key-list>\n",
    );
    for (vmta, domain, expected) in [
        ("none", "shop.example", &["g1@shop.example", "any@shop.example"][..]),
        ("v1", "shop.example", &["v1@shop.example", "g1@shop.example", "any@shop.example"]),
        ("v2", "a.example", &["any@a.example", "m1@a.example"]),
        (
            "v1",
            "news.shop.example",
            &[
                "v1@shop.example",
                "p1@news.shop.example",
                "g1@shop.example",
                "any@news.shop.example",
                "g2@news.shop.example",
            ],
        ),
    ] {
        assert_eq!(matching_keys(&config, vmta, domain), expected, "{vmta} {domain}");
    }
    let listed = config.domain_keys.fitting_in("c7", "shop.example");
    assert_eq!(listed.iter().map(|fit| fit.key.selector.as_str()).collect::<Vec<_>>(), ["c1"]);
    assert!(config.domain_keys.fitting_in("c8", "shop.example").is_empty());
}

#[test]
fn keys_name_the_domains_of_their_macros_and_patterns() {
    let config = parse_valid(
        "domain-macro brands a.example, b.example\n\
         domain-key any,*,/k/any\n\
         domain-key m1,$brands,/k/m1\n\
         <virtual-mta v1>\n domain-key v1,*.shop.example,/k/v1\n</virtual-mta>\n\
         <domain-key-list c7>\n domain-key c1,List.example,/k/c1\n</domain-key-list>\n",
    );
    for domain in ["b.example", "x.a.example", "shop.example", "x.shop.example", "list.example"] {
        assert!(config.domain_keys.name_domain(domain), "{domain}");
    }
    for domain in ["free.example", "xa.example", "example"] {
        assert!(!config.domain_keys.name_domain(domain), "{domain}");
    }
}

#[test]
fn both_signatures_have_their_own_settings() {
    let config = parse_valid(
        "domain-key s,*,/k\n<domain *>\n dkim-sign yes\n dkim-headers X-A, X-B\n \
         dkim-expire-after 7d\n second-dkim-sign if-x-dkim-options-present\n \
         second-dkim-identity News@Esp.example\n second-dkim-identity-fallback @esp.example\n \
         second-dkim-body-canon simple\n</domain>\n",
    );
    let [first, second] = config.queue("x.example", "v1").signatures.clone();
    assert_eq!((first.sign, second.sign), (Sign::Always, Sign::WhenAsked));
    assert_eq!((first.body_canon, second.body_canon), (Canon::Relaxed, Canon::Simple));
    assert_eq!(first.headers, ["X-A", "X-B"]);
    assert_eq!(first.expire_after, Some(Duration::from_secs(7 * 86_400)));
    assert_eq!(second.expire_after, None);
    assert_eq!(first.identity, Identity::Author);
    let esp =
        |local: &str| Identity::Fixed { local: local.to_owned(), domain: "esp.example".to_owned() };
    assert_eq!((second.identity, second.identity_fallback), (esp("News"), Some(esp(""))));
}

#[test]
fn unusable_signing_settings_are_reported() {
    check_diagnostics(&[
        (
            "<domain *>\n dkim-query-method dns/txt:x\n second-dkim-query-method dns\n</domain>",
            &["3:27 warning receivers cannot retrieve a key with `dns` (RFC 6376)"],
        ),
        ("domain-key a,b.example", &["1:12 error SELECTOR,DOMAIN,FILE is expected"]),
        ("domain-key a b,b.example,/k", &["1:12 error `a b` is not a valid selector"]),
        (
            "domain-key a,b.example,{vault}:/x:y",
            &["1:24 warning keys in a vault are not supported: no mail is signed with this key"],
        ),
        (
            "<domain *>\n dkim-sign yes\n</domain>",
            &["2:2 warning dkim-sign has no effect without a key"],
        ),
        (
            "<domain *>\n dkim-identity a b@c\n</domain>",
            &[
                "2:16 warning mail is not signed for `a`: no domain-key matches it",
                "2:18 error unexpected `b@c`",
            ],
        ),
        (
            "<domain *>\n dkim-identity a@b..c\n dkim-headers From, a:b\n</domain>",
            &[
                "2:16 error `a@b..c` is not an address, a domain or from-or-sender",
                "3:21 error `a:b` is not a valid header name",
            ],
        ),
        (
            "<domain *>\n dkim-headers X-A, /^x-/\n</domain>",
            &["2:20 warning `/^x-/` matches no header: regular expressions are not supported \
                 here"],
        ),
    ]);
}

#[test]
fn an_identity_without_a_key_is_reported() {
    let key = "domain-key s,esp.example,/k\n<virtual-mta v>\n domain-key s,*.shop.example,/k\n\
               </virtual-mta>\n<domain-key-list l>\n domain-key s,listed.example,/k\n\
               </domain-key-list>\n";
    let on = "dkim-sign yes\nsecond-dkim-sign yes\n</domain>\n\
              <source 0/0>\nprocess-x-dkim-options yes\n</source>";
    let signed = |lines: &str| format!("{key}<domain *>\n{lines}\n{on}");
    let unsigned = |domain: &str| {
        format!("warning mail is not signed for `{domain}`: no domain-key matches it")
    };
    check_diagnostics(&[
        (
            "<domain *>\ndkim-identity esp.example\n</domain>",
            &[&format!("2:15 {}", unsigned("esp.example"))],
        ),
        // Keys of parent domains also match.
        (&signed("dkim-identity @news.Esp.example\nsecond-dkim-identity a@b.shop.example"), &[]),
        (&signed("dkim-identity listed.example\nsecond-dkim-identity sender-or-from"), &[]),
        (
            &signed("dkim-identity @shop.example\nsecond-dkim-identity-fallback esp.test"),
            &[
                &format!("9:15 {}", unsigned("shop.example")),
                &format!("10:31 {}", unsigned("esp.test")),
            ],
        ),
        (
            "<source 0/0>\nprocess-x-dkim-key yes\n</source>\n<domain *>\n\
             dkim-identity esp.example\n</domain>",
            &[],
        ),
    ]);
}
