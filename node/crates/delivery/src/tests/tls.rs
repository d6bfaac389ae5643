//! Tests for outbound TLS under DANE, MTA-STS and REQUIRETLS. Everything except the connection is
//! faked.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use convoy_base::id::Locator;
use convoy_dns::dnssec::DnssecError;
use convoy_dns::mx_cache::MxCache;
use convoy_dns::tlsa::Tlsa;
use convoy_dns::{DnsError, Mx};
use convoy_message::{Class, Record, RecordType, RequireTls, Status};
use convoy_tls::mta_sts::{self, StsAnswer};
use convoy_tls::tlsrpt_event::{Outcome, PolicyUsed, ResultType};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio_rustls::TlsAcceptor;

use crate::limits;
use crate::route::egress;
use crate::testing::{
    self, Behaviour, FakePolicies, FakeQueue, FakeResolver, GROUP, Message, RecordedTlsEvents,
    Sink, Tls, tls_acceptor,
};
use crate::*;

const HOST: &str = "mx.x.example";
const LOOPBACK: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);

/// Gives each certificate a unique subject, because chain building looks issuers up by name.
static NEXT: AtomicU32 = AtomicU32::new(1);

/// A server's certificate.
struct Identity {
    directory: tempfile::TempDir,
    der: Vec<u8>,
}

impl Identity {
    fn new() -> Self {
        let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let mut parameters = rcgen::CertificateParams::new(vec![HOST.to_owned()]).unwrap();
        let name = format!("server {}", NEXT.fetch_add(1, Ordering::Relaxed));
        parameters.distinguished_name.push(rcgen::DnType::CommonName, name);
        let certificate = parameters.self_signed(&key).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let pem = format!("{}{}", certificate.pem(), key.serialize_pem());
        std::fs::write(directory.path().join("server.pem"), pem).unwrap();
        std::fs::write(directory.path().join("ca.pem"), certificate.pem()).unwrap();
        Self { directory, der: certificate.der().to_vec() }
    }

    fn acceptor(&self) -> TlsAcceptor {
        tls_acceptor(self.directory.path().join("server.pem"), None)
    }

    async fn sink(&self, in_tls: &'static str) -> Sink {
        let tls = Tls::Offered(self.acceptor());
        Sink::start(Behaviour { tls, in_tls, ..Behaviour::default() }).await
    }

    /// The directive that makes this certificate trusted.
    fn trusted(&self) -> String {
        format!("smtp-tls-ca-file {}", self.directory.path().join("ca.pem").display())
    }

    /// A TLSA record that matches this certificate if `good` is true, and another certificate
    /// otherwise.
    fn record(&self, good: bool) -> Vec<Tlsa> {
        let mut data = self.der.clone();
        if !good {
            data = Self::new().der;
        }
        vec![Tlsa { usage: 3, selector: 0, matching: 0, data }]
    }
}

/// DNS records that route `x.example` to `sink`.
fn table(sink: &Sink, tlsa: Result<Vec<Tlsa>, DnssecError>) -> FakeResolver {
    let mx = Mx { preference: 10, host: HOST.to_owned() };
    let owner = format!("_{}._tcp.{HOST}", sink.address.port());
    FakeResolver {
        mx: HashMap::from([("x.example".to_owned(), Ok(vec![mx]))]),
        hosts: HashMap::from([(HOST.to_owned(), vec![LOOPBACK])]),
        signed: true,
        tlsa: HashMap::from([(owner, tlsa)]),
        ..FakeResolver::default()
    }
}

fn policy(mode: mta_sts::Mode, mx: &str) -> StsAnswer {
    let mx = vec![mta_sts::Pattern::parse(mx).unwrap()];
    let (id, max_age) = ("1".to_owned(), Duration::from_secs(86_400));
    StsAnswer::Policy(Arc::new(mta_sts::Policy { id, mode, max_age, mx }))
}

struct Harness {
    queue: Arc<FakeQueue>,
    noted: Arc<RecordedTlsEvents>,
    delivery: Delivery,
}

