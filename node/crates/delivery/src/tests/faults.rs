//! Tests for local failures: unreadable message bodies and results that cannot be committed.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, NodeId};
use convoy_message::{Class, Notify, RecordType};
use convoy_state::model::{BodyFault, OpenRecipient, UnknownAttempt};

use super::{Harness, domain, to};
use crate::store::hold::MAX_UNKNOWN_ATTEMPTS;
use crate::testing::{Behaviour, Message, Sink, State};

/// Queues a message and marks its body as damaged. Delivery runs on this thread, so it cannot see
/// the message between the two steps.
fn damaged(site: &Harness, message: Message<'_>, fault: BodyFault) -> Locator {
    let at = site.queue.submit(message);
    site.queue.faults.lock().insert(at, fault);
    at
}

fn waiting(state: &State, at: Locator) -> Option<OpenRecipient> {
    state.messages.get(&at).map(|(stored, _)| stored.waiting[0].clone())
}

async fn until_held(site: &Harness, at: Locator) -> String {
    let held = site.queue.until(|state| waiting(state, at).filter(|waiting| waiting.held)).await;
    held.last.unwrap().reason
}

fn assert_bounced_as_damaged(state: &State, kind: &str) {
    let row = state.rows().into_iter().find(|row| row.kind == RecordType::Bounce).unwrap();
    assert_eq!(row.dsn_status, "5.3.0 (message body damaged)", "{kind}");
    assert_eq!(row.dsn_diag, "x-pmta;message body is damaged in the spool");
    assert_eq!(row.bounce_cat, "other");
    let dsn = state.reports.iter().find_map(|report| report.notice.as_ref()).unwrap();
    let text = String::from_utf8_lossy(&dsn.body);
    assert!(text.contains("Status: 5.3.0") && !text.contains("rfc822-headers"), "{text}");
}

#[actix_rt::test]
async fn a_lost_body_bounces_without_blaming_the_address_and_other_mail_flows() {
    let sink = Sink::start(Behaviour::default()).await;
    let patterns = "<bounce-category-patterns>\n/^5/ bad-mailbox\n</bounce-category-patterns>\n";
    let long = format!("Subject: long\r\n\r\n{}", "text\r\n".repeat(30_000));
    for body in [Message::default().body, &long] {
        let site = Harness::start(&(domain("x.example", &sink, " max-smtp-out 1") + patterns));
        site.queue.submit(Message::default());
        damaged(&site, Message { body, ..Message::default() }, BodyFault::Lost);
        site.send(Message::default()).await;
        site.queue.inspect(|state| {
            assert_bounced_as_damaged(state, "smtp");
            assert_eq!((state.count(Class::Delivered), state.records.len()), (2, 0));
        });
    }
    assert_eq!(sink.messages().len(), 4);
}

#[actix_rt::test]
async fn a_lost_body_is_not_delivered_by_file_pipe_or_http_and_gets_no_bcc_copy() {
    let directory = tempfile::TempDir::new().unwrap();
    let path = directory.path().join("out").display().to_string();
    for kind in [
        "type discard".to_owned(),
        format!("type file\n file-format append-mbox\n file-destination {path}"),
        format!("type pipe\n command \"/usr/bin/tee {path}\""),
        "type http-delivery\n http-delivery-url http://127.0.0.1:1/".to_owned(),
    ] {
        let text = format!("<domain *>\n {kind}\n bcc-upon-delivery copy@y.example\n</domain>\n");
        let site = Harness::start(&text);
        damaged(&site, Message::default(), BodyFault::Lost);
        site.queue.until_empty().await;
        site.queue.inspect(|state| {
            assert_bounced_as_damaged(state, &kind);
            assert!(state.reports.iter().all(|report| report.copy.is_none()));
        });
    }
    assert_eq!(std::fs::read_dir(directory.path()).unwrap().count(), 0);
}

