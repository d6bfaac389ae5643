//! Tests of how a queue applies the limits of single sender and recipient domains, and of probes.

use std::collections::BTreeSet;
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_message::{Class, Status};
use convoy_proto::shaping::{Controller, Limits, Scope, ScopedController, Suspects};
use convoy_state::meta::shaping::Controllers;
use convoy_state::model::UnknownAttempt;

use super::{Harness, domain, to};
use crate::testing::{Behaviour, Message, Sink, State, TERM};

const BAD: &str = "bad.example";
/// A rate that allows the first recipient and no other.
const HOURLY: Option<Limits> = Some(Limits { per_hour: Some(1), connections: None });

fn bad() -> Message<'static> {
    Message { body: "From: news@bad.example\r\n\r\nhello\r\n", ..to(&["bad@x.example"]) }
}

fn change(site: &Harness, change: impl FnOnce(&mut Controllers)) {
    site.queue.lists.edit_cluster(|cluster| change(Arc::make_mut(&mut cluster.shaping)));
}

async fn start(settings: &str) -> (Harness, Sink) {
    let sink = Sink::start(Behaviour::default()).await;
    let settings = format!("adaptive-shaping yes\n{settings}");
    (Harness::start(&domain("x.example", &sink, &settings)), sink)
}

/// Starts a queue in which [`BAD`] has an hourly rate of one.
async fn throttled(scope: Scope, settings: &str) -> (Harness, Sink) {
    let (site, sink) = start(settings).await;
    let mut row = ScopedController::new("x.example", scope, BAD);
    row.state_mut().limits = HOURLY;
    change(&site, |controllers| controllers.insert_scoped(row));
    (site, sink)
}

fn count_postponed(state: &State) -> usize {
    let open = state.messages.values().flat_map(|(stored, _)| &stored.waiting);
    open.filter(|one| one.postponed_for.is_some()).count()
}

fn count_received(sink: &Sink, part: &str) -> usize {
    let recipients = sink.messages().into_iter().flat_map(|message| message.recipients);
    recipients.filter(|address| address.contains(part)).count()
}

async fn until_delivered(site: &Harness, count: usize) {
    site.queue.until(|state| (state.count(Class::Delivered) >= count).then_some(())).await;
}

#[actix_rt::test]
async fn other_mail_passes_a_throttled_backlog_which_follows_when_the_limit_ends() {
    let (site, sink) = throttled(Scope::SenderDomain, "").await;
    let large = format!("From: news@{BAD}\r\n\r\n{}", "filler\r\n".repeat(20_000));
    for number in 0..300 {
        site.queue.submit(match number % 100 {
            50 => Message { body: &large, ..bad() },
            60 => Message { from: "bounce@bad.example", ..to(&["bad@x.example"]) },
            _ => bad(),
        });
    }
    let retry = site.queue.submit(bad());
    site.queue.defer(retry, Timestamp::now() + std::time::Duration::from_secs(600));
    (0..20).for_each(|_| _ = site.queue.submit(Message::default()));
    until_delivered(&site, 21).await;
    site.queue.until(|state| (count_postponed(state) >= 297).then_some(())).await;
    assert_eq!((count_received(&sink, "user@"), count_received(&sink, "bad@")), (20, 1));
    site.queue.inspect(|state| {
        assert_eq!(state.rows().len(), 21, "postponing writes no accounting record");
        let results = state.reports.iter().flat_map(|report| &report.results);
        assert_eq!(results.filter(|result| result.counts_as_attempt).count(), 21);
    });

    change(&site, |controllers| controllers.remove_scoped("x.example", Scope::SenderDomain, BAD));
    until_delivered(&site, 320).await;
    assert_eq!(count_received(&sink, "bad@"), 300);
    let left = site.queue.inspect(|state| Vec::from_iter(state.messages.keys().copied()));
    assert_eq!(left, [retry], "a retry keeps its time");
}