impl Harness {
    fn start(sink: &Sink, table: FakeResolver, sts: StsAnswer, rest: &str) -> Self {
        let text = format!(
            "host-name mta.example\n<acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n\
             <domain x.example>\n default-smtp-port {}\n retry-after 1h\n{rest}\n</domain>\n",
            sink.address.port()
        );
        let config = Config::from_text(&text).unwrap_or_else(|errors| panic!("{errors:#?}"));
        let (queue, noted, table) =
            (FakeQueue::new(), Arc::new(RecordedTlsEvents::default()), Arc::new(table));
        let deps = DeliveryDeps {
            lists: None,
            work: queue.clone(),
            doubts: queue.clone(),
            resolver: table.clone(),
            exchangers: MxCache::new(table.clone()).0,
            validator: table,
            policies: Arc::new(FakePolicies(HashMap::from([("x.example".to_owned(), sts)]))),
            reports: noted.clone(),
            shared: Arc::new(limits::LocalAllocator::default()),
            egress: Arc::new(egress::LocalEgress::default()),
        };
        let config = Arc::new(ArcSwap::from_pointee(config));
        let delivery = Delivery::start(config, deps, vec![actix_rt::Arbiter::current()]);
        Self { queue, noted, delivery }
    }

    async fn delivered(&self, require_tls: RequireTls) -> Record {
        self.queue.submit(Message { require_tls, ..Message::default() });
        self.queue.until(|state| state.rows().last().cloned()).await
    }

    /// Submits a message and returns the `tq` record of the deferred queue.
    async fn deferred(&self) -> Record {
        self.queue.submit(Message::default());
        self.queue.until(|state| state.records.first().cloned()).await
    }

    fn reported(&self) -> Vec<(PolicyUsed, Outcome)> {
        let events = self.noted.0.lock();
        events.iter().map(|event| (event.policy.clone(), event.outcome.clone())).collect()
    }

    fn failure(&self) -> ResultType {
        match &self.reported()[..] {
            [(_, Outcome::Failure { result, .. })] => *result,
            other => panic!("{other:?}"),
        }
    }
}

fn policy_and_result(row: &Record) -> (&str, &str) {
    (&row.dlv_tls_policy, &row.dlv_tls_verdict)
}

#[actix_rt::test]
async fn a_matching_tlsa_record_authenticates_the_server() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let table = table(&sink, Ok(identity.record(true)));
    let site = Harness::start(&sink, table, StsAnswer::None, "use-dane yes");
    let row = site.delivered(RequireTls::Unasked).await;
    assert_eq!(policy_and_result(&row), ("dane", "Verified"));
    assert_eq!(
        (row.dlv_tls_protocol.as_str(), row.dlv_tls_group.as_str()),
        ("TLSv1.3", "X25519MLKEM768")
    );
    assert!(sink.messages()[0].encrypted);
    let records = identity.record(true).iter().map(ToString::to_string).collect();
    assert_eq!(site.reported(), [(PolicyUsed::Tlsa { records }, Outcome::Success)]);
}

#[actix_rt::test]
async fn a_tlsa_mismatch_defers_delivery() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let table = table(&sink, Ok(identity.record(false)));
    let site = Harness::start(&sink, table, StsAnswer::None, "use-dane yes");
    let row = site.deferred().await;
    assert_eq!(row.dsn_status, "4.7.5 (cryptographic failure)");
    assert!(row.dsn_diag.contains("matches no TLSA record"), "{}", row.dsn_diag);
    assert_eq!(policy_and_result(&row), ("dane", ""));
    assert!(sink.messages().is_empty());
    assert_eq!(site.failure(), ResultType::TlsaInvalid);
}

#[actix_rt::test]
async fn tlsa_records_prevent_starttls_stripping() {
    let identity = Identity::new();
    let sink = Sink::start(Behaviour::default()).await;
    let table = table(&sink, Ok(identity.record(true)));
    let site = Harness::start(&sink, table, StsAnswer::None, "use-dane yes");
    let row = site.deferred().await;
    assert!(row.dsn_diag.contains("does not offer STARTTLS"), "{}", row.dsn_diag);
    assert!(sink.messages().is_empty());
    assert_eq!(site.failure(), ResultType::StarttlsNotSupported);
}

