//! Tests that both spellings of an international domain select the same mail.

use convoy_message::address::{Address, ReversePath};
use convoy_proto::pauses::PauseType;
use convoy_state::model::PauseRules;

use super::*;

const SPELLINGS: [&str; 4] =
    ["bücher.example", "BÜCHER.example", "xn--bcher-kva.example", "XN--BCHER-KVA.Example"];
const QUEUE: &str = "xn--bcher-kva.example/{default}";

/// Starts a node with two messages from and to the domain, one in each spelling.
async fn start() -> Fixture {
    let node = Fixture::start(0).await;
    for (n, domain) in [(1, SPELLINGS[0]), (2, SPELLINGS[2])] {
        let mut message = stored(n, 1000);
        let address = Address::parse(&format!("ann@{domain}")).unwrap();
        message.envelope.sender = ReversePath::Address(address.clone());
        message.envelope.recipients[0].address = address;
        message.envelope.recipients[0].queue = QUEUE.parse().unwrap();
        node.store.insert(message);
    }
    node
}

#[tokio::test]
async fn lists_and_filters_accept_every_spelling() {
    let mut node = start().await;
    for domain in SPELLINGS.into_iter().chain(["Bü*", "*ücher.example"]) {
        let address = format!("ann@{domain}");
        for (filter, expected) in [
            (proto::Filter { queue: domain.into(), ..Default::default() }, 2),
            (proto::Filter { rcpt: address.clone(), ..Default::default() }, 2),
            (proto::Filter { orig: address.clone(), ..Default::default() }, 6),
        ] {
            let request = proto::ListRequest { filter: Some(filter), ..Default::default() };
            assert_eq!(node.list(request).await.1.recipients, expected, "{domain}");
        }
        let request = proto::QueuesRequest { pattern: domain.into(), ..Default::default() };
        assert_eq!(node.queues(request).await.1, 1, "{domain}");
        let request = proto::DomainsRequest { pattern: domain.into(), ..Default::default() };
        let row_and_end = all(node.client.domains(request).await.unwrap().into_inner()).await;
        assert_eq!(row_and_end.len(), 2, "{domain}");
        let request = proto::ScheduleRequest {
            pattern: domain.into(),
            retry_recipients: true,
            wake_only: false,
        };
        assert_eq!(node.client.schedule(request).await.unwrap().into_inner().matching, 1);
    }
    let request = proto::DeleteRequest { filter: of_queue(SPELLINGS[1]), no_accounting: true };
    let progress = all(node.client.delete(request).await.unwrap().into_inner()).await;
    assert_eq!(progress.last().unwrap().deleted, 2);
}

#[tokio::test]
async fn a_queue_paused_in_one_spelling_is_resumed_in_another() {
    let mut node = start().await;
    let queue = |pattern: &str| proto::QueueRequest { pattern: pattern.into() };
    let paused = || proto::QueuesRequest { paused: true, ..Default::default() };
    for (pause, resume) in [(SPELLINGS[1], SPELLINGS[2]), (SPELLINGS[3], "bü*"), ("Bü*", "bÜ*")]
    {
        node.client.pause_queue(queue(pause)).await.unwrap();
        assert_eq!(node.queues(paused()).await.1, 1, "{pause}");
        assert!(node.client.resume_queue(queue(resume)).await.unwrap().into_inner().changed);
        assert_eq!(node.queues(paused()).await.1, 0, "{resume}");
    }
    // Release 0.1.0 stores a rule as it was typed.
    let rules = ["bücher.example/{default}", "bü*/*"].map(str::to_owned);
    *node.store.switches.lock() = PauseRules::of_patterns(rules.to_vec(), Vec::new());
    let reply = node.client.resume_queue(queue(SPELLINGS[2])).await.unwrap().into_inner();
    assert_eq!(reply.still_held_by, ["bü*/*"]);
    assert_eq!(node.store.switches.lock().names(PauseType::Queue), ["bü*/*"]);
}

#[tokio::test]
async fn back_off_mode_is_stored_in_a_labels() {
    let mut node = start().await;
    let mode = proto::QueueMode::Backoff.into();
    let request = |pattern: &str| proto::SetQueueModeRequest { pattern: pattern.into(), mode };
    node.client.set_queue_mode(request(SPELLINGS[1])).await.unwrap();
    assert_eq!(node.queues(proto::QueuesRequest { mode, ..Default::default() }).await.1, 1);
    let refused = node.client.set_queue_mode(request("bü*")).await.unwrap_err();
    assert!(refused.message().contains("A-labels"), "{}", refused.message());
}
