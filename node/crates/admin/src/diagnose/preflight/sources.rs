//! Checks SPF and reverse DNS for each address that a message could come from.

use std::collections::BTreeSet;
use std::net::IpAddr;

use convoy_dns::Resolve;
use convoy_mailauth::auth_results::{AuthCheckResult, Verdict};
use convoy_mailauth::spf::SpfInput;
use convoy_message::address::{Address, ReversePath, domain_key};
use convoy_proto::admin::PreflightStatus;
use convoy_state::preview::Preview;
use futures_util::future::join;
use futures_util::{StreamExt as _, stream};
use tonic::Status;

use super::call::ADDRESSES_MAX;
use super::findings::{Check, Finding, RETRY_DNS, SpfTerm};
use super::outbound::Outbound;
use crate::diagnose::check_sources::{self, CONCURRENT_LOOKUPS, Fault};
use crate::diagnose::spf;
use crate::rpc::reply::refused;
use crate::text_codec;

const GIVE_ADDRESS: &str = "give the address that receivers see with --public-address";

/// A source and its SPF result.
pub(super) struct Source {
    /// `None` if the node cannot know the address that receivers see.
    pub(super) address: Option<IpAddr>,
    pub(super) helo: String,
    /// The domain whose SPF record applies.
    pub(super) domain: String,
    pub(super) spf: Verdict,
}

/// The address that receivers see, or why it is not known.
type Seen = Result<IpAddr, String>;

/// Checks all sources, and adds the findings on SPF and reverse DNS.
pub(super) async fn check(
    outbound: &Outbound<'_>,
    findings: &mut Vec<Finding>,
) -> Result<Vec<Source>, Status> {
    let is_relayed = !outbound.settings.smtp_hosts.is_empty();
    let all = seen_by_receivers(outbound.preview, &outbound.call.public_addresses, is_relayed);
    if all.len() > ADDRESSES_MAX {
        let vmta = &outbound.route.queue.vmta;
        return Err(refused(format_args!(
            "`{vmta}` has more than {ADDRESSES_MAX} source addresses: name those to check with \
             --public-address"
        )));
    }
    let (dns, sender) = (&*outbound.call.dns, &outbound.preview.sender);
    let checks: Vec<_> =
        all.into_iter().map(|source| check_one(dns, sender, source, is_relayed)).collect();
    let checked: Vec<_> = stream::iter(checks).buffered(CONCURRENT_LOOKUPS).collect().await;
    let mut sources = Vec::new();
    for (source, found) in checked {
        findings.extend(found.into_iter().map(|one| Finding { address: source.address, ..one }));
        sources.push(source);
    }
    Ok(sources)
}

/// The addresses with their EHLO names.
fn seen_by_receivers(
    preview: &Preview,
    public: &[IpAddr],
    is_relayed: bool,
) -> Vec<(Seen, String)> {
    if !public.is_empty() {
        // Behind NAT, an address has the name of a source with another address.
        let helo = |address: &IpAddr| {
            let same = preview.sources.iter().find(|(own, _)| own == address);
            same.or(preview.sources.first()).map_or(&preview.helo, |(_, helo)| helo).clone()
        };
        return public.iter().map(|address| (Ok(*address), helo(address))).collect();
    }
    let unknown = |why: &str| -> Vec<(Seen, String)> {
        let mut names: BTreeSet<_> = preview.sources.iter().map(|(_, helo)| helo).collect();
        if names.is_empty() {
            names.insert(&preview.helo);
        }
        names.into_iter().map(|helo| (Err(why.to_owned()), helo.clone())).collect()
    };
    if is_relayed {
        return unknown("receivers see the address of a smart host (smtp-hosts)");
    }
    if preview.sources.is_empty() {
        return unknown("the system chooses the source address, as there is no smtp-source-host");
    }
    let seen = |address: IpAddr| {
        if is_private(address) {
            Err(format!("the source address {address} is private"))
        } else {
            Ok(address)
        }
    };
    preview.sources.iter().map(|(address, helo)| (seen(*address), helo.clone())).collect()
}

