mod denials;
mod failover;
mod unsigned_zones;

use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};

use convoy_base::fair_share::Party;
use convoy_base::testing::time::fast_forward_while;
use hickory_resolver::Hosts;
use hickory_resolver::config::ResolverOpts;
use hickory_resolver::proto::op::{Message, ResponseCode};
use hickory_resolver::proto::rr::Record;
use hickory_resolver::proto::rr::rdata::{A, AAAA, CNAME, MX, NULL, PTR, SOA, TXT};
use tokio::net::UdpSocket;
use tokio::sync::watch;

use super::state::system;
use super::*;

/// The default timeout of one try.
const TRY_TIMEOUT: Duration = Duration::from_secs(5);

/// A local name server that answers from a fixed zone.
struct Server {
    address: SocketAddr,
    queries: Arc<AtomicUsize>,
}

impl Server {
    async fn start() -> Self {
        Self::with(reply).await
    }

    /// A server that answers with `reply` instead of the fixed zone.
    async fn with(reply: impl Fn(&Message) -> Option<Message> + Send + 'static) -> Self {
        Self::on(UdpSocket::bind("127.0.0.1:0").await.unwrap(), reply)
    }

    fn on(socket: UdpSocket, reply: impl Fn(&Message) -> Option<Message> + Send + 'static) -> Self {
        let address = socket.local_addr().unwrap();
        let queries = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&queries);
        tokio::spawn(async move {
            let mut buffer = [0; 1500];
            while let Ok((length, from)) = socket.recv_from(&mut buffer).await {
                counter.fetch_add(1, Ordering::SeqCst);
                let query = Message::from_vec(&buffer[..length]).expect("a query");
                if let Some(reply) = reply(&query) {
                    socket.send_to(&reply.to_vec().unwrap(), from).await.unwrap();
                }
            }
        });
        Self { address, queries }
    }

    /// A resolver that queries only this server, without retries.
    fn resolver(&self, hosts: &str) -> SystemResolver {
        self.resolver_with(Duration::from_secs(10), hosts)
    }

    /// The same with a short timeout, for names that the server leaves unanswered.
    fn impatient_resolver(&self) -> SystemResolver {
        self.resolver_with(Duration::from_millis(200), "")
    }

    fn resolver_with(&self, timeout: Duration, hosts: &str) -> SystemResolver {
        let mut options = ResolverOpts::default();
        options.timeout = timeout;
        options.attempts = 0;
        let mut table = Hosts::default();
        table.read_hosts_conf(hosts.as_bytes()).unwrap();
        let state = State::new(vec![self.address], options, None).expect("a resolver");
        SystemResolver::with(state.with_hosts(Arc::new(table)), Settings::default())
    }
}

fn name(text: &str) -> Name {
    Name::from_ascii(text).unwrap()
}