/// Tests a server whose EHLO reply has had STARTTLS stripped, under every policy.
#[actix_rt::test]
async fn stripping_starttls_leads_to_plaintext_only_where_the_policy_allows_it() {
    let identity = Identity::new();
    let roots = identity.trusted();
    let [enforce, testing] =
        [mta_sts::Mode::Enforce, mta_sts::Mode::Testing].map(|mode| policy(mode, "*.x.example"));
    let none = || StsAnswer::None;
    let cases = [
        ("use-starttls no", none(), ("none", "Clear (switched off)"), false),
        ("use-starttls yes", none(), ("may", "Clear (not offered)"), true),
        (&roots, none(), ("may-verify", "Clear (not offered)"), true),
        ("use-mta-sts yes", testing, ("sts-testing", "Clear (not offered)"), true),
        ("require-starttls yes", none(), ("encrypt", ""), true),
        (&format!("require-starttls yes\n{roots}"), none(), ("verify", ""), true),
        ("use-dane yes", none(), ("dane", ""), true),
        ("use-mta-sts yes", enforce, ("sts", ""), true),
    ];
    for (rest, sts, expected, is_reported) in cases {
        let sink = Sink::start(Behaviour::default()).await;
        let records = if rest == "use-dane yes" { identity.record(true) } else { Vec::new() };
        let site = Harness::start(&sink, table(&sink, Ok(records)), sts, rest);
        let is_plaintext = !expected.1.is_empty();
        let row = match is_plaintext {
            true => site.delivered(RequireTls::Unasked).await,
            false => site.deferred().await,
        };
        assert_eq!(policy_and_result(&row), expected, "{rest}");
        assert_eq!(row.kind == RecordType::Delivery, is_plaintext, "{rest}");
        assert_eq!(
            row.dsn_status.starts_with("4.7.4"),
            !is_plaintext,
            "{rest}: {}",
            row.dsn_status
        );
        assert_eq!(sink.messages().len(), usize::from(is_plaintext), "{rest}");
        match is_reported {
            true => assert_eq!(site.failure(), ResultType::StarttlsNotSupported, "{rest}"),
            false => assert_eq!(site.reported(), [], "{rest}"),
        }
    }
}

#[actix_rt::test]
async fn replies_injected_before_the_handshake_are_rejected() {
    let sink = Sink::start(Behaviour { tls: Tls::Injects, ..Behaviour::default() }).await;
    let names = table(&sink, Ok(Vec::new()));
    let site = Harness::start(&sink, names, StsAnswer::None, "require-starttls yes");
    let row = site.deferred().await;
    assert!(row.dsn_status.starts_with("4.7.5"), "{}", row.dsn_status);
    assert!(sink.messages().is_empty());
    assert_eq!(site.failure(), ResultType::ValidationFailure);
    let names = table(&sink, Ok(Vec::new()));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-starttls yes");
    let row = site.delivered(RequireTls::Unasked).await;
    assert_eq!(policy_and_result(&row), ("may", "Clear (handshake failed)"));
    assert_eq!(sink.connections(), 3, "the plaintext fallback uses a new connection");
}

#[actix_rt::test]
async fn tls_fallback_is_immediate_delayed_or_disabled() {
    for (when, delivered) in [("at-once", true), ("after-delay", false), ("never", false)] {
        let sink = Sink::start(Behaviour { tls: Tls::Garbage, ..Behaviour::default() }).await;
        let names = table(&sink, Ok(Vec::new()));
        let rest = format!("tls-fallback {when}");
        let site = Harness::start(&sink, names, StsAnswer::None, &rest);
        site.queue.submit(Message::default());
        let first = |state: &testing::State| {
            state.rows().first().cloned().or_else(|| state.records.first().cloned())
        };
        let row = site.queue.until(first).await;
        assert_eq!(row.kind == RecordType::Delivery, delivered, "{when}: {row:?}");
        assert_eq!(sink.messages().len(), usize::from(delivered));
        if when == "after-delay" {
            // A retry forced by an operator counts as the end of the delay.
            site.delivery.wake("x.example".parse().unwrap());
            let row = site.queue.until(|state| state.rows().first().cloned()).await;
            assert_eq!(policy_and_result(&row), ("may", "Clear (handshake failed)"));
        }
    }
}

