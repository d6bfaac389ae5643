mod egress;
mod faults;
mod http_delivery;
mod patterns;
mod priority;
mod receivers;
mod rollup;
mod tls;
mod volume;

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_dns::mx_cache::MxCache;
use convoy_dns::{DnsError, Mx};
use convoy_message::{Class, Notify, Outcomes, Record, RecordType, RequireTls, Span, Status};
use convoy_state::model::PauseRules;

use super::*;
use crate::limits::LimitAllocator;
use crate::route::egress as route_egress;
use crate::testing::{
    self, Behaviour, FakePolicies, FakeQueue, FakeResolver, Message, RecordedTlsEvents, Sink, Tls,
    tls_acceptor,
};

fn shared() -> Arc<dyn LimitAllocator> {
    Arc::new(limits::LocalAllocator::default())
}

/// A test harness: delivery running on an in-memory queue.
pub(crate) struct Harness {
    pub(crate) queue: Arc<FakeQueue>,
    pub(crate) delivery: Delivery,
    config: Arc<ArcSwap<Config>>,
}

const ROWS: &str = "<acct-file acct.csv>\n records d, b, t, tq\n\
    record-fields d *, header_Subject\n</acct-file>\n";

fn configuration(text: &str) -> Config {
    Config::from_text(&format!("host-name mta.example\n{ROWS}{text}"))
        .unwrap_or_else(|errors| panic!("{errors:#?}"))
}

/// A `<domain>` section that routes mail to `sink`.
pub(crate) fn domain(name: &str, sink: &Sink, rest: &str) -> String {
    let address = sink.address;
    let (ip, port) = (address.ip(), address.port());
    format!("<domain {name}>\n smtp-hosts [{ip}]:{port}\n{rest}\n</domain>\n")
}

impl Harness {
    pub(crate) fn start(text: &str) -> Self {
        Self::with_resolver(text, FakeResolver::default())
    }

    pub(crate) fn with_resolver(text: &str, table: FakeResolver) -> Self {
        let queue = FakeQueue::new();
        let config = Arc::new(ArcSwap::from_pointee(configuration(text)));
        let arbiters = vec![actix_rt::Arbiter::current()];
        let work = Arc::clone(&queue);
        let doubts = Arc::clone(&queue);
        let (config_of, table) = (Arc::clone(&config), Arc::new(table));
        let egress = Arc::new(route_egress::LocalEgress::default());
        let deps = DeliveryDeps {
            work,
            doubts,
            resolver: table.clone(),
            exchangers: MxCache::new(table.clone()).0,
            validator: table,
            policies: Arc::new(FakePolicies::default()),
            reports: Arc::new(RecordedTlsEvents::default()),
            shared: shared(),
            egress,
        };
        let delivery = Delivery::start(config_of, deps, arbiters);
        Self { queue, delivery, config }
    }

    pub(crate) async fn send(&self, message: Message<'_>) {
        self.queue.submit(message);
        self.queue.until_empty().await;
    }

    /// Waits until a queue has no connections.
    async fn until_idle(&self, queue: &str) {
        let queue: QueueName = queue.parse().unwrap();
        while self.delivery.activity().get(&queue).is_some_and(|a| a.connections > 0) {
            tokio::task::yield_now().await;
        }
    }

    /// Waits for a `tq` accounting record (a failure of the whole queue).
    pub(crate) async fn queue_row(&self) -> Record {
        self.queue.until(|state| state.records.first().cloned()).await
    }
}

pub(crate) fn to<'a>(recipients: &'a [&'a str]) -> Message<'a> {
    Message { to: recipients, ..Message::default() }
}

#[actix_rt::test]
async fn a_message_is_delivered_and_gets_an_accounting_record() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.send(Message { body: "Subject: a row\r\n\r\n.dots\r\n", ..Message::default() }).await;
    let message = sink.messages().remove(0);
    assert_eq!(message.data, "Subject: a row\r\n\r\n.dots\r\n");
    assert_eq!((message.helo.as_str(), message.encrypted), ("mta.example", false));
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!(row.kind, RecordType::Delivery);
    assert_eq!(row.dsn_action, "relayed");
    assert_eq!(row.dsn_status, "2.0.0 (success)");
    assert_eq!(row.dsn_diag, "smtp;250 2.0.0 stored");
    assert_eq!(row.dsn_mta, "127.0.0.1 (127.0.0.1)");
    assert_eq!(row.dlv_type, "smtp");
    assert_eq!(
        (row.dlv_source_ip.as_str(), row.dlv_destination_ip.as_str()),
        ("127.0.0.1", "127.0.0.1")
    );
    assert_eq!(row.dlv_esmtp_available, "PIPELINING");
    assert_eq!(row.headers, [("Subject".to_owned(), "a row".to_owned())]);
    assert_eq!((row.dlv_tls_protocol.as_str(), row.bounce_cat.as_str()), ("", ""));
    assert_eq!(site.delivery.counters().delivered(), (1, 1, 25));
}

#[actix_rt::test]
async fn a_transaction_is_in_doubt_from_its_final_dot_until_its_result_is_committed() {
    let rcpt = vec![("gone", "550 5.1.1 no such user")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.send(to(&["a@x.example", "b@x.example"])).await;
    // A message that is rejected before the final dot is never in doubt.
    site.queue.submit(to(&["gone@x.example"]));
    site.queue.until(|state| (state.outcomes().len() == 3).then_some(())).await;
    site.queue.inspect(|state| {
        let [(dot, known)] = &state.dots[..] else { panic!("{:?}", state.dots) };
        assert_eq!((&dot.recipients[..], dot.term), (&[(0, 0), (1, 0)][..], testing::TERM));
        assert_eq!(*known, Some(true));
    });

    // The server accepts this message, but its result is never committed.
    *site.queue.stops.lock() = true;
    site.queue.submit(to(&["c@x.example"]));
    let known = |state: &testing::State| state.dots.get(1).and_then(|(_, known)| *known);
    let known = site.queue.until(known).await;
    assert_eq!((known, sink.messages().len()), (false, 2));
}

#[actix_rt::test]
async fn a_connection_keeps_sending_while_at_most_two_results_are_uncommitted() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, " max-smtp-out 1"));
    site.queue.holds.send_replace(true);
    for _ in 0..5 {
        site.queue.submit(to(&["a@x.example"]));
    }
    let dots = |count| site.queue.until(move |state| (state.dots.len() == count).then_some(()));
    dots(2).await;
    let third = tokio::time::timeout(Duration::from_millis(100), dots(3));
    assert!(third.await.is_err(), "the third message waits while two results are uncommitted");
    site.queue.holds.send_replace(false);
    site.queue.until_empty().await;
    assert_eq!((sink.messages().len(), sink.connections()), (5, 1));
    assert!(site.queue.inspect(|state| state.peak_in_doubt) <= 2);
}

