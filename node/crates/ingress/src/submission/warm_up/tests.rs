use std::sync::atomic::{AtomicUsize, Ordering};

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage::cluster_change::Kind;
use convoy_state::api::ReportError;
use convoy_state::meta::model::{Cluster, Configuration};
use convoy_state::testing::submission;
use convoy_tls::testing::web_server::Names;
use tokio::sync::watch;

use super::*;

const CONFIG: &str = "host-name mta.example\n\
    <virtual-mta v1>\n cold-virtual-mta new1\n cold-virtual-mta new2\n\
    <domain *>\n max-cold-virtual-mta-msg 3/d\n</domain>\n\
    <domain big.example>\n max-cold-virtual-mta-msg 0/d\n</domain>\n</virtual-mta>\n\
    <virtual-mta new1>\n</virtual-mta>\n\
    <virtual-mta new2>\n <domain d.example>\n queue-to rolled.example\n</domain>\n</virtual-mta>\n";

/// Counts what it gives away, and may not answer at all.
#[derive(Default)]
struct Counter {
    given: Mutex<HashMap<(String, String), u64>>,
    asked: AtomicUsize,
    is_silent: bool,
}

impl Meta for Counter {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster(&self) -> watch::Receiver<Arc<Cluster>> {
        watch::channel(Arc::default()).1
    }

    fn change(&self, change: Change) -> BoxFuture<'_, Result<Changed, ReportError>> {
        let Some(Kind::ClaimWarmUp(claim)) = change.0.kind else { panic!("{change:?}") };
        async move {
            self.asked.fetch_add(1, Ordering::SeqCst);
            // Others come while it is looked for.
            tokio::task::yield_now().await;
            if self.is_silent {
                return Err(ReportError::LostLeadership);
            }
            let mut given = self.given.lock();
            let given = given.entry((claim.domain, claim.vmta)).or_default();
            let part = claim.wanted.min(claim.schedule[0] - *given);
            *given += part;
            Ok(Changed::Number(part))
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
    counter: Arc<Counter>,
    warm_up: WarmUp,
}

/// A virtual MTA or a queue that is `busy` cannot send now.
fn case(counter: Counter, busy: &'static str) -> Case {
    let counter = Arc::new(counter);
    let meta = Arc::clone(&counter) as Arc<dyn Meta>;
    let is_free: IsFree =
        Arc::new(move |queue: &QueueName| queue.vmta != busy && queue.to_string() != busy);
    let (exchangers, _) = Exchangers::new(Arc::<Names>::default());
    let warm_up = WarmUp::new(WarmingUp { meta, is_free, exchangers });
    Case { config: Config::from_text(CONFIG).unwrap(), counter, warm_up }
}

impl Case {
    /// The queues of a message to these recipients; its rows must name the same ones.
    async fn queues(&self, to: &[&str]) -> Vec<String> {
        let mut submission = submission(1, to, "x");
        for recipient in &mut submission.envelope.recipients {
            let QueueName { domain, vmta } = &mut recipient.queue;
            *domain = self.warm_up.around.exchangers.queue_domain(&self.config, domain, vmta);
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
async fn cold_ones_take_turns_until_each_has_its_number() {
    let case = case(Counter::default(), "");
    for expected in ["c.example/new1", "c.example/new2"].repeat(3) {
        assert_eq!(case.queues(&["a@c.example"]).await, [expected]);
    }
    let asked = case.counter.asked.load(Ordering::SeqCst);
    for _ in 0..10 {
        assert_eq!(case.queues(&["a@c.example"]).await, ["c.example/v1"]);
    }
    let more = case.counter.asked.load(Ordering::SeqCst) - asked;
    assert_eq!(more, 2, "once it is known that a day has no more, nobody asks again");
    assert_eq!(case.queues(&["a@big.example"]).await, ["big.example/v1"]);
}

#[tokio::test]
async fn recipients_stay_together_as_far_as_there_is_enough() {
    let case = case(Counter::default(), "");
    let to = ["a@d.example", "b@d.example", "c@d.example", "a@e.example", "d@d.example"];
    let queues = case.queues(&to).await;
    // The second one has another queue for this domain.
    let (first, second) = ("d.example/new1", "rolled.example/new2");
    assert_eq!(queues, [first, first, first, "e.example/new1", second]);
    let queues = case.queues(&to[..3]).await;
    assert_eq!(queues, [second, second, "d.example/v1"]);
}

#[tokio::test]
async fn one_that_cannot_send_is_passed_over() {
    let case = case(Counter::default(), "new1");
    for expected in [["c.example/new2"; 3], ["c.example/v1"; 3]].concat() {
        assert_eq!(case.queues(&["a@c.example"]).await, [expected]);
    }
}

/// Each domain is its own exchanger.
fn rolled_up(case: Case) -> Case {
    let list = "<mx-rollup-list>\n mx r.example big.rollup\n</mx-rollup-list>\n";
    Case { config: Config::from_text(&format!("{CONFIG}{list}")).unwrap(), ..case }
}

#[tokio::test]
async fn the_cold_queue_of_a_rollup_may_be_busy() {
    let case = rolled_up(case(Counter::default(), "big.rollup/new1"));
    case.warm_up.around.exchangers.of("r.example").await.unwrap();
    for expected in [["big.rollup/new2"; 3], ["big.rollup/v1"; 3]].concat() {
        assert_eq!(case.queues(&["a@r.example"]).await, [expected]);
    }
}

#[tokio::test]
async fn a_domain_counts_once_it_is_known_whether_a_rollup_has_it() {
    let case = rolled_up(case(Counter::default(), ""));
    for (domain, expected) in [("r.example", "big.rollup/new1"), ("c.example", "c.example/new1")] {
        let to = format!("a@{domain}");
        for _ in 0..3 {
            assert_eq!(case.queues(&[&to]).await, [format!("{domain}/v1")]);
        }
        case.warm_up.around.exchangers.of(domain).await.unwrap();
        assert_eq!(case.queues(&[&to]).await, [expected]);
    }
}

#[tokio::test]
async fn messages_that_come_together_share_an_answer() {
    let case = case(Counter::default(), "new2");
    let sent = (0..50).map(|_| case.queues(&["a@c.example"]));
    let queues = join_all(sent).await.concat();
    assert_eq!(queues.iter().filter(|queue| *queue == "c.example/new1").count(), 3);
    let asked = case.counter.asked.load(Ordering::SeqCst);
    assert!(asked <= 3, "{asked} questions");
}

#[tokio::test]
async fn without_an_answer_mail_goes_by_the_warm_one_at_once() {
    let case = case(Counter { is_silent: true, ..Counter::default() }, "");
    for _ in 0..10 {
        assert_eq!(case.queues(&["a@c.example"]).await, ["c.example/v1"]);
    }
    assert_eq!(case.counter.asked.load(Ordering::SeqCst), 1);
}