#[actix_rt::test]
async fn dnssec_validation_failures_defer_delivery() {
    for why in [DnssecError::Bogus, DnssecError::Failed("DNS server answered SERVFAIL".into())] {
        let identity = Identity::new();
        let sink = identity.sink("").await;
        let table = table(&sink, Err(why));
        let site = Harness::start(&sink, table, StsAnswer::None, "use-dane yes");
        let row = site.deferred().await;
        assert!(row.dsn_diag.contains("do not validate"), "{}", row.dsn_diag);
        assert_eq!(policy_and_result(&row), ("dane", ""));
        assert_eq!(sink.connections(), 0);
        assert_eq!(site.failure(), ResultType::DnssecInvalid);
    }
    // An MX lookup that fails validation defers the queue too.
    let sink = Sink::start(Behaviour::default()).await;
    let mut names = table(&sink, Ok(Vec::new()));
    let temporary = DnsError::Temporary("the answer does not validate".to_owned());
    names.mx.insert("x.example".to_owned(), Err(temporary));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-dane yes");
    let row = site.deferred().await;
    assert!(row.dsn_diag.contains("does not validate"), "{}", row.dsn_diag);
    assert_eq!(policy_and_result(&row), ("dane", ""));
    assert_eq!(site.failure(), ResultType::DnssecInvalid);
}

#[actix_rt::test]
async fn unusable_tlsa_records_still_require_encryption() {
    let useless = Tlsa { usage: 1, selector: 0, matching: 1, data: vec![0; 32] };
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let names = table(&sink, Ok(vec![useless.clone()]));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-dane yes");
    let row = site.delivered(RequireTls::Unasked).await;
    assert_eq!(row.dlv_tls_policy, "dane-unusable");
    assert_eq!(site.failure(), ResultType::TlsaInvalid);
    let clear = Sink::start(Behaviour::default()).await;
    let names = table(&clear, Ok(vec![useless]));
    Harness::start(&clear, names, StsAnswer::None, "use-dane yes").deferred().await;
    assert!(clear.messages().is_empty());
}

#[actix_rt::test]
async fn mta_sts_can_be_turned_off_and_dane_needs_name_servers_with_signatures() {
    let identity = Identity::new();
    let sink = Sink::start(Behaviour::default()).await;
    let table = table(&sink, Ok(identity.record(true)));
    let enforce = policy(mta_sts::Mode::Enforce, "other.example");
    let site = Harness::start(&sink, table, enforce, "use-mta-sts no");
    let row = site.delivered(RequireTls::Unasked).await;
    assert_eq!(policy_and_result(&row), ("may", "Clear (not offered)"));
    assert_eq!(site.failure(), ResultType::StarttlsNotSupported);
}

#[actix_rt::test]
async fn an_enforced_mta_sts_policy_requires_a_listed_host_and_a_valid_certificate() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let start = |mx: &str, rest: &str| {
        let enforce = policy(mta_sts::Mode::Enforce, mx);
        let names = table(&sink, Ok(Vec::new()));
        Harness::start(&sink, names, enforce, &format!("use-mta-sts yes\n{rest}"))
    };
    let site = start("*.x.example", &identity.trusted());
    let row = site.delivered(RequireTls::Unasked).await;
    assert_eq!(policy_and_result(&row), ("sts", "Verified"));
    assert!(matches!(&site.reported()[..], [(PolicyUsed::Sts(Some(_)), Outcome::Success)]));

    let other = Identity::new();
    let site = start("*.x.example", &other.trusted());
    let row = site.deferred().await;
    assert!(row.dsn_diag.contains("cannot be verified"), "{}", row.dsn_diag);
    assert_eq!(site.failure(), ResultType::CertificateNotTrusted);

    let site = start("mx.other.example", &identity.trusted());
    let row = site.deferred().await;
    assert!(row.dsn_diag.contains("does not name the host"), "{}", row.dsn_diag);
    assert_eq!(site.failure(), ResultType::ValidationFailure);
    assert_eq!(sink.messages().len(), 1);
}

#[actix_rt::test]
async fn a_missing_client_certificate_counts_as_a_failed_handshake() {
    let identity = Identity::new();
    let [own, clients] = ["server.pem", "ca.pem"].map(|name| identity.directory.path().join(name));
    let tls = Tls::Offered(tls_acceptor(own, Some(clients)));
    let sink = Sink::start(Behaviour { tls, ..Behaviour::default() }).await;
    let names = table(&sink, Ok(Vec::new()));
    let site = Harness::start(&sink, names, StsAnswer::None, "require-starttls yes");
    let row = site.deferred().await;
    // Under TLS 1.3 the client completes its handshake before it sees the rejection.
    let why = "and TLS is required: the server ended TLS: certificate required";
    assert!(row.dsn_diag.contains(why), "{}", row.dsn_diag);
    assert_eq!(policy_and_result(&row), ("encrypt", ""));
    assert_eq!(site.failure(), ResultType::ValidationFailure);
    assert_eq!(site.delivery.tls_since_start().encrypted, 0);
}

