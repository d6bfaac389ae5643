//! Checks SPF and reverse DNS for each address that a message could come from.

use std::net::IpAddr;

use convoy_dns::Resolve;
use convoy_mailauth::auth_results::{AuthCheckResult, Verdict};
use convoy_mailauth::spf::SpfInput;
use convoy_message::address::{Address, ReversePath, domain_key};
use convoy_proto::admin::PreflightStatus;
use futures_util::future::join;
use futures_util::{StreamExt as _, stream};
use tonic::Status;

use super::findings::{Check, Finding, RETRY_DNS};
use super::{ADDRESSES_MAX, Outbound};
use crate::diagnose::check_sources::{self, CONCURRENT_LOOKUPS, Fault};
use crate::diagnose::spf;
use crate::rpc::reply::refused;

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
    let all = seen_by_receivers(outbound);
    if all.len() > ADDRESSES_MAX {
        let vmta = &outbound.route.queue.vmta;
        return Err(refused(format_args!(
            "`{vmta}` has more than {ADDRESSES_MAX} source addresses: name those to check with \
             --public-address"
        )));
    }
    let (dns, sender) = (&*outbound.call.dns, &outbound.preview.sender);
    let checks: Vec<_> = all.into_iter().map(|source| check_one(dns, sender, source)).collect();
    let checked: Vec<_> = stream::iter(checks).buffered(CONCURRENT_LOOKUPS).collect().await;
    let mut sources = Vec::new();
    for (source, found) in checked {
        findings.extend(found.into_iter().map(|one| Finding { address: source.address, ..one }));
        sources.push(source);
    }
    Ok(sources)
}

/// The addresses with their EHLO names.
fn seen_by_receivers(outbound: &Outbound<'_>) -> Vec<(Seen, String)> {
    let Outbound { call, settings, preview, .. } = outbound;
    let unknown = |why: &str| vec![(Err(why.to_owned()), preview.helo.clone())];
    if !call.public_addresses.is_empty() {
        // Behind NAT, an address has the name of a source with another address.
        let helo = |address: &IpAddr| {
            let same = preview.sources.iter().find(|(own, _)| own == address);
            same.or(preview.sources.first()).map_or(&preview.helo, |(_, helo)| helo).clone()
        };
        return call.public_addresses.iter().map(|address| (Ok(*address), helo(address))).collect();
    }
    if !settings.smtp_hosts.is_empty() {
        return unknown("receivers see the address of a smart host (smtp-hosts)");
    }
    if preview.sources.is_empty() {
        return unknown("the system chooses the source address, as there is no smtp-source-host");
    }
    let seen = |address: IpAddr| match address {
        IpAddr::V4(v4) if !v4.is_private() => Ok(address),
        IpAddr::V6(v6) if !v6.is_unique_local() => Ok(address),
        IpAddr::V4(_) | IpAddr::V6(_) => Err(format!("the source address {address} is private")),
    };
    preview.sources.iter().map(|(address, helo)| (seen(*address), helo.clone())).collect()
}

async fn check_one(
    dns: &dyn Resolve,
    sender: &ReversePath,
    (seen, helo): (Seen, String),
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
    let name = helo.to_ascii_lowercase();
    let spf = spf::evaluate_logged(dns, SpfInput::new(address, &helo, sender));
    let ((result, _), mut found) = join(spf, reverse_dns(dns, address, &name)).await;
    found.push(spf_finding(address, &helo, &domain, &result));
    (Source { address: Some(address), helo, domain, spf: result.verdict }, found)
}

fn spf_finding(address: IpAddr, helo: &str, domain: &str, result: &AuthCheckResult) -> Finding {
    let AuthCheckResult { verdict, reason } = result;
    let term = format!("{}:{address}", if address.is_ipv4() { "ip4" } else { "ip6" });
    match verdict {
        Verdict::Pass => Check::Spf.pass(format!("the SPF record of {domain} allows the address")),
        Verdict::TempError => {
            Check::Spf.unknown(format!("an SPF lookup for {domain} failed: {reason}"), RETRY_DNS)
        }
        Verdict::None => Check::Spf.fail(
            format!("{domain} has no SPF record"),
            format!("publish {domain} TXT \"v=spf1 {term} ~all\", with a term for each address"),
        ),
        Verdict::PermError => Check::Spf.fail(
            format!("the SPF record of {domain} is not usable: {reason}"),
            format!(
                "correct the TXT record {domain}; `mtactl check spf {address} {helo} \
                 postmaster@{domain}` shows the records that it includes"
            ),
        ),
        Verdict::Fail | Verdict::SoftFail | Verdict::Neutral | Verdict::Policy => Check::Spf.fail(
            format!("the SPF record of {domain} does not allow the address ({})", verdict.name()),
            format!("add {term} to the TXT record {domain} that begins with v=spf1"),
        ),
    }
}

/// The rule is that a PTR name resolves to the address. The EHLO name should do so as well.
async fn reverse_dns(dns: &dyn Resolve, address: IpAddr, helo: &str) -> Vec<Finding> {
    let (names, faults) = check_sources::reverse_dns(dns, address).await;
    let (kind, zone) = if address.is_ipv4() { ("A", "in-addr.arpa") } else { ("AAAA", "ip6.arpa") };
    let texts: Vec<&str> = faults.iter().map(|fault| fault.text.as_str()).collect();
    let mut found = vec![if faults.is_empty() {
        Check::ReverseDns.pass("the address has a PTR name that resolves to it")
    } else if faults.iter().any(|fault| fault.is_temporary) {
        Check::ReverseDns.unknown(texts.join("; "), RETRY_DNS)
    } else {
        let reversed = check_sources::reversed(address);
        let fix = format!("publish {reversed}.{zone} PTR {helo} and {helo} {kind} {address}");
        Check::ReverseDns.fail(texts.join("; "), fix)
    }];
    let is_reported = found[0].status == PreflightStatus::Fail || names == [helo];
    if !is_reported
        && let Some(Fault { text, .. }) = check_sources::forward_mismatch(dns, helo, address).await
    {
        let fix =
            format!("publish {helo} {kind} {address}, or change the name in smtp-source-host");
        found.push(Check::ReverseDns.warning(format!("the EHLO name is {text}"), fix));
    }
    found
}
