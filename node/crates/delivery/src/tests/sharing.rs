//! Tests for the reuse of connections: sharing among domains, eviction of idle connections, and the
//! opening of further ones.

use futures_util::FutureExt as _;
use tokio::sync::Semaphore;

use super::*;
use crate::context::SharedContext;
use crate::smtp_connection::offers::Offers;

/// Keeps idle connections open for the whole test.
const PATIENT: &str = "connection-idle-timeout 10m";

/// Lets the sessions on this thread become idle after their results are committed.
pub(super) async fn settle() {
    for _ in 0..20 {
        tokio::task::yield_now().await;
    }
}

fn site(global: &str, sink: &Sink, rest: &str) -> Harness {
    Harness::start(&format!("{global}\n{}", domain("*", sink, &format!("{PATIENT}\n{rest}"))))
}

/// Delivers one message to each numbered domain, one after another.
async fn send_to(site: &Harness, domains: impl IntoIterator<Item = usize>) {
    for number in domains {
        site.send(to(&[&format!("u@d{number}.example")])).await;
        settle().await;
    }
}

fn assert_only_deliveries(site: &Harness, count: usize) {
    site.queue.inspect(|state| {
        assert_eq!((state.count(Class::Delivered), state.outcomes().len()), (count, count));
        assert!(state.records.is_empty(), "{:?}", state.records);
    });
}

#[actix_rt::test]
async fn shaped_queues_share_a_connection_which_counts_only_for_its_current_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site("", &sink, "adaptive-shaping yes");
    send_to(&site, 0..5).await;
    assert_only_deliveries(&site, 5);
    assert_eq!(sink.connections(), 1);
    let SharedContext { limits, shaping, .. } = &*site.delivery.shared;
    let limit = |n| shaping.connections(&format!("d{n}.example"), sink.address.ip());
    assert_eq!([0, 3, 4].map(|n| limits.taken(&limit(n).key)), [0, 0, 1]);
}

/// Gives each domain its own MX host name at the sink's address.
fn with_own_hosts(global: &str, sink: &Sink, domains: usize) -> Harness {
    let mut table = FakeResolver::default();
    for number in 0..domains {
        let host = format!("mx.d{number}.example");
        table.hosts.insert(host.clone(), vec![sink.address.ip()]);
        table.mx.insert(format!("d{number}.example"), Ok(vec![Mx { preference: 1, host }]));
    }
    let port = sink.address.port();
    let text = format!("{global}\n<domain *>\n{PATIENT}\ndefault-smtp-port {port}\n</domain>\n");
    Harness::with_resolver(&text, table)
}

#[actix_rt::test]
async fn domains_with_the_same_next_hop_share_one_connection_under_any_limit() {
    for global in [
        "",
        "total-max-smtp-out 1",
        "<virtual-mta {default}>\nmax-smtp-out 1\n</virtual-mta>",
        "total-max-smtp-out 1\n<virtual-mta {default}>\nmax-smtp-out 1\n</virtual-mta>",
        "ip-connection-limit 127.0.0.1/32 1",
    ] {
        let sink = Sink::start(Behaviour::default()).await;
        let site = site(global, &sink, "max-smtp-out 1");
        send_to(&site, (0..50).chain(0..50)).await;
        assert_eq!(sink.connections(), 1, "{global}");
        assert_only_deliveries(&site, 100);
        site.delivery.stop().await;
        assert_eq!(site.delivery.counters().connections(), 0);
        assert_eq!(site.delivery.shared.offers.count(), 0);
    }
}

#[actix_rt::test]
async fn a_queue_that_had_to_reconnect_keeps_its_idle_connection_longer() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("*", &sink, ""));
    send_to(&site, [0]).await;
    for _ in 0..2 {
        fast_forward(Duration::from_secs(3)).await;
        send_to(&site, [0]).await;
        assert_eq!(sink.connections(), 2);
    }
}