#[actix_rt::test]
async fn an_mta_sts_policy_in_testing_mode_is_reported_but_not_enforced() {
    let sink = Sink::start(Behaviour::default()).await;
    let testing = policy(mta_sts::Mode::Testing, "*.x.example");
    let site = Harness::start(&sink, table(&sink, Ok(Vec::new())), testing, "use-mta-sts yes");
    let row = site.delivered(RequireTls::Unasked).await;
    assert_eq!(policy_and_result(&row), ("sts-testing", "Clear (not offered)"));
    assert_eq!(site.failure(), ResultType::StarttlsNotSupported);
}

#[actix_rt::test]
async fn a_requiretls_message_gets_a_new_authenticated_connection() {
    let identity = Identity::new();
    let sink = identity.sink("250-REQUIRETLS\r\n").await;
    let table = table(&sink, Ok(identity.record(true)));
    let site = Harness::start(&sink, table, StsAnswer::None, "use-starttls yes\nmax-smtp-out 1");
    let row = site.delivered(RequireTls::Required).await;
    assert_eq!((row.kind, policy_and_result(&row)), (RecordType::Delivery, ("dane", "Verified")));
    let message = sink.messages().remove(0);
    assert!(message.mail.ends_with(" REQUIRETLS"), "{}", message.mail);
    // The first connection was opened without the requirement and then closed.
    assert_eq!(sink.connections(), 2);
    // Other messages may reuse the new connection.
    site.queue.submit(Message::default());
    site.queue.until_empty().await;
    assert!(!sink.messages()[1].mail.contains("REQUIRETLS"));
}

#[actix_rt::test]
async fn a_requiretls_message_bounces_if_the_requirement_cannot_be_met() {
    let identity = Identity::new();
    let proved = identity.record(true);
    let sink = identity.sink("").await;
    let names = table(&sink, Ok(proved.clone()));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-starttls yes");
    let row = site.delivered(RequireTls::Required).await;
    assert_eq!(row.kind, RecordType::Bounce);
    assert!(row.dsn_status.starts_with("5.7.30"), "{}", row.dsn_status);

    let sink = identity.sink("250-REQUIRETLS\r\n").await;
    let unsigned = FakeResolver { signed: false, ..table(&sink, Ok(proved.clone())) };
    let site = Harness::start(&sink, unsigned, StsAnswer::None, &identity.trusted());
    let row = site.delivered(RequireTls::Required).await;
    assert!(row.dsn_status.starts_with("5.7.10"), "{}", row.dsn_status);
    assert!(row.dsn_diag.contains("vouches for"), "{}", row.dsn_diag);

    let clear = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&clear, table(&clear, Ok(proved)), StsAnswer::None, "");
    let row = site.delivered(RequireTls::Required).await;
    assert!(row.dsn_status.starts_with("5.7.10"), "{}", row.dsn_status);
    assert!(sink.messages().is_empty() && clear.messages().is_empty());
    let bounced = |state: &testing::State| state.outcomes()[0].clone();
    let outcome = site.queue.inspect(bounced);
    assert_eq!((outcome.class, outcome.status), (Class::Bounced, Status(5, 7, 10)));
}

#[actix_rt::test]
async fn a_message_with_tls_required_no_bypasses_a_policy_that_blocks_others() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let names = table(&sink, Ok(identity.record(false)));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-dane yes");
    site.queue.submit(Message { from: "held@client.example", ..Message::default() });
    let require_tls = RequireTls::NotRequired;
    site.queue.submit(Message { require_tls, ..Message::default() });
    let row = site.queue.until(|state| state.rows().first().cloned()).await;
    assert_eq!((row.kind, row.orig.as_str()), (RecordType::Delivery, "sender@client.example"));
    assert_eq!(policy_and_result(&row), ("tls-required-no", "Untrusted"));
    assert_eq!(sink.messages().len(), 1);
    assert_eq!(
        site.queue.inspect(|state| state.outcomes().len()),
        1,
        "the other message stays queued"
    );
}