#[actix_rt::test]
async fn recipients_share_a_transaction_and_have_their_own_results() {
    let rcpt = vec![("gone", "550 5.1.1 no such user"), ("full", "452 4.2.2 mailbox full")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.queue.submit(to(&["a@x.example", "gone@x.example", "full@x.example", "b@x.example"]));
    let reports =
        site.queue.until(|state| (state.outcomes().len() == 4).then(|| state.reports.clone()));
    let reports = reports.await;
    assert_eq!(sink.messages().len(), 1);
    assert_eq!(sink.messages()[0].recipients, ["a@x.example", "b@x.example"]);
    let notices: Vec<_> = reports.iter().filter_map(|report| report.notice.clone()).collect();
    assert_eq!(notices.len(), 1, "one DSN for the bounced recipient");
    let envelope = &notices[0].envelope;
    assert_eq!(envelope.sender.to_string(), "");
    assert_eq!(envelope.recipients[0].address.to_string(), "sender@client.example");
    assert_eq!(envelope.recipients[0].queue.to_string(), "client.example/{default}");
    let text = String::from_utf8_lossy(&notices[0].body).into_owned();
    assert!(text.contains("gone@x.example") && !text.contains("full@x.example"), "{text}");
    let rows = site.queue.inspect(testing::State::rows);
    let bounced = rows.iter().find(|row| row.kind == RecordType::Bounce).unwrap();
    assert_eq!(bounced.bounce_cat, "bad-mailbox");
    let later = rows.iter().find(|row| row.kind == RecordType::Transient).unwrap();
    assert_eq!(later.dsn_status, "4.2.2 (mailbox full)");
    let due = site.queue.inspect(|state| state.messages.values().next().unwrap().0.waiting[0].due);
    assert!(due > Timestamp::now() + Duration::from_secs(500), "retry-recipients-after");
    // The queue's status shows that retry time to operators.
    let queue: QueueName = "x.example".parse().unwrap();
    while site.delivery.activity()[&queue].next_due != Some(due) {
        tokio::task::yield_now().await;
    }
    let attempts = site.delivery.counters().attempts();
    assert_eq!((attempts.deferred, attempts.bounced), (1, [0, 1, 0, 0, 0, 0, 0, 0]));
    assert_eq!(attempts.delivered.iter().sum::<u64>(), 2);
    let outcomes = Outcomes { delivered: 2, deferred: 1, bounced: 1 };
    assert_eq!(site.delivery.counters().lately(), [(queue, outcomes)]);
}

#[actix_rt::test]
async fn a_probe_connects_from_the_source_address_of_the_virtual_mta() {
    let sink = Sink::start(Behaviour::default()).await;
    let vmta = "<virtual-mta v>\n smtp-source-host 127.0.0.2 v.example\n</virtual-mta>\n";
    let site = Harness::start(&format!("{vmta}{}", domain("x.example", &sink, "")));
    let (host, address) = ("mx.x.example".to_owned(), sink.address);
    let candidate = convoy_dns::mx_route::Candidate { host, address, preference: 0, domain: None };
    let queue: QueueName = "x.example/v".parse().unwrap();
    let options =
        ProbeOptions { queue, candidate, connect: true, use_dane: false, use_mta_sts: false };
    let mut events = site.delivery.visit(options);
    let mut seen = Vec::new();
    while let Some(event) = events.recv().await {
        seen.push(event);
    }
    for expected in
        [ProbeEvent::Fact("from 127.0.0.2".into()), ProbeEvent::Sent("EHLO v.example".into())]
    {
        assert!(seen.contains(&expected), "{expected:?} is missing in {seen:?}");
    }
}

#[actix_rt::test]
async fn recipients_rejected_as_too_many_are_sent_in_the_next_transaction() {
    for answer in ["452 too many", "552 too many recipients", "550 5.5.3 too many recipients"] {
        let too_many = Some((2, answer));
        let sink = Sink::start(Behaviour { too_many, ..Behaviour::default() }).await;
        let site = Harness::start(&domain("x.example", &sink, ""));
        site.send(to(&["a@x.example", "b@x.example", "c@x.example"])).await;
        let sent: Vec<_> = sink.messages().into_iter().map(|message| message.recipients).collect();
        let expected = [&["a@x.example", "b@x.example"][..], &["c@x.example"][..]];
        assert_eq!(sent, expected, "{answer}");
        site.queue.inspect(|state| assert_eq!(state.count(Class::Delivered), 3, "{answer}"));
    }
    // A 552 for the first recipient is a real rejection, not "too many recipients".
    let rcpt = vec![("full", "552 mailbox full")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    site.send(to(&["full@x.example", "a@x.example"])).await;
    site.queue.inspect(|state| assert_eq!(state.count(Class::Bounced), 1));
}

#[actix_rt::test]
async fn transactions_respect_the_limits_of_the_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let rest = "max-smtp-out 1\n max-rcpt-per-transaction 2\n max-msg-per-connection 3";
    let site = Harness::start(&domain("x.example", &sink, rest));
    let many: Vec<String> = (0..10).map(|n| format!("u{n}@x.example")).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    site.send(to(&many)).await;
    let messages = sink.messages();
    assert_eq!(messages.len(), 5);
    assert!(messages.iter().all(|message| message.recipients.len() == 2));
    assert_eq!(sink.connections(), 2, "three messages on the first connection, two on the next");
}

#[actix_rt::test]
async fn many_messages_go_over_few_connections() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 4"));
    for n in 0..300 {
        let address = format!("u{n}@x.example");
        site.queue.submit(to(&[address.as_str()]));
    }
    site.queue.until_empty().await;
    let mut recipients: Vec<_> =
        sink.messages().into_iter().flat_map(|message| message.recipients).collect();
    recipients.sort();
    recipients.dedup();
    assert_eq!(
        (recipients.len(), sink.messages().len()),
        (300, 300),
        "each message is delivered exactly once"
    );
    assert!(site.delivery.counters().connections_top() <= 4);
    let followed = sink.messages().iter().filter(|message| message.next_was_pipelined).count();
    assert!(followed > 100, "only {followed} messages were pipelined after the previous one");
}

#[actix_rt::test]
async fn a_new_message_for_an_active_queue_is_sent_without_reading_the_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.sends_arrivals.lock() = true;
    site.send(Message { age_s: 9, ..Message::default() }).await;
    let before = *site.queue.reads.lock();
    for age_s in [5, 1] {
        site.send(Message { age_s, ..Message::default() }).await;
    }
    assert_eq!(sink.messages().len(), 3);
    assert_eq!(*site.queue.reads.lock(), before);
}

