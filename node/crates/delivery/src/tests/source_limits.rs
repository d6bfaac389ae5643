//! Tests for the limits of each source address, and for the persistence of rate limits.

use super::*;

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