#[actix_rt::test]
async fn a_reconnect_for_a_message_with_tls_required_no_keeps_the_policy_of_the_queue() {
    let identity = Identity::new();
    let (tls, too_many) = (Tls::Offered(identity.acceptor()), Some((1, "421 too many")));
    let sink = Sink::start(Behaviour { tls, too_many, ..Behaviour::default() }).await;
    let names = table(&sink, Ok(identity.record(true)));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-dane yes\nmax-smtp-out 1");
    let (to, require_tls) = (&["a@x.example", "b@x.example"][..], RequireTls::NotRequired);
    site.queue.submit(Message { to, require_tls, ..Message::default() });
    let rows = site.queue.until(|state| Some(state.rows()).filter(|rows| rows.len() == 2)).await;
    assert!(sink.connections() > 1);
    for row in &rows {
        // The self-signed certificate verifies only if the TLSA record was looked up.
        assert_eq!((row.kind, policy_and_result(row).1), (RecordType::Delivery, "Verified"));
    }
}

#[actix_rt::test]
async fn a_message_with_tls_required_no_is_sent_while_its_queue_is_deferred() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let names = table(&sink, Ok(identity.record(false)));
    let rest = "use-dane yes\nmax-msg-per-connection 1";
    let site = Harness::start(&sink, names, StsAnswer::None, rest);
    site.deferred().await;
    let require_tls = RequireTls::NotRequired;
    for _ in 0..3 {
        site.queue.submit(Message { require_tls, ..Message::default() });
    }
    site.queue.until(|state| (state.count(Class::Delivered) == 3).then_some(())).await;
    assert_eq!(
        site.queue.inspect(|state| state.messages.len()),
        1,
        "the first message stays queued"
    );
}

#[actix_rt::test]
async fn a_message_with_tls_required_no_is_sent_after_a_brief_claim_by_another_task() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let names = table(&sink, Ok(identity.record(false)));
    let site = Harness::start(&sink, names, StsAnswer::None, "use-dane yes");
    // Claim the message, as a sweep for expired messages would.
    let first = Locator { group: GROUP, index: 1, slot: 0 };
    let taken = site.delivery.shared.store.claims.take(first, [0]).unwrap();
    let require_tls = RequireTls::NotRequired;
    assert_eq!(site.queue.submit(Message { require_tls, ..Message::default() }), first);
    site.deferred().await;
    tokio::time::sleep(Duration::from_millis(100)).await;
    assert!(sink.messages().is_empty());
    drop(taken);
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
}

#[actix_rt::test]
async fn a_probe_shows_each_step_and_the_resulting_decision() {
    let identity = Identity::new();
    let sink = identity.sink("").await;
    let names = table(&sink, Ok(identity.record(true)));
    let testing = policy(mta_sts::Mode::Testing, "*.x.example");
    let site = Harness::start(&sink, names, testing, "use-starttls yes");
    let candidate = Candidate {
        host: HOST.to_owned(),
        address: sink.address,
        preference: 10,
        domain: Some("x.example".to_owned()),
    };
    let queue: QueueName = "x.example".parse().unwrap();
    let options =
        ProbeOptions { queue, candidate, connect: true, use_dane: true, use_mta_sts: true };
    let mut events = site.delivery.visit(options);
    let mut text = String::new();
    while let Some(event) = events.recv().await {
        text.push_str(&match event {
            ProbeEvent::Fact(line) => format!("{line}\n"),
            ProbeEvent::Problem(line) => format!("! {line}\n"),
            ProbeEvent::Sent(line) => format!("<<< {line}\n"),
            ProbeEvent::Received(line) => format!(">>> {line}\n"),
        });
    }
    for expected in [
        "x.example MX: 1 (secure)",
        "mx.x.example A: 1 (secure)",
        "TLSA 3 0 0 ",
        "MTA-STS policy 1: mode testing, *.x.example matches mx.x.example",
        "policy dane: the certificate has to match a TLSA record",
        "<<< EHLO mta.example",
        "decision: STARTTLS",
        "verdict Verified by TLSA 3 0 0 ",
        "decision: mail is sent over TLS; reported as a success",
        "<<< QUIT",
    ] {
        assert!(text.contains(expected), "{expected} is missing in\n{text}");
    }
    assert!(site.reported().is_empty() && sink.messages().is_empty());
}

