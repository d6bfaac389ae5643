//! The `check sources` call: forward-confirmed reverse DNS and DNS blocklist checks of the source
//! addresses. Many receivers reject mail from an address that fails them.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};

use convoy_config::Config;
use convoy_config::model::blocklists::MAX_BLOCKLISTS;
use convoy_dns::{DnsError, Family, Resolve};
use convoy_proto::admin as proto;
use futures_util::{StreamExt as _, stream};
use tonic::Status;

use crate::ports::Ports;
use crate::ports::listings::{Listing, ListingState, Listings};
use crate::rpc::reply::refused;

/// Number of addresses looked up concurrently.
pub(super) const CONCURRENT_LOOKUPS: usize = 16;
/// Maximum number of PTR names checked per address. More than one is rare.
const NAMES_MAX: usize = 10;
/// The test entry that every working blocklist contains (RFC 5782 5).
const ALWAYS_LISTED: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));

/// A source address and its HELO name.
type Source = (IpAddr, String);

/// A problem with the DNS records of a source.
pub(super) struct Fault {
    pub(super) text: String,
    /// Whether a lookup failed, so that the records may be correct.
    pub(super) is_temporary: bool,
}

/// Checks all source addresses, or those of one virtual MTA.
pub(crate) async fn check(
    ports: &Ports,
    request: proto::CheckSourcesRequest,
) -> Result<proto::CheckSourcesReply, Status> {
    let proto::CheckSourcesRequest { vmta, blocklists, without_lookups } = request;
    if blocklists.len() > MAX_BLOCKLISTS || blocklists.iter().any(String::is_empty) {
        return Err(refused(format_args!(
            "give at most {MAX_BLOCKLISTS} blocklists, none with an empty name"
        )));
    }
    let config = ports.runtime.config();
    if !vmta.is_empty() && !config.vmtas.contains_key(&vmta) {
        let hint = config.vmta_hint(&vmta);
        return Err(refused(format_args!("there is no virtual MTA `{vmta}`{hint}")));
    }
    let dns = if without_lookups { None } else { Some(ports.runtime.fresh_resolver()?) };
    let known = ports.monitor.listings.lock().clone();
    let checks = sources(&config, &vmta).into_iter().map(|(source, vmtas)| {
        let (dns, blocklists, listings) =
            (dns.as_deref(), &blocklists, scheduled(&known, source.0));
        async move {
            let Some(dns) = dns else {
                let (address, greeting) = (source.0.to_string(), source.1);
                return proto::CheckedSource {
                    address,
                    greeting,
                    vmtas,
                    listings,
                    ..Default::default()
                };
            };
            let mut checked = look_up(dns, blocklists, source, vmtas).await;
            checked.faults.extend(scheduled_faults(&listings, blocklists));
            proto::CheckedSource { listings, ..checked }
        }
    });
    Ok(proto::CheckSourcesReply {
        sources: stream::iter(checks).buffered(CONCURRENT_LOOKUPS).collect().await,
    })
}

/// What the scheduled checks have found for an address.
fn scheduled(known: &Listings, address: IpAddr) -> Vec<proto::SourceListing> {
    let found = known.iter().filter_map(|(list, states)| {
        let ListingState { is_listed, has_failed } = *states.get(&address)?;
        Some(proto::SourceListing { blocklist: list.clone(), is_listed, has_failed })
    });
    found.collect()
}

/// The listings in the blocklists other than those that have just been `asked`.
fn scheduled_faults(listings: &[proto::SourceListing], asked: &[String]) -> Vec<String> {
    let listed = listings.iter().filter(|it| it.is_listed).map(|it| it.blocklist.as_str());
    let others = listed.filter(|list| !asked.iter().any(|zone| zone.ends_with(*list)));
    others.map(|list| format!("listed by {list} at the last scheduled check")).collect()
}

/// Maps each source to the virtual MTAs that use it. An empty `wanted` selects all virtual MTAs.
pub(super) fn sources(config: &Config, wanted: &str) -> BTreeMap<Source, Vec<String>> {
    let mut found: BTreeMap<Source, Vec<String>> = BTreeMap::new();
    for (name, vmta) in &config.vmtas {
        if !wanted.is_empty() && name != wanted {
            continue;
        }
        for host in &vmta.source_hosts {
            let greeting = host.host_name.as_ref().or(vmta.host_name.as_ref());
            let greeting = greeting.unwrap_or(&config.server.host_name).to_lowercase();
            found.entry((host.address, greeting)).or_default().push(name.clone());
        }
    }
    found.values_mut().for_each(|vmtas| vmtas.sort_unstable());
    found
}

