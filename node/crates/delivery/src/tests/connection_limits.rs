//! Tests for servers that limit the messages of a connection or disconnect without a reply, and for
//! what adaptive shaping is told about them.

use convoy_proto::shaping::{Scope, ScopedController};

use super::*;

const SHAPED: &str = "adaptive-shaping yes\n max-smtp-out 1";

/// The number of throttled recipients and connections, and the reported limit on messages.
fn reported(site: &Harness) -> (u64, u32) {
    let samples = site.delivery.shared.shaping.meters.take();
    let throttled = samples.iter().map(|sample| sample.throttled + sample.refused).sum();
    (throttled, samples.iter().map(|sample| sample.messages_per_connection).max().unwrap())
}

async fn limited(at_limit: &'static str, rest: &str, messages: usize) -> (Sink, Harness) {
    let sink = Sink::start(Behaviour { closes_after: 3, at_limit, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, rest));
    for _ in 0..messages {
        site.queue.submit(Message::default());
    }
    site.queue.until(|state| (state.outcomes().len() >= messages).then_some(())).await;
    (sink, site)
}

#[actix_rt::test]
async fn a_stated_limit_on_messages_costs_no_deferral_and_no_rate() {
    for reply in [
        "421 Max message per connection reached, closing transmission channel",
        "452 4.1.0 Too many emails sent on this session",
        "451 4.7.653 The mail server has exceeded maximum number of messages per connection.",
    ] {
        for rest in ["max-smtp-out 1\n smtp-421-means-mx-unavailable yes", SHAPED] {
            let (sink, site) = limited(reply, rest, 8).await;
            assert_eq!((sink.messages().len(), sink.connections()), (8, 3), "{reply}");
            if rest == SHAPED {
                assert_eq!(reported(&site), (0, 3), "{reply}");
            }
        }
    }
}

#[actix_rt::test]
async fn a_failure_that_recurs_after_the_same_number_of_messages_is_a_limit() {
    for reply in ["421 4.3.2 enough", "451 4.3.0 not now"] {
        let (sink, site) = limited(reply, SHAPED, 16).await;
        assert_eq!(sink.messages().len(), 16, "{reply}");
        assert_eq!(reported(&site), (0, 3), "{reply}");
    }
    // Without pipelining, the close cannot cause a reset that destroys an earlier reply.
    let (sink, site) = limited("", &format!("{SHAPED}\n ignore-pipelining yes"), 16).await;
    assert_eq!((sink.messages().len(), reported(&site)), (16, (0, 3)));
}

#[actix_rt::test]
async fn a_throttled_sender_among_others_is_no_limit_on_messages() {
    let replies = &[("MAIL FROM:<a@slow", "421 4.7.1 Too many messages, slow down")];
    let sink = Sink::start(Behaviour { replies, ..Behaviour::default() }).await;
    let site = Harness::start(&domain("x.example", &sink, SHAPED));
    for n in 0..30 {
        let from = if n % 5 == 4 { "a@slow.example" } else { "a@other.example" };
        site.queue.submit(Message { from, ..Message::default() });
    }
    site.queue.until(|state| (state.outcomes().len() >= 30).then_some(())).await;
    let (throttled, limit) = reported(&site);
    assert_eq!((sink.messages().len(), limit), (24, 0));
    assert!(throttled >= 6, "{throttled}");
    // Each of the sender's messages ends at most two connections.
    assert!(sink.connections() <= 13, "{}", sink.connections());
}

#[actix_rt::test]
async fn a_connection_ends_at_the_learned_limit_of_its_provider() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("*", &sink, SHAPED));
    site.queue.lists.edit_cluster(|cluster| {
        let row = ScopedController::new("x.example", Scope::Connection, "");
        let row = ScopedController { messages_per_connection: 2, ..row };
        Arc::make_mut(&mut cluster.shaping).insert_scoped(row);
    });
    for (rcpt, connections) in [("a@x.example", 3), ("a@y.example", 4)] {
        for _ in 0..6 {
            site.queue.submit(to(&[rcpt]));
        }
        site.queue.until_empty().await;
        assert_eq!(sink.connections(), connections, "{rcpt}");
    }
}

#[actix_rt::test]
async fn disconnects_are_throttling_once_they_hit_different_messages() {
    let replies = &[("RCPT", "")];
    let sink = Sink::start(Behaviour { replies, ..Behaviour::default() }).await;
    let rest = format!("{SHAPED}\n retry-after 1s\n retry-recipients-after 1s");
    let site = Harness::start(&domain("x.example", &sink, &rest));
    site.queue.submit(Message::default());
    let retried = site.queue.until(|state| (state.outcomes().len() >= 3).then_some(()));
    site.across_retries(retried).await;
    assert_eq!(reported(&site), (0, 0));

    let second = site.queue.submit(Message::default());
    let is_tried = |state: &testing::State| state.reports.iter().any(|it| it.locator == second);
    site.queue.until(|state| is_tried(state).then_some(())).await;
    assert_eq!(reported(&site), (1, 0));
}

#[actix_rt::test]
async fn repeated_disconnects_before_the_greeting_are_throttling() {
    for (first_greetings, throttled) in [(&[""][..], 0), (&["", "", ""], 2)] {
        let sink = Sink::start(Behaviour { first_greetings, ..Behaviour::default() }).await;
        let site =
            Harness::start(&domain("x.example", &sink, &format!("{SHAPED}\nretry-after 1s")));
        site.across_retries(site.send(Message::default())).await;
        assert_eq!(reported(&site), (throttled, 0));
    }
}
