use std::collections::HashMap;

use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;

use super::*;
use crate::{Family, Mx};

/// A fake resolver that answers from records supplied by the test.
#[derive(Default)]
struct Zone {
    mx: HashMap<String, Result<Vec<Mx>, DnsError>>,
    addresses: HashMap<String, Result<Vec<IpAddr>, DnsError>>,
    /// The address lookups that never end.
    silent: Vec<(String, Family)>,
}

fn down() -> DnsError {
    DnsError::Temporary("server failure".to_owned())
}

impl Zone {
    /// Lines of `NAME mx PREFERENCE HOST`, `NAME a ADDRESS`, or `NAME (mx|a) none|down`.
    fn new(lines: &[&str]) -> Self {
        let mut zone = Self::default();
        for line in lines {
            let words: Vec<_> = line.split(' ').collect();
            let name = words[0].to_owned();
            match words[1..] {
                ["mx", "none"] => drop(zone.mx.insert(name, Err(DnsError::NoRecords))),
                ["mx", "down"] => drop(zone.mx.insert(name, Err(down()))),
                ["a", "none"] => drop(zone.addresses.insert(name, Err(DnsError::NoRecords))),
                ["a", "down"] => drop(zone.addresses.insert(name, Err(down()))),
                ["a", address] => {
                    let known = zone.addresses.entry(name).or_insert_with(|| Ok(Vec::new()));
                    known.as_mut().unwrap().push(address.parse().unwrap());
                }
                ["mx", preference, host] => {
                    let host = host.trim_end_matches('.').to_owned();
                    let mx = Mx { preference: preference.parse().unwrap(), host };
                    let known = zone.mx.entry(name).or_insert_with(|| Ok(Vec::new()));
                    known.as_mut().unwrap().push(mx);
                }
                _ => panic!("{line}"),
            }
        }
        zone
    }
}

fn answer<T: Clone + Send + 'static>(
    known: Option<&Result<T, DnsError>>,
    exists: bool,
) -> BoxFuture<'static, Result<T, DnsError>> {
    let missing = if exists { DnsError::NoRecords } else { DnsError::NoSuchDomain };
    let answer = known.cloned().unwrap_or(Err(missing));
    async move { answer }.boxed()
}

impl Resolve for Zone {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        answer(self.mx.get(&domain), self.addresses.contains_key(&domain))
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        answer(self.addresses.get(&host), self.mx.contains_key(&host))
    }

    fn addresses_in(
        &self,
        host: String,
        family: Family,
    ) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        if self.silent.contains(&(host.clone(), family)) {
            return std::future::pending().boxed();
        }
        let of_family = move |ip: &IpAddr| Family::of(ip) == family;
        self.addresses(host)
            .map(move |all| Ok(all?.into_iter().filter(of_family).collect()))
            .boxed()
    }

    fn names(&self, _address: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        async { Err(DnsError::NoRecords) }.boxed()
    }

    fn clear_cache(&self) {}
}

fn sender() -> RouteOrigin {
    RouteOrigin {
        names: vec!["US.test".to_owned()],
        sockets: vec!["192.0.2.99:25".parse().unwrap()],
        ipv4: true,
        ipv6: true,
        needs_mx: false,
    }
}

/// The candidates in order, as strings of the form `preference host address`, or the error.
fn shown(result: Result<Vec<Candidate>, RouteError>) -> Result<Vec<String>, RouteError> {
    let line = |c: &Candidate| format!("{} {} {}", c.preference, c.host, c.address);
    result.map(|candidates| candidates.iter().map(line).collect())
}

async fn check(lines: &[&str], domain: &str, expected: Result<&[&str], RouteError>) {
    let zone = Zone::new(lines);
    for seed in 0..8 {
        let found = shown(plan(&zone, domain, 25, &sender(), seed).await);
        let expected = expected.clone().map(|list| list.iter().map(|s| (*s).to_owned()).collect());
        assert_eq!(found, expected, "{lines:?} with seed {seed}");
    }
}