/// The response to a query; `None` leaves the query unanswered.
fn reply(query: &Message) -> Option<Message> {
    let question = query.queries[0].clone();
    let asked = question.name().to_ascii().to_ascii_lowercase();
    let mut reply = Message::response(query.metadata.id, query.metadata.op_code);
    reply.metadata.recursion_desired = true;
    reply.metadata.recursion_available = true;
    reply.add_query(question.clone());
    let answers: Vec<RData> = match (asked.as_str(), question.query_type()) {
        ("silent.test.", _) | ("halfsilent.test.", RecordType::A) => return None,
        ("broken.test.", _) | ("half.test.", RecordType::AAAA) => {
            reply.metadata.response_code = ResponseCode::ServFail;
            return Some(reply);
        }
        ("refused.test.", _) => {
            reply.metadata.response_code = ResponseCode::Refused;
            return Some(reply);
        }
        ("d.test.", RecordType::MX) => vec![
            RData::MX(MX::new(20, name("MX2.d.test."))),
            RData::MX(MX::new(10, name("mx1.d.test."))),
        ],
        ("halfsilent4.test.", RecordType::AAAA) => return None,
        ("halfsilent4.test.", RecordType::A) => vec![RData::A(A::new(192, 0, 2, 4))],
        ("odd.test.", RecordType::MX) => {
            let labels = [&b"a:b/c"[..], b"echo", b"test"];
            vec![RData::MX(MX::new(0, Name::from_labels(labels).unwrap()))]
        }
        ("odd.test.", RecordType::TXT) => vec![
            RData::Unknown { code: RecordType::TXT, rdata: NULL::new() },
            RData::TXT(TXT::try_new([&b"v=spf1 \x96"[..], b"all"].into_iter()).unwrap()),
        ],
        // Names below `echo.test` have their first label as a TXT record.
        (echo, RecordType::TXT) if echo.ends_with(".echo.test.") => {
            vec![RData::TXT(TXT::try_new(question.name().iter().take(1)).unwrap())]
        }
        ("null.test.", RecordType::MX) => vec![RData::MX(MX::new(0, Name::root()))],
        ("alias.test.", _) => vec![RData::CNAME(CNAME(name("d.test.")))],
        ("dangling.test.", _) => vec![RData::CNAME(CNAME(name("gone.test.")))],
        ("mx1.d.test.", RecordType::A) | ("half.test.", RecordType::A) => {
            vec![RData::A(A::new(192, 0, 2, 1))]
        }
        ("mx1.d.test.", RecordType::AAAA) => {
            vec![RData::AAAA(AAAA::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1))]
        }
        ("1.2.0.192.in-addr.arpa.", RecordType::PTR) => {
            vec![RData::PTR(PTR(name("Host.d.test.")))]
        }
        ("d.test." | "empty.test." | "half.test." | "halfsilent.test.", _) => Vec::new(),
        _ => {
            reply.metadata.response_code = ResponseCode::NXDomain;
            Vec::new()
        }
    };
    if answers.is_empty() {
        let soa = SOA::new(name("ns.test."), name("root.test."), 1, 3600, 600, 86400, 600);
        reply.add_authority(Record::from_rdata(name("test."), 600, RData::SOA(soa)));
    }
    let owner = question.name();
    reply.add_answers(answers.into_iter().map(|d| Record::from_rdata(owner.clone(), 300, d)));
    Some(reply)
}

/// The MX records as sorted strings of the form `PREFERENCE HOST`, or the error.
fn shown(found: Result<Vec<Mx>, DnsError>) -> Result<Vec<String>, DnsError> {
    found.map(|mut list| {
        list.sort();
        list.iter().map(|mx| format!("{} {}", mx.preference, mx.host)).collect()
    })
}

fn is_temporary<T: std::fmt::Debug>(found: &Result<T, DnsError>) -> bool {
    matches!(found, Err(DnsError::Temporary(_)))
}

#[tokio::test]
async fn mx_lookups_follow_cnames() {
    let server = Server::start().await;
    let resolver = server.resolver("");
    for domain in ["d.test", "D.Test.", "alias.test"] {
        let found = shown(resolver.mx(domain).await);
        assert_eq!(found, Ok(vec!["10 mx1.d.test".into(), "20 mx2.d.test".into()]), "{domain}");
    }
    assert_eq!(shown(resolver.mx("null.test").await), Ok(vec!["0 ".into()]));
}

#[tokio::test]
async fn negative_responses_are_distinguished_from_lookup_failures() {
    let server = Server::start().await;
    let resolver = server.impatient_resolver();
    let check = async |domain: &str, expected: DnsError| {
        assert_eq!(resolver.mx(domain).await, Err(expected.clone()), "{domain}");
        assert_eq!(resolver.addresses(domain).await, Err(expected), "{domain}");
    };
    check("gone.test", DnsError::NoSuchDomain).await;
    check("dangling.test", DnsError::NoSuchDomain).await;
    check("empty.test", DnsError::NoRecords).await;
    let too_long = format!("{}.test", "x".repeat(64));
    check(&too_long, DnsError::NoSuchDomain).await;
    check("two..dots.test", DnsError::NoSuchDomain).await;
    for domain in ["broken.test", "refused.test", "silent.test"] {
        assert!(is_temporary(&resolver.mx(domain).await), "{domain}");
        assert!(is_temporary(&resolver.addresses(domain).await), "{domain}");
    }
}

