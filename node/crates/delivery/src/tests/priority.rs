//! What queues do when there are too few connections for all, and when new mail comes.

use std::time::Duration;

use convoy_message::Class;

use super::{Site, to};
use crate::testing::{Behaviour, GROUP, Message, Sink};
use crate::*;

/// A domain whose mail goes to `sink`.
fn domain(name: &str, sink: &Sink, rest: &str) -> String {
    let port = sink.address.port();
    format!("<domain {name}>\n smtp-hosts [127.0.0.1]:{port}\n{rest}\n</domain>\n")
}

/// One connection for a newsletter and for another domain with a higher priority.
fn site(newsletter: &Sink, reset: &Sink, rest: &str) -> Site {
    Site::start(&format!(
        "total-max-smtp-out 1\n{}{}",
        domain("news.example", newsletter, &format!("max-smtp-out 1\n{rest}")),
        domain("reset.example", reset, "queue-priority 51"),
    ))
}

/// Waits until somebody has found no free connection.
async fn until_scarce(site: &Site) {
    while !site.delivery.env.limits.are_scarce() {
        tokio::task::yield_now().await;
    }
}

#[actix_rt::test]
async fn a_higher_priority_goes_on_after_the_current_message_of_a_lower_one() {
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
    assert_eq!(newsletter.messages().len(), 1, "no other was begun and ended");
    site.queue.until_empty().await;
    assert_eq!((newsletter.messages().len(), reset.messages().len()), (40, 1), "each once");
    assert_eq!(site.queue.look(|state| state.count(Class::Deferred)), 0);
}

#[actix_rt::test]
async fn a_connection_to_a_server_that_says_nothing_gives_way() {
    // Connections are made, and nobody greets.
    let silent = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = silent.local_addr().unwrap().port();
    let reset = Sink::start(Behaviour::default()).await;
    let news = format!("<domain news.example>\n smtp-hosts [127.0.0.1]:{port}\n</domain>\n");
    let reset_domain = domain("reset.example", &reset, "queue-priority 51");
    let site = Site::start(&format!("total-max-smtp-out 1\n{news}{reset_domain}"));
    site.queue.submit(to(&["a@news.example"]));
    let _connection = silent.accept().await.unwrap();
    site.queue.submit(to(&["b@reset.example"]));
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    assert_eq!(reset.messages().len(), 1);
}

#[actix_rt::test]
async fn a_message_that_is_interrupted_is_sent_again_and_was_not_received_before() {
    // The body is more than a server takes that does not read it.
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
    assert!(newsletter.messages()[0].data.len() > 10_000_000, "all of it");
    assert_eq!(site.queue.look(|state| state.count(Class::Deferred)), 0, "not even an attempt");
}

#[actix_rt::test]
async fn a_message_is_broken_off_for_the_next_leader_unless_its_domain_forbids_it() {
    let body = format!("Subject: long\r\n\r\n{}", "0123456789abcdef\r\n".repeat(600_000));
    for (line, broken_off) in [("", 1), ("allow-cancel-during-transfer no", 0)] {
        let gate = Arc::new(tokio::sync::Semaphore::new(0));
        let behaviour = Behaviour { data_gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
        let sink = Sink::start(behaviour).await;
        let site = Site::start(&domain("x.example", &sink, line));
        site.queue.submit(Message { body: &body, ..to(&["a@x.example"]) });
        sink.data_began.notified().await;
        assert_eq!(site.delivery.env.under_way.call_off(GROUP), broken_off, "{line}");
        gate.add_permits(2);
        if broken_off == 0 {
            site.queue.until_empty().await;
            assert_eq!((sink.arrivals(), sink.messages().len()), (1, 1));
        }
    }
}

#[actix_rt::test]
async fn new_mail_has_a_queue_tried_that_waits_for_its_server() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    drop(listener);
    let hosts = format!("smtp-hosts [127.0.0.1]:{port}\n retry-after 1h");
    let site =
        Site::start(&format!("<domain x.example>\n {hosts}\n retry-upon-new-mail yes\n</domain>"));
    site.queue.submit(to(&["a@x.example"]));
    site.queue.until(|state| (state.records.len() == 1).then_some(())).await;
    site.delivery.env.eager.grow_older(Duration::from_secs(60));
    site.queue.submit(to(&["b@x.example"]));
    site.queue.until(|state| (state.records.len() == 2).then_some(())).await;
}
