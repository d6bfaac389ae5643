//! Tests for the limit on connections that is learned for each server. A test that waited for
//! `retry-after` would fail.

use tokio::sync::Semaphore;

use super::sharing::settle;
use super::*;

type Replies = &'static [(&'static str, &'static str)];

const REFUSALS: [Replies; 3] = [
    &[("", "421 4.7.0 mx.example Error: too many connections from 192.0.2.1")],
    &[("", "421 Too many concurrent SMTP connections; please try again later.")],
    &[("MAIL", "451 4.7.652 The mail server has exceeded the maximum number of connections.")],
];

/// Gives each of `count` domains an MX host name of its own at the address of `sink`.
fn hosted(sink: &Sink, count: usize, more: &str) -> Harness {
    let mut table = FakeResolver::default();
    for number in 0..count {
        let host = format!("mail.d{number}.example");
        table.hosts.insert(host.clone(), vec![sink.address.ip()]);
        table.mx.insert(format!("d{number}.example"), Ok(vec![Mx { preference: 1, host }]));
    }
    let text = format!(
        "<smtp-pattern-list l>\n cause connections temporary mode=backoff\n</smtp-pattern-list>\n\
         <domain *>\n adaptive-shaping yes\n smtp-pattern-list l\n connection-idle-timeout 10m\n\
         max-smtp-out 20\n default-smtp-port {}\n</domain>\n{more}",
        sink.address.port()
    );
    Harness::with_resolver(&text, table)
}

fn assert_delivered_at_the_first_attempt(site: &Harness, count: usize) {
    let counts = site.queue.inspect(|it| (it.count(Class::Delivered), it.outcomes().len()));
    assert_eq!(counts, (count, count));
}

#[actix_rt::test]
async fn idle_connections_of_other_domains_give_way_at_a_shared_server() {
    for (refusal, most) in REFUSALS.into_iter().zip([1, 3, 5]) {
        let sink = Sink::start(Behaviour { max_open: Some((most, refusal)), ..Default::default() });
        let sink = sink.await;
        let site = hosted(&sink, 12, "");
        for number in 0..12 {
            site.send(to(&[&format!("u@d{number}.example")])).await;
            settle().await;
        }
        assert_delivered_at_the_first_attempt(&site, 12);
        assert_eq!(sink.refused(), 1, "{refusal:?}");
        let samples = site.delivery.shared.shaping.meters.take();
        assert!(samples.iter().all(|it| it.refused == 0), "a domain is blamed: {samples:?}");
    }
}

#[actix_rt::test]
async fn a_refused_extra_connection_leaves_the_working_ones_and_other_servers_alone() {
    for (refusal, most) in REFUSALS.into_iter().zip([2, 4, 7]) {
        let gate = Arc::new(Semaphore::new(0));
        let slow = || Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
        let sink = Sink::start(Behaviour { max_open: Some((most, refusal)), ..slow() }).await;
        let other = Sink::start(slow()).await;
        let site = hosted(&sink, 1, &domain("other.example", &other, ""));
        for number in 0..100 {
            site.queue.submit(to(&[&format!("u{number}@d0.example")]));
            site.queue.submit(to(&[&format!("u{number}@other.example")]));
        }
        while sink.refused() == 0 || sink.arrivals() < most || other.arrivals() < 20 {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
        let name = |domain: &str| format!("{domain}/{{default}}").parse().unwrap();
        assert_eq!(site.delivery.server_limit(&name("other.example")), None);
        while site.delivery.server_limit(&name("d0.example")) != Some(most as u64) {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        gate.add_permits(200);
        site.queue.until_empty().await;
        assert_delivered_at_the_first_attempt(&site, 200);
        assert_eq!(sink.connections() - sink.refused(), most, "{refusal:?}");
        assert!(sink.refused() <= 20 - most, "{refusal:?}: {}", sink.refused());
    }
}