#[actix_rt::test]
async fn queues_that_wait_for_a_slot_receive_it_with_its_connection() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site("total-max-smtp-out 4", &sink, "");
    for number in 0..300 {
        site.queue.submit(to(&[&format!("u@d{number}.example")]));
    }
    site.queue.until_empty().await;
    assert_eq!(sink.connections(), 4);
    assert_only_deliveries(&site, 300);
}

#[actix_rt::test]
async fn connections_pass_between_threads_while_mail_keeps_arriving() {
    let sink = Sink::start(Behaviour::default()).await;
    let threads = [(); 2].map(|()| actix_rt::Arbiter::new());
    let text = format!("total-max-smtp-out 8\n{}", domain("*", &sink, PATIENT));
    let handles = threads.iter().map(actix_rt::Arbiter::handle).collect();
    let site = Harness::on_threads(&text, FakeResolver::default(), handles);
    *site.queue.sends_arrivals.lock() = true;
    for number in 0..900 {
        site.queue.until(|state| (state.messages.len() < 20).then_some(())).await;
        let domain = if number % 3 == 0 { 0 } else { number % 100 };
        site.queue.submit(to(&[&format!("u@d{domain}.example")]));
    }
    site.queue.until_empty().await;
    site.delivery.stop().await;
    assert_only_deliveries(&site, 900);
    assert_eq!(sink.messages().len(), 900);
    // A connection is closed if the request for which it was evicted is withdrawn.
    assert!(sink.connections() <= 90, "{} connections", sink.connections());
    assert!(threads.iter().all(actix_rt::Arbiter::stop));
}

#[actix_rt::test]
async fn a_message_for_an_empty_queue_is_sent_without_reading_the_queue() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site("", &sink, "");
    *site.queue.sends_arrivals.lock() = true;
    send_to(&site, 0..10).await;
    assert_eq!((*site.queue.reads.lock(), sink.connections()), (0, 1));
    assert_only_deliveries(&site, 10);
}

#[actix_rt::test]
async fn at_the_limit_only_the_least_recently_used_connection_is_closed() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = with_own_hosts("total-max-smtp-out 3", &sink, 4);
    send_to(&site, [0, 1, 2, 0, 3, 0, 2, 3]).await;
    let closed = sink.sessions().into_iter().map(|lines| lines.contains(&"QUIT".to_owned()));
    assert_eq!(closed.collect::<Vec<_>>(), [false, true, false, false]);
}

#[actix_rt::test]
async fn a_full_host_closes_one_idle_connection_for_a_queue_that_cannot_share() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site("ip-connection-limit 127.0.0.1/32 3", &sink, "share-connections no");
    send_to(&site, 0..4).await;
    let closed = sink.sessions().into_iter().map(|lines| lines.contains(&"QUIT".to_owned()));
    assert_eq!(closed.collect::<Vec<_>>(), [true, false, false, false]);
}

#[actix_rt::test]
async fn a_connection_is_not_offered_while_its_queue_waits_for_a_rate_limit() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site("", &sink, "max-msg-rate 1/h");
    send_to(&site, [0]).await;
    assert_eq!(site.delivery.shared.offers.count(), 1);
    site.queue.submit(to(&["u@d0.example"]));
    let withdrawn = async {
        while site.delivery.shared.offers.count() > 0 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(5), withdrawn).await.unwrap();
}

#[actix_rt::test]
async fn domains_with_different_hosts_never_share_a_connection() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = with_own_hosts("total-max-smtp-out 4", &sink, 100);
    for number in 0..300 {
        site.queue.submit(to(&[&format!("u@d{}.example", number % 100)]));
    }
    site.queue.until_empty().await;
    assert_only_deliveries(&site, 300);
    for lines in sink.sessions() {
        let mut recipients: Vec<_> = lines.iter().filter(|line| line.starts_with("RCPT")).collect();
        recipients.dedup();
        assert!(recipients.len() <= 1, "{recipients:?}");
    }
    let open = sink.sessions().into_iter().filter(|lines| !lines.contains(&"QUIT".to_owned()));
    assert!(open.count() <= 4);
}

