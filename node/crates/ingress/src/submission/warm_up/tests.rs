use std::sync::atomic::{AtomicUsize, Ordering};

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage::cluster_change::Kind;
use convoy_state::api::ReportError;
use convoy_state::meta::model::{Cluster, Configuration};
use convoy_state::testing::submission;
use convoy_tls::testing::web_server::LocalhostResolver;
use tokio::sync::watch;

use super::*;

const CONFIG: &str = "host-name mta.example\n\
    <virtual-mta v1>\n cold-virtual-mta new1\n cold-virtual-mta new2\n\
    <domain *>\n max-cold-virtual-mta-msg 3/d\n</domain>\n\
    <domain big.example>\n max-cold-virtual-mta-msg 0/d\n</domain>\n</virtual-mta>\n\
    <virtual-mta new1>\n</virtual-mta>\n\
    <virtual-mta new2>\n <domain d.example>\n queue-to rolled.example\n</domain>\n</virtual-mta>\n";

/// A fake meta group that counts the quota it grants and can be set to fail.
#[derive(Default)]
struct FakeMeta {
    given: Mutex<HashMap<(String, String), u64>>,
    asked: AtomicUsize,
    fails: bool,
}

impl Meta for FakeMeta {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        watch::channel(Arc::default()).1
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<ChangeOutcome, ReportError>> {
        let Some(Kind::ClaimWarmUp(claim)) = change.0.kind else { panic!("{change:?}") };
        async move {
            self.asked.fetch_add(1, Ordering::SeqCst);
            // Yield, so that other messages arrive while the request is in flight.
            tokio::task::yield_now().await;
            if self.fails {
                return Err(ReportError::LostLeadership);
            }
            let mut given = self.given.lock();
            let given = given.entry((claim.domain, claim.vmta)).or_default();
            let part = claim.wanted.min(claim.schedule[0] - *given);
            *given += part;
            Ok(ChangeOutcome::Number(part))
        }
        .boxed()
    }

    fn configuration(&self, _: u64) -> BoxFuture<'_, Option<Configuration>> {
        std::future::ready(None).boxed()
    }

    fn leader(&self, _: GroupId) -> Option<NodeId> {
        None
    }
}

struct Case {
    config: Config,
    counter: Arc<FakeMeta>,
    warm_up: WarmUp,
}

/// Builds a test case in which the virtual MTA or queue named `busy` cannot send.
fn case(counter: FakeMeta, busy: &'static str) -> Case {
    let counter = Arc::new(counter);
    let meta = Arc::clone(&counter) as Arc<dyn Meta>;
    let is_free: CanQueueSend =
        Arc::new(move |queue: &QueueName| queue.vmta != busy && queue.to_string() != busy);
    let (exchangers, _) = MxCache::new(Arc::<LocalhostResolver>::default());
    let warm_up = WarmUp::new(WarmUpDeps { meta, is_free, exchangers });
    Case { config: Config::from_text(CONFIG).unwrap(), counter, warm_up }
}

impl Case {
    /// Returns the queues assigned to these recipients, and asserts that the receipt rows name the
    /// same queues.
    async fn queues(&self, to: &[&str]) -> Vec<String> {
        let mut submission = submission(1, to, "x");
        for recipient in &mut submission.envelope.recipients {
            let QueueName { domain, vmta } = &mut recipient.queue;
            *domain = self.warm_up.deps.exchangers.queue_domain(&self.config, domain, vmta);
        }
        self.warm_up.divert(&self.config, &mut submission).await;
        let queues = submission.envelope.recipients.iter().map(|r| r.queue.clone());
        let queues: Vec<QueueName> = queues.collect();
        for (queue, record) in queues.iter().zip(&submission.records) {
            let moved = queue.vmta != "v1";
            assert_eq!(record.vmta == queue.vmta, moved, "{record:?}");
            assert_eq!(record.queue == queue.to_string(), moved, "{record:?}");
        }
        queues.iter().map(ToString::to_string).collect()
    }
}