async fn look_up(
    dns: &dyn Resolve,
    blocklists: &[String],
    (address, greeting): Source,
    vmtas: Vec<String>,
) -> proto::CheckedSource {
    let (names, faults) = reverse_dns(dns, address).await;
    let mut faults: Vec<String> = faults.into_iter().map(|fault| fault.text).collect();
    // Do not report the HELO name again if it was already reported as a PTR name.
    let is_reported = !faults.is_empty() && names.contains(&greeting);
    if !is_reported {
        let fault = forward_mismatch(dns, &greeting, address).await;
        faults.extend(fault.map(|fault| format!("it greets as {}", fault.text)));
    }
    for list in blocklists {
        match listing(dns, list, address).await {
            Listing::Clear => {}
            Listing::Listed(codes) => faults.push(format!("listed by {list} ({codes})")),
            Listing::Unknown(why) => faults.push(format!("{list} {why}")),
        }
    }
    proto::CheckedSource {
        address: address.to_string(),
        greeting,
        vmtas,
        names,
        faults,
        listings: Vec::new(),
    }
}

/// The PTR names of an address, and the faults unless one of them resolves to the address.
pub(super) async fn reverse_dns(dns: &dyn Resolve, address: IpAddr) -> (Vec<String>, Vec<Fault>) {
    let names = match dns.names(address).await.map_err(DnsError::temporary) {
        Ok(names) => names,
        Err(why) => {
            let text = match &why {
                None => "no name in reverse DNS".to_owned(),
                Some(why) => format!("reverse DNS does not answer: {why}"),
            };
            return (Vec::new(), vec![Fault { text, is_temporary: why.is_some() }]);
        }
    };
    let mut faults = Vec::new();
    for name in names.iter().take(NAMES_MAX) {
        let Some(fault) = forward_mismatch(dns, name, address).await else {
            faults.clear();
            break;
        };
        faults.push(Fault { text: format!("its reverse DNS name is {}", fault.text), ..fault });
    }
    (names, faults)
}

/// Describes the problem if `name` does not resolve to `address`.
pub(super) async fn forward_mismatch(
    dns: &dyn Resolve,
    name: &str,
    address: IpAddr,
) -> Option<Fault> {
    let (problem, is_temporary) =
        match dns.addresses_in(name.to_owned(), Family::of(&address)).await {
            Ok(found) if found.contains(&address) => return None,
            Ok(found) => (format!("resolves to {}", joined(&found)), false),
            Err(DnsError::NoSuchDomain | DnsError::NoRecords) => {
                ("has no such address".to_owned(), false)
            }
            Err(DnsError::Temporary(why)) => (format!("cannot be resolved: {why}"), true),
        };
    Some(Fault { text: format!("{name}, which {problem}"), is_temporary })
}

/// Queries a blocklist for an address (RFC 5782).
pub(super) async fn listing(dns: &dyn Resolve, list: &str, address: IpAddr) -> Listing {
    let ask = |address| dns.addresses_in(format!("{}.{list}", reversed(address)), Family::V4);
    match ask(address).await {
        Ok(found) => read_codes(&found),
        Err(DnsError::Temporary(why)) => Listing::Unknown(format!("does not answer: {why}")),
        // The address is not listed. A mistyped blocklist zone would give the same answer, so check
        // that the zone has the standard test entry.
        Err(DnsError::NoSuchDomain | DnsError::NoRecords) => match ask(ALWAYS_LISTED).await {
            Err(DnsError::NoSuchDomain | DnsError::NoRecords) => {
                Listing::Unknown("is not a blocklist: it does not list 127.0.0.2".to_owned())
            }
            Err(DnsError::Temporary(why)) => Listing::Unknown(format!("does not answer: {why}")),
            Ok(_) => Listing::Clear,
        },
    }
}

fn read_codes(found: &[IpAddr]) -> Listing {
    let codes = joined(found);
    // Large lists return these codes to refuse queries from public resolvers.
    let refuses = codes.contains("127.255.255.") || codes == "127.0.0.1";
    match found.iter().all(IpAddr::is_loopback) {
        true if refuses => {
            Listing::Unknown(format!("does not answer this node's name server ({codes})"))
        }
        true => Listing::Listed(codes),
        false => Listing::Unknown(format!("is not a blocklist: it answers {codes}")),
    }
}

fn joined(addresses: &[IpAddr]) -> String {
    addresses.iter().map(IpAddr::to_string).collect::<Vec<_>>().join(", ")
}

/// Formats an address in the reversed form of blocklist queries.
pub(super) fn reversed(address: IpAddr) -> String {
    let parts: Vec<String> = match address {
        IpAddr::V4(v4) => v4.octets().iter().rev().map(u8::to_string).collect(),
        IpAddr::V6(v6) => {
            let nibbles = |byte: &u8| format!("{:x}.{:x}", byte & 15, byte >> 4);
            v6.octets().iter().rev().map(nibbles).collect()
        }
    };
    parts.join(".")
}

#[cfg(test)]
mod tests {
    use convoy_dns::Mx;
    use futures_util::FutureExt as _;
    use futures_util::future::{BoxFuture, ready};

    use super::*;

    /// A fake resolver with two blocklists, and the names one.example and two.example, of which
    /// only the first is forward-confirmed.
    struct Zone;

    impl Resolve for Zone {
        fn mx(&self, _: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
            ready(Err(DnsError::NoRecords)).boxed()
        }

        fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
            let found: Result<Vec<IpAddr>, DnsError> = match host.as_str() {
                "one.example" => Ok(vec![[192, 0, 2, 1].into()]),
                "two.example" => Ok(vec![[192, 0, 2, 9].into()]),
                "2.0.0.127.list.example" | "1.2.0.192.list.example" => {
                    Ok(vec![[127, 0, 0, 2].into()])
                }
                "1.2.0.192.large.example" => Ok(vec![[127, 255, 255, 254].into()]),
                "1.2.0.192.shop.example" => Ok(vec![[198, 51, 100, 1].into()]),
                "1.2.0.192.slow.example" => Err(DnsError::Temporary("time-out".into())),
                _ => Err(DnsError::NoSuchDomain),
            };
            ready(found).boxed()
        }

        fn names(&self, address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
            let found = match address.to_string().as_str() {
                "192.0.2.1" => Ok(vec!["two.example".to_owned(), "one.example".to_owned()]),
                "192.0.2.2" => Ok(vec!["two.example".to_owned()]),
                _ => Err(DnsError::NoRecords),
            };
            ready(found).boxed()
        }

        fn clear_cache(&self) {}
    }

    #[tokio::test]
    async fn an_address_needs_forward_confirmed_reverse_dns_and_no_listing() {
        for (address, greeting, lists, expected) in [
            ("192.0.2.1", "one.example", "", &[][..]),
            (
                "192.0.2.1",
                "two.example",
                "",
                &["it greets as two.example, which resolves to 192.0.2.9"],
            ),
            (
                "192.0.2.2",
                "two.example",
                "list.example",
                &["its reverse DNS name is two.example, which resolves to 192.0.2.9"],
            ),
            (
                "192.0.2.3",
                "gone.example",
                "",
                &["no name in reverse DNS", "it greets as gone.example, which has no such address"],
            ),
            (
                "192.0.2.1",
                "one.example",
                "list.example large.example shop.example slow.example typo.example",
                &[
                    "listed by list.example (127.0.0.2)",
                    "large.example does not answer this node's name server (127.255.255.254)",
                    "shop.example is not a blocklist: it answers 198.51.100.1",
                    "slow.example does not answer: time-out",
                    "typo.example is not a blocklist: it does not list 127.0.0.2",
                ],
            ),
        ] {
            let lists: Vec<String> = lists.split_whitespace().map(str::to_owned).collect();
            let source = (address.parse().unwrap(), greeting.to_owned());
            let checked = look_up(&Zone, &lists, source, Vec::new()).await;
            assert_eq!(checked.faults, expected, "{address}");
        }
    }

    #[tokio::test]
    async fn a_scheduled_check_counts_only_listings_and_keeps_one_while_its_list_fails() {
        use crate::diagnose::blocklists::check;

        // The system chooses the address of one virtual MTA, so that of the host name stands in.
        let text = "host-name one.example\n\
                    source-blocklists list.example,large.example,shop.example,slow.example\n\
                    <virtual-mta b>\n smtp-source-host 192.0.2.2\n</virtual-mta>\n";
        let (first, second) = (IpAddr::from([192, 0, 2, 1]), IpAddr::from([192, 0, 2, 2]));
        let listed = ListingState { is_listed: true, has_failed: false };
        let earlier = Listings::from([
            ("slow.example".to_owned(), [(first, listed)].into()),
            ("list.example".to_owned(), [(second, listed)].into()),
        ]);
        let found = check(&Zone, &Config::from_text(text).unwrap(), &earlier).await;
        for (list, address, is_listed, has_failed) in [
            ("list.example", first, true, false),
            ("list.example", second, false, false),
            ("large.example", first, false, true),
            ("shop.example", first, false, true),
            ("slow.example", first, true, true),
        ] {
            assert_eq!(found[list][&address], ListingState { is_listed, has_failed }, "{list}");
            let shown = proto::SourceListing { blocklist: list.to_owned(), is_listed, has_failed };
            assert!(scheduled(&found, address).contains(&shown), "{list}");
        }
    }

    #[test]
    fn each_source_is_listed_once_with_its_virtual_mtas() {
        let text = "host-name MTA.example\nsmtp-source-host 192.0.2.1\n\
                    <virtual-mta b>\n host-name b.example\n smtp-source-host 192.0.2.2\n\
                    </virtual-mta>\n<virtual-mta a>\n smtp-source-host 192.0.2.2 b.example\n\
                    smtp-source-host 192.0.2.1\n</virtual-mta>\n";
        let config = Config::from_text(text).unwrap();
        let shown = |wanted: &str| -> Vec<String> {
            let sources = sources(&config, wanted).into_iter();
            sources.map(|((ip, name), vmtas)| format!("{ip} {name} {}", vmtas.join(" "))).collect()
        };
        assert_eq!(shown(""), ["192.0.2.1 mta.example a {default}", "192.0.2.2 b.example a b"]);
        assert_eq!(shown("b"), ["192.0.2.2 b.example b"]);
    }

    #[test]
    fn blocklist_queries_reverse_the_address() {
        assert_eq!(reversed("192.0.2.1".parse().unwrap()), "1.2.0.192");
        let expected = format!("7.0.0.0.{}8.b.d.0.1.0.0.2", "0.".repeat(20));
        assert_eq!(reversed("2001:db8::7".parse().unwrap()), expected);
    }
}