#[actix_rt::test]
async fn idle_sessions_without_a_connection_are_evicted_too() {
    let text = format!("total-max-smtp-out 1\n<domain *>\ntype discard\n{PATIENT}\n</domain>\n");
    let site = Harness::start(&text);
    send_to(&site, 0..3).await;
    assert_only_deliveries(&site, 3);
}

#[actix_rt::test]
async fn a_domain_with_other_connection_settings_neither_gives_nor_takes() {
    for (line, connections) in [
        ("retry-after 7m", 1),
        ("share-connections no", 2),
        ("use-starttls no", 2),
        ("smtp-tls-allow-tlsv1.2 no", 2),
        ("ignore-dsn yes", 2),
        ("max-msg-per-connection 50", 2),
        ("max-connect-rate 100/s", 2),
        ("source-ip-max-smtp-out 127.0.0.0/8 5", 2),
        ("auth-username u\nauth-password p\nuse-unencrypted-plain-auth yes", 2),
    ] {
        let (extensions, replies) = ("250-AUTH PLAIN\r\n", &[("AUTH", "235 ok")]);
        let sink = Sink::start(Behaviour { extensions, replies, ..Behaviour::default() }).await;
        let site = site(&format!("<domain d1.example>\n{line}\n</domain>"), &sink, "");
        send_to(&site, [1, 0, 1, 2]).await;
        assert_eq!(sink.connections(), connections, "{line}");
    }
}

#[actix_rt::test]
async fn source_addresses_keep_their_rotation_and_virtual_mtas_do_not_share() {
    let sink = Sink::start(Behaviour::default()).await;
    let vmtas = "<virtual-mta v>\nsmtp-source-host 127.0.0.2 two.example\n\
        smtp-source-host 127.0.0.3 three.example\n</virtual-mta>\n\
        <virtual-mta w>\nsmtp-source-host 127.0.0.2 two.example\n</virtual-mta>";
    let site = site(vmtas, &sink, "");
    for (number, vmta) in ["v", "v", "v", "v", "w"].into_iter().enumerate() {
        site.send(Message { vmta, ..to(&[&format!("u@d{number}.example")]) }).await;
        settle().await;
    }
    let names: Vec<_> = sink.messages().into_iter().map(|message| message.helo).collect();
    let [two, three] = ["two.example", "three.example"];
    assert_eq!(names, [three, two, three, two, two]);
    assert_eq!(sink.connections(), 3);
}

#[actix_rt::test]
async fn the_message_limit_of_a_connection_counts_all_domains() {
    let sink = Sink::start(Behaviour::default()).await;
    send_to(&site("", &sink, "max-msg-per-connection 3"), 0..7).await;
    assert_eq!(sink.connections(), 3);
}

#[actix_rt::test]
async fn connections_from_an_earlier_configuration_or_a_tls_fallback_are_not_shared() {
    let sink = Sink::start(Behaviour { tls: Tls::Refused, ..Behaviour::default() }).await;
    send_to(&site("", &sink, ""), 0..2).await;
    assert_eq!(sink.connections(), 2);

    let sink = Sink::start(Behaviour::default()).await;
    let site = site("", &sink, "");
    send_to(&site, [0]).await;
    site.config.store(Arc::new(configuration(&domain("*", &sink, PATIENT))));
    send_to(&site, [1]).await;
    assert_eq!(sink.connections(), 2);
}

const PATTERNS: &str = "<smtp-pattern-list p>\nreply /tenant/ mode=backoff\n</smtp-pattern-list>";

fn is_in_backoff(site: &Harness, queue: &str) -> bool {
    let queue: QueueName = queue.parse().unwrap();
    let settings = site.config.load().queue(&queue.domain, &queue.vmta);
    site.delivery.shared.backoff.is_backoff(&queue, &settings)
}