/// Whether the address is for use behind NAT (RFC 1918, RFC 6598, RFC 4193).
const fn is_private(address: IpAddr) -> bool {
    match address {
        IpAddr::V4(v4) => v4.is_private() || matches!(v4.octets(), [100, 64..=127, _, _]),
        IpAddr::V6(v6) => v6.is_unique_local(),
    }
}

/// Whether a receiver on the Internet could see a connection from the address.
#[must_use]
pub const fn is_public(address: IpAddr) -> bool {
    let is_on_link = match address {
        IpAddr::V4(v4) => v4.is_link_local() || v4.is_broadcast(),
        IpAddr::V6(v6) => v6.is_unicast_link_local(),
    };
    let is_special = address.is_loopback() || address.is_unspecified() || address.is_multicast();
    !(is_private(address) || is_on_link || is_special)
}

async fn check_one(
    dns: &dyn Resolve,
    sender: &ReversePath,
    (seen, helo): (Seen, String),
    is_relayed: bool,
) -> (Source, Vec<Finding>) {
    let domain = sender.address().map_or_else(|| domain_key(&helo), Address::domain_key);
    let address = match seen {
        Ok(address) => address,
        Err(why) => {
            let found =
                [Check::Spf, Check::ReverseDns].map(|check| check.unknown(&why, GIVE_ADDRESS));
            return (Source { address: None, helo, domain, spf: Verdict::TempError }, found.into());
        }
    };
    let name = (!is_relayed).then(|| helo.to_ascii_lowercase());
    let spf = spf::evaluate_logged(dns, SpfInput::new(address, &helo, sender));
    let ((result, _), mut found) = join(spf, reverse_dns(dns, address, name.as_deref())).await;
    found.push(spf_finding(address, &helo, &domain, &result, is_relayed));
    (Source { address: Some(address), helo, domain, spf: result.verdict }, found)
}

pub(crate) fn spf_finding(
    address: IpAddr,
    helo: &str,
    domain: &str,
    result: &AuthCheckResult,
    is_relayed: bool,
) -> Finding {
    let AuthCheckResult { verdict, reason } = result;
    let term = if is_relayed { SpfTerm::SmartHost } else { SpfTerm::Address(address) };
    match verdict {
        Verdict::Pass => Check::Spf.pass(format!("the SPF record of {domain} allows the address")),
        Verdict::TempError => {
            Check::Spf.unknown(format!("an SPF lookup for {domain} failed: {reason}"), RETRY_DNS)
        }
        Verdict::None => Finding {
            missing_spf: Some((domain.to_owned(), term)),
            ..Check::Spf.fail(format!("{domain} has no SPF record"), "")
        },
        Verdict::PermError => {
            let fix = match text_codec::name_with_several_policies(result) {
                Some(name) => {
                    format!("merge the TXT records {name} that begin with v=spf1 into one")
                }
                None => format!(
                    "correct the TXT record {domain}; `mtactl check spf {address} {helo} \
                     postmaster@{domain}` shows the records that it includes"
                ),
            };
            Check::Spf.fail(format!("the SPF record of {domain} is not usable: {reason}"), fix)
        }
        Verdict::Fail | Verdict::SoftFail | Verdict::Neutral | Verdict::Policy => Check::Spf.fail(
            format!("the SPF record of {domain} does not allow the address ({})", verdict.name()),
            format!(
                "add {} to the TXT record {domain} directly after v=spf1{}",
                term.text(),
                term.note()
            ),
        ),
    }
}

