//! Tests for domains that share the queue of an MX rollup.

use std::collections::HashMap;
use std::net::IpAddr;

use convoy_base::clock::monotonic;
use convoy_dns::mx_cache::MxCache;
use convoy_dns::{DnsError, Mx};
use convoy_message::{Class, Record, RecordType, RequireTls};
use convoy_state::model::PauseRules;
use convoy_tls::mta_sts::{self, StsAnswer};

use crate::limits;
use crate::route::egress;
use crate::testing::{
    Behaviour, FakePolicies, FakeQueue, FakeResolver, Message, RecordedTlsEvents, Sink, State,
};
use crate::*;

/// Test domains and their MX hosts:
///
/// - `a.test` and `b.test` share a host.
/// - `c.test` and `d.test` have different hosts with the same address.
/// - `dead.test` is unreachable.
/// - `e.test` and `f.test` have hosts that count as distinct.
/// - `g.test` and `h.test` share a host that takes both in one transaction.
/// - `i.test` and `j.test` are customers with hosts of their own.
/// - `other.test` is outside any rollup.
const MX_HOSTS: [(&str, &str); 12] = [
    ("a.test", "mx.big.test"),
    ("b.test", "mx.big.test"),
    ("c.test", "c.mail.test"),
    ("d.test", "d.mail.test"),
    ("dead.test", "dead.mail.test"),
    ("e.test", "e.apart.test"),
    ("f.test", "f.apart.test"),
    ("g.test", "mx.multi.test"),
    ("h.test", "mx.multi.test"),
    ("i.test", "i.hosted.test"),
    ("j.test", "j.hosted.test"),
    ("other.test", "mx.other.test"),
];

const LISTS: &str = "<smtp-pattern-list skip>\n reply /listed/ skip-mx\n</smtp-pattern-list>\n\
    <mx-rollup-list>\n mx mx.big.test big.rollup\n \
    mx *.mail.test mail.rollup rollup-by-ip\n mx *.apart.test apart.rollup\n \
    mx mx.multi.test multi.rollup multi-domain\n \
    mx *.hosted.test hosted.rollup separate-hosts\n</mx-rollup-list>\n\
    <virtual-mta v>\n smtp-source-host 127.0.0.2 two.example\n \
    smtp-source-host 127.0.0.3 three.example\n</virtual-mta>\n";

struct Harness {
    queue: Arc<FakeQueue>,
    delivery: Delivery,
    config: Arc<ArcSwap<Config>>,
    table: Arc<FakeResolver>,
}

/// A configuration in which every MX host except the dead one is `sink`. `rest` applies to all
/// domains.
fn configuration(sink: &Sink, rest: &str) -> Config {
    let text = format!(
        "host-name mta.example\n<acct-file acct.csv>\n records d, b, t, tq\n</acct-file>\n\
         {LISTS}<domain *>\n default-smtp-port {}\n retry-after 1h\n{rest}\n</domain>\n",
        sink.address.port()
    );
    Config::from_text(&text).unwrap_or_else(|errors| panic!("{errors:#?}"))
}

impl Harness {
    fn start(sink: &Sink, policies: FakePolicies, rest: &str) -> Self {
        let mx_answer = |host: &str| Ok(vec![Mx { preference: 10, host: host.to_owned() }]);
        let here = |host: &str| {
            vec![IpAddr::from([127, 0, 0, if host == "i.hosted.test" { 77 } else { 1 }])]
        };
        let lives = |(_, host): &&(&str, &str)| !host.starts_with("dead");
        let silent = ("mail.rollup".to_owned(), Err(DnsError::Temporary("no answer".to_owned())));
        let known = MX_HOSTS.iter().map(|(of, host)| ((*of).to_owned(), mx_answer(host)));
        let table = Arc::new(FakeResolver {
            mx: known.chain([silent]).collect(),
            hosts: MX_HOSTS
                .iter()
                .filter(lives)
                .map(|(_, host)| ((*host).to_owned(), here(host)))
                .collect(),
            ..FakeResolver::default()
        });
        let queue = FakeQueue::new();
        let deps = DeliveryDeps {
            lists: None,
            work: queue.clone(),
            doubts: queue.clone(),
            resolver: table.clone(),
            exchangers: MxCache::new(table.clone()).0,
            validator: table.clone(),
            policies: Arc::new(policies),
            reports: Arc::new(RecordedTlsEvents::default()),
            shared: Arc::new(limits::LocalAllocator::default()),
            egress: Arc::new(egress::LocalEgress::default()),
        };
        let config = Arc::new(ArcSwap::from_pointee(configuration(sink, rest)));
        let arbiters = vec![actix_rt::Arbiter::current()];
        let delivery = Delivery::start(Arc::clone(&config), deps, arbiters);
        Self { queue, delivery, config, table }
    }

