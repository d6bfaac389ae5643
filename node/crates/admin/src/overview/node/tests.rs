//! Tests that a node's row agrees with its readiness, forwarding and floating listeners.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_proto::machine::{Dependency, Disk, Outage};
use convoy_state::health::{Answer, Job, MachineHealth};

use super::*;
use crate::testing::node_figures;
use convoy_proto::machine::RefusalReason;

const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

fn overview(refusing: Option<RefusalReason>) -> (NodeOverview, Vec<HealthFinding>) {
    let node = NodeSnapshot { damage: Vec::new(), ..node_figures() };
    assess(NodeId(2), &node, refusing, Vec::new())
}

/// Two nodes that exchange their reports.
struct Pair([MachineHealth; 2]);

impl Pair {
    fn new() -> Self {
        let pair = Self(Default::default());
        for health in &pair.0 {
            health.update(|report| report.is_accepting = true);
        }
        pair.exchange();
        pair
    }

    fn exchange(&self) {
        for (from, to) in [(0, 1), (1, 0)] {
            let (report, round_trip) = (Some(self.0[from].own()), Duration::ZERO);
            self.0[to].record(NODES[from], Answer { report, received: monotonic(), round_trip });
        }
    }

    /// Adds to the first node's report the measurement that goes with `reason`, if there is one.
    fn measure(&self, reason: RefusalReason) {
        let own =
            |it: Dependency| Outage { dependency: it.into(), is_own: true, ..Outage::default() };
        self.0[0].update(|report| {
            report.disk = (reason == RefusalReason::DiskFull).then(Disk::default);
            let filter = (reason == RefusalReason::FilterDown).then_some(Dependency::Filter);
            let memory = (reason == RefusalReason::LowMemory).then_some(Dependency::Memory);
            report.outages = filter.or(memory).into_iter().map(own).collect();
        });
    }

    /// Lets a second pass, in which the runtimes have these reasons. Returns each node's answer.
    async fn tick(&self, of_runtime: [Option<RefusalReason>; 2]) -> [Option<RefusalReason>; 2] {
        tokio::time::advance(Duration::from_secs(1)).await;
        let answers = [0, 1].map(|n: usize| {
            let answer = self.0[n].judgement(NODES[n]).own_refusal(of_runtime[n]);
            self.0[n].publish_refusal(answer);
            answer
        });
        self.exchange();
        answers
    }

    /// Whether `node` gets forwarded mail and keeps its listeners. Both nodes must agree.
    fn work_of(&self, node: NodeId) -> (bool, bool) {
        let [first, second] = [0, 1].map(|n: usize| {
            let judgement = self.0[n].judgement(NODES[n]);
            (judgement.accepts_forwarded(node), judgement.hindrance(node, Job::Accept).is_none())
        });
        assert_eq!(first, second);
        first
    }
}

#[test]
fn a_node_that_accepts_no_mail_says_why() {
    use RefusalReason::{DiskFull, Draining};
    use convoy_proto::admin::HealthLevel::{Critical, Ok, Warning};
    for (refusing, state, level, text) in [
        (None, "up", Ok, None),
        (Some(Draining), "draining", Warning, Some("n2 accepts no mail: draining")),
        (Some(DiskFull), "refusing", Critical, Some("n2 accepts no mail: disk full")),
    ] {
        let (row, findings) = overview(refusing);
        assert_eq!((row.state.as_str(), row.level()), (state, level));
        assert_eq!(findings.first().map(|one| one.text.as_str()), text);
    }
}

#[tokio::test(start_paused = true)]
async fn all_answers_agree_for_every_reason() {
    // In the schema's order: the runtime's reason, the state, and the seconds until listeners move.
    let table: [(Option<RefusalReason>, &str, Option<u32>); 11] = [
        (Some(RefusalReason::Starting), "starting", None),
        (Some(RefusalReason::CatchingUp), "starting", None),
        (Some(RefusalReason::Draining), "draining", None),
        (Some(RefusalReason::Stopping), "stopping", None),
        (Some(RefusalReason::NoLeader), "refusing", None),
        (Some(RefusalReason::DiskFull), "refusing", Some(0)),
        (Some(RefusalReason::OthersFull), "refusing", Some(5)),
        (Some(RefusalReason::Stalled), "refusing", Some(5)),
        (Some(RefusalReason::Crowded), "refusing", Some(5)),
        (Some(RefusalReason::LowMemory), "refusing", Some(0)),
        (None, "refusing", Some(0)),
    ];
    let reasons: Vec<_> = (1..100_i32).filter_map(|n| RefusalReason::try_from(n).ok()).collect();
    assert_eq!(reasons.len(), table.len());
    for (reason, (of_runtime, state, moves_after)) in reasons.into_iter().zip(table) {
        assert_eq!(overview(Some(reason)).0.state, state, "{reason}");
        let pair = Pair::new();
        pair.measure(reason);
        for second in 0..10_u32 {
            assert_eq!(pair.tick([of_runtime, None]).await, [Some(reason), None]);
            assert_eq!(pair.0[0].own().refusal.map(|it| it.reason()), Some(reason));
            let expected = (moves_after.is_none(), moves_after.is_none_or(|at| second < at));
            assert_eq!(pair.work_of(NODES[0]), expected, "{reason}, after {second} s");
            assert_eq!(pair.work_of(NODES[1]), (true, true), "{reason}");
        }
        pair.measure(RefusalReason::Unspecified);
        assert_eq!(pair.tick([None, None]).await, [None, None], "{reason}");
        assert_eq!(pair.work_of(NODES[0]), (true, true), "{reason}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_brief_or_shared_refusal_moves_no_listener() {
    // One character per second and node: `x` is stalled.
    for (first, second) in
        [("xxxx.xxxx.xxxx", ".............."), ("xxxxxxxxxxxxx.", "...xxxxxxx....")]
    {
        let pair = Pair::new();
        for states in first.chars().zip(second.chars()) {
            pair.tick([states.0, states.1].map(|it| (it == 'x').then_some(RefusalReason::Stalled)))
                .await;
            assert_eq!(NODES.map(|node| pair.work_of(node).1), [true, true], "{first} {second}");
        }
    }
}

#[test]
fn a_node_that_publishes_no_reason_is_judged_by_its_measurements() {
    for reason in [RefusalReason::DiskFull, RefusalReason::LowMemory, RefusalReason::FilterDown] {
        let pair = Pair::new();
        pair.measure(reason);
        pair.exchange();
        assert_eq!(pair.work_of(NODES[0]), (false, false), "{reason}");
    }
}
