//! Tests for `retry-after-greylisting` and `retry-after-throttling`.

use super::*;

const EARLY: &str = "retry-after-greylisting 5s,1m,5m\n retry-after-throttling 30s,2m";
const SHAPED: &str = "adaptive-shaping yes";
const GREYLISTED: &str = "450 4.2.0 Recipient address rejected: Greylisted";
const THROTTLED: &str = "451 4.7.1 Too many messages, slow down";

/// Sends a message to a server that always gives `reply`, and returns the waits in seconds after its
/// first three attempts. `None` stands for `retry-after`.
async fn waits(reply: &'static str, settings: &str) -> Vec<Option<u64>> {
    let sink = Sink::start(Behaviour { rcpt: vec![("", reply)], ..Behaviour::default() }).await;
    // The wait for an idle connection to close would add to the message's age.
    let settings = format!("{settings}\n max-msg-per-connection 1");
    let site = Harness::start(&domain("x.example", &sink, &settings));
    let (locator, mut waits) = (site.queue.submit(Message::default()), Vec::new());
    for attempt in 0..3 {
        let due = |state: &testing::State| Some(state.reports.get(attempt)?.results[0].next_due);
        let wait = site.queue.until(due).await.since(Timestamp::now());
        // The steps are whole multiples of 5 s, and the attempt itself takes a moment.
        waits.push((wait.as_secs() < 590).then(|| (wait.as_secs() + 3) / 5 * 5));
        site.queue.change(locator, |waiting| {
            waiting.first_attempt_at =
                waiting.first_attempt_at.map(|at| Timestamp(at.0 - wait.as_millis() as u64));
        });
        site.until_idle("x.example/{default}").await;
        site.queue.defer(locator, Timestamp::now());
        // This wakes the queue.
        let priority = site.queue.inspect(|state| state.messages[&locator].0.waiting[0].priority);
        site.queue.set_priority(locator, priority);
    }
    waits
}

#[actix_rt::test]
async fn a_cause_that_may_pass_shortens_the_wait_and_a_written_one_wins() {
    let both = format!("{EARLY}\n {SHAPED}");
    for (reply, settings, expected) in [
        (GREYLISTED, EARLY, [Some(5), Some(55), Some(240)]),
        (GREYLISTED, "retry-recipients-after 10m", [None; 3]),
        (THROTTLED, &both, [Some(30), Some(120), None]),
        (THROTTLED, "adaptive-shaping no", [None; 3]),
        (THROTTLED, "retry-recipients-after 10m", [None; 3]),
        ("451 4.3.0 Local error", &both, [Some(5), Some(55), Some(240)]),
        ("451 4.3.0 Local error", "retry-after 11m", [None; 3]),
        ("452 4.2.2 Mailbox full", &both, [None; 3]),
    ] {
        assert_eq!(waits(reply, settings).await, expected, "{reply} with {settings}");
    }
}

#[actix_rt::test]
async fn an_early_retry_is_never_later_than_the_usual_one() {
    let settings = "retry-after-greylisting 5m\n retry-after 20s\n retry-recipients-after 20s";
    assert_eq!(waits(GREYLISTED, settings).await, [Some(20); 3]);
}

#[actix_rt::test]
async fn a_new_clients_first_connection_is_not_used_for_the_retry() {
    let greylists = Some("450 4.3.2 Service currently unavailable");
    let sink = Sink::start(Behaviour { greylists, ..Behaviour::default() }).await;
    let settings = format!("{EARLY}\n connection-idle-timeout 10m");
    let (site, began) = (Harness::start(&domain("x.example", &sink, &settings)), Timestamp::now());
    site.across_retries(site.send(Message::default())).await;
    assert_eq!((sink.connections(), sink.messages().len()), (2, 1));
    assert!(Timestamp::now().since(began) < Duration::from_secs(60));
}

#[actix_rt::test]
async fn a_queue_whose_connection_is_greylisted_is_retried_early() {
    let first_greetings = &["421 4.7.0 Greylisted, come back later"];
    let sink = Sink::start(Behaviour { first_greetings, ..Behaviour::default() }).await;
    let (site, began) = (Harness::start(&domain("x.example", &sink, EARLY)), Timestamp::now());
    site.across_retries(site.send(Message::default())).await;
    assert_eq!((sink.connections(), sink.messages().len()), (2, 1));
    assert!(Timestamp::now().since(began) < Duration::from_secs(60));
}