#[actix_rt::test]
async fn a_refusal_on_a_shared_connection_only_leads_to_a_new_connection() {
    let refusing = |reply| Behaviour { other_domain: Some(reply), ..Behaviour::default() };
    for behaviour in [
        refusing("451 4.4.62 wrong tenant"),
        refusing("452 4.5.3 wrong tenant"),
        refusing("550 5.7.1 wrong tenant"),
        refusing("421 4.7.0 wrong tenant"),
        Behaviour { closes_after: 1, ..Behaviour::default() },
    ] {
        let sink = Sink::start(behaviour).await;
        let site = site(PATTERNS, &sink, "smtp-pattern-list p");
        send_to(&site, 0..2).await;
        assert_eq!(sink.connections(), 2);
        assert_eq!(sink.sessions()[0].iter().filter(|line| line.starts_with("MAIL")).count(), 2);
        assert_only_deliveries(&site, 2);
        assert!(!is_in_backoff(&site, "d0.example") && !is_in_backoff(&site, "d1.example"));
    }
}

#[actix_rt::test]
async fn sharing_is_suspended_for_a_server_that_always_refuses_other_domains() {
    let other_domain = Some("451 4.4.62 wrong tenant");
    let sink = Sink::start(Behaviour { other_domain, ..Behaviour::default() }).await;
    let site = site("", &sink, "");
    send_to(&site, 0..40).await;
    let attempts = sink.sessions().concat().into_iter().filter(|line| line.starts_with("RCPT"));
    assert_eq!(attempts.count(), 50);
    assert_only_deliveries(&site, 40);
}

#[actix_rt::test]
async fn a_reply_about_the_mailbox_counts_for_the_queue_that_took_the_connection() {
    let rcpt = vec![("gone", "550 5.1.1 no such user in this tenant")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let site = site(PATTERNS, &sink, "smtp-pattern-list p");
    send_to(&site, [0]).await;
    site.queue.submit(to(&["gone@d1.example"]));
    site.queue.until(|state| (state.count(Class::Bounced) == 1).then_some(())).await;
    assert_eq!(sink.sessions()[0].iter().filter(|line| line.contains("gone")).count(), 1);
    assert!(!is_in_backoff(&site, "d0.example") && is_in_backoff(&site, "d1.example"));
}

#[actix_rt::test]
async fn queues_wait_in_turn_for_an_offer_while_enough_connections_are_being_opened() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site("", &sink, "");
    send_to(&site, [0]).await;
    let (terms, offers) = (site.delivery.shared.offers.any_terms(), Offers::default());
    let waits = || offers.next_fitting(&terms).now_or_never().is_none();
    let mut opening = Vec::new();
    while !waits() {
        opening.push(offers.count_opening(Arc::clone(&terms)));
        assert!(opening.len() <= 4);
    }
    let [mut first, mut second] = [(); 2].map(|()| Box::pin(offers.next_fitting(&terms)));
    assert!((&mut first).now_or_never().is_none() && (&mut second).now_or_never().is_none());
    opening.truncate(1);
    let offered = offers.add(&terms, std::thread::current().id());
    assert!(offers.take_fitting(&terms, None).is_none() && waits());
    assert!((&mut second).now_or_never().is_none());
    assert!(first.now_or_never().flatten().is_some());
    opening.remove(0).opened(false);
    assert!(!waits());
    drop((second, offered));
    assert_eq!(offers.count(), 0);
}

#[actix_rt::test]
async fn queues_that_get_no_offer_open_their_own_connections() {
    let gate = Arc::new(Semaphore::new(0));
    let sink =
        Sink::start(Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() }).await;
    let site = site("", &sink, "");
    for number in 0..12 {
        site.queue.submit(to(&[&format!("u@d{number}.example")]));
    }
    site.queue.until(|state| (state.dots.len() == 12).then_some(())).await;
    gate.add_permits(12);
    site.queue.until_empty().await;
    assert_only_deliveries(&site, 12);
}

#[actix_rt::test]
async fn a_slow_server_gets_a_connection_for_each_waiting_message() {
    let gate = Arc::new(Semaphore::new(0));
    let sink =
        Sink::start(Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() }).await;
    let site = site("", &sink, "");
    for _ in 0..5 {
        site.queue.submit(Message::default());
    }
    site.queue.until(|state| (state.dots.len() == 5).then_some(())).await;
    gate.add_permits(5);
    site.queue.until_empty().await;
    assert_eq!(sink.connections(), 5);
}