#[actix_rt::test]
async fn a_pipelined_message_moves_to_a_new_connection_when_the_server_closes() {
    let sink = Sink::start(Behaviour { closes_after: 3, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    for n in 0..60 {
        let address = format!("u{n}@x.example");
        site.queue.submit(to(&[address.as_str()]));
    }
    site.queue.until_empty().await;
    assert_eq!((sink.messages().len(), sink.connections() >= 20), (60, true));
    assert!(
        site.queue.inspect(|state| state.reports.len()) == 60,
        "no message should count an extra attempt"
    );
}

fn acceptor(directory: &std::path::Path) -> tokio_rustls::TlsAcceptor {
    let key = rcgen::KeyPair::generate().unwrap();
    let names = vec!["127.0.0.1".to_owned()];
    let certificate = rcgen::CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    let path = directory.join("server.pem");
    std::fs::write(&path, format!("{}{}", certificate.pem(), key.serialize_pem())).unwrap();
    tls_acceptor(path, None)
}

async fn sink_with(tls: Tls) -> Sink {
    Sink::start(Behaviour { tls, ..Behaviour::default() }).await
}

#[actix_rt::test]
async fn starttls_is_used_when_offered() {
    let directory = tempfile::tempdir().unwrap();
    let sink = sink_with(Tls::Offered(acceptor(directory.path()))).await;
    let site = Harness::start(&domain("x.example", &sink, "require-starttls yes"));
    site.send(Message::default()).await;
    assert!(sink.messages()[0].encrypted);
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!(row.dlv_tls_protocol, "TLSv1.3");
    assert_eq!(row.dlv_tls_cipher, "TLS_AES_128_GCM_SHA256");
    assert_eq!(row.dlv_esmtp_available, "STARTTLS,PIPELINING");
}

#[actix_rt::test]
async fn opportunistic_tls_falls_back_to_plaintext_in_the_same_attempt() {
    for (tls, connections) in
        [(Tls::NotOffered, 1), (Tls::Refused, 1), (Tls::Garbage, 2), (Tls::Hangs, 2)]
    {
        let sink = sink_with(tls).await;
        let site = Harness::start(&domain("x.example", &sink, "use-starttls yes"));
        site.send(Message::default()).await;
        assert!(!sink.messages()[0].encrypted);
        assert_eq!(sink.connections(), connections);
        site.queue.inspect(|state| {
            assert_eq!((state.reports.len(), state.records.len()), (1, 0));
            assert_eq!(state.rows()[0].dlv_tls_protocol, "");
        });
        site.until_idle("x.example").await;
        // A host whose handshake failed is remembered, so the second message needs only one
        // connection.
        site.send(Message::default()).await;
        assert_eq!((sink.messages().len(), sink.connections()), (2, connections + 1));
    }
}

#[actix_rt::test]
async fn a_server_that_goes_down_during_the_handshake_is_not_listed_as_broken_tls() {
    let behaviour = Behaviour {
        first_greetings: &["220 sink.example ready"],
        greeting: "421 4.3.2 going down",
        tls: Tls::Hangs,
        ..Behaviour::default()
    };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, "use-starttls yes"));
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert!(row.dsn_diag.contains("going down"), "{row:?}");
    assert_eq!(sink.connections(), 2);
    assert!(site.delivery.broken_tls().is_empty());
}

#[actix_rt::test]
async fn a_server_with_broken_tls_that_refuses_an_immediate_reconnect_still_gets_mail() {
    const UP: &str = "220 sink.example ready";
    const BUSY: &str = "421 4.7.0 one connection a minute";
    let first_greetings = &[UP, BUSY, UP, BUSY, UP, BUSY, UP, BUSY];
    let behaviour = Behaviour { first_greetings, tls: Tls::Hangs, ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, "use-starttls yes\n retry-after 1s"));
    site.send(Message::default()).await;
    assert_eq!(sink.connections(), 5, "the third attempt starts in plaintext");
}

#[actix_rt::test]
async fn required_tls_never_falls_back_to_plaintext() {
    let cases = [
        (Tls::NotOffered, "4.7.4", "does not offer STARTTLS"),
        (Tls::Refused, "4.7.4", "refused STARTTLS and TLS is required: 454 4.7.0 not now"),
        (Tls::Garbage, "4.7.5", "not TLS"),
        (Tls::Hangs, "4.7.5", "connection closed by the server"),
    ];
    for (tls, status, reason) in cases {
        let sink = sink_with(tls).await;
        let site = Harness::start(&domain("x.example", &sink, "require-starttls yes"));
        site.queue.submit(Message::default());
        let row = site.queue_row().await;
        assert_eq!(row.kind, RecordType::TransientQueue);
        assert!(row.dsn_status.starts_with(status), "{row:?}");
        assert!(row.dsn_diag.contains(reason), "{row:?}");
        assert_eq!(row.queue, "x.example/{default}");
        assert!(sink.messages().is_empty());
        assert_eq!(sink.connections(), 1);
        site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 0)));
    }
}

#[actix_rt::test]
async fn an_untrusted_certificate_causes_a_deferral_or_a_plaintext_fallback() {
    let directory = tempfile::tempdir().unwrap();
    let roots = directory.path().join("roots.pem");
    let key = rcgen::KeyPair::generate().unwrap();
    let stranger = rcgen::CertificateParams::new(vec![]).unwrap().self_signed(&key).unwrap();
    std::fs::write(&roots, stranger.pem()).unwrap();
    let sink = sink_with(Tls::Offered(acceptor(directory.path()))).await;
    let ca = format!("smtp-tls-ca-file {}", roots.display());
    let required =
        Harness::start(&domain("x.example", &sink, &format!("{ca}\nrequire-starttls yes")));
    required.queue.submit(Message::default());
    let row = required.queue_row().await;
    assert!(row.dsn_status.starts_with("4.7.5") && row.dsn_diag.contains("certificate"), "{row:?}");
    assert!(sink.messages().is_empty());
    let tolerant = Harness::start(&domain("x.example", &sink, &ca));
    tolerant.send(Message::default()).await;
    assert!(!sink.messages()[0].encrypted);
}

/// Returns a port on which nothing is listening.
async fn closed_port() -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().port()
}

#[actix_rt::test]
async fn mail_for_an_unreachable_domain_without_mx_bounces_after_bounce_upon_no_mx() {
    let port = closed_port().await;
    let text = format!(
        "<domain d.example>\n bounce-upon-no-mx 30m\n default-smtp-port {port}\n</domain>\n"
    );
    let domain = "d.example".to_owned();
    let table = FakeResolver {
        mx: [(domain.clone(), Err(DnsError::NoRecords))].into(),
        hosts: [(domain, vec![[127, 0, 0, 1].into()])].into(),
        ..FakeResolver::default()
    };
    let site = Harness::with_resolver(&text, table);
    site.queue.submit(Message { age_s: 3600, ..to(&["old@d.example"]) });
    site.queue.submit(Message { age_s: 60, ..to(&["young@d.example"]) });
    let report = site.queue.until(|state| state.reports.first().cloned()).await;
    let outcome = &report.results[0].outcome;
    assert_eq!((outcome.class, outcome.status), (Class::Bounced, Status(5, 4, 1)));
    assert!(site.queue_row().await.dsn_status.starts_with("4.4.1"));
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 1)));
}

const PAGES: u32 = 40;

/// Returns the cumulative number of pages read from a long queue of recent mail after each of four
/// failed attempts. The partition's oldest message is `oldest_s` seconds old and is in another
/// queue.
async fn reads_of_a_blocked_queue(oldest_s: u64) -> Vec<u32> {
    let port = closed_port().await;
    let site = Harness::start(&format!(
        "<domain *>\n smtp-hosts [127.0.0.1]:{port}\n bounce-after 1h\n</domain>\n"
    ));
    let oldest = site.queue.submit(Message { age_s: oldest_s, ..to(&["a@other.example"]) });
    site.queue.defer(oldest, Timestamp::now() + Duration::from_secs(3600));
    for age_s in (0..u64::from(PAGES)).rev() {
        site.queue.submit(Message { age_s, ..to(&["a@x.example"; 512]) });
    }
    let mut reads = Vec::new();
    for failures in 1..=4 {
        site.queue.until(|state| (state.records.len() == failures).then_some(())).await;
        reads.push(*site.queue.reads.lock());
        site.delivery.wake("x.example".parse().unwrap());
    }
    reads
}

