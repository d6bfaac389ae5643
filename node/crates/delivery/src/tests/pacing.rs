//! Tests of the connections that queues open while their mail waits for the signers.

use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;
use std::time::Duration;

use convoy_base::fair_share::Party;
use convoy_message::{Class, priority};
use convoy_state::lane::Lane;
use tempfile::TempDir;
use tokio::sync::Semaphore;

use super::content::{add_key, assert_signed};
use super::{Harness, domain};
use crate::content::pacing::CountedJob;
use crate::content::workers::Cost;
use crate::testing::{Behaviour, Message, Sink};

const BODY: &str = "From: news@client.example\r\n\r\nhello\r\n";

fn submit(site: &Harness, job: &str, domain: &str) {
    let to = format!("user@{domain}");
    site.queue.submit(Message { to: &[&to], body: BODY, job: Some(job), ..Message::default() });
}

/// The smallest window of a lane.
fn window() -> usize {
    16 * available_parallelism().map_or(1, NonZero::get)
}

/// Gives the job "campaign" a backlog at the signers.
fn backlog(site: &Harness) -> Vec<CountedJob> {
    let lane = Lane::new(priority::DEFAULT, "", "campaign");
    (0..window()).map(|_| site.delivery.shared.content.pacer.count_job(&lane)).collect()
}

#[actix_rt::test]
async fn a_backlog_at_the_signers_holds_back_the_connections_of_its_own_job_only() {
    let (held, other) = (Sink::start(Behaviour::default()), Sink::start(Behaviour::default()));
    let (directory, held, other) = (TempDir::new().unwrap(), held.await, other.await);
    let text = domain("*.held.example", &held, "dkim-sign yes")
        + &domain("other.example", &other, "dkim-sign yes");
    let site = Harness::start(&text);
    let record = add_key(&site, directory.path(), &text);
    let jobs = backlog(&site);
    (0..20).for_each(|n| submit(&site, "campaign", &format!("d{n}.held.example")));
    submit(&site, "receipts", "other.example");
    site.queue.until(|state| (state.count(Class::Delivered) == 1).then_some(())).await;
    assert_eq!((held.connections(), other.messages().len()), (0, 1));

    // A queue that is waiting connects as soon as it has mail of another job.
    submit(&site, "receipts", "d0.held.example");
    site.queue.until(|state| (state.count(Class::Delivered) >= 3).then_some(())).await;

    drop(jobs);
    site.queue.until_empty().await;
    assert_eq!(held.messages().len(), 21);
    held.messages().iter().for_each(|received| assert_signed(&received.data, &record));
}

#[actix_rt::test]
async fn connections_that_wait_for_replies_do_not_hold_back_others() {
    let (directory, gate) = (TempDir::new().unwrap(), Arc::new(Semaphore::new(0)));
    let slow = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let (sink, domains) = (Sink::start(slow).await, (2 * window()).min(200));
    let text = domain("*", &sink, "dkim-sign yes");
    let site = Harness::start(&text);
    add_key(&site, directory.path(), &text);
    (0..domains).for_each(|n| submit(&site, "campaign", &format!("d{n}.example")));
    until(|| sink.connections() >= domains).await;
    gate.add_permits(domains);
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), domains);
}

async fn until(condition: impl Fn() -> bool) {
    let met = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), met).await.unwrap();
}

#[actix_rt::test]
async fn late_commits_hold_back_the_connections_of_their_own_job_only() {
    let (held, other) = (Sink::start(Behaviour::default()), Sink::start(Behaviour::default()));
    let (directory, held, other) = (TempDir::new().unwrap(), held.await, other.await);
    let text = domain("*.held.example", &held, "dkim-sign yes")
        + &domain("other.example", &other, "dkim-sign yes");
    // With this timeout, a result is late after 1.5 s and counts until it is 6 s old.
    let text = format!("cluster-election-timeout 3s\n{text}");
    let site = Harness::start(&text);
    add_key(&site, directory.path(), &text);
    let (pacer, lane) =
        (&site.delivery.shared.content.pacer, Lane::new(priority::DEFAULT, "", "campaign"));
    site.queue.holds.send_replace(true);
    submit(&site, "campaign", "first.held.example");
    until(|| held.messages().len() == 1).await;
    // The window is full only if the session's result counts too.
    let results: Vec<_> = (1..window()).map(|_| pacer.count_commit(&lane)).collect();
    until(|| pacer.line_length(&lane) > 0).await;

    submit(&site, "campaign", "second.held.example");
    submit(&site, "receipts", "other.example");
    until(|| other.messages().len() == 1).await;
    assert_eq!(held.connections(), 1);
    drop(results);
    until(|| held.messages().len() == 2).await;
    site.queue.holds.send_replace(false);
    site.queue.until_empty().await;
}

#[actix_rt::test]
async fn a_message_whose_lease_lapses_while_it_is_signed_waits_without_being_signed_again() {
    let (directory, sink) = (TempDir::new().unwrap(), Sink::start(Behaviour::default()).await);
    let text = domain("x.example", &sink, "dkim-sign yes");
    let site = Harness::start(&text);
    add_key(&site, directory.path(), &text);
    let content = &site.delivery.shared.content;
    let occupy_signer = |_| {
        let (release, released) = std::sync::mpsc::channel::<()>();
        (release, content.workers.run(Cost::Quick, &Party::Operator, move || released.recv()))
    };
    let signers: Vec<_> = (0..available_parallelism().unwrap().get()).map(occupy_signer).collect();
    submit(&site, "campaign", "x.example");
    until(|| sink.connections() == 1).await;
    tokio::time::sleep(Duration::from_millis(300)).await;

    *site.queue.may_send.lock() = false;
    drop(signers);
    // The queue reads the message again a second after the session has refused it.
    tokio::time::sleep(Duration::from_millis(2500)).await;
    assert!(sink.messages().is_empty() && content.signer.counts().0 <= 1);
    *site.queue.may_send.lock() = true;
    site.queue.until_empty().await;
    assert_eq!((sink.messages().len(), sink.connections()), (1, 1));
}
