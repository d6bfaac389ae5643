//! Tests of the connections that queues open while their mail waits for the signers.

use std::num::NonZero;
use std::sync::Arc;
use std::thread::available_parallelism;

use convoy_message::{Class, priority};
use convoy_state::lane::Lane;
use tempfile::TempDir;
use tokio::sync::Semaphore;

use super::content::{add_key, assert_signed};
use super::{Harness, domain};
use crate::content::pacing::CountedJob;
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
    let connected = async {
        while sink.connections() < domains {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(60), connected).await.unwrap();
    gate.add_permits(domains);
    site.queue.until_empty().await;
    assert_eq!(sink.messages().len(), domains);
}