#[tokio::test]
async fn addresses_of_both_families_are_found() {
    let server = Server::start().await;
    let resolver = server.impatient_resolver();
    let both = vec!["2001:db8::1".parse().unwrap(), "192.0.2.1".parse().unwrap()];
    assert_eq!(resolver.addresses("mx1.d.test").await, Ok(both));
    // A failure in one family neither hides the other's addresses nor counts as having none.
    let one = vec!["192.0.2.1".parse().unwrap()];
    assert_eq!(resolver.addresses("half.test").await, Ok(one));
    assert!(is_temporary(&resolver.addresses("halfsilent.test").await));
}

#[tokio::test]
async fn an_unanswered_aaaa_query_does_not_hold_back_a_records() {
    let server = Server::start().await;
    let resolver = SystemResolver::new(&[server.address], None).unwrap();
    let lookup = timeout(TRY_TIMEOUT, resolver.addresses("halfsilent4.test"));
    let found = fast_forward_while(|| server.queries.load(Ordering::SeqCst) >= 2, lookup).await;
    assert_eq!(found, Ok(Ok(vec!["192.0.2.4".parse().unwrap()])));
}

#[tokio::test]
async fn abandoned_lookups_of_one_name_share_a_permit() {
    let server = Server::start().await;
    let resolver = SystemResolver::new(&[server.address], None).unwrap();
    for _ in 0..LOOKUPS_MAX * 2 {
        assert!(resolver.mx("silent.test").now_or_never().is_none());
    }
    resolver.mx("d.test").await.expect("found");
    assert_eq!(resolver.permits.used(), 1);
}

#[tokio::test]
async fn a_tenant_whose_name_servers_never_answer_delays_only_its_own_lookups() {
    let is_dead = |query: &Message| query.queries[0].name().to_ascii().starts_with("dead");
    let server = Server::with(move |query| if is_dead(query) { None } else { reply(query) }).await;
    let resolver = server.resolver_with(LOOKUP_TIMEOUT, "");
    resolver.permits.set_capacity(16);
    let [a, b] = ["a", "b"].map(|name| watch::Sender::new(Party::of(Some(name))));
    for n in 0..32 {
        let dead = format!("dead{n}.test");
        assert!(party::on_behalf_of(a.subscribe(), resolver.mx(&dead)).now_or_never().is_none());
    }
    let mut waiting = Box::pin(party::on_behalf_of(a.subscribe(), resolver.mx("d.test")));
    assert!(waiting.as_mut().now_or_never().is_none());
    let found = party::on_behalf_of(b.subscribe(), resolver.mx("d.test")).await;
    assert!(found.is_ok() && waiting.as_mut().now_or_never().is_none());
    // Another tenant's mail has joined the queue for which the first one is waiting.
    a.send_replace(Party::Operator);
    assert_eq!(waiting.await, found);
    assert_eq!(resolver.permits.used(), 14);
}

#[tokio::test]
async fn names_with_any_ascii_character_are_queried() {
    let resolver = Server::start().await.resolver("");
    for label in ["ann+news", "b=c", "a:b/c", "50% off", "-x", "a\\b", "\"q\"", "a@b", "x*"] {
        let found = resolver.texts(&format!("{label}.echo.test")).await;
        assert_eq!(found, Ok(vec![label.to_owned()]));
    }
    let hosts = resolver.exchangers("odd.test".to_owned()).await;
    assert_eq!(hosts, Ok(vec!["a:b/c.echo.test".to_owned()]));
}

#[tokio::test]
async fn txt_records_may_be_empty_or_not_utf_8() {
    let resolver = Server::start().await.resolver("");
    assert_eq!(resolver.texts("odd.test").await, Ok(vec!["v=spf1 \u{fffd}all".to_owned()]));
}

#[tokio::test]
async fn reverse_lookups_return_ptr_names() {
    let server = Server::start().await;
    let resolver = server.resolver("");
    let names = resolver.names("192.0.2.1".parse().unwrap()).await;
    assert_eq!(names, Ok(vec!["host.d.test".to_owned()]));
    let none = resolver.names("192.0.2.2".parse().unwrap()).await;
    assert_eq!(none, Err(DnsError::NoSuchDomain));
}

