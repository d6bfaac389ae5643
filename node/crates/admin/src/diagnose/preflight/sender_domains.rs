//! Checks the domains of the envelope sender and of `From`: each must be able to receive mail, and
//! its SPF record must not allow every address.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use convoy_dns::{DnsError, Resolve};
use convoy_mailauth::auth_results::Verdict;
use convoy_mailauth::dkim::first_from_address;
use convoy_mailauth::spf::{SpfAnswer, SpfInput, SpfQuery, SpfResolver, evaluate};
use convoy_message::address::Address;
use convoy_proto::admin::PreflightStatus;

use super::findings::{Check, Finding, RETRY_DNS};
use super::outbound::Outbound;
use super::sources::Source;

/// A reserved address (RFC 1112 4), which no SPF record has a reason to allow.
const UNAUTHORISED: IpAddr = IpAddr::V4(Ipv4Addr::new(250, 1, 2, 3));

pub(super) async fn check(
    outbound: &Outbound<'_>,
    sources: &[Source],
    findings: &mut Vec<Finding>,
) {
    let dns = &*outbound.call.dns;
    let author = first_from_address(&outbound.headers).map(|address| address.domain_key());
    let envelope = outbound.preview.sender.address().map(Address::domain_key);
    let domains: BTreeSet<_> = envelope.iter().chain(&author).collect();
    for domain in domains {
        findings.push(receives_mail(dns, domain).await);
    }
    let domains: BTreeSet<_> = sources.iter().map(|source| &source.domain).chain(&author).collect();
    for domain in domains {
        let Some(mut finding) = allows_all(dns, domain).await else { continue };
        let own = || sources.iter().filter(|source| source.domain == *domain);
        // Receivers do not evaluate the record of a domain that is only in `From`.
        if finding.status == PreflightStatus::Fail && own().next().is_none() {
            finding.status = PreflightStatus::Warning;
        }
        let is_reported = finding.status == PreflightStatus::Unknown
            && own().any(|source| source.address.is_some() && source.spf == Verdict::TempError);
        findings.extend((!is_reported).then_some(finding));
    }
}

/// Whether a reply or a DSN could be sent to the domain (RFC 5321 5.1, RFC 7505 4.2).
async fn receives_mail(dns: &dyn Resolve, domain: &str) -> Finding {
    let check = Check::SenderDomain;
    if domain.starts_with('[') || !domain.contains('.') {
        let detail = format!("`{domain}` is not a fully qualified domain name");
        return check.fail(detail, "use a sender at a domain that has an MX record");
    }
    let publish = format!("publish {domain} MX 10 HOST, with a host that receives its mail");
    let found = match dns.mx(domain.to_owned()).await {
        Ok(hosts) if hosts.iter().any(|mx| !mx.host.is_empty()) => Ok("an MX record"),
        Ok(hosts) if !hosts.is_empty() => {
            let detail = format!("{domain} has a null MX, so it receives no mail");
            return check.fail(detail, format!("delete the null MX, and {publish}"));
        }
        Ok(_) | Err(DnsError::NoRecords) => {
            dns.addresses(domain.to_owned()).await.map(|_| "an address, which serves as its MX")
        }
        Err(error) => Err(error),
    };
    match found {
        Ok(what) => check.pass(format!("{domain} has {what}")),
        Err(DnsError::NoSuchDomain) => check.fail(format!("{domain} does not exist"), publish),
        Err(DnsError::NoRecords) => {
            check.fail(format!("{domain} has neither an MX record nor an address"), publish)
        }
        Err(DnsError::Temporary(why)) => {
            check.unknown(format!("a lookup of {domain} failed: {why}"), RETRY_DNS)
        }
    }
}

/// Evaluates the domain's SPF record for an address that it does not name. `None` unless that
/// passes or a lookup fails.
pub(crate) async fn allows_all(dns: &dyn Resolve, domain: &str) -> Option<Finding> {
    let mut policies = Policies { dns, open: None };
    let result = evaluate(unauthorised(domain), u32::MAX, &mut policies).await;
    if result.verdict == Verdict::TempError {
        let detail = format!("an SPF lookup for {domain} failed: {}", result.reason);
        return Some(Check::OpenSpf.unknown(detail, RETRY_DNS));
    }
    let fix = match policies.open {
        Some(name) if name == domain => format!("end the TXT record {name} with ~all or -all"),
        Some(name) => format!("end the TXT record {name} with ~all or -all, or do not refer to it"),
        None => format!("remove ranges such as ip4:0.0.0.0/0 from the SPF record of {domain}"),
    };
    let detail = format!("the SPF record of {domain} allows every address (+all)");
    (result.verdict == Verdict::Pass).then(|| Check::OpenSpf.fail(detail, fix))
}

/// Whether the domain's SPF record says nothing about an address that it does not name.
pub(crate) async fn is_neutral(dns: &dyn Resolve, domain: &str) -> bool {
    let mut policies = Policies { dns, open: None };
    evaluate(unauthorised(domain), u32::MAX, &mut policies).await.verdict == Verdict::Neutral
}

fn unauthorised(domain: &str) -> SpfInput {
    let (helo, local) = (domain.to_owned(), String::new());
    SpfInput { client: UNAUTHORISED, helo, local, domain: domain.to_owned() }
}

/// A resolver that finds only policies, so that no `a`, `mx`, `ptr` or `exists` term matches.
struct Policies<'a> {
    dns: &'a dyn Resolve,
    /// The name of the last policy that has `+all` or `all`.
    open: Option<String>,
}