#[actix_rt::test]
async fn an_unavailable_body_is_deferred_even_past_its_expiry_and_sent_after_its_repair() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, " bounce-after 1m"));
    let at = damaged(&site, Message { age_s: 3600, ..Message::default() }, BodyFault::Unavailable);
    site.queue.submit(to(&["b@x.example"]));
    site.queue.until(|state| (state.reports.len() == 2).then_some(())).await;
    let deferred = site.queue.inspect(|state| waiting(state, at)).unwrap();
    assert!(deferred.due > Timestamp::now() && deferred.attempts == 0, "{deferred:?}");
    assert!(deferred.last.unwrap().reason.contains("waiting for another replica"));
    site.queue.faults.lock().clear();
    site.across_retries(site.queue.until_empty()).await;
    site.queue.inspect(|state| {
        assert_eq!((state.count(Class::Deferred), state.count(Class::Delivered)), (1, 2));
        assert_eq!(state.records, [], "the queue has not failed");
    });
}

#[actix_rt::test]
async fn a_sweep_bounces_a_lost_body_and_leaves_an_unavailable_one() {
    let site =
        Harness::start("<domain *>\n smtp-hosts [127.0.0.1]:1\n bounce-after 1m\n</domain>\n");
    let old = Message { age_s: 3600, ..Message::default() };
    let stays = damaged(&site, old, BodyFault::Unavailable);
    let goes = damaged(&site, old, BodyFault::Lost);
    site.queue.until(|state| waiting(state, goes).is_none().then_some(())).await;
    site.queue.inspect(|state| {
        assert_bounced_as_damaged(state, "sweep");
        assert!(waiting(state, stays).is_some());
    });
}

#[actix_rt::test]
async fn a_delay_dsn_is_sent_without_content_while_the_body_is_unavailable() {
    let site = Harness::start(
        "<domain *>\n smtp-hosts [127.0.0.1]:1\n retry-after 1h\n notify-of-delay-every 30m\n</domain>\n",
    );
    let notify = Notify::On { success: false, failure: true, delay: true };
    damaged(&site, Message { age_s: 3600, notify, ..Message::default() }, BodyFault::Unavailable);
    let dsn = site.queue.until(|state| state.reports.first()?.notice.clone()).await;
    let text = String::from_utf8_lossy(&dsn.body);
    assert!(text.contains("Action: delayed") && !text.contains("rfc822-headers"), "{text}");
}

#[actix_rt::test]
async fn a_result_that_is_refused_as_too_large_holds_its_recipients() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.too_large.lock() = true;
    let at = site.queue.submit(to(&["a@x.example", "b@x.example"]));
    let reason = until_held(&site, at).await;
    assert_eq!(reason, "held: the result of the last attempt (2.0.0) is too large to record");
    assert!(!site.queue.until(|state| state.dots[0].1).await, "the result is marked as unknown");
    *site.queue.too_large.lock() = false;
    site.queue.submit(Message::default());
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    assert_eq!((sink.messages().len(), site.delivery.counters().attempts().unrecorded), (2, 2));
}

#[actix_rt::test]
async fn only_recipients_with_too_many_unknown_results_are_held() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    let at = site.queue.submit(to(&["a@x.example", "b@x.example"]));
    site.queue.change(at, |waiting| {
        let count = MAX_UNKNOWN_ATTEMPTS - u32::from(waiting.recipient);
        waiting.unknown =
            Some(UnknownAttempt { node: NodeId(1), term: 1, at: Timestamp(1), count });
    });
    assert!(until_held(&site, at).await.contains("could not be recorded"));
    let row = site.queue.until(|state| state.rows().pop()).await;
    assert_eq!((row.rcpt.as_str(), sink.messages().len()), ("b@x.example", 1));
}

#[actix_rt::test]
async fn a_result_is_committed_only_after_earlier_unknown_attempts_are_marked() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::start(&domain("x.example", &sink, ""));
    *site.queue.marking.lock() = true;
    site.queue.submit(Message::default());
    site.queue.until(|state| state.dots.first().map(drop)).await;
    let early = tokio::time::timeout(Duration::from_millis(200), site.queue.until_empty());
    assert!(early.await.is_err());
    *site.queue.marking.lock() = false;
    site.queue.until_empty().await;
}
