//! Tests for the pipelining of consecutive messages under limits, and with slow servers.

use convoy_base::clock::monotonic;
use tokio::sync::Semaphore;

use super::*;

fn start(sink: &Sink, settings: &str, messages: usize) -> Harness {
    let section = domain("x.example", sink, &format!("max-smtp-out 2\n{settings}"));
    let site = Harness::start(&format!("smtp-source-host 127.0.0.1 a.example\n{section}"));
    for number in 0..messages {
        site.queue.submit(to(&[&format!("u{number}@x.example")]));
    }
    site
}

fn pipelined(sink: &Sink) -> usize {
    sink.messages().iter().filter(|message| message.next_was_pipelined).count()
}

#[actix_rt::test]
async fn limits_that_do_not_bind_leave_pipelining_on_and_the_directive_turns_it_off() {
    for (settings, is_pipelined) in [
        ("", true),
        ("adaptive-shaping yes", true),
        ("max-msg-rate 1000000/m", true),
        ("source-ip-max-msg-rate 0/0 1000000/m\n source-ip-max-smtp-out 0/0 5", true),
        ("max-data-volume-rate 1G/s", true),
        ("pipeline-messages no", false),
    ] {
        let sink = Sink::start(Behaviour::default()).await;
        start(&sink, settings, 200).queue.until_empty().await;
        assert_eq!(sink.messages().len(), 200);
        let count = pipelined(&sink);
        assert!(if is_pipelined { count > 60 } else { count == 0 }, "{settings}: {count}");
    }
}

/// The server's stall lets the sessions collect batches, which must not then leave in a burst.
#[actix_rt::test]
async fn a_batch_that_was_held_in_advance_waits_for_the_rate() {
    for settings in ["max-msg-rate 20/s", "source-ip-max-msg-rate 0/0 20/s"] {
        let gate = Arc::new(Semaphore::new(0));
        let sink = Sink::start(Behaviour { gate: Some(gate.clone()), ..Default::default() }).await;
        let site = start(&sink, settings, 40);
        while sink.arrivals() < 2 {
            sink.arrived.notified().await;
        }
        fast_forward(Duration::from_secs(1)).await;
        let released = monotonic();
        gate.add_permits(40);
        while sink.arrivals() < 40 {
            sink.arrived.notified().await;
            let allowed = 2 + 2 + (monotonic() - released).as_millis() as usize / 50;
            assert!(sink.arrivals() <= allowed, "{settings}: {} > {allowed}", sink.arrivals());
        }
        site.queue.until_empty().await;
        assert_eq!(sink.messages().len(), 40);
    }
}

#[actix_rt::test]
async fn messages_to_a_slow_server_are_pipelined() {
    let gate = Arc::new(Semaphore::new(0));
    let sink = Sink::start(Behaviour { gate: Some(gate.clone()), ..Behaviour::default() }).await;
    let _site = start(&sink, "max-smtp-out 1", 40);
    for arrivals in 1..=10 {
        while sink.arrivals() < arrivals {
            sink.arrived.notified().await;
        }
        fast_forward(Duration::from_millis(600)).await;
        gate.add_permits(1);
    }
    assert!(pipelined(&sink) >= 5, "{}", pipelined(&sink));
}
