//! Tests of source addresses that move to another node.

use std::net::Ipv4Addr;

use tokio::sync::Semaphore;

use super::*;

const TWO: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 0, 2));
const MOVING: &str = "source address 127.0.0.2 is moving to another node";
/// A pool of `v` and of a member that can send.
const POOL: &str = "</domain>\n<virtual-mta w>\n smtp-source-host 127.0.0.4 four.example\n\
    </virtual-mta>\n<virtual-mta-pool p>\n virtual-mta v\n virtual-mta w\n\
    </virtual-mta-pool>\n<domain y.example>";

async fn eventually(holds: impl Fn() -> bool) {
    let waiting = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), waiting).await.expect("timed out");
}

impl Harness {
    /// Starts with `TWO` as a floating address on the given nodes.
    fn with_floating(sink: &Sink, rest: &str, nodes: &[u64]) -> Self {
        let site = Self::start(sink, rest);
        site.cluster.failing_over.lock().push(TWO);
        site.cluster.put(2, nodes);
        site
    }

    async fn until_waiting(&self) {
        let says_so = |activity: Activity| activity.events.iter().any(|it| it.text == MOVING);
        eventually(|| self.delivery.activity().remove(&queue()).is_some_and(says_so)).await;
    }

    /// Takes `TWO` from the local node without warning.
    fn lose(&self) {
        self.cluster.put(2, &[]);
        self.cluster.local.lock().signal(|source| (*source == TWO).then(|| "gone".to_owned()));
    }

    /// The type and source address of each accounting row, those of the whole queue first.
    fn history(&self) -> Vec<(RecordType, String)> {
        let rows = self.queue.inspect(|state| [state.records.clone(), state.rows()].concat());
        rows.into_iter().map(|row| (row.kind, row.dlv_source_ip)).collect()
    }
}

fn from_two(kind: RecordType) -> (RecordType, String) {
    (kind, TWO.to_string())
}

#[actix_rt::test]
async fn pool_mail_waits_for_a_moving_address_without_a_deferral() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::with_floating(&sink, POOL, &[]);
    site.cluster.put(4, &[1]);
    site.queue.submit(Message { pool: Some("p"), ..message() });
    site.until_waiting().await;
    assert!(site.delivery.is_free(&queue()), "warm-up and diversions still count on the queue");
    site.queue.submit(Message { vmta: "w", ..message() });
    site.queue.until(|state| (state.rows().len() == 1).then_some(())).await;
    site.cluster.put(2, &[3]);
    site.queue.until_empty().await;
    let bystander = (RecordType::Delivery, "127.0.0.4".to_owned());
    assert_eq!(site.history(), [bystander, from_two(RecordType::Delivery)]);
}

#[actix_rt::test]
async fn pool_mail_is_rerouted_once_the_address_is_unowned() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::with_floating(&sink, POOL, &[]);
    site.cluster.put(4, &[1]);
    site.queue.submit(Message { pool: Some("p"), ..message() });
    site.until_waiting().await;
    site.cluster.failing_over.lock().clear();
    site.queue.until_empty().await;
    assert_eq!(sink.messages()[0].helo, "four.example");
}

#[actix_rt::test]
async fn a_moving_address_keeps_its_turn_among_the_source_hosts() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::with_floating(&sink, "max-msg-per-connection 1\n max-smtp-out 1", &[]);
    site.cluster.put(3, &[1]);
    site.queue.submit(message());
    site.queue.submit(message());
    site.until_waiting().await;
    site.cluster.put(2, &[3]);
    site.queue.until_empty().await;
    let mut helos: Vec<_> = sink.messages().into_iter().map(|message| message.helo).collect();
    helos.sort();
    assert_eq!(helos, ["three.example", "two.example"]);
}

#[actix_rt::test]
async fn the_other_source_hosts_are_used_during_a_long_move() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::with_floating(&sink, "max-msg-per-connection 1\n max-smtp-out 1", &[]);
    site.cluster.put(3, &[1]);
    let (waits, now) =
        (&site.delivery.shared.routing.address_waits, convoy_base::clock::monotonic());
    for ago_s in [15, 8, 0] {
        waits.should_wait("v", now - Duration::from_secs(ago_s));
    }
    site.send().await;
    site.send().await;
    assert_eq!(site.history(), [0, 1].map(|_| (RecordType::Delivery, "127.0.0.3".to_owned())));
}

#[actix_rt::test]
async fn a_dead_holder_that_is_still_listed_causes_no_deferral() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::with_floating(&sink, "", &[3]);
    site.cluster.kill(3);
    site.queue.submit(message());
    eventually(|| site.cluster.opened.lock().len() > 1).await;
    site.cluster.put(2, &[4]);
    site.queue.until_empty().await;
    assert_eq!(site.history(), [from_two(RecordType::Delivery)]);
}

#[actix_rt::test]
async fn a_session_ends_after_its_message_when_its_address_is_leaving() {
    let gate = Arc::new(Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::with_floating(&sink, "max-smtp-out 1\n connection-idle-timeout 10m", &[1]);
    let used = || site.cluster.floating.connections(TWO, Direction::Outbound);
    site.queue.submit(message());
    sink.arrived.notified().await;
    site.cluster.floating.set_leaving(TWO, Direction::Outbound, true);
    site.cluster.put(2, &[]);
    assert_eq!(used(), 1);
    gate.add_permits(2);
    eventually(|| used() == 0).await;
    site.queue.submit(message());
    site.until_waiting().await;
    site.cluster.put(2, &[3]);
    site.queue.until_empty().await;
    assert_eq!(site.history(), [0, 1].map(|_| from_two(RecordType::Delivery)));
    assert_eq!(sink.messages().len(), 2);
}

#[actix_rt::test]
async fn an_idle_connection_closes_when_its_address_disappears() {
    let sink = Sink::start(Behaviour::default()).await;
    let site = Harness::with_floating(&sink, "connection-idle-timeout 10m", &[1]);
    site.send().await;
    assert_eq!(site.delivery.counters().connections(), 1);
    site.lose();
    eventually(|| site.delivery.counters().connections() == 0).await;
    assert_eq!(site.history(), [from_two(RecordType::Delivery)]);
}

#[actix_rt::test]
async fn a_message_that_is_interrupted_after_its_final_dot_is_sent_again_at_once() {
    let gate = Arc::new(Semaphore::new(0));
    let behaviour = Behaviour { gate: Some(Arc::clone(&gate)), ..Behaviour::default() };
    let sink = Sink::start(behaviour).await;
    let site = Harness::with_floating(&sink, "bounce-upon-transfer-failure yes", &[1]);
    site.queue.submit(message());
    sink.arrived.notified().await;
    site.lose();
    site.until_waiting().await;
    gate.add_permits(2);
    site.cluster.put(2, &[3]);
    site.queue.until_empty().await;
    assert_eq!(site.history(), [RecordType::Transient, RecordType::Delivery].map(from_two));
    let deferred = site.delivery.counters().lately().into_iter().map(|(_, all)| all.deferred);
    assert_eq!(deferred.sum::<u64>(), 0, "the provider is not at fault");
}
