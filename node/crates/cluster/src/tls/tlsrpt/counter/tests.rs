use std::sync::atomic::AtomicBool;

use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::ReportError;
use convoy_state::meta::model::{Cluster, Configuration};
use convoy_store::Queue;
use convoy_tls::tlsrpt_event::ResultType;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::sync::watch;

use super::*;
use crate::testing::TestCluster;

/// A meta group that applies the next change but loses the response.
struct Lossy(Arc<Queue>, AtomicBool);

impl Meta for Lossy {
    fn me(&self) -> NodeId {
        self.0.me()
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        self.0.cluster()
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        async move {
            let answer = self.0.change(change).await;
            let lost = self.1.swap(false, Ordering::SeqCst);
            if lost { Err(ReportError::LostLeadership) } else { answer }
        }
        .boxed()
    }

    fn configuration(&self, version: u64) -> BoxFuture<'_, Option<Configuration>> {
        self.0.configuration(version)
    }

    fn tls_days(&self, from: (u32, String), limit: usize) -> BoxFuture<'_, Vec<TlsDay>> {
        self.0.tls_days(from, limit)
    }

    fn leader(&self, group: GroupId) -> Option<NodeId> {
        self.0.leader(group)
    }
}

fn event(domain: &str, outcome: Outcome) -> TlsEvent {
    TlsEvent {
        domain: domain.to_owned(),
        policy: PolicyUsed::NoPolicyFound,
        mx_host: "mx.test".to_owned(),
        receiving_ip: None,
        sending_ip: None,
        outcome,
    }
}

fn config(text: &str) -> Arc<ArcSwap<Config>> {
    Arc::new(ArcSwap::from_pointee(Config::from_text(text).unwrap()))
}

/// The total successes and failures of all stored days.
async fn sums(queue: &Queue) -> (u64, u64) {
    let days = queue.tls_days((0, String::new()), 10_000).await;
    let policies = days.iter().flat_map(|day| &day.policies);
    policies.fold((0, 0), |(ok, bad), one| (ok + one.successes, bad + one.failures))
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_of_all_nodes_add_up_and_a_lost_response_counts_nothing_twice() {
    let world = TestCluster::of(3, 1).await;
    let lossy = |node| Arc::new(Lossy(world.queue(NodeId(node)).clone(), AtomicBool::new(true)));
    let counters: Vec<_> =
        (1..=3).map(|node| Counter::new(lossy(node), config("tls-report yes"))).collect();
    for (number, counter) in counters.iter().enumerate() {
        for _ in 0..=number {
            counter.note(event("a.test", Outcome::Success));
        }
        let result = ResultType::ValidationFailure;
        counter.note(event("b.test", Outcome::Failure { result, detail: String::new() }));
        counter.tell().await;
        // Events counted in the meantime go into the next batch.
        counter.note(event("c.test", Outcome::Success));
        counter.tell().await;
        counter.tell().await;
    }
    for node in world.ids() {
        let all_flushed = async {
            while sums(world.queue(node)).await != (9, 3) {
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let flushed = timeout(Duration::from_secs(60), all_flushed).await;
        let found = sums(world.queue(node)).await;
        assert!(flushed.is_ok() && found == (9, 3), "{node}: {found:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn counting_requires_tls_report_and_memory_is_bounded() {
    let world = TestCluster::of(1, 1).await;
    let queue = world.queue(NodeId(1)).clone();
    let off = Counter::new(queue.clone(), config(""));
    off.note(event("a.test", Outcome::Success));
    assert_eq!(off.days.lock().len(), 0);
    let counter = Counter::new(queue, config("tls-report yes"));
    for number in 0..MAX_DOMAINS + 5 {
        counter.count(1, event(&format!("d{number}.test"), Outcome::Success));
    }
    counter.count(1, event("d0.test", Outcome::Success));
    assert_eq!(counter.days.lock().len(), MAX_DOMAINS);
    assert_eq!(counter.lost.load(Ordering::Relaxed), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_went_back_loses_nothing() {
    let world = TestCluster::of(1, 1).await;
    let queue = world.queue(NodeId(1)).clone();
    // Simulate an earlier run of this node with its clock a year ahead.
    let ahead = Timestamp::now().0 + 31_536_000_000;
    let flushed = queue.change(Change::tls_counts(NodeId(1), ahead, Vec::new())).await;
    assert_eq!(flushed, Ok(ChangeOutcome::Done));
    let counter = Counter::new(queue.clone(), config("tls-report yes"));
    counter.note(event("a.test", Outcome::Success));
    counter.tell().await;
    counter.note(event("a.test", Outcome::Success));
    counter.tell().await;
    assert_eq!(sums(&queue).await, (2, 0));
}