    /// Waits for the first accounting record of a recipient.
    async fn row(&self, rcpt: &str) -> Record {
        let of = |state: &State| state.rows().into_iter().find(|row| row.rcpt == rcpt);
        self.queue.until(of).await
    }
}

/// The number of recipients that were moved to another queue.
fn moved(state: &State) -> usize {
    let results = state.reports.iter().flat_map(|report| &report.results);
    results.filter(|result| result.moved_to.is_some()).count()
}

fn to<'a>(recipients: &'a [&'a str]) -> Message<'a> {
    Message { to: recipients, ..Message::default() }
}

#[actix_rt::test]
async fn mail_uses_the_queue_and_the_connections_of_the_rollup() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&sink, FakePolicies::default(), "max-smtp-out 1");
    for (recipients, queue) in [
        (["u@a.test", "u@b.test"], "big.rollup/{default}"),
        (["u@c.test", "u@d.test"], "mail.rollup/{default}"),
    ] {
        let before = sink.connections();
        site.queue.submit(to(&recipients));
        for rcpt in recipients {
            let row = site.row(rcpt).await;
            assert_eq!((row.kind, row.queue.as_str()), (RecordType::Delivery, queue), "{rcpt}");
        }
        assert_eq!(sink.connections(), before + 1, "{queue}");
    }
    site.queue.submit(to(&["u@other.test"]));
    assert_eq!(site.row("u@other.test").await.queue, "other.test/{default}");
    let queue: QueueName = "a.test".parse().unwrap();
    let events = site.delivery.activity().remove(&queue).unwrap().events;
    let events: Vec<String> = events.into_iter().map(|event| event.text).collect();
    // Nothing was sent from the domain's own queue.
    assert_eq!(events, ["1 messages moved to the queue of big.rollup"]);
}

const SECOND_DOMAIN: &str =
    "451 4.3.0 Multiple destination domains per transaction is unsupported. Please try again.";

/// Sends a message that starts in the queue of `rollup`, and checks that it is not deferred.
/// Returns the recipients of each transaction.
async fn transactions(site: &Harness, sink: &Sink, rollup: &str, rcpts: &[&str]) -> Vec<String> {
    site.queue.submit_to(rollup, to(rcpts));
    site.queue.until_empty().await;
    assert_eq!(site.queue.inspect(|state| state.count(Class::Deferred)), 0);
    sink.messages().iter().map(|message| message.recipients.join(" ")).collect()
}

#[actix_rt::test]
async fn a_transaction_has_one_domain_unless_the_provider_takes_more() {
    for (rollup, rcpts, expected) in [
        (
            "big.rollup",
            ["1@a.test", "2@b.test", "3@a.test"],
            &["1@a.test 3@a.test", "2@b.test"][..],
        ),
        ("multi.rollup", ["1@g.test", "2@h.test", "3@g.test"], &["1@g.test 2@h.test 3@g.test"]),
    ] {
        let sink = Sink::start(Behaviour::default()).await;
        // A second charge would have to wait for minutes.
        let site = Harness::start(&sink, FakePolicies::default(), "max-msg-rate 500/d");
        assert_eq!(transactions(&site, &sink, rollup, &rcpts).await, expected);
        assert_eq!(sink.connections(), 1);
    }
}

#[actix_rt::test]
async fn a_refused_second_domain_follows_at_once() {
    let refusal = Some(SECOND_DOMAIN);
    for behaviour in [
        Behaviour { second_domain: refusal, ..Behaviour::default() },
        Behaviour { other_domain: refusal, ..Behaviour::default() },
    ] {
        let sink = Sink::start(behaviour).await;
        let site = Harness::start(&sink, FakePolicies::default(), "max-smtp-out 1");
        let sent = transactions(&site, &sink, "multi.rollup", &["1@g.test", "2@h.test"]).await;
        assert_eq!(sent, ["1@g.test", "2@h.test"]);
    }
}