async fn plan_hosts(
    resolver: &dyn Resolve,
    levels: &[Vec<Hop>],
    sender: &RouteOrigin,
    seed: u64,
) -> Result<Vec<Candidate>, RouteError> {
    match route_by_hosts(resolver, levels, sender, seed, AwaitedLookups::ForAll).await {
        Ok(route) => route.into_candidates(),
        Err(failures) => {
            let errors = failures.into_iter().map(|(_, error)| error);
            Err(errors.fold(RouteError::NoMx, error_to_report))
        }
    }
}

#[tokio::test]
async fn mx_hosts_are_ordered_by_preference_with_alternating_families() {
    let zone = [
        "d.test mx 20 two.test",
        "d.test mx 10 one.test",
        "one.test a 192.0.2.1",
        "two.test a 2001:db8::2",
        "two.test a 192.0.2.2",
    ];
    let expected =
        ["10 one.test 192.0.2.1:25", "20 two.test [2001:db8::2]:25", "20 two.test 192.0.2.2:25"];
    check(&zone, "d.test", Ok(&expected)).await;
}

#[tokio::test]
async fn hosts_of_equal_preference_are_shuffled_by_the_seed() {
    let lines: Vec<String> = (1..=4)
        .flat_map(|n| [format!("d.test mx 10 h{n}.test"), format!("h{n}.test a 192.0.2.{n}")])
        .collect();
    let zone = Zone::new(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    let mut first = HashSet::new();
    for seed in 0..64 {
        let found = plan(&zone, "d.test", 25, &sender(), seed).await.unwrap();
        assert_eq!(found.len(), 4);
        let again = plan(&zone, "d.test", 25, &sender(), seed).await.unwrap();
        assert_eq!(found, again);
        first.insert(found[0].host.clone());
    }
    assert_eq!(first.len(), 4, "every host comes first sometimes");
}

#[tokio::test]
async fn a_domain_without_mx_records_is_its_own_implicit_mx() {
    check(&["d.test mx none", "d.test a 192.0.2.1"], "d.test", Ok(&["0 d.test 192.0.2.1:25"]))
        .await;
    check(&["d.test mx none"], "d.test", Err(RouteError::NoMx)).await;
    check(&["d.test mx none", "d.test a down"], "d.test", Err(down().into())).await;
    check(&[], "d.test", Err(RouteError::NoSuchDomain)).await;
    // If the MX lookup fails, the address record must not be used as an implicit MX.
    check(&["d.test mx down", "d.test a 192.0.2.1"], "d.test", Err(down().into())).await;
    let zone = Zone::new(&["d.test mx none", "d.test a 192.0.2.1"]);
    let strict = RouteOrigin { needs_mx: true, ..sender() };
    assert_eq!(plan(&zone, "d.test", 25, &strict, 0).await, Err(RouteError::NoMx));
}

#[tokio::test]
async fn a_null_mx_rejects_mail() {
    check(&["d.test mx 0 .", "d.test a 192.0.2.1"], "d.test", Err(RouteError::NullMx)).await;
    // A null MX is ignored if there are other MX records.
    let zone = ["d.test mx 0 .", "d.test mx 10 one.test", "one.test a 192.0.2.1"];
    check(&zone, "d.test", Ok(&["10 one.test 192.0.2.1:25"])).await;
}

#[tokio::test]
async fn mx_hosts_without_an_address_are_skipped() {
    let zone = [
        "d.test mx 5 gone.test",
        "d.test mx 6 bare.test",
        "bare.test a none",
        "d.test mx 7 slow.test",
        "slow.test a down",
        "d.test mx 10 one.test",
        "one.test a 192.0.2.1",
    ];
    check(&zone, "d.test", Ok(&["10 one.test 192.0.2.1:25"])).await;
    check(&zone[..3], "d.test", Err(RouteError::NoMx)).await;
    check(&zone[..5], "d.test", Err(down().into())).await;
}

#[tokio::test]
async fn this_server_and_equal_or_less_preferred_hosts_are_excluded() {
    let zone = [
        "d.test mx 10 one.test",
        "d.test mx 20 us.test",
        "d.test mx 20 two.test",
        "d.test mx 30 three.test",
        "one.test a 192.0.2.1",
        "two.test a 192.0.2.2",
        "three.test a 192.0.2.3",
        "us.test a 192.0.2.98",
    ];
    check(&zone, "d.test", Ok(&["10 one.test 192.0.2.1:25"])).await;
    check(&zone[1..], "d.test", Err(RouteError::Loop)).await;
    // This server is also recognized by its address under another name.
    let alias = [
        "d.test mx 10 one.test",
        "d.test mx 20 alias.test",
        "d.test mx 30 three.test",
        "one.test a 192.0.2.1",
        "alias.test a 192.0.2.99",
        "three.test a 192.0.2.3",
    ];
    check(&alias, "d.test", Ok(&["10 one.test 192.0.2.1:25"])).await;
    check(&alias[1..], "d.test", Err(RouteError::Loop)).await;
    let mut slow = alias;
    slow[3] = "one.test a down";
    check(&slow, "d.test", Err(down().into())).await;
    check(&["us.test mx none", "us.test a 192.0.2.98"], "us.test", Err(RouteError::Loop)).await;
}

#[tokio::test]
async fn a_server_that_listens_on_all_addresses_is_not_reached_by_loopback() {
    for (own, address, is_loop) in [
        ("0.0.0.0:25", "127.0.0.1", true),
        ("0.0.0.0:25", "127.9.9.9", true),
        ("0.0.0.0:25", "0.0.0.0", true),
        ("0.0.0.0:25", "::ffff:127.0.0.1", true),
        ("[::]:25", "::1", true),
        ("127.0.0.1:25", "0.0.0.0", true),
        ("0.0.0.0:25", "::1", false),
        ("0.0.0.0:2525", "127.0.0.1", false),
        ("0.0.0.0:25", "192.0.2.1", false),
    ] {
        let zone = Zone::new(&["d.test mx 10 trap.test", &format!("trap.test a {address}")]);
        let here = RouteOrigin { sockets: vec![own.parse().unwrap()], ..sender() };
        let found = plan(&zone, "d.test", 25, &here, 0).await;
        assert_eq!(found == Err(RouteError::Loop), is_loop, "{own} {address}: {found:?}");
    }
}

#[tokio::test]
async fn literals_need_no_look_up() {
    check(&[], "[192.0.2.1]", Ok(&["0 192.0.2.1 192.0.2.1:25"])).await;
    check(&[], "[IPv6:2001:db8::1]", Ok(&["0 2001:db8::1 [2001:db8::1]:25"])).await;
    check(&[], "[192.0.2.99]", Err(RouteError::Loop)).await;
    check(&[], "[192.0.2]", Err(RouteError::NoSuchDomain)).await;
    assert_eq!(literal("[ipv6:::1]"), Some("::1".parse().unwrap()));
    assert_eq!(literal("[2001:db8::1]"), None);
    assert_eq!(literal("192.0.2.1"), None);
    assert_eq!(literal("[é]"), None);
}

#[tokio::test]
async fn an_unreachable_address_family_is_a_temporary_error() {
    let zone = Zone::new(&["d.test mx 10 six.test", "six.test a 2001:db8::1"]);
    let old = RouteOrigin { ipv6: false, ..sender() };
    let found = plan(&zone, "d.test", 25, &old, 0).await;
    assert!(matches!(&found, Err(RouteError::Temporary(text)) if text.contains("family")));
    let route = route_by_mx(&zone, "d.test", 25, &old, 0, AwaitedLookups::ForAll).await;
    assert_eq!(route, Ok(Route::default()));
}

#[tokio::test]
async fn a_plan_is_bounded() {
    let lines: Vec<String> = (1..=30)
        .flat_map(|n| {
            let address = |net| format!("h{n}.test a 192.0.{net}.{n}");
            [format!("d.test mx {n} h{n}.test"), address(1), address(2), address(3)]
        })
        .collect();
    let zone = Zone::new(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    let found = plan(&zone, "d.test", 25, &sender(), 0).await.unwrap();
    assert_eq!(found.len(), CANDIDATES_MAX);
    assert_eq!((found[0].preference, found[19].preference), (1, 10));
}

#[tokio::test]
async fn a_host_with_many_addresses_does_not_crowd_out_later_hosts() {
    let mut lines: Vec<String> = (1..=200).map(|n| format!("many.test a 192.0.2.{n}")).collect();
    lines.retain(|line| line != "many.test a 192.0.2.99");
    for line in ["d.test mx 10 many.test", "d.test mx 20 one.test", "one.test a 198.51.100.1"] {
        lines.push(line.to_owned());
    }
    let zone = Zone::new(&lines.iter().map(String::as_str).collect::<Vec<_>>());
    let found = plan(&zone, "d.test", 25, &sender(), 0).await.unwrap();
    assert_eq!((found.len(), found[10].host.as_str()), (11, "one.test"));
    let found = plan(&zone, "many.test", 25, &sender(), 0).await.unwrap();
    assert_eq!(found.len(), CANDIDATES_MAX, "a single host may fill the whole route");
}

#[tokio::test]
async fn configured_hosts_are_ordered_by_level() {
    let zone = Zone::new(&[
        "d.test mx 20 two.test",
        "d.test mx 10 one.test",
        "one.test a 192.0.2.1",
        "two.test a 192.0.2.2",
        "relay.test a 192.0.2.5",
        "slow.test a down",
    ]);
    let hop = |target, port| Hop { target, port };
    let host = |name: &str| Target::Host(name.to_owned());
    let address = Target::Address("192.0.2.99".parse().unwrap());
    let levels = [
        vec![hop(host("relay.test"), 2525)],
        vec![hop(host("gone.test"), 25)],
        vec![hop(Target::Mx("d.test".to_owned()), 26)],
        vec![hop(address, 25)],
    ];
    let found = shown(plan_hosts(&zone, &levels, &sender(), 0).await).unwrap();
    let expected = [
        "0 relay.test 192.0.2.5:2525",
        "2 one.test 192.0.2.1:26",
        "2 two.test 192.0.2.2:26",
        "3 192.0.2.99 192.0.2.99:25",
    ];
    assert_eq!(found, expected);
    let check = async |hosts: &[&str], expected| {
        let levels = [hosts.iter().map(|name| hop(host(name), 25)).collect::<Vec<_>>()];
        assert_eq!(plan_hosts(&zone, &levels, &sender(), 0).await, Err(expected));
    };
    check(&["gone.test"], RouteError::NoSuchDomain).await;
    check(&["gone.test", "slow.test"], down().into()).await;
    check(&["slow.test", "gone.test"], down().into()).await;
    check(&[], RouteError::NoMx).await;
}

#[tokio::test(start_paused = true)]
async fn a_route_waits_only_for_its_most_preferred_new_address() {
    let mut zone = Zone::new(&[
        "d.test mx 10 one.test",
        "d.test mx 20 two.test",
        "one.test a 192.0.2.1",
        "one.test a 2001:db8::1",
        "two.test a 192.0.2.2",
    ]);
    let tried = ["192.0.2.1:25".parse().unwrap(), "[2001:db8::1]:25".parse().unwrap()];
    for (host, family, ipv4, known, expected) in [
        ("two.test", Family::V4, true, &[][..], Some(2)),
        ("one.test", Family::V6, true, &[], Some(2)),
        // The route waits if the addresses that it has are unreachable or have been tried.
        ("one.test", Family::V6, false, &[], None),
        ("two.test", Family::V4, true, &tried, None),
    ] {
        zone.silent = vec![(host.to_owned(), family)];
        let sender = RouteOrigin { ipv4, ..sender() };
        let route =
            route_by_mx(&zone, "d.test", 25, &sender, 0, AwaitedLookups::ForFirstExcept(known));
        let route = tokio::time::timeout(std::time::Duration::from_millis(500), route).await;
        let route = route.ok().map(Result::unwrap);
        assert!(route.as_ref().is_none_or(|route| route.is_partial));
        assert_eq!(route.map(|route| route.candidates.len()), expected, "{host} {family:?}");
    }
}