#[tokio::test]
async fn the_hosts_file_and_localhost_are_honoured() {
    let server = Server::start().await;
    let resolver = server.resolver("192.0.2.7 static.test\n192.0.2.8 mx1.d.test\n");
    let check = async |host: &str, expected: &[&str]| {
        let expected: Vec<IpAddr> = expected.iter().map(|a| a.parse().unwrap()).collect();
        assert_eq!(resolver.addresses(host).await, Ok(expected), "{host}");
    };
    check("static.test", &["192.0.2.7"]).await;
    check("mx1.d.test", &["192.0.2.8"]).await;
    check("localhost", &["::1", "127.0.0.1"]).await;
    assert_eq!(server.queries.load(Ordering::SeqCst), 0);
    // The name exists in the hosts file, although the name server returns NXDOMAIN.
    assert_eq!(resolver.mx("static.test").await, Err(DnsError::NoRecords));
}

#[tokio::test]
async fn responses_are_cached_until_the_cache_is_cleared() {
    let server = Server::start().await;
    let resolver = server.resolver("");
    let ask = async |expected: usize| {
        resolver.mx("d.test").await.expect("found");
        assert_eq!(resolver.mx("gone.test").await, Err(DnsError::NoSuchDomain));
        assert_eq!(server.queries.load(Ordering::SeqCst), expected);
    };
    // Checking the denial takes two queries.
    ask(4).await;
    ask(4).await;
    Resolve::clear_cache(&resolver);
    ask(8).await;
}

#[tokio::test]
async fn evicting_one_name_keeps_the_others_cached() {
    let server = Server::start().await;
    let resolver = server.resolver("");
    let ask = async |expected: usize| {
        resolver.mx("d.test").await.expect("found");
        assert_eq!(resolver.mx("gone.test").await, Err(DnsError::NoSuchDomain));
        assert_eq!(resolver.addresses("mx1.d.test").await.map(|found| found.len()), Ok(2));
        assert_eq!(server.queries.load(Ordering::SeqCst), expected);
    };
    ask(6).await;
    Resolve::forget(&resolver, "d.test");
    ask(7).await;
    Resolve::forget(&resolver, "mx1.d.test");
    ask(9).await;
}

#[test]
fn look_ups_may_come_from_other_runtimes() {
    let owner =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
    let (resolver, _server) = owner.block_on(async {
        let server = Server::start().await;
        (Arc::new(server.resolver("")), server)
    });
    for _ in 0..2 {
        let asked = Arc::clone(&resolver);
        let asking = std::thread::spawn(move || {
            let own = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            own.block_on(Resolve::addresses(&*asked, "mx1.d.test".to_owned()))
        });
        assert_eq!(asking.join().unwrap().map(|found| found.len()), Ok(2));
        resolver.clear_cache();
    }
}

#[test]
fn without_a_name_server_there_is_no_resolver() {
    let check = |file: io::Result<&str>, expected: Result<&[&str], &str>| match (
        system(file.map(|text| text.as_bytes().to_vec())),
        expected,
    ) {
        (Ok((config, _)), Ok(servers)) => {
            let found: Vec<_> = config.name_servers.iter().map(|s| s.ip.to_string()).collect();
            assert_eq!(found, servers);
            assert!(config.search.is_empty() && config.domain.is_none());
        }
        (Err(error), Err(text)) => assert!(error.to_string().contains(text), "{error}"),
        (found, _) => panic!("{found:?}"),
    };
    check(Err(io::ErrorKind::NotFound.into()), Err("no name servers: none configured"));
    check(Ok("search example.com\n"), Err("no name servers: none configured"));
    let typical = "domain example.com\nsearch a.example b.example\nnameserver 192.0.2.53\n";
    check(Ok(typical), Ok(&["192.0.2.53"]));
}

#[tokio::test]
async fn the_edns_payload_size_is_advertised() {
    for (given, advertised) in [(None, 1232), (Some(600), 600)] {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let address = socket.local_addr().unwrap();
        let resolver = SystemResolver::new(&[address], given).expect("a resolver");
        let asking = tokio::spawn(async move { resolver.mx("d.test").await });
        let mut buffer = [0; 1500];
        let (length, _) = socket.recv_from(&mut buffer).await.unwrap();
        let query = Message::from_vec(&buffer[..length]).expect("a query");
        assert_eq!(query.edns.map(|edns| edns.max_payload()), Some(advertised));
        asking.abort();
    }
}
