//! Checks that each source's EHLO name resolves to its address, and the address's reverse DNS.

use std::net::IpAddr;

use convoy_dns::{DnsError, Family, Resolve};
use convoy_proto::admin::{DoctorFinding, DoctorStatus};
use futures_util::{StreamExt as _, stream};

use super::findings::Check;
use super::outbound::Source;
use crate::diagnose::check_sources::{CONCURRENT_LOOKUPS, Fault, forward_mismatch};
use crate::diagnose::preflight::findings::RETRY_DNS;
use crate::diagnose::preflight::sources::{is_public, reverse_dns};

/// Maximum number of a name's addresses that are taken for the public addresses of a source.
const ASSUMED_MAX: usize = 4;

/// Checks the sources. Also returns them, with the addresses of its EHLO name in place of each
/// address that is not known.
pub(super) async fn check(
    dns: &dyn Resolve,
    mut sources: Vec<Source>,
) -> (Vec<Source>, Vec<DoctorFinding>) {
    sources.sort_unstable();
    sources.dedup();
    let checks: Vec<_> = sources.into_iter().map(|source| check_one(dns, source)).collect();
    let checked: Vec<_> = stream::iter(checks).buffered(CONCURRENT_LOOKUPS).collect().await;
    let (sources, findings): (Vec<_>, Vec<_>) = checked.into_iter().unzip();
    (sources.concat(), findings.concat())
}

async fn check_one(dns: &dyn Resolve, source: Source) -> (Vec<Source>, Vec<DoctorFinding>) {
    let (helo, addresses, of_name) = match &source {
        Source::Relayed => return (vec![source], Vec::new()),
        Source::Known { helo, address } => {
            (helo, vec![*address], forward(dns, helo, *address).await)
        }
        Source::Unknown { helo, local } => {
            let found = match local {
                Some(local) => dns.addresses_in(helo.clone(), Family::of(local)).await,
                None => dns.addresses(helo.clone()).await,
            };
            let (addresses, finding) = assume(helo, *local, found);
            (helo, addresses, finding)
        }
    };
    let mut findings = vec![of_name];
    if addresses.is_empty() {
        let detail = format!("the public address of {helo} is not known");
        findings.push(Check::ReverseDns.not_checked(detail, "resolve the host-name finding"));
        return (vec![source], findings);
    }
    for address in &addresses {
        // Any further finding is about the EHLO name, which has been checked.
        let of_address = reverse_dns(dns, *address, Some(helo)).await.swap_remove(0);
        let mut finding = Check::ReverseDns.of_preflight(&format!("{address}: "), of_address);
        if finding.status() == DoctorStatus::Error {
            finding.fix += "; the provider of the address sets its PTR record";
        }
        findings.push(finding);
    }
    let known = |address| Source::Known { helo: helo.clone(), address };
    (addresses.into_iter().map(known).collect(), findings)
}

async fn forward(dns: &dyn Resolve, helo: &str, address: IpAddr) -> DoctorFinding {
    let Some(Fault { text, is_temporary }) = forward_mismatch(dns, helo, address).await else {
        return Check::HostName.ok(format!("{helo} resolves to {address}"));
    };
    let detail = format!("mail from {address} has the EHLO name {text}");
    if is_temporary {
        return Check::HostName.not_checked(detail, RETRY_DNS);
    }
    let kind = if address.is_ipv4() { "A" } else { "AAAA" };
    Check::HostName.error(detail, format!("publish {helo} {kind} {address}, or correct host-name"))
}

/// The public addresses among those `found` for the EHLO name of a source whose own is not known.
fn assume(
    helo: &str,
    local: Option<IpAddr>,
    found: Result<Vec<IpAddr>, DnsError>,
) -> (Vec<IpAddr>, DoctorFinding) {
    let why = match local {
        Some(local) => format!("the source address {local} is private"),
        None => "the system chooses the source address".to_owned(),
    };
    let kind = if local.is_some_and(|local| local.is_ipv6()) { "AAAA" } else { "A" };
    let publish = format!("publish {helo} {kind} with the address that receivers see");
    let mut addresses = match found.map_err(DnsError::temporary) {
        Ok(addresses) => addresses,
        Err(Some(error)) => {
            let detail = format!("{helo} cannot be resolved: {error}");
            return (Vec::new(), Check::HostName.not_checked(detail, RETRY_DNS));
        }
        Err(None) => {
            let detail = format!("the EHLO name {helo} has no {kind} record");
            return (Vec::new(), Check::HostName.error(detail, publish));
        }
    };
    addresses.retain(|address| is_public(*address));
    addresses.sort_unstable();
    addresses.truncate(ASSUMED_MAX);
    let shown = addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ");
    let finding = if addresses.is_empty() {
        // An internal name server may answer differently from the public ones.
        let detail =
            format!("{why}, and this node's name servers know no public address of {helo}");
        Check::HostName.not_checked(detail, publish)
    } else {
        Check::HostName.warning(
            format!(
                "{why}, so the checks assume that receivers see {shown}, the address of {helo}"
            ),
            "confirm the address in the Received header of a message from `mtactl send-test`",
        )
    };
    (addresses, finding)
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus::{Error, NotChecked, Warning};

    use super::*;

    #[test]
    fn behind_nat_the_public_address_of_the_name_is_assumed_and_never_ok() {
        let (private, public) = (IpAddr::from([10, 0, 0, 1]), IpAddr::from([192, 0, 2, 1]));
        for (found, assumed, status) in [
            (Ok(vec![private, public]), vec![public], Warning),
            (Ok(vec![private]), vec![], NotChecked),
            (Err(DnsError::Temporary("timed out".into())), vec![], NotChecked),
            (Err(DnsError::NoSuchDomain), vec![], Error),
        ] {
            let (addresses, finding) = assume("mx.example", Some(private), found);
            assert_eq!((addresses, finding.status()), (assumed, status), "{finding:?}");
        }
    }
}