#[tokio::test]
async fn cold_vmtas_are_used_round_robin_until_their_quotas_run_out() {
    let case = case(FakeMeta::default(), "");
    for expected in ["c.example/new1", "c.example/new2"].repeat(3) {
        assert_eq!(case.queues(&["a@c.example"]).await, [expected]);
    }
    let asked = case.counter.asked.load(Ordering::SeqCst);
    for _ in 0..10 {
        assert_eq!(case.queues(&["a@c.example"]).await, ["c.example/v1"]);
    }
    let more = case.counter.asked.load(Ordering::SeqCst) - asked;
    assert_eq!(more, 2, "an exhausted quota must not be requested again that day");
    assert_eq!(case.queues(&["a@big.example"]).await, ["big.example/v1"]);
}

#[tokio::test]
async fn recipients_stay_together_while_the_quota_covers_them() {
    let case = case(FakeMeta::default(), "");
    let to = ["a@d.example", "b@d.example", "c@d.example", "a@e.example", "d@d.example"];
    let queues = case.queues(&to).await;
    // The second cold virtual MTA has a `queue-to` for this domain.
    let (first, second) = ("d.example/new1", "rolled.example/new2");
    assert_eq!(queues, [first, first, first, "e.example/new1", second]);
    let queues = case.queues(&to[..3]).await;
    assert_eq!(queues, [second, second, "d.example/v1"]);
}

#[tokio::test]
async fn a_cold_vmta_that_cannot_send_is_skipped() {
    let case = case(FakeMeta::default(), "new1");
    for expected in [["c.example/new2"; 3], ["c.example/v1"; 3]].concat() {
        assert_eq!(case.queues(&["a@c.example"]).await, [expected]);
    }
}

/// Adds a rollup list. In the fake DNS, each domain is its own MX host.
fn rolled_up(case: Case) -> Case {
    let list = "<mx-rollup-list>\n mx r.example big.rollup\n</mx-rollup-list>\n";
    Case { config: Config::from_text(&format!("{CONFIG}{list}")).unwrap(), ..case }
}

#[tokio::test]
async fn a_cold_rollup_queue_that_cannot_send_is_skipped() {
    let case = rolled_up(case(FakeMeta::default(), "big.rollup/new1"));
    case.warm_up.deps.exchangers.of("r.example").await.unwrap();
    for expected in [["big.rollup/new2"; 3], ["big.rollup/v1"; 3]].concat() {
        assert_eq!(case.queues(&["a@r.example"]).await, [expected]);
    }
}

#[tokio::test]
async fn a_domain_is_diverted_only_once_its_rollup_is_known() {
    let case = rolled_up(case(FakeMeta::default(), ""));
    for (domain, expected) in [("r.example", "big.rollup/new1"), ("c.example", "c.example/new1")] {
        let to = format!("a@{domain}");
        for _ in 0..3 {
            assert_eq!(case.queues(&[&to]).await, [format!("{domain}/v1")]);
        }
        case.warm_up.deps.exchangers.of(domain).await.unwrap();
        assert_eq!(case.queues(&[&to]).await, [expected]);
    }
}

#[tokio::test]
async fn concurrent_messages_share_one_quota_request() {
    let case = case(FakeMeta::default(), "new2");
    let sent = (0..50).map(|_| case.queues(&["a@c.example"]));
    let queues = join_all(sent).await.concat();
    assert_eq!(queues.iter().filter(|queue| *queue == "c.example/new1").count(), 3);
    let asked = case.counter.asked.load(Ordering::SeqCst);
    assert!(asked <= 3, "{asked} quota requests");
}

#[tokio::test]
async fn mail_uses_the_warm_vmta_at_once_after_a_failed_quota_request() {
    let case = case(FakeMeta { fails: true, ..FakeMeta::default() }, "");
    for _ in 0..10 {
        assert_eq!(case.queues(&["a@c.example"]).await, ["c.example/v1"]);
    }
    assert_eq!(case.counter.asked.load(Ordering::SeqCst), 1);
}