#[actix_rt::test]
async fn a_customer_whose_host_refuses_connections_does_not_stall_the_others() {
    for greeting in ["421 4.3.2 not today", ""] {
        let sink = Sink::start(Behaviour::default()).await;
        let address = ([127, 0, 0, 77], sink.address.port()).into();
        let refusing =
            Sink::start_at(address, Behaviour { greeting, ..Behaviour::default() }).await;
        let rest = "max-smtp-out 1\n adaptive-shaping yes";
        let site = Harness::start(&sink, FakePolicies::default(), rest);
        for rcpt in ["1@i.test", "2@i.test", "u@j.test"] {
            site.queue.submit_to("hosted.rollup", to(&[rcpt]));
        }
        assert_eq!(site.row("u@j.test").await.kind, RecordType::Delivery, "{greeting}");
        assert_eq!(site.row("2@i.test").await.kind, RecordType::Transient, "{greeting}");
        assert_eq!(refusing.connections(), 1, "{greeting}");
    }
}

#[actix_rt::test]
async fn a_block_by_one_customer_disables_no_address_unless_it_names_the_provider() {
    let rest = "max-smtp-out 1\n smtp-pattern-list rules\n</domain>\n<smtp-pattern-list rules>\n \
        cause blocked scope=source-address disable-source-ip,skip-mx\n</smtp-pattern-list>\n\
        <domain other.test>";
    for (reply, is_disabled) in [
        ("554 5.7.1 Client host [127.0.0.1] blocked using rbl.i.test", false),
        ("554 5.7.1 Client host [127.0.0.1] blocked using rbl.hosted.test", true),
    ] {
        for behaviour in [
            Behaviour { rcpt: vec![("", reply)], ..Behaviour::default() },
            Behaviour { greeting: reply, ..Behaviour::default() },
        ] {
            let sink = Sink::start(Behaviour::default()).await;
            Sink::start_at(([127, 0, 0, 77], sink.address.port()).into(), behaviour).await;
            let site = Harness::start(&sink, FakePolicies::default(), rest);
            let send = |rcpt: &str| site.queue.submit_to("hosted.rollup", to(&[rcpt]));
            send("u@i.test");
            let is_tried = |state: &State| !state.reports.is_empty() || !state.records.is_empty();
            site.queue.until(|state| is_tried(state).then_some(())).await;
            let backoff = &site.delivery.shared.backoff;
            assert_eq!(backoff.has_disabled_sources(), is_disabled, "{reply}");
            if !is_disabled {
                assert_eq!(site.row("u@i.test").await.kind, RecordType::Transient);
                send("u@j.test");
                assert_eq!(site.row("u@j.test").await.kind, RecordType::Delivery);
            }
        }
    }
}

#[actix_rt::test]
async fn an_unreachable_domain_does_not_block_the_others() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&sink, FakePolicies::default(), "max-smtp-out 1");
    site.queue.submit(to(&["u@dead.test", "u@c.test"]));
    let row = site.row("u@dead.test").await;
    assert_eq!((row.kind, row.queue.as_str()), (RecordType::Transient, "mail.rollup/{default}"));
    assert_eq!(site.row("u@c.test").await.kind, RecordType::Delivery);
    site.queue.submit(to(&["u@d.test"]));
    assert_eq!(site.row("u@d.test").await.kind, RecordType::Delivery);
}

#[actix_rt::test]
async fn a_permanent_refusal_for_one_domain_does_not_bounce_other_domains() {
    let first_greetings = &["554 5.7.1 not for you"];
    let sink = Sink::start(Behaviour { first_greetings, ..Behaviour::default() }).await;
    let site = Harness::start(
        &sink,
        FakePolicies::default(),
        "max-smtp-out 1\n bounce-upon-5xx-greeting yes",
    );
    // Pause the rollup's queue until both recipients have moved into it.
    let paused_queues = vec!["mail.rollup/*".to_owned()];
    site.queue.pause_rules.send_replace(PauseRules::of_patterns(paused_queues, Vec::new()));
    site.queue.submit(to(&["u@c.test", "u@d.test"]));
    site.queue.until(|state| (moved(state) == 2).then_some(())).await;
    site.queue.pause_rules.send_replace(PauseRules::default());
    assert_eq!(site.row("u@c.test").await.kind, RecordType::Bounce);
    assert_eq!(site.row("u@d.test").await.kind, RecordType::Delivery);
}