impl SpfResolver for Policies<'_> {
    async fn ask(&mut self, question: SpfQuery) -> SpfAnswer {
        let SpfQuery::Texts(name) = question else { return SpfAnswer::Nothing };
        let texts = match self.dns.texts(name.clone()).await {
            Ok(texts) => texts,
            Err(error) => return SpfAnswer::without(error.temporary()),
        };
        let is_open = |text: String| {
            text.starts_with("v=spf1 ") && text.split(' ').any(|it| matches!(it, "all" | "+all"))
        };
        if texts.iter().map(|text| text.to_ascii_lowercase()).any(is_open) {
            self.open = Some(name);
        }
        SpfAnswer::Texts(texts)
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use convoy_dns::Mx;
    use futures_util::future::BoxFuture;

    use super::*;

    type Lookup<'a, T> = BoxFuture<'a, Result<Vec<T>, DnsError>>;

    /// Records of the form `NAME TYPE VALUE`. The value `!` makes the lookup fail.
    pub(crate) struct Zone(pub(crate) &'static [&'static str]);

    impl Zone {
        fn find<T>(&self, name: &str, kind: &str, read: fn(&str) -> T) -> Lookup<'_, T>
        where
            T: Send + 'static,
        {
            let (name, kind) = (format!("{name} "), format!("{kind} "));
            let own: Vec<_> = self.0.iter().filter_map(|line| line.strip_prefix(&name)).collect();
            let values: Vec<_> = own.iter().filter_map(|rest| rest.strip_prefix(&kind)).collect();
            Box::pin(std::future::ready(match values[..] {
                [] if own.is_empty() => Err(DnsError::NoSuchDomain),
                [] => Err(DnsError::NoRecords),
                ["!"] => Err(DnsError::Temporary("SERVFAIL".to_owned())),
                _ => Ok(values.into_iter().map(read).collect()),
            }))
        }
    }

    impl Resolve for Zone {
        fn mx(&self, domain: String) -> Lookup<'_, Mx> {
            self.find(&domain, "MX", |host| Mx { preference: 0, host: host.to_owned() })
        }

        fn addresses(&self, host: String) -> Lookup<'_, IpAddr> {
            self.find(&host, "A", |text| text.parse().unwrap())
        }

        fn names(&self, address: IpAddr) -> Lookup<'_, String> {
            self.find(&address.to_string(), "PTR", str::to_owned)
        }

        fn texts(&self, name: String) -> Lookup<'_, String> {
            self.find(&name, "TXT", str::to_owned)
        }

        fn clear_cache(&self) {}
    }

    #[tokio::test]
    async fn a_sender_domain_needs_an_mx_or_an_address() {
        use PreflightStatus::{Fail, Pass, Unknown};
        for (records, status, detail) in [
            (&["a.test MX mx.test"][..], Pass, "an MX record"),
            (&["a.test A 2001:db8::1"], Pass, "an address"),
            (&["a.test MX ", "a.test A 192.0.2.1"], Fail, "null MX"),
            (&["a.test TXT v=spf1 -all"], Fail, "neither"),
            (&[], Fail, "does not exist"),
            (&["a.test MX !", "a.test A 192.0.2.1"], Unknown, "SERVFAIL"),
            (&["a.test A !"], Unknown, "SERVFAIL"),
        ] {
            let found = receives_mail(&Zone(records), "a.test").await;
            assert!(found.status == status && found.detail.contains(detail), "{found:?}");
        }
        for domain in ["[192.0.2.1]", "localhost"] {
            let found = receives_mail(&Zone(&["localhost A 127.0.0.1"]), domain).await;
            assert_eq!(found.status, Fail, "{domain}");
        }
    }

    #[tokio::test]
    async fn only_a_policy_that_allows_every_address_is_reported() {
        const OPEN: &str = "b.test TXT v=spf1 +all";
        const CLOSED: &str = "b.test TXT v=spf1 ip4:192.0.2.0/24 -all";
        for (records, expected) in [
            (&["a.test TXT v=spf1 ip4:192.0.2.1 +all"][..], "Fail: end the TXT record a.test"),
            (&["a.test TXT v=spf1 a mx ptr exists:c.test ALL"], "Fail: end the TXT record a.test"),
            (&["a.test TXT v=spf1 include:b.test all", CLOSED], "Fail: end the TXT record a.test"),
            (&["a.test TXT v=spf1 include:b.test -all", OPEN], "Fail: end the TXT record b.test"),
            (&["a.test TXT v=spf1 redirect=b.test", OPEN], "Fail: end the TXT record b.test"),
            (&["a.test TXT v=spf1 ip4:0.0.0.0/0 -all"], "Fail: remove ranges"),
            (&["a.test TXT v=spf1 include:b.test -all", "b.test TXT !"], "Unknown: check"),
            (&["a.test TXT v=spf1 include:b.test ?all", CLOSED], "none"),
            (&["a.test TXT v=spf1 -include:b.test ~all", OPEN], "none"),
            (&["a.test TXT v=spf1 -all redirect=b.test", OPEN], "none"),
            (&["a.test TXT v=spf1 a:all.test -all", "a.test TXT allow all"], "none"),
            (&["a.test TXT v=spf1 include:a.test"], "none"),
            (&[], "none"),
        ] {
            let found = allows_all(&Zone(records), "a.test").await;
            let text = found.map_or("none".to_owned(), |it| format!("{:?}: {}", it.status, it.fix));
            assert!(text.starts_with(expected), "{records:?}: {text}");
        }
    }
}