/// The rule is that a PTR name resolves to the address. The EHLO name should do so as well.
/// `helo` is `None` for a smart host, whose EHLO name is not known.
pub(crate) async fn reverse_dns(
    dns: &dyn Resolve,
    address: IpAddr,
    helo: Option<&str>,
) -> Vec<Finding> {
    let (names, faults) = check_sources::reverse_dns(dns, address).await;
    let texts: Vec<&str> = faults.iter().map(|fault| fault.text.as_str()).collect();
    let mut found = vec![if faults.is_empty() {
        Check::ReverseDns.pass("the address has a PTR name that resolves to it")
    } else if faults.iter().any(|fault| fault.is_temporary) {
        Check::ReverseDns.unknown(texts.join("; "), RETRY_DNS)
    } else {
        Check::ReverseDns.fail(texts.join("; "), ptr_fix(address, helo))
    }];
    let Some(helo) = helo else { return found };
    let is_reported = found[0].status == PreflightStatus::Fail || names == [helo];
    if !is_reported
        && let Some(Fault { text, .. }) = check_sources::forward_mismatch(dns, helo, address).await
    {
        let kind = if address.is_ipv4() { "A" } else { "AAAA" };
        let fix =
            format!("publish {helo} {kind} {address}, or change the name in smtp-source-host");
        found.push(Check::ReverseDns.warning(format!("the EHLO name is {text}"), fix));
    }
    found
}

fn ptr_fix(address: IpAddr, helo: Option<&str>) -> String {
    let Some(helo) = helo else {
        return format!(
            "ask the operator of the smart host for a PTR name that resolves to {address}"
        );
    };
    let (kind, zone) = if address.is_ipv4() { ("A", "in-addr.arpa") } else { ("AAAA", "ip6.arpa") };
    let reversed = check_sources::reversed(address);
    format!("publish {reversed}.{zone} PTR {helo} and {helo} {kind} {address}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::diagnose::preflight::findings::Report;
    use convoy_base::id::QueueName;

    /// The fixes for a pool whose members have these addresses and the same SPF result.
    fn spf_fixes(addresses: &[&str], result: &AuthCheckResult, is_relayed: bool) -> Vec<String> {
        let mut report = Report::default();
        for text in addresses {
            let finding =
                spf_finding(text.parse().unwrap(), "mta.example", "a.example", result, is_relayed);
            let queue = QueueName { domain: "b.example".to_owned(), vmta: (*text).to_owned() };
            report.add(&queue, None, vec![finding]);
        }
        report.finish().into_iter().map(|finding| finding.fix).collect()
    }

    #[test]
    fn a_pool_is_told_to_have_one_spf_record() {
        let pool = ["192.0.2.10", "2001:db8::1", "192.0.2.2"];
        let record = "v=spf1 ip4:192.0.2.2 ip4:192.0.2.10 ip6:2001:db8::1 ~all";
        let expected = format!("publish a.example TXT \"{record}\"");
        assert_eq!(spf_fixes(&pool, &Verdict::None.into(), false), [expected]);

        let several =
            AuthCheckResult::new(Verdict::PermError, "c.example: there is more than one policy");
        let expected = "merge the TXT records c.example that begin with v=spf1 into one";
        assert_eq!(spf_fixes(&pool, &several, false), [expected]);
    }

    #[test]
    fn the_address_of_a_smart_host_is_left_to_its_operator() {
        for verdict in [Verdict::None, Verdict::SoftFail] {
            let fixes = spf_fixes(&["192.0.2.1", "192.0.2.2"], &verdict.into(), true);
            let [fix] = &fixes[..] else { panic!("{fixes:?}") };
            assert!(fix.contains("include:") && fix.contains("ask the operator"), "{fix}");
            assert!(!fix.contains("ip4:"), "{fix}");
        }
        let address = IpAddr::from([192, 0, 2, 1]);
        assert!(ptr_fix(address, None).starts_with("ask the operator"));
        assert!(ptr_fix(address, Some("mta.example")).contains("arpa PTR mta.example"));
    }

    #[test]
    fn a_smart_host_is_greeted_with_the_name_of_the_source() {
        let mut preview = Preview {
            sender: ReversePath::Null,
            sources: vec![([192, 0, 2, 1].into(), "source.example".to_owned())],
            helo: "server.example".to_owned(),
            message: Vec::new().into(),
            signatures: 0,
            unsigned: Vec::new(),
            held: None,
        };
        assert_eq!(seen_by_receivers(&preview, &[], true)[0].1, "source.example");
        preview.sources.clear();
        assert_eq!(seen_by_receivers(&preview, &[], true)[0].1, "server.example");
    }
}