#[actix_rt::test]
async fn a_paused_domain_waits_in_its_rollup_without_using_up_the_rate() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&sink, FakePolicies::default(), "max-smtp-out 1\nmax-msg-rate 20/s");
    let pause = |patterns: &[&str]| {
        let paused_queues = patterns.iter().map(|it| (*it).to_owned()).collect();
        site.queue.pause_rules.send_replace(PauseRules::of_patterns(paused_queues, Vec::new()));
    };
    // At this rate, the paused mail would hold up the last message for 50 seconds.
    pause(&["big.rollup/*"]);
    for _ in 0..1000 {
        site.queue.submit(to(&["paused@a.test"]));
    }
    site.queue.until(|state| (moved(state) == 1000).then_some(())).await;
    site.queue.submit(to(&["also@A.test", "free@b.test"]));
    site.queue.until(|state| (moved(state) == 1002).then_some(())).await;
    pause(&["a.test/*"]);
    assert_eq!(site.row("free@b.test").await.kind, RecordType::Delivery);
    let sent: Vec<_> = sink.messages().into_iter().flat_map(|m| m.recipients).collect();
    assert_eq!(sent, ["free@b.test"]);
    pause(&[]);
    assert_eq!(site.row("paused@a.test").await.kind, RecordType::Delivery);
}

#[actix_rt::test]
async fn a_reroute_leaves_a_paused_domain_and_moves_the_mail_behind_it() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&sink, FakePolicies::default(), "");
    let pause = |pattern: &str| {
        let paused_queues = vec![pattern.to_owned()];
        site.queue.pause_rules.send_replace(PauseRules::of_patterns(paused_queues, Vec::new()));
    };
    pause("big.rollup/*");
    // More paused recipients with one due time than a sweep reads at first.
    let many: Vec<String> = (0..600).map(|n| format!("u{n}@a.test")).collect();
    let all: Vec<&str> = many.iter().map(String::as_str).chain(["free@b.test"]).collect();
    site.queue.submit(to(&all));
    site.queue.until(|state| (moved(state) == all.len()).then_some(())).await;
    let rerouted = "</domain>\n<domain big.rollup>\n reroute-to-virtual-mta v";
    site.config.store(Arc::new(configuration(&sink, rerouted)));
    site.delivery.config_changed();
    pause("a.test/{default}");
    assert_eq!(site.row("free@b.test").await.queue, "big.rollup/v");
    // The free recipient has moved to its own queue of that virtual MTA, and then to the rollup.
    assert_eq!(site.queue.until(|state| Some(moved(state))).await, all.len() + 2);
}

#[actix_rt::test]
async fn mail_deferred_by_a_skipped_host_records_the_reply_of_that_host() {
    let rcpt = vec![("u@c.test", "550 5.7.1 you are blocked")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let rest = "</domain>\n<smtp-pattern-list rules>\n reply /blocked/ skip-mx\n\
                </smtp-pattern-list>\n<domain *>\n max-smtp-out 1\n smtp-pattern-list rules";
    let site = Harness::start(&sink, FakePolicies::default(), rest);
    site.queue.submit(to(&["u@c.test"]));
    let row = site.row("u@c.test").await;
    assert_eq!((row.kind, &row.dsn_status[..5]), (RecordType::Transient, "4.7.1"), "{row:?}");
    assert!(row.dsn_diag.starts_with("smtp;550 5.7.1 you are blocked"), "{row:?}");
}

#[actix_rt::test]
async fn a_session_with_an_old_configuration_does_not_move_mail_back() {
    let sink = Sink::start(Behaviour::default()).await;
    let alone = "max-smtp-out 1\n</domain>\n<domain b.test>\n disable-mx-rollup yes";
    let site = Harness::start(&sink, FakePolicies::default(), alone);
    site.queue.submit(to(&["u@a.test"]));
    site.row("u@a.test").await;
    // The rollup's queue is not notified of the change, so it keeps its session.
    site.config.store(Arc::new(configuration(&sink, "max-smtp-out 1")));
    site.queue.submit(to(&["u@b.test"]));
    let row = site.row("u@b.test").await;
    assert_eq!((row.kind, row.queue.as_str()), (RecordType::Delivery, "big.rollup/{default}"));
    assert_eq!(site.queue.inspect(moved), 2, "each recipient was moved once");
}

#[actix_rt::test]
async fn unresponsive_name_servers_are_not_queried_for_each_message() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&sink, FakePolicies::default(), "max-smtp-out 1");
    // A recipient whose domain is the rollup's own name starts out in the rollup's queue.
    let silent = ["1@mail.rollup", "2@mail.rollup", "3@mail.rollup"];
    for rcpt in silent.into_iter().chain(["u@c.test"]) {
        site.queue.submit(to(&[rcpt]));
    }
    for rcpt in silent {
        let row = site.row(rcpt).await;
        assert_eq!((row.kind, &row.dsn_status[..5]), (RecordType::Transient, "4.4.3"), "{row:?}");
    }
    assert_eq!(site.row("u@c.test").await.kind, RecordType::Delivery);
    let asked = site.table.asked.lock();
    assert_eq!(asked.iter().filter(|domain| *domain == "mail.rollup").count(), 1, "{asked:?}");
}