#[actix_rt::test]
async fn a_long_unreachable_queue_is_not_scanned_at_every_retry() {
    let reads = reads_of_a_blocked_queue(7200).await;
    assert!(reads[1] >= PAGES && reads[3] - reads[1] < PAGES, "{reads:?}");
}

#[actix_rt::test]
async fn an_unreachable_queue_is_not_scanned_while_its_partition_has_no_old_message() {
    let reads = reads_of_a_blocked_queue(60).await;
    assert!(reads[3] < PAGES, "{reads:?}");
}

#[actix_rt::test]
async fn an_unreachable_queue_is_deferred_and_its_expired_messages_bounce() {
    let port = closed_port().await;
    let text = format!(
        "<domain x.example>\n smtp-hosts [127.0.0.1]:{port}\n bounce-after 1h\n</domain>\n"
    );
    let site = Harness::start(&text);
    site.queue.submit(Message { age_s: 7200, ..to(&["old@x.example"]) });
    site.queue.submit(Message { age_s: 60, ..to(&["young@x.example"]) });
    let report = site.queue.until(|state| state.reports.first().cloned()).await;
    let outcome = &report.results[0].outcome;
    assert_eq!((outcome.class, outcome.status), (Class::Bounced, Status(4, 4, 1)));
    assert!(outcome.reason.contains("connection refused"), "{outcome:?}");
    assert!(report.notice.is_some());
    let row = site.queue_row().await;
    assert!(row.dsn_status.starts_with("4.4.1"), "{row:?}");
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 1)));
    let name: QueueName = "x.example".parse().unwrap();
    let activity = site.delivery.activity().remove(&name).unwrap();
    assert!(activity.retry_at.unwrap() > Timestamp::now() + Duration::from_secs(500));
    assert!(activity.last_error.unwrap().1.contains("connection refused"));
    assert_eq!(activity.connections, 0);

    // An operator can force an immediate retry.
    site.delivery.wake(name);
    site.queue.until(|state| (state.records.len() == 2).then_some(())).await;
}

#[actix_rt::test]
async fn all_hosts_are_tried_before_the_queue_is_deferred() {
    let (port, sink) = (closed_port().await, Sink::start(Behaviour::default()).await);
    let angry = Behaviour { greeting: "450 4.3.2 not now", ..Behaviour::default() };
    let angry = Sink::start(angry).await;
    let text = format!(
        "<domain x.example>\n smtp-hosts [127.0.0.1]:{port}; [127.0.0.1]:{}; [127.0.0.1]:{}\n\
         </domain>\n",
        angry.address.port(),
        sink.address.port()
    );
    let site = Harness::start(&text);
    site.send(Message::default()).await;
    assert_eq!((sink.messages().len(), angry.connections()), (1, 1));
    site.queue.inspect(|state| assert!(state.records.is_empty()));
    // The next connection skips the hosts that have just failed.
    site.send(Message::default()).await;
    assert_eq!(sink.messages().len(), 2);
}

#[actix_rt::test]
async fn a_5xx_greeting_bounces_all_queued_messages() {
    let behaviour = Behaviour { greeting: "554 5.7.1 go away", ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    for _ in 0..3 {
        site.queue.submit(Message::default());
    }
    site.queue.until_empty().await;
    site.queue.inspect(|state| {
        assert_eq!((state.count(Class::Bounced), state.records.len()), (3, 0));
        assert_eq!(state.outcomes()[0].diagnostic(), "smtp;554 5.7.1 go away");
        assert_eq!(state.rows()[0].kind, RecordType::Bounce);
    });
}

#[actix_rt::test]
async fn mail_for_unroutable_domains_is_bounced_or_deferred() {
    let mut table = FakeResolver::default();
    let mx = |host: &str| Mx { preference: 0, host: host.to_owned() };
    table.mx.insert("null.example".to_owned(), Ok(vec![mx("")]));
    table.mx.insert("loop.example".to_owned(), Ok(vec![mx("mta.example")]));
    let temporary = Err(DnsError::Temporary("SERVFAIL".to_owned()));
    table.mx.insert("flaky.example".to_owned(), temporary);
    table.mx.insert("web.example".to_owned(), Err(DnsError::NoRecords));
    let vmta = "<virtual-mta v1>\n smtp-source-host 127.0.0.3 v1.example\n</virtual-mta>\n";
    let site = Harness::with_resolver(vmta, table);
    let check = async |to: &str, status: &str, diagnostic: &str| {
        let domain = to.split_once('@').unwrap().1.to_owned();
        site.queue.submit(Message { to: &[to], ..Message::default() });
        let row = site.queue.until(|state| {
            let rows = state.rows().into_iter().chain(state.records.iter().cloned());
            rows.into_iter().find(|row| row.queue.starts_with(&domain))
        });
        let row = row.await;
        assert!(row.dsn_status.starts_with(status), "{row:?}");
        assert_eq!(row.dsn_diag, diagnostic, "{row:?}");
        assert_eq!((row.dlv_source_ip.as_str(), row.dlv_destination_ip.as_str()), ("0.0.0.0", ""));
    };
    check("u@gone.example", "5.1.2 (bad destination system: no such domain)", "").await;
    let null = "x-pmta;domain does not accept mail (null MX)";
    check("u@null.example", "5.1.10", null).await;
    let looped = "x-pmta;mail for this domain loops back to this server";
    check("u@loop.example", "5.4.6 (routing loop detected)", looped).await;
    let failed = "4.4.3 (unable to route: dns lookup failure)";
    check("u@flaky.example", failed, "x-pmta;SERVFAIL").await;
    let no_host = "4.4.4 (unable to route: no mail hosts for domain)";
    check("u@web.example", no_host, "").await;
    site.queue.submit(Message { vmta: "v1", to: &["u@gone.example"], ..Message::default() });
    let row = site
        .queue
        .until(|state| state.rows().into_iter().find(|row| row.queue == "gone.example/v1"));
    assert_eq!(row.await.dlv_source_ip, "127.0.0.3");
    let activity = site.delivery.activity().remove(&"flaky.example".parse().unwrap()).unwrap();
    let retry_at = activity.retry_at.unwrap();
    assert!(retry_at < Timestamp::now() + Duration::from_secs(120), "retry-after-dns-error");
}

/// Nodes apply a new configuration at slightly different times. Mail for a newly added virtual MTA
/// must not bounce on a leader that does not know it yet.
#[actix_rt::test]
async fn mail_for_an_unknown_virtual_mta_bounces_after_a_grace_period() {
    let site = Harness::start("");
    site.queue.submit(Message { vmta: "new", ..Message::default() });
    let row = site.queue_row().await;
    assert!(row.dsn_status.starts_with("4.3.5"), "{row:?}");
    site.queue.inspect(|state| assert_eq!(state.messages.len(), 1));

    let site = Harness::start("");
    site.send(Message { vmta: "gone", age_s: 600, ..Message::default() }).await;
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert!(row.dsn_status.starts_with("5.3.5"), "{row:?}");
}

#[actix_rt::test]
async fn an_mx_is_found_and_an_address_of_the_virtual_mta_is_used() {
    let sink = Sink::start(Behaviour::default()).await;
    let mut table = FakeResolver::default();
    let mx = Mx { preference: 10, host: "mx.x.example".to_owned() };
    table.mx.insert("x.example".to_owned(), Ok(vec![mx]));
    let local = "127.0.0.1".parse().unwrap();
    table.hosts.insert("mx.x.example".to_owned(), vec![local]);
    let text = format!(
        "<virtual-mta v1>\n smtp-source-host 127.0.0.3 v1.example\n</virtual-mta>\n\
         <domain *>\n default-smtp-port {}\n</domain>\n",
        sink.address.port()
    );
    let site = Harness::with_resolver(&text, table);
    site.send(Message { vmta: "v1", ..Message::default() }).await;
    assert_eq!(sink.messages()[0].helo, "v1.example");
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!(row.dlv_source_ip, "127.0.0.3");
    assert_eq!(row.dsn_mta, "mx.x.example (127.0.0.1)");
    assert_eq!(row.queue, "x.example/v1");
}

#[actix_rt::test]
async fn source_addresses_are_used_round_robin() {
    let sink = Sink::start(Behaviour::default()).await;
    let text = format!(
        "<virtual-mta v1>\n smtp-source-host 127.0.0.3 three.example\n\
         smtp-source-host 127.0.0.4 four.example\n</virtual-mta>\n{}",
        domain("x.example", &sink, " max-msg-per-connection 1")
    );
    let site = Harness::start(&text);
    for _ in 0..6 {
        site.send(Message { vmta: "v1", ..Message::default() }).await;
    }
    let names: Vec<_> = sink.messages().into_iter().map(|message| message.helo).collect();
    assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
}

#[actix_rt::test]
async fn paused_queues_and_jobs_are_not_sent_until_resumed() {
    let sink = Sink::start(Behaviour::default()).await;
    let sections = [
        domain("x.example", &sink, ""),
        domain("y.example", &sink, ""),
        domain("z.example", &sink, ""),
    ];
    let site = Harness::start(&sections.concat());
    let paused = PauseRules {
        paused_queues: vec!["x.example/*".to_owned()],
        paused_jobs: vec!["spring".to_owned()],
    };
    site.queue.pause_rules.send_replace(paused);
    site.queue.submit(to(&["a@x.example"]));
    site.queue.submit(Message { job: Some("spring"), ..to(&["b@y.example"]) });
    site.queue.submit(Message { job: Some("autumn"), ..to(&["c@y.example"]) });
    site.queue.submit(to(&["d@z.example"]));
    site.queue.until(|state| (state.messages.len() == 2).then_some(())).await;
    let mut sent: Vec<_> = sink.messages().into_iter().flat_map(|m| m.recipients).collect();
    sent.sort();
    assert_eq!(sent, ["c@y.example", "d@z.example"]);
    site.queue.pause_rules.send_replace(PauseRules::default());
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), 4);
}