#[actix_rt::test]
async fn a_throttled_lane_of_a_higher_priority_does_not_stop_others_while_it_is_postponed() {
    let (site, sink) = throttled(Scope::SenderDomain, "").await;
    site.queue.holds.send_replace(true);
    for _ in 0..1500 {
        let locator = site.queue.submit(bad());
        site.queue.change(locator, |waiting| waiting.priority = 90);
    }
    site.queue.submit(Message::default());
    // The first two results may be uncommitted, so both messages reach the server.
    site.queue.until(|state| (state.dots.len() == 2).then_some(())).await;
    assert!(site.delivery.shared.store.claims.len() < 1400, "the backlog stays in the store");
    site.queue.holds.send_replace(false);
    until_delivered(&site, 2).await;
    site.queue.until(|state| (count_postponed(state) >= 1497).then_some(())).await;
    assert_eq!((count_received(&sink, "user@"), count_received(&sink, "bad@")), (1, 1));
}

#[actix_rt::test]
async fn only_the_recipients_in_a_throttled_domain_wait() {
    let (site, sink) = throttled(Scope::RecipientDomain, "").await;
    let all = (0..10).flat_map(|n| [format!("a{n}@{BAD}"), format!("b{n}@good.example")]);
    let all: Vec<String> = all.collect();
    site.queue.submit_to("x.example", to(&Vec::from_iter(all.iter().map(String::as_str))));
    until_delivered(&site, 11).await;
    site.queue.until(|state| (count_postponed(state) >= 7).then_some(())).await;
    assert_eq!((count_received(&sink, "@good"), count_received(&sink, "@bad")), (10, 1));
    assert_eq!(*site.queue.bodies_read.lock(), 0);
}

#[actix_rt::test]
async fn throttled_mail_expires_and_an_unknown_result_is_not_erased() {
    let (site, _sink) = throttled(Scope::SenderDomain, "bounce-after 1h").await;
    // These fill the buffer, and are due before the others.
    (0..2).for_each(|_| _ = site.queue.submit(Message { age_s: 7300, ..bad() }));
    site.queue.submit(Message { age_s: 7200, ..bad() });
    let in_doubt = site.queue.submit(Message { age_s: 7100, ..bad() });
    let unknown = UnknownAttempt { node: NodeId(1), term: TERM, at: Timestamp(1), count: 1 };
    site.queue.change(in_doubt, |waiting| waiting.unknown = Some(unknown));
    let old = site.queue.submit(Message { age_s: 3500, ..bad() });
    let done = |state: &State| count_postponed(state) == 1 && state.count(Class::Bounced) == 1;
    site.queue.until(|state| done(state).then_some(())).await;
    site.queue.inspect(|state| {
        let bounce = state.outcomes().into_iter().find(|one| one.class == Class::Bounced).unwrap();
        assert_eq!(bounce.status, Status(4, 4, 7));
        assert!(bounce.reason.ends_with("throttled sender domain bad.example"), "{bounce:?}");
        assert!(state.reports.iter().any(|report| report.notice.is_some()));
        assert!(state.reports.iter().all(|report| report.locator != in_doubt));
        let (stored, _) = &state.messages[&old];
        assert_eq!(stored.waiting[0].due.since(stored.envelope.received_at).as_secs(), 3600);
    });
}

#[actix_rt::test]
async fn mail_behind_the_backlog_of_a_suspect_is_sent_as_probes() {
    let (site, sink) = start("adaptive-interval 2s").await;
    let (provider, source) = ("x.example".to_owned(), "127.0.0.1".to_owned());
    let mut row = ScopedController::new(&provider, Scope::Suspects, &source);
    row.suspects = Some(Suspects { authors: vec![BAD.to_owned()], ..Suspects::default() });
    change(&site, |controllers| {
        controllers.insert_scoped(row);
        let address = source.parse().unwrap();
        let row = Controller { provider, source, limits: HOURLY, ..Controller::default() };
        controllers.insert(address, row);
    });
    for number in 0..700 {
        site.queue.submit(if number % 170 == 10 { Message::default() } else { bad() });
    }
    site.queue.until(|_| (count_received(&sink, "user@") == 5).then_some(())).await;
    assert!(count_received(&sink, "bad@") <= 1);
    site.queue.inspect(|state| {
        assert_eq!(state.count(Class::Deferred), 0, "the suspect's mail is not rewritten");
        let sent: BTreeSet<_> = state.dots.iter().map(|(dot, _)| dot.locator).collect();
        assert_eq!(sent.len(), state.dots.len());
    });
}