#[actix_rt::test]
async fn a_per_source_rate_applies_after_a_session_switches_to_that_address() {
    let sink = Sink::start(Behaviour::default()).await;
    let rest = "max-smtp-out 1\n source-ip-max-msg-rate 127.0.0.2/32 1/s";
    let site = Harness::start(&sink, FakePolicies::default(), rest);
    let start = monotonic();
    // Each message needs a new connection, and the source addresses alternate.
    for rcpt in ["1@e.test", "2@f.test", "3@e.test", "4@f.test"] {
        site.queue.submit(Message { vmta: "v", ..to(&[rcpt]) });
        site.row(rcpt).await;
    }
    let took = monotonic() - start;
    let helo: Vec<String> = sink.messages().into_iter().map(|message| message.helo).collect();
    assert_eq!(helo, ["three.example", "two.example", "three.example", "two.example"]);
    assert!(took >= Duration::from_millis(950), "{took:?}");
}

#[actix_rt::test]
async fn the_tls_policy_of_a_domain_applies_only_to_its_own_mail() {
    let sink = Sink::start(Behaviour::default()).await;
    let mx = vec![mta_sts::Pattern::parse("mx.big.test").unwrap()];
    let max_age = Duration::from_secs(86_400);
    let policy = mta_sts::Policy { id: "1".to_owned(), mode: mta_sts::Mode::Enforce, max_age, mx };
    let policy = StsAnswer::Policy(Arc::new(policy));
    let policies = FakePolicies(HashMap::from([("b.test".to_owned(), policy)]));
    let site = Harness::start(&sink, policies, "use-mta-sts yes\n max-smtp-out 1");
    // The server offers no TLS, so mail for the enforcing domain is deferred whether or not a
    // connection is already open.
    site.queue.submit(to(&["first@b.test"]));
    assert_eq!(site.row("first@b.test").await.kind, RecordType::Transient);
    site.queue.submit(to(&["u@a.test", "second@b.test"]));
    assert_eq!(site.row("u@a.test").await.kind, RecordType::Delivery);
    let row = site.row("second@b.test").await;
    assert_eq!((row.kind, row.dlv_tls_policy.as_str()), (RecordType::Transient, "sts"));
    let insists_not = RequireTls::NotRequired;
    site.queue.submit(Message { require_tls: insists_not, ..to(&["third@b.test"]) });
    assert_eq!(site.row("third@b.test").await.kind, RecordType::Delivery);
    let sent = sink.messages().into_iter().flat_map(|message| message.recipients);
    assert_eq!(sent.collect::<Vec<_>>(), ["u@a.test", "third@b.test"]);
}

#[actix_rt::test]
async fn a_forced_retry_contacts_the_host_that_a_running_session_skips() {
    let rcpt = vec![("first@", "451 4.3.0 listed")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let site = Harness::start(&sink, FakePolicies::default(), "smtp-pattern-list skip");
    for rcpt in ["first@e.test", "second@e.test"] {
        site.queue.submit(to(&[rcpt]));
        assert_eq!(site.row(rcpt).await.kind, RecordType::Transient);
    }
    site.delivery.wake("apart.rollup".parse().unwrap());
    // Mail for another queue passes the scheduler after the retry.
    for rcpt in ["bystander@a.test", "third@e.test"] {
        site.queue.submit(to(&[rcpt]));
        assert_eq!(site.row(rcpt).await.kind, RecordType::Delivery);
    }
}
