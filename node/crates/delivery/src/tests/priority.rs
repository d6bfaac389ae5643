//! Tests for queue priorities when connections are scarce, and for `retry-upon-new-mail`.

use std::time::Duration;

use convoy_message::Class;

use super::{Harness, to};
use crate::testing::{Behaviour, GROUP, Message, Sink};
use crate::*;

/// A `<domain>` section that routes mail to `sink`.
fn domain(name: &str, sink: &Sink, rest: &str) -> String {
    let port = sink.address.port();
    format!("<domain {name}>\n smtp-hosts [127.0.0.1]:{port}\n{rest}\n</domain>\n")
}

/// Starts delivery with a single connection slot, shared by a newsletter domain and a
/// higher-priority domain.
fn site(newsletter: &Sink, reset: &Sink, rest: &str) -> Harness {
    Harness::start(&format!(
        "total-max-smtp-out 1\n{}{}",
        domain("news.example", newsletter, &format!("max-smtp-out 1\n{rest}")),
        domain("reset.example", reset, "queue-priority 51"),
    ))
}

/// Waits until a queue has found no free connection slot.
async fn until_scarce(site: &Harness) {
    while !site.delivery.shared.limits.has_waiters() {
        tokio::task::yield_now().await;
    }
}

#[actix_rt::test]
async fn a_higher_priority_preempts_a_lower_one_after_its_current_message() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let (newsletter, reset) =
        (Sink::start(behaviour).await, Sink::start(Behaviour::default()).await);
    let site = site(&newsletter, &reset, "");
    for _ in 0..40 {
        site.queue.submit(to(&["a@news.example"]));
    }
    newsletter.arrived.notified().await;
    site.queue.submit(to(&["b@reset.example"]));
    until_scarce(&site).await;
    gate.add_permits(40);
    reset.arrived.notified().await;
    assert!(newsletter.messages().len() <= 2, "only the messages that had begun were completed");
    site.queue.until_empty().await;
    assert_eq!(
        (newsletter.messages().len(), reset.messages().len()),
        (40, 1),
        "each message is delivered exactly once"
    );
    assert_eq!(site.queue.inspect(|state| state.count(Class::Deferred)), 0);
}

#[actix_rt::test]
async fn a_preempted_connection_finishes_a_pipelined_message_and_does_not_hang_up() {
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let (newsletter, reset) =
        (Sink::start(behaviour).await, Sink::start(Behaviour::default()).await);
    let site = site(&newsletter, &reset, "");
    for _ in 0..40 {
        site.queue.submit(to(&["a@news.example"]));
    }
    gate.add_permits(9);
    while newsletter.arrivals() < 10 {
        newsletter.arrived.notified().await;
    }
    site.queue.submit(to(&["b@reset.example"]));
    until_scarce(&site).await;
    gate.add_permits(40);
    reset.arrived.notified().await;
    assert!(newsletter.messages().len() <= 11);
    assert_eq!(newsletter.sessions()[0].last().map(String::as_str), Some("QUIT"));
    site.queue.until_empty().await;
    assert_eq!(newsletter.messages().len(), 40);
}

#[actix_rt::test]
async fn a_connection_waiting_for_a_greeting_is_preempted() {
    // This server accepts connections but never sends a greeting.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = silent.local_addr().unwrap().port();
    let reset = Sink::start(Behaviour::default()).await;
    let news = format!("<domain news.example>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n");
    let reset_domain = domain("reset.example", &reset, "queue-priority 51");
    let site = Harness::start(&format!("total-max-smtp-out 1\n{news}{reset_domain}"));
    site.queue.submit(to(&["a@news.example"]));
    let _connection = silent.accept().await.unwrap();
    site.queue.submit(to(&["b@reset.example"]));
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    assert_eq!(reset.messages().len(), 1);
}

#[actix_rt::test]
async fn a_message_interrupted_by_preemption_is_resent_without_a_duplicate() {
    // The body is too large for the socket buffers, so the transfer stalls while the server does
    // not read.
    let gate = Arc::new(tokio::sync::Semaphore::new(0));
    let behaviour = Behaviour { data_gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let (newsletter, reset) =
        (Sink::start(behaviour).await, Sink::start(Behaviour::default()).await);
    let site = site(&newsletter, &reset, "allow-priority-interruption-during-transfer yes");
    let body = format!("Subject: long\r\n\r\n{}", "0123456789abcdef\r\n".repeat(600_000));
    site.queue.submit(Message { body: &body, ..to(&["a@news.example"]) });
    newsletter.data_began.notified().await;
    site.queue.submit(to(&["b@reset.example"]));
    reset.arrived.notified().await;
    assert_eq!(newsletter.arrivals(), 0);
    gate.add_permits(2);
    site.queue.until_empty().await;
    assert_eq!((newsletter.arrivals(), newsletter.messages().len()), (1, 1));
    assert!(newsletter.messages()[0].data.len() > 10_000_000, "the whole body arrived");
    assert_eq!(
        site.queue.inspect(|state| state.count(Class::Deferred)),
        0,
        "the interrupted transfer does not count as an attempt"
    );
}

#[actix_rt::test]
async fn a_leadership_transfer_cancels_a_message_unless_its_domain_forbids_it() {
    let body = format!("Subject: long\r\n\r\n{}", "0123456789abcdef\r\n".repeat(600_000));
    for (line, broken_off) in [("", 1), ("allow-cancel-during-transfer no", 0)] {
        let gate = Arc::new(tokio::sync::Semaphore::new(0));
        let behaviour = Behaviour { data_gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
        let sink = Sink::start(behaviour).await;
        let site = Harness::start(&domain("x.example", &sink, line));
        site.queue.submit(Message { body: &body, ..to(&["a@x.example"]) });
        sink.data_began.notified().await;
        assert_eq!(site.delivery.shared.store.in_flight.cancel(GROUP), broken_off, "{line}");
        gate.add_permits(2);
        if broken_off == 0 {
            site.queue.until_empty().await;
            assert_eq!((sink.arrivals(), sink.messages().len()), (1, 1));
        }
    }
}

#[actix_rt::test]
async fn new_mail_triggers_a_retry_of_an_unreachable_queue() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let hosts = format!("smtp-hosts [127.0.0.1]:{port}\n retry-after 1h");
    let site = Harness::start(&format!(
        "<domain x.example>\n {hosts}\n retry-upon-new-mail yes\n</domain>"
    ));
    site.queue.submit(to(&["a@x.example"]));
    site.queue.until(|state| (state.records.len() == 1).then_some(())).await;
    site.delivery.shared.schedule.memory(&"x.example".parse().unwrap(), |it| {
        it.early_retry.as_mut().unwrap().failed_at -= Duration::from_secs(60);
    });
    site.queue.submit(to(&["b@x.example"]));
    site.queue.until(|state| (state.records.len() == 2).then_some(())).await;
}
