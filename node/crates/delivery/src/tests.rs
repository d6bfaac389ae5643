mod alternatives;
mod connection_limits;
mod content;
mod decisions;
mod early_retries;
mod egress;
mod fairness;
mod faults;
mod http_delivery;
mod learned_connections;
mod local_delivery;
mod many_domains;
mod narrow_limits;
mod next_hops;
mod pacing;
mod patterns;
mod pipelining;
mod priority;
mod receivers;
mod reply_scope;
mod rollup;
mod route_faults;
mod schedule;
mod server_limits;
mod sharing;
mod silent_addresses;
mod smart_host;
mod source_limits;
mod starttls;
mod suppression;
mod tenant_shares;
mod tls;
mod unreachable;
mod volume;

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::testing::time::{fast_forward, fast_forward_while};
use convoy_dns::mx_cache::MxCache;
use convoy_dns::{DnsError, Mx};
use convoy_message::{Class, Notify, Outcomes, Record, RecordType, RequireTls, Span, Status};
use convoy_state::model::{PauseRules, Stored};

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
        Self::on_threads(text, table, vec![actix_rt::Arbiter::current()])
    }

    fn on_threads(text: &str, table: FakeResolver, arbiters: Vec<ArbiterHandle>) -> Self {
        let queue = FakeQueue::new();
        let config = Arc::new(ArcSwap::from_pointee(configuration(text)));
        let work = Arc::clone(&queue);
        let doubts = Arc::clone(&queue);
        let (config_of, table) = (Arc::clone(&config), Arc::new(table));
        let egress = Arc::new(route_egress::LocalEgress::default());
        let deps = DeliveryDeps {
            lists: Some(queue.lists.clone()),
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

    /// Runs `work`, and fast-forwards the clock whenever all mail waits for a retry.
    async fn across_retries<T>(&self, work: impl Future<Output = T>) -> T {
        fast_forward_while(|| self.is_all_mail_deferred(), work).await
    }

    /// Whether each recipient, or else its queue, has a retry time in the future.
    fn is_all_mail_deferred(&self) -> bool {
        let (now, activity) = (Timestamp::now(), self.delivery.activity());
        let is_deferred = |Stored { envelope, waiting, .. }: &Stored| {
            waiting.iter().all(|open| {
                let queue = &envelope.recipients[usize::from(open.recipient)].queue;
                open.due > now || activity.get(queue).is_some_and(|a| a.retry_at > Some(now))
            })
        };
        self.queue.inspect(|state| state.messages.values().all(|(stored, _)| is_deferred(stored)))
    }

    /// Fast-forwards the clock until the connections of a queue without due mail have closed.
    async fn until_idle(&self, queue: &str) {
        let queue: QueueName = queue.parse().unwrap();
        while self.delivery.activity().get(&queue).is_some_and(|a| a.connections > 0) {
            fast_forward(Duration::from_millis(50)).await;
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
    assert_eq!([&bounced.reply_cause, &later.reply_cause], ["bad-mailbox", "mailbox-full"]);
    let due = site.queue.inspect(|state| state.messages.values().next().unwrap().0.waiting[0].due);
    assert!(due > Timestamp::now() + Duration::from_secs(500), "retry-recipients-after");
    // The queue's status shows that retry time to operators.
    let queue: QueueName = "x.example".parse().unwrap();
    site.until_idle("x.example").await;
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
    let candidate = Candidate { host, address, preference: 0, domain: None };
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
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    let names = vec!["127.0.0.1".to_owned()];
    let certificate = rcgen::CertificateParams::new(names).unwrap().self_signed(&key).unwrap();
    let path = directory.join("server.pem");
    std::fs::write(&path, format!("{}{}", certificate.pem(), key.serialize_pem())).unwrap();
    tls_acceptor(path, None)
}

async fn sink_with(tls: Tls) -> Sink {
    Sink::start(Behaviour { tls, ..Behaviour::default() }).await
}

/// Returns a port on which nothing is listening.
async fn closed_port() -> u16 {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    listener.local_addr().unwrap().port()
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
    let paused = PauseRules::of_patterns(vec!["x.example/*".to_owned()], vec!["spring".to_owned()]);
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
async fn a_backlog_is_sent_although_new_mail_overtakes_the_resume_of_its_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let site =
        Harness::start(&[domain("x.example", &sink, ""), domain("y.example", &sink, "")].concat());
    site.queue
        .pause_rules
        .send_replace(PauseRules::of_patterns(vec!["x.example/*".to_owned()], Vec::new()));
    site.queue.submit(Message { age_s: 60, ..to(&["old@x.example"]) });
    site.queue.submit(to(&["bystander@y.example"]));
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    // The rules change, and the scheduler is told only after the new message.
    site.queue.pause_rules.send_if_modified(|rules| std::mem::take(rules) == PauseRules::default());
    site.queue.submit(to(&["new@x.example"]));
    site.queue.until(|state| (state.count(Class::Delivered) >= 2).then_some(())).await;
    site.queue.pause_rules.send_modify(|_| {});
    site.queue.until_empty().await;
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
    site.queue.pause_rules.send_replace(PauseRules::of_patterns(paused_queues, Vec::new()));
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
    let idle = async {
        while next_due() != Some(later) && sink.arrivals() < 2 {
            tokio::task::yield_now().await;
        }
    };
    site.across_retries(idle).await;
    assert_eq!(sink.arrivals(), 1);
}

#[actix_rt::test]
async fn nothing_is_sent_while_the_node_may_not_send() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.may_send.lock() = false;
    site.queue.submit(Message::default());
    tokio::time::sleep(Duration::from_millis(500)).await;
    assert_eq!(sink.connections(), 0);
    *site.queue.may_send.lock() = true;
    site.queue.until_empty().await;
    assert_eq!(
        sink.messages().len(),
        1,
        "the message is sent once, after sending is allowed again"
    );
}

#[actix_rt::test]
async fn the_final_dot_waits_for_a_lapsed_lease_and_a_long_lapse_ends_the_connection() {
    for (lapse_s, connections) in [(1, 1), (8, 2)] {
        let sink = Sink::start(Behaviour::default()).await;
        let site = Harness::start(&domain("x.example", &sink, ""));
        *site.queue.loses_lease_in_journal.lock() = true;
        site.queue.submit(Message::default());
        while *site.queue.may_send.lock() {
            tokio::task::yield_now().await;
        }
        fast_forward(Duration::from_secs(lapse_s)).await;
        assert_eq!(sink.arrivals(), 0);
        *site.queue.may_send.lock() = true;
        site.queue.until_empty().await;
        assert_eq!((sink.connections(), sink.messages().len()), (connections, 1));
    }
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
    site.queue.pause_rules.send_replace(PauseRules::of_patterns(Vec::new(), paused_jobs));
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
    site.queue.pause_rules.send_replace(PauseRules::of_patterns(Vec::new(), paused_jobs));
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
    site.until_idle("x.example").await;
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
async fn a_changed_configuration_applies_to_the_next_message() {
    let (one, two) =
        (Sink::start(Behaviour::default()).await, Sink::start(Behaviour::default()).await);
    let site = Harness::start(&domain("x.example", &one, ""));
    site.send(Message::default()).await;
    site.config.store(Arc::new(configuration(&domain("x.example", &two, ""))));
    site.delivery.config_changed();
    // The notification is asynchronous, and new mail could overtake it.
    let scheduler = site.delivery.scheduler.lock().clone();
    scheduler.send(SettingsChanged).await.unwrap();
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
    let awaits_restart = || !*site.queue.panics.lock() && sink.connections() == 0;
    fast_forward_while(awaits_restart, site.send(Message::default())).await;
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
    // The messages are separated by five intervals of 100 ms, but the rate limiter's slack may
    // shorten the total.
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
    site.queue.pause_rules.send_replace(PauseRules::of_patterns(Vec::new(), paused_jobs));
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
    let was_refused = || *site.queue.refusals.lock() < 2;
    fast_forward_while(was_refused, site.send(Message::default())).await;
    assert_eq!(sink.messages().len(), 1);
    site.queue.inspect(|state| assert_eq!(state.reports.len(), 1));
}

#[actix_rt::test]
async fn suppressed_and_malformed_recipients_bounce_without_a_connection() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    let aside = |queue| Message { queue_domain: Some(queue), ..Message::default() };
    site.send(aside("{suppressed:a1}")).await;
    site.send(Message { to: &["user@@x.example"], ..aside("{malformed}") }).await;
    let rows = site.queue.inspect(testing::State::rows);
    let said: Vec<_> = rows.iter().map(|row| (row.kind, row.dsn_diag.as_str())).collect();
    let suppressed = "smtp;550 5.7.1 recipient is in suppression list \"a1\": <user@x.example>";
    let malformed = "smtp;550 5.1.3 bad recipient address: <user@@x.example>";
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

#[actix_rt::test]
async fn a_withdrawal_breaks_off_one_transaction_and_holds_no_other_recipient() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, "max-smtp-out 1"));
    let locator = site.queue.submit(to(&["a@x.example", "b@x.example"]));
    // Delivery runs on this thread, and needs several round trips from the claim to the final dot.
    let claimed = async {
        while site.delivery.shared.store.claims.len() < 2 {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(Duration::from_secs(20), claimed).await.unwrap();
    let withdrawal = site.delivery.withdraw(&[Target { locator, recipient: 0, record: None }]);
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    assert_eq!(sink.connections(), 2);
    // The removal has failed, so the recipient is due again.
    drop(withdrawal);
    site.queue.until_empty().await;
    let counts =
        |state: &testing::State| (state.count(Class::Delivered), state.count(Class::Deferred));
    assert_eq!(site.queue.inspect(counts), (2, 0));
}
