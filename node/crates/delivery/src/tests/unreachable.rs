//! Tests for queues whose hosts are unreachable or refuse all mail.

use super::*;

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

/// Fills a queue with many recent messages and lets four connection attempts fail. Returns the
/// cumulative number of pages read after each attempt. The partition's oldest message is `oldest_s`
/// seconds old and is in another queue.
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
    let site = route_faults::by_mx(&sink, "bounce-upon-5xx-greeting yes");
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

#[actix_rt::test]
async fn mail_for_an_unknown_virtual_mta_waits() {
    let site = Harness::start("");
    site.queue.submit(Message { vmta: "gone", age_s: 7200, ..Message::default() });
    let row = site.queue_row().await;
    assert!(row.dsn_status.starts_with("4.3.5"), "{row:?}");
    site.queue.inspect(|state| assert_eq!((state.messages.len(), state.reports.len()), (1, 0)));
}

#[actix_rt::test]
async fn expired_mail_behind_a_stall_bounces_and_other_mail_gets_its_attempt() {
    let gate = Some(Arc::new(tokio::sync::Semaphore::new(0)));
    let sink = Sink::start(Behaviour { gate, ..Behaviour::default() }).await;
    let rest = "max-smtp-out 1\n bounce-after 1h\n smtp-data-termination-timeout 1s";
    let site = Harness::start(&domain("x.example", &sink, rest));
    for _ in 0..10 {
        site.queue.submit(Message { age_s: 7200, ..to(&["old@x.example"]) });
    }
    let queue_domain = Some("x.example");
    site.queue.submit(Message { age_s: 7100, queue_domain, ..to(&["bystander@y.example"]) });
    site.queue.submit(to(&["young@x.example"]));
    site.queue.until(|state| (state.outcomes().len() == 12).then_some(())).await;
    site.queue.inspect(|state| {
        assert_eq!([Class::Bounced, Class::Deferred].map(|class| state.count(class)), [11, 1]);
        let outcomes = state.outcomes();
        assert!(outcomes.iter().all(|it| it.status == Status(4, 4, 2)), "{outcomes:?}");
        let untried = outcomes.iter().filter(|it| it.reason.contains("behind other mail"));
        assert_eq!((untried.count(), state.dots.len()), (7, 5), "{outcomes:?}");
    });
}

#[actix_rt::test]
async fn mail_that_expires_behind_a_stall_bounces_after_one_timeout() {
    let gate = Some(Arc::new(tokio::sync::Semaphore::new(0)));
    let sink = Sink::start(Behaviour { gate, ..Behaviour::default() }).await;
    let rest = "max-smtp-out 1\n bounce-after 1h\n smtp-data-termination-timeout 20s";
    let site = Harness::start(&domain("x.example", &sink, rest));
    site.queue.submit(to(&["first@x.example"]));
    sink.arrived.notified().await;
    site.queue.submit(Message { age_s: 7200, ..to(&["backlog@x.example"]) });
    for _ in 0..5 {
        site.queue.submit(Message { age_s: 3599, ..to(&["waiting@x.example"]) });
    }
    fast_forward(Duration::from_secs(20)).await;
    site.queue.until(|state| (state.outcomes().len() == 6).then_some(())).await;
    // The message that had expired before the stall gets its attempt.
    sink.arrived.notified().await;
    site.queue.inspect(|state| {
        assert_eq!([Class::Bounced, Class::Deferred].map(|class| state.count(class)), [5, 1]);
    });
}