#[actix_rt::test]
async fn an_operator_can_reroute_mail_to_another_virtual_mta() {
    let sink = Sink::start(Behaviour::default()).await;
    let vmta = |name: &str| {
        format!(
            "<virtual-mta {name}>\n smtp-source-host 127.0.0.1 {name}.example\n</virtual-mta>\n"
        )
    };
    let site = Harness::start(&[vmta("one"), vmta("two"), domain("*", &sink, "")].concat());
    let paused_queues = vec!["*/one".to_owned()];
    site.queue.pause_rules.send_replace(PauseRules { paused_queues, ..PauseRules::default() });
    let by_one = Message { vmta: "one", ..to(&["a@x.example", "b@y.example"]) };
    let waiting = site.queue.submit(by_one);
    let suppressed = site.queue.submit(Message { queue_domain: Some("{suppressed:x}"), ..by_one });
    let by_two = async || {
        let all = [waiting, suppressed].map(|message| (message, vec![0, 1]));
        site.delivery.reroute(all.to_vec(), &["two".to_owned()]).await
    };
    let being_sent = site.delivery.shared.store.claims.take(waiting, [1]).unwrap();
    assert_eq!(by_two().await, 1);
    drop(being_sent);
    assert_eq!(by_two().await, 1);
    site.queue.until(|state| (state.messages.len() == 1).then_some(())).await;
    let sent = sink.messages();
    assert_eq!(sent.len(), 2);
    assert!(sent.iter().all(|message| message.helo == "two.example"), "{sent:?}");
}

#[actix_rt::test]
async fn a_message_deferred_after_the_queue_was_read_is_not_sent() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    site.queue.submit(Message::default());
    let next = site.queue.submit(Message::default());
    sink.arrived.notified().await;
    let later = Timestamp::now() + Duration::from_secs(3600);
    site.queue.defer(next, later);
    gate.add_permits(2);
    let queue: QueueName = "x.example".parse().unwrap();
    let next_due = || site.delivery.activity().get(&queue).and_then(|activity| activity.next_due);
    while next_due() != Some(later) && sink.arrivals() < 2 {
        tokio::task::yield_now().await;
    }
    assert_eq!(sink.arrivals(), 1);
}

#[actix_rt::test]
async fn nothing_is_sent_while_the_node_may_not_send() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.may_send.lock() = false;
    site.queue.submit(Message::default());
    while sink.connections() == 0 {
        tokio::task::yield_now().await;
    }
    *site.queue.may_send.lock() = true;
    site.queue.until_empty().await;
    assert_eq!(
        sink.messages().len(),
        1,
        "the message is sent once, after sending is allowed again"
    );
}