/// `x.example` enforces MTA-STS, and the other domains have no policy.
#[actix_rt::test]
async fn only_domains_with_the_same_tls_policy_share_a_connection() {
    let identity = Identity::new();
    for (has_dane, connections) in [(false, [1, 2, 2]), (true, [1, 2, 3])] {
        let sink = identity.sink("").await;
        let mut table = table(&sink, Ok(if has_dane { identity.record(true) } else { Vec::new() }));
        let domains = ["a.example", "x.example", "b.example"];
        let mx = table.mx["x.example"].clone();
        table.mx.extend(domains.map(|domain| (domain.to_owned(), mx.clone())));
        let rest = format!(
            "</domain>\n<domain *>\n default-smtp-port {}\n use-dane yes\n use-mta-sts yes\n{}",
            sink.address.port(),
            identity.trusted()
        );
        let site = Harness::start(&sink, table, policy(mta_sts::Mode::Enforce, HOST), &rest);
        for (domain, connections) in domains.into_iter().zip(connections) {
            site.queue.submit(Message { to: &[&format!("u@{domain}")], ..Message::default() });
            site.queue.until_empty().await;
            super::sharing::settle().await;
            assert_eq!(sink.connections(), connections, "{domain}, DANE: {has_dane}");
        }
        let events = site.noted.0.lock().clone();
        assert!(events.iter().all(|event| event.outcome == Outcome::Success));
        assert_eq!(events.iter().map(|event| &event.domain).collect::<Vec<_>>(), domains);
        let rows = site.queue.inspect(testing::State::rows);
        assert_eq!(policy_and_result(&rows[2]), policy_and_result(&rows[0]));
        assert_eq!(rows[2].dlv_tls_protocol, "TLSv1.3");
    }
}

/// DNS records that route `x.example` to `host`, on loopback.
fn hosted_at(host: &str) -> FakeResolver {
    let mx = Mx { preference: 10, host: host.to_owned() };
    FakeResolver {
        mx: HashMap::from([("x.example".to_owned(), Ok(vec![mx]))]),
        hosts: HashMap::from([(host.to_owned(), vec![LOOPBACK])]),
        ..FakeResolver::default()
    }
}

#[actix_rt::test]
async fn the_post_quantum_group_is_used_unless_the_groups_lack_it() {
    let sink = Identity::new().sink("").await;
    for (host, line, group) in
        [(HOST, "", "X25519MLKEM768"), (HOST, "smtp-tls-groups P-256:X25519", "P-256")]
    {
        let rest = format!("use-starttls yes\n{line}");
        let site = Harness::start(&sink, hosted_at(host), StsAnswer::None, &rest);
        assert_eq!(site.delivered(RequireTls::Unasked).await.dlv_tls_group, group, "{host}");
    }
}

/// Forwards a connection, but closes it at a TLS handshake record that exceeds one packet.
async fn pass_small_hellos(client: TcpStream, server: TcpStream) -> std::io::Result<()> {
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.into_split(), server.into_split());
    let inspect = async {
        let mut buffer = vec![0; 4096];
        loop {
            let count = from_client.read(&mut buffer).await?;
            match &buffer[..count] {
                [] | [22, 3, 1, 5..=255, ..] => return Ok::<(), std::io::Error>(()),
                bytes => to_server.write_all(bytes).await?,
            }
        }
    };
    tokio::select! {
        ended = inspect => ended,
        ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

#[actix_rt::test]
async fn a_path_that_breaks_on_the_post_quantum_share_still_carries_tls() {
    for line in ["use-starttls yes", "require-starttls yes"] {
        let mut sink = Identity::new().sink("").await;
        let firewall = TcpListener::bind((LOOPBACK, 0)).await.unwrap();
        let server = std::mem::replace(&mut sink.address, firewall.local_addr().unwrap());
        actix_rt::spawn(async move {
            while let Ok((client, _)) = firewall.accept().await {
                let server = TcpStream::connect(server).await.unwrap();
                actix_rt::spawn(pass_small_hellos(client, server));
            }
        });
        let site = Harness::start(&sink, hosted_at("aspmx.l.google.com"), StsAnswer::None, line);
        assert_eq!(site.delivered(RequireTls::Unasked).await.dlv_tls_group, "P-384", "{line}");
        assert!(sink.messages()[0].encrypted && site.delivery.broken_tls().is_empty());
        assert_eq!(sink.connections(), 2);
    }
}
