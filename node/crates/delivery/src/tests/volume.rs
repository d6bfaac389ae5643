//! Tests for limits on data volume, on the rate of new connections, and on the hosts tried per
//! attempt.

use std::time::Duration;

use convoy_base::clock::monotonic;

use super::{Harness, to};
use crate::testing::{Behaviour, Message, Sink};
use crate::*;

/// Starts delivery with all domains routed to `sinks`, in order.
fn site(sinks: &[&Sink], rest: &str) -> Harness {
    let hosts: Vec<String> =
        sinks.iter().map(|sink| format!("[127.0.0.1]:{}", sink.address.port())).collect();
    Harness::start(&format!("<domain *>\n smtp-hosts {}\n{rest}\n</domain>\n", hosts.join("; ")))
}

fn of_size(bytes: usize) -> String {
    let head = "Subject: x\r\n\r\n";
    format!("{head}{}\r\n", "x".repeat(bytes - head.len() - 2))
}

#[actix_rt::test]
async fn a_queue_delivers_no_more_bytes_than_its_rate_allows() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = site(&[&sink], "max-data-volume-rate 10000/s");
    let body = of_size(1000);
    let start = monotonic();
    for _ in 0..6 {
        site.queue.submit(Message { body: &body, ..Message::default() });
    }
    site.queue.until_empty().await;
    // There are five intervals of 100 ms, but the rate limiter's slack may shorten the total.
    let took = monotonic() - start;
    assert!(took >= Duration::from_millis(350), "{took:?}");
    assert_eq!(sink.messages().len(), 6);
}

#[actix_rt::test]
async fn rejected_mail_is_not_charged_and_an_oversized_message_is_still_sent() {
    let rcpt = vec![("no@", "550 5.1.1 unknown")];
    let sink = Sink::start(Behaviour { rcpt, ..Behaviour::default() }).await;
    let site = site(&[&sink], "max-data-volume-rate 100/h");
    let body = of_size(1000);
    for recipient in ["no@x.example", "no@x.example", "yes@x.example"] {
        // If a rejected message were charged, the next one would wait ten hours.
        site.send(Message { body: &body, ..to(&[recipient]) }).await;
    }
    assert_eq!(sink.messages().len(), 1);
}

#[actix_rt::test]
async fn the_rampup_interval_spaces_new_connections() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let sink =
        Sink::start(Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() }).await;
    let site = site(&[&sink], "smtp-out-rampup-interval 1s");
    let start = monotonic();
    for _ in 0..2 {
        site.queue.submit(Message::default());
    }
    // The first message gets no reply, so the second needs its own connection.
    while sink.arrivals() < 2 {
        sink.arrived.notified().await;
    }
    let took = monotonic() - start;
    assert!(took >= Duration::from_millis(950), "{took:?}");
    gate.add_permits(2);
    site.queue.until_empty().await;
    assert_eq!(sink.connections(), 2);
}

#[actix_rt::test]
async fn mx_connection_attempts_limits_the_hosts_and_the_next_attempt_tries_the_rest() {
    let greeting = "421 4.3.2 not now";
    let busy = Sink::start(Behaviour { greeting, ..Behaviour::default() }).await;
    let good = Sink::start(Behaviour::default()).await;
    let site = site(&[&busy, &good], "mx-connection-attempts 1\n retry-after 1s");
    site.across_retries(site.send(Message::default())).await;
    assert_eq!((busy.connections(), good.connections()), (1, 1));
    // The queue was deferred between the two attempts.
    site.queue.inspect(|state| assert_eq!(state.records.len(), 1));
}

#[actix_rt::test]
async fn an_unroutable_host_fails_even_if_it_has_connection_limits() {
    let host = "<domain x.example>\n smtp-hosts [255.255.255.255]:25\n</domain>\n";
    let site = Harness::start(&format!("ip-connection-limit 255.255.255.0/24 5\n{host}"));
    site.queue.submit(Message::default());
    let row = site.queue_row().await;
    assert!(row.dsn_status.starts_with("4.4.1"), "{row:?}");
}