#[actix_rt::test]
async fn a_421_closes_the_connection_without_deferring_the_message() {
    let sink = Sink::start(Behaviour { closes_after: 2, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    for _ in 0..5 {
        site.queue.submit(Message::default());
    }
    site.queue.until_empty().await;
    assert_eq!((sink.messages().len(), sink.connections()), (5, 3));
    site.queue.inspect(|state| {
        assert_eq!((state.count(Class::Delivered), state.outcomes().len()), (5, 5));
        assert!(state.records.is_empty());
    });
}

#[actix_rt::test]
async fn a_closed_connection_does_not_cause_paused_messages_to_be_reloaded() {
    let sink = Sink::start(Behaviour { closes_after: 2, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    let paused_jobs = vec!["spring".to_owned()];
    site.queue.pause_rules.send_replace(PauseRules { paused_jobs, ..PauseRules::default() });
    for _ in 0..100 {
        site.queue.submit(Message { job: Some("spring"), age_s: 60, ..Message::default() });
    }
    for _ in 0..60 {
        site.queue.submit(Message::default());
    }
    site.queue.until(|state| (state.count(Class::Delivered) == 60).then_some(())).await;
    assert!(sink.connections() >= 30);
    let loads = *site.queue.loads.lock();
    assert!(loads < 1000, "{loads} loads for 160 messages");
}

#[actix_rt::test]
async fn a_queue_with_a_large_paused_job_becomes_idle() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    let paused_jobs = vec!["spring".to_owned()];
    site.queue.pause_rules.send_replace(PauseRules { paused_jobs, ..PauseRules::default() });
    for _ in 0..500 {
        site.queue.submit(Message { job: Some("spring"), ..Message::default() });
    }
    let resting = async {
        while site.delivery.shared.schedule.due_queues.lock().with_paused_jobs().is_empty() {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), resting)
        .await
        .expect("the queue should become idle");
}

#[actix_rt::test]
async fn a_421_fails_over_to_the_next_host_if_configured() {
    let busy = Sink::start(Behaviour { closes_after: 0, ..Behaviour::default() }).await;
    let sink = Sink::start(Behaviour::default()).await;
    let text = format!(
        "<domain x.example>\n smtp-421-means-mx-unavailable yes\n\
         smtp-hosts [127.0.0.1]:{}; [127.0.0.1]:{}\n</domain>\n",
        busy.address.port(),
        sink.address.port()
    );
    let site = Harness::start(&text);
    site.send(Message::default()).await;
    assert_eq!((busy.connections(), sink.messages().len()), (1, 1));
    let row = site.queue_row().await;
    assert!(row.dsn_diag.starts_with("smtp;421"), "{row:?}");
    site.queue.inspect(|state| assert_eq!(state.count(Class::Deferred), 0));
}

#[actix_rt::test]
async fn a_421_from_the_only_host_produces_one_tq_record_per_attempt() {
    let busy = Sink::start(Behaviour { closes_after: 0, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &busy, "smtp-421-means-mx-unavailable yes"));
    site.queue.submit(Message::default());
    let queue: QueueName = "x.example".parse().unwrap();
    while site.delivery.activity().get(&queue).is_none_or(|a| a.retry_at.is_none()) {
        tokio::task::yield_now().await;
    }
    site.delivery.wake(queue);
    let rows = site.queue.until(|state| (state.records.len() > 1).then(|| state.records.clone()));
    for row in rows.await {
        assert_eq!(
            (row.dsn_diag.as_str(), row.dlv_destination_ip.as_str()),
            ("smtp;421 4.3.2 enough", "127.0.0.1")
        );
    }
    assert_eq!(busy.connections(), 2);
}

#[actix_rt::test]
async fn an_expired_message_bounces_with_the_last_reply_of_the_host() {
    let busy = Sink::start(Behaviour { closes_after: 0, ..Behaviour::default() }).await;
    let rest = "smtp-421-means-mx-unavailable yes\n bounce-after 1h";
    let site = Harness::start(&domain("x.example", &busy, rest));
    site.send(Message { age_s: 7200, ..Message::default() }).await;
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert!(row.kind == RecordType::Bounce && row.dsn_status.starts_with("4.3.2"), "{row:?}");
    assert_eq!(row.dsn_diag, "smtp;421 4.3.2 enough");
    assert_eq!(row.dsn_mta, "127.0.0.1 (127.0.0.1)");
}

#[actix_rt::test]
async fn stopping_lets_the_current_message_finish() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    site.queue.submit(Message::default());
    site.queue.submit(Message::default());
    sink.arrived.notified().await;
    let stopping = site.delivery.stop();
    let going = async { gate.add_permits(1) };
    tokio::join!(stopping, going);
    assert_eq!(sink.messages().len(), 1);
    site.queue.inspect(|state| {
        assert_eq!((state.count(Class::Delivered), state.messages.len()), (1, 1));
    });
}

#[actix_rt::test]
async fn a_trace_shows_the_next_connection_to_its_end() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    let mut lines = site.delivery.trace("x.example".parse().unwrap()).unwrap();
    site.send(Message::default()).await;
    let mut text = String::new();
    while let Some((_, line)) = lines.recv().await {
        text.push_str(&line);
        text.push('\n');
    }
    for line in [
        "starting x.example/{default}",
        "connecting from mta.example",
        ">>> 220 sink.example ready",
        "<<< EHLO mta.example",
        "<<< MAIL FROM:<sender@client.example>",
        ">>> 354 go",
        ">>> 250 2.0.0 stored",
        "<<< QUIT",
        "closed 127.0.0.1 (127.0.0.1)",
    ] {
        assert!(text.contains(line), "no {line:?} in\n{text}");
    }
}

#[actix_rt::test]
async fn a_success_dsn_is_sent_when_the_next_hop_will_not_send_one() {
    let notify = Notify::On { success: true, failure: true, delay: false };
    let sink = Sink::start(Behaviour::default()).await;
    let discard = "<domain y.example>\n type discard\n</domain>\n";
    let site = Harness::start(&format!("{}{discard}", domain("x.example", &sink, "")));
    for (address, word) in [("a@x.example", "relayed"), ("a@y.example", "delivered")] {
        site.send(Message { notify, ..to(&[address]) }).await;
        let report = site.queue.inspect(|state| state.reports.last().cloned()).unwrap();
        let notice = String::from_utf8(report.notice.unwrap().body.to_vec()).unwrap();
        assert!(notice.contains(&format!("Action: {word}")), "{notice}");
        let row = site.queue.inspect(testing::State::rows).pop().unwrap();
        assert_eq!(row.dsn_action, word);
    }
}

#[actix_rt::test]
async fn discarded_mail_is_accounted_as_configured() {
    let text = "<domain x.example>\n type discard\n</domain>\n\
        <domain y.example>\n type discard\n discard-as-bounce yes\n</domain>\n";
    let site = Harness::start(text);
    site.send(to(&["a@x.example"])).await;
    site.send(to(&["a@y.example"])).await;
    let rows = site.queue.inspect(testing::State::rows);
    assert_eq!(rows.iter().map(|row| row.kind.short()).collect::<Vec<_>>(), ["d", "b"]);
    assert!(rows.iter().all(|row| row.dlv_type == "discard"));
    site.queue.inspect(|state| assert!(state.reports.iter().all(|report| report.notice.is_none())));
}

#[actix_rt::test]
async fn type_file_writes_messages_to_files() {
    let directory = tempfile::tempdir().unwrap();
    let text = format!(
        "<domain x.example>\n type file\n file-format newfile-plain\n\
         file-destination {}/$user\n</domain>\n",
        directory.path().display()
    );
    let site = Harness::start(&text);
    site.send(to(&["Alice@x.example"])).await;
    let file = std::fs::read_dir(directory.path().join("alice")).unwrap().next().unwrap().unwrap();
    let written = std::fs::read_to_string(file.path()).unwrap();
    assert_eq!(written, Message::default().body);
    let row = site.queue.inspect(|state| state.rows().remove(0));
    assert_eq!((row.dlv_type.as_str(), row.dsn_action.as_str()), ("file", "delivered"));
}

#[actix_rt::test]
async fn a_requiretls_message_is_not_written_in_pickup_format() {
    let directory = tempfile::tempdir().unwrap();
    for (format, kind) in [("newfile-pickup", "b"), ("newfile-plain", "d")] {
        let text = format!(
            "<domain x.example>\n type file\n file-format {format}\n\
             file-destination {}\n</domain>\n",
            directory.path().display()
        );
        let site = Harness::start(&text);
        site.send(Message { require_tls: RequireTls::Required, ..to(&["a@x.example"]) }).await;
        let row = site.queue.inspect(|state| state.rows().remove(0));
        assert_eq!(row.kind.short(), kind, "{format}: {}", row.dsn_status);
    }
}

/// A `<domain>` section that pipes mail to a shell script.
fn piped(directory: &std::path::Path, script: &str, rest: &str) -> String {
    let path = directory.join("script");
    std::fs::write(&path, script).unwrap();
    let path = path.display();
    format!(
        "<domain x.example>\n type pipe\n command \"/bin/sh {path} $user\"\n{rest}\n</domain>\n"
    )
}

#[actix_rt::test]
async fn type_pipe_runs_the_command_once_per_recipient() {
    let directory = tempfile::tempdir().unwrap();
    let script = "cat > \"$0.$1\"; echo \"seen $1\"; [ $1 = alice ] || exit 67";
    let site = Harness::start(&piped(directory.path(), script, ""));
    site.send(to(&["Alice@x.example", "bob@x.example"])).await;
    for name in ["script.alice", "script.bob"] {
        let given = std::fs::read_to_string(directory.path().join(name)).unwrap();
        assert_eq!(given, Message::default().body.replace("\r\n", "\n"));
    }
    let mut rows = site.queue.inspect(testing::State::rows);
    rows.sort_by_key(|row| row.rcpt.to_lowercase());
    let [alice, bob] = &rows[..] else { panic!("{rows:?}") };
    assert_eq!((alice.kind.short(), alice.dsn_action.as_str()), ("d", "delivered"));
    assert_eq!((bob.kind.short(), bob.dlv_type.as_str()), ("b", "pipe"));
    assert_eq!(bob.dsn_status, "5.1.1 (bad destination mailbox address)");
    assert!(bob.dsn_diag.ends_with("67: seen bob"), "{}", bob.dsn_diag);
    site.queue.inspect(|state| assert!(state.dots.iter().all(|(_, known)| *known == Some(true))));
}

/// Waits until a process has exited or is a zombie.
async fn until_gone(id: &str) {
    let runs = || {
        let stat = std::fs::read_to_string(format!("/proc/{}/stat", id.trim())).unwrap_or_default();
        !stat.is_empty() && !stat.contains(") Z ")
    };
    while runs() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[actix_rt::test]
async fn a_pipe_command_that_times_out_is_killed_with_its_children() {
    let directory = tempfile::tempdir().unwrap();
    let script = "sleep 1000 & echo $! > \"$0.id\"; wait";
    let limit = "smtp-data-termination-timeout 1s";
    let site = Harness::start(&piped(directory.path(), script, limit));
    site.queue.submit(Message::default());
    let row = site.queue.until(|state| state.rows().first().cloned()).await;
    assert_eq!(
        (row.kind.short(), row.dsn_status.as_str()),
        ("t", "4.3.0 (unknown mail system-related status)")
    );
    until_gone(&std::fs::read_to_string(directory.path().join("script.id")).unwrap()).await;
}

#[actix_rt::test]
async fn a_pipe_command_is_killed_when_the_node_loses_leadership() {
    let directory = tempfile::tempdir().unwrap();
    let script = "echo $$ > \"$0.new\"; mv \"$0.new\" \"$0.id\"; exec sleep 1000";
    let site = Harness::start(&piped(directory.path(), script, ""));
    site.queue.submit(Message::default());
    let id = loop {
        match std::fs::read_to_string(directory.path().join("script.id")) {
            Ok(id) => break id,
            Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
        }
    };
    *site.queue.may_send.lock() = false;
    until_gone(&id).await;
    site.queue.inspect(|state| assert!(state.reports.is_empty(), "no result should be committed"));
}

#[actix_rt::test]
async fn a_delivery_type_with_a_missing_setting_defers_the_queue() {
    let other = "<domain y.example>\n http-delivery-url http://127.0.0.1:1/\n</domain>\n";
    let site =
        Harness::start(&format!("{other}<domain x.example>\n type http-delivery\n</domain>\n"));
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert!(row.dsn_diag.contains("http-delivery"), "{row:?}");
    site.queue.inspect(|state| assert_eq!(state.messages.len(), 1));
}

#[actix_rt::test]
async fn a_changed_configuration_applies_to_the_next_message() {
    let (one, two) =
        (Sink::start(Behaviour::default()).await, Sink::start(Behaviour::default()).await);
    let site = Harness::start(&domain("x.example", &one, ""));
    site.send(Message::default()).await;
    site.config.store(Arc::new(configuration(&domain("x.example", &two, ""))));
    site.delivery.config_changed();
    site.send(Message::default()).await;
    assert_eq!((one.messages().len(), two.messages().len()), (1, 1));
}

#[actix_rt::test]
async fn a_busy_connection_sends_only_a_few_messages_under_the_old_configuration() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let (one, two) = (Sink::start(behaviour).await, Sink::start(Behaviour::default()).await);
    let site = Harness::start(&domain("x.example", &one, "max-smtp-out 1"));
    for _ in 0..60 {
        site.queue.submit(Message::default());
    }
    one.arrived.notified().await;
    site.config.store(Arc::new(configuration(&domain("x.example", &two, "max-smtp-out 1"))));
    let scheduler = site.delivery.scheduler.lock().clone();
    scheduler.send(SettingsChanged).await.unwrap();
    gate.add_permits(60);
    site.queue.until_empty().await;
    let (by_one, by_two) = (one.messages().len(), two.messages().len());
    assert!(by_one <= 3 && by_one + by_two == 60, "{by_one} and {by_two}");
}

#[actix_rt::test]
async fn a_destination_that_panics_is_restarted() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.panics.lock() = true;
    site.send(Message::default()).await;
    assert_eq!(sink.messages().len(), 1);
    assert!(!*site.queue.panics.lock());
}

#[actix_rt::test]
async fn max_msg_rate_paces_messages() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "max-msg-rate 10/s"));
    let start = convoy_base::clock::monotonic();
    for _ in 0..6 {
        site.queue.submit(Message::default());
    }
    site.queue.until_empty().await;
    // Five intervals of 100 ms, minus the slack that the rate limiter may catch up.
    let took = convoy_base::clock::monotonic() - start;
    assert!(took >= Duration::from_millis(350), "{took:?}");
    assert_eq!(sink.messages().len(), 6);
}

#[actix_rt::test]
async fn an_idle_connection_is_kept_as_long_as_configured() {
    let sink = Sink::start(Behaviour::default()).await;
    let patient = domain("x.example", &sink, "connection-idle-timeout 1m");
    let site = Harness::start(&format!("{patient}{}", domain("y.example", &sink, "")));
    for (address, connections) in
        [("a@x.example", 1), ("b@x.example", 1), ("a@y.example", 2), ("b@y.example", 3)]
    {
        site.send(to(&[address])).await;
        assert_eq!(sink.connections(), connections, "{address}");
        if address.ends_with("y.example") {
            site.until_idle("y.example").await;
        }
    }
    site.delivery.stop().await;
    assert_eq!(site.delivery.counters().connections(), 0);
}

#[actix_rt::test]
async fn a_server_closing_an_idle_connection_does_not_delay_the_next_message() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "connection-idle-timeout 1m"));
    let paused_jobs = vec!["spring".to_owned()];
    site.queue.pause_rules.send_replace(PauseRules { paused_jobs, ..PauseRules::default() });
    site.queue.submit(Message { job: Some("spring"), ..Message::default() });
    // Wait until the connection is open but unused, because its message belongs to a paused job.
    let shared = &site.delivery.shared;
    while sink.connections() == 0 || shared.store.claims.len() > 0 {
        tokio::task::yield_now().await;
    }
    sink.idle_timeout.notify_one();
    while shared.schedule.due_queues.lock().with_paused_jobs().is_empty() {
        tokio::task::yield_now().await;
    }
    site.queue.submit(Message::default());
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    site.queue.inspect(|state| assert!(state.records.is_empty(), "{:?}", state.records));
}

#[actix_rt::test]
async fn a_message_is_not_resent_when_committing_its_result_needs_retries() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.refusals.lock() = 2;
    site.send(Message::default()).await;
    assert_eq!(sink.messages().len(), 1);
    site.queue.inspect(|state| assert_eq!(state.reports.len(), 1));
}

#[actix_rt::test]
async fn each_source_address_has_its_own_connection_limit() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let sink =
        Sink::start(Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() }).await;
    let two = "<virtual-mta v>\n smtp-source-host 127.0.0.2 two.example\n \
               smtp-source-host 127.0.0.3 three.example\n</virtual-mta>\n";
    let rest = "max-smtp-out 10\n source-ip-max-smtp-out 127.0.0.2/32 1\n \
                source-ip-max-smtp-out 127.0.0.0/8 2\n";
    let site = Harness::start(&format!("{two}{}", domain("x.example", &sink, rest)));
    for _ in 0..8 {
        site.queue.submit(Message { vmta: "v", ..Message::default() });
    }
    // Withhold replies until all permitted connections are open, then release them one at a time.
    let count = || sink.arrivals();
    for answered in 0..8 {
        while count() < (answered + 3).min(8) {
            sink.arrived.notified().await;
        }
        assert!(
            count() <= answered + 3,
            "{} messages arrived with {answered} acknowledged",
            count()
        );
        gate.add_permits(1);
    }
    site.queue.until_empty().await;
    let of_two = sink.messages().iter().filter(|m| m.helo == "two.example").count();
    assert!((1..8).contains(&of_two), "{of_two}");
    assert_eq!(sink.messages().len(), 8);
}

#[actix_rt::test]
async fn a_rate_limit_on_one_source_address_does_not_slow_the_other() {
    let sink = Sink::start(Behaviour::default()).await;
    let two = "<virtual-mta v>\n smtp-source-host 127.0.0.2 two.example\n \
               smtp-source-host 127.0.0.3 three.example\n</virtual-mta>\n";
    let rest = "max-smtp-out 2\n source-ip-max-msg-rate 127.0.0.2/32 1/h\n";
    let site = Harness::start(&format!("{two}{}", domain("x.example", &sink, rest)));
    for _ in 0..12 {
        site.queue.submit(Message { vmta: "v", ..Message::default() });
    }
    site.queue.until_empty().await;
    let of_two = sink.messages().iter().filter(|m| m.helo == "two.example").count();
    assert!(of_two <= 1, "{of_two}");
}

#[actix_rt::test]
async fn a_rate_limit_persists_while_the_queue_is_empty() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "max-msg-rate 3/s"));
    let start = convoy_base::clock::monotonic();
    for _ in 0..4 {
        site.send(Message::default()).await;
    }
    let took = convoy_base::clock::monotonic() - start;
    assert!(took >= Duration::from_millis(950), "{took:?}");
}

#[actix_rt::test]
async fn suppressed_and_malformed_recipients_bounce_without_a_connection() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    let aside = |queue| Message { queue_domain: Some(queue), ..Message::default() };
    site.send(aside("{suppressed:a1}")).await;
    site.send(aside("{malformed}")).await;
    let rows = site.queue.inspect(testing::State::rows);
    let said: Vec<_> = rows.iter().map(|row| (row.kind, row.dsn_diag.as_str())).collect();
    let suppressed = "smtp;550 5.7.1 recipient is in suppression list \"a1\": <user@x.example>";
    let malformed = "smtp;550 5.1.3 bad recipient address: <user@x.example>";
    assert_eq!(said, [(RecordType::Bounce, suppressed), (RecordType::Bounce, malformed)]);
    assert_eq!(rows[0].queue, "x.example/{default}");
    site.queue.inspect(|state| {
        assert!(
            state.reports.iter().all(|report| report.notice.is_some()),
            "the sender gets a DSN"
        );
    });
    assert!(sink.messages().is_empty());
}

fn scheduled<'a>(spans: &'a [Span], queue_domain: Option<&'a str>) -> Message<'a> {
    Message { spans, queue_domain, ..Message::default() }
}

#[actix_rt::test]
async fn a_message_is_sent_only_within_its_schedule() {
    const HOUR: Duration = Duration::from_secs(3600);
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    let now = Timestamp::now();
    let [past, present, future] = [
        [Span { from: now - HOUR * 2, until: now - HOUR }],
        [Span { from: now - HOUR, until: now + HOUR }],
        [Span { from: now + HOUR, until: now + HOUR * 2 }],
    ];
    // A message whose window has opened moves from the scheduled pseudo-queue to its own queue.
    site.send(scheduled(&present, Some("{scheduled}"))).await;
    assert_eq!(sink.messages().len(), 1);
    for queue in [None, Some("{scheduled}")] {
        site.send(scheduled(&past, queue)).await;
        let last = site.queue.inspect(|state| state.outcomes().pop().unwrap());
        assert_eq!((last.class, last.status), (Class::Bounced, Status(4, 4, 7)), "{queue:?}");
    }
    for queue in [None, Some("{scheduled}")] {
        let locator = site.queue.submit(scheduled(&future, queue));
        let due = site.queue.until(|state| {
            let report = state.reports.iter().find(|report| report.locator == locator)?;
            report.results.first().map(|result| result.next_due)
        });
        assert_eq!(due.await, now + HOUR, "{queue:?}");
    }
    assert_eq!(sink.messages().len(), 1);
}

#[actix_rt::test]
async fn in_an_unreachable_queue_the_end_of_a_schedule_replaces_bounce_after() {
    const HOUR: Duration = Duration::from_secs(3600);
    let port = closed_port().await;
    let text = format!(
        "<domain x.example>\n smtp-hosts [127.0.0.1]:{port}\n bounce-after 1h\n</domain>\n"
    );
    let site = Harness::start(&text);
    let now = Timestamp::now();
    let open = [Span { from: now - HOUR, until: now + HOUR }];
    let over = [Span { from: now - HOUR, until: now }];
    site.queue.submit(Message { age_s: 7200, ..scheduled(&open, None) });
    let late = site.queue.submit(Message { age_s: 60, ..scheduled(&over, None) });
    let report = site.queue.until(|state| state.reports.first().cloned()).await;
    assert_eq!((report.locator, report.results[0].outcome.class), (late, Class::Bounced));
    site.queue_row().await;
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 1)));
}
