mod accept;
mod affinity;
mod failover;
mod impairments;
mod repair;
mod shared_bodies;
mod tenants;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, Locator, NodeId};
use convoy_message::outcome::Class;
use convoy_proto::pauses::PauseType;
use convoy_state::api::{
    DeliverySource as _, Inbox as _, Inspect, Meta as _, Propose as _, RaftGroups, ReportError,
};
use convoy_state::meta::model::{Change, ChangeOutcome, MemberLifecycle, Placement};
use convoy_state::meta::pause::{PauseAction, PauseChange, PauseKind, PauseOutcome};
use convoy_state::model::{Accepted, MoveProgress, RaftGroupStatus, SubmitError};
use convoy_state::testing;
use futures_util::future::{BoxFuture, poll_immediate};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::membership::reconciler::{Reconciler, Sending};
use crate::testing::TestCluster;

const JOINING_NODES: usize = 2;

async fn submit(world: &TestCluster, node: NodeId, id: u128) -> Result<Accepted, SubmitError> {
    let body = Bytes::from(format!("Subject: {id}\r\n\r\nhello\r\n"));
    let submission = testing::submission(id, &["rcpt@one.example"], body);
    world.queue(node).enqueue(submission).await
}

/// Waits until the leaders have exactly these messages. It polls because a group may be changing
/// its leader.
async fn wait_until_stored(world: &TestCluster, expected: &BTreeSet<u128>) {
    let mut last = BTreeSet::new();
    for _ in 0..200 {
        last = stored(world).await;
        if last == *expected {
            return;
        }
        tokio::time::sleep(std::time::Duration::from_millis(50)).await;
    }
    assert_eq!(last, *expected);
}

/// The IDs of all messages that the leaders have.
async fn stored(world: &TestCluster) -> BTreeSet<u128> {
    let mut ids = BTreeSet::new();
    for node in world.ids() {
        let page = world.queue(node).messages(None, 100_000).await;
        ids.extend(page.into_iter().map(|stored| stored.envelope.id.0));
    }
    ids
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_node_grows_to_three_and_survives_the_loss_of_any() {
    let mut world = TestCluster::bootstrap(2).await;
    let mut accepted = BTreeSet::new();
    assert!(submit(&world, NodeId(1), 1).await.is_ok());
    accepted.insert(1);
    for _ in 0..JOINING_NODES {
        world.join().await;
    }
    world.settled().await;
    let mut next = 2;
    for node in world.ids() {
        assert!(submit(&world, node, next).await.is_ok(), "on {node}");
        accepted.insert(next);
        next += 1;
    }
    world.converged().await;
    wait_until_stored(&world, &accepted).await;
    for victim in world.ids() {
        let led: Vec<GroupId> =
            world.groups().into_iter().filter(|g| world.leader(*g) == Some(victim)).collect();
        world.kill(victim).await;
        for group in led {
            world.led_by_another(group, victim).await;
        }
        for node in world.ids() {
            assert!(submit(&world, node, next).await.is_ok(), "on {node} without {victim}");
            accepted.insert(next);
            next += 1;
        }
        world.start(victim).await;
        world.settled().await;
        world.converged().await;
        wait_until_stored(&world, &accepted).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn heartbeats_of_all_groups_are_coalesced() {
    const WATCHED: std::time::Duration = std::time::Duration::from_secs(3);
    let world = TestCluster::of(3, 8).await;
    let terms = || {
        let terms =
            world.groups().into_iter().map(|group| world.group_stats(NodeId(1), group).term);
        terms.collect::<Vec<_>>()
    };
    let (before, beats) = (terms(), world.calls("/Beat"));
    tokio::time::sleep(WATCHED).await;
    let beats = world.calls("/Beat") - beats;
    assert_eq!(terms(), before, "no election may take place");
    // With coalescing, each node sends five heartbeat calls per second to each of its two peers.
    // Without it, the ten groups would send a hundred.
    let ways = 3 * 2;
    let together = ways * 5 * WATCHED.as_secs();
    assert!(beats > together / 4, "{beats} heartbeat calls are too few to keep the leaders");
    assert!(beats < together * 2, "{beats} calls where {together} are enough");
    assert_eq!(world.calls("/AppendOne"), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_without_quorum_neither_accepts_nor_sends() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let old = world.leader(group).unwrap();
    let term = world.queue(old).leads(group).unwrap();
    let at = submit(&world, old, 1).await.unwrap().locator;
    assert!(world.queue(old).may_send(group, term));
    world.isolate(old);
    let new = world.led_by_another(group, old).await;
    assert!(!world.queue(old).may_send(group, term), "two nodes are allowed to send at once");
    let refused = submit(&world, old, 2).await;
    assert!(matches!(refused, Err(SubmitError::NoQuorum | SubmitError::Unknown)), "{refused:?}");
    // The new leader continues with the message that the old one accepted.
    let other = world.queue(new);
    let new_term = other.leads(group).unwrap();
    assert!(new_term > term);
    assert_eq!(other.load_message(at).await.unwrap().waiting.len(), 1);
    let done = testing::report(at, vec![testing::result(0, Class::Delivered)]);
    assert_eq!(other.commit_report(new_term, &done).await, Ok(()));
    world.heal();
    let late = world.queue(old).commit_report(term, &done).await;
    assert_eq!(
        late,
        Err(ReportError::LostLeadership),
        "the old leader's delivery result must be rejected"
    );
    world.converged().await;
    for node in world.ids() {
        assert!(world.queue(node).load_message(at).await.is_none(), "{node} still has the message");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn resubmitted_message_is_stored_once_on_any_node() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let leader = world.leader(group).unwrap();
    let first = submit(&world, leader, 7).await.unwrap();
    for node in world.ids() {
        let body = Bytes::from_static(b"Subject: x\r\n\r\nhello\r\n");
        let again = testing::submission(7, &["rcpt@one.example"], body);
        let accepted = world.queue(node).enqueue(again).await.unwrap();
        // The duplicate is not detected at commit time, only when the entry is applied.
        assert_eq!(accepted.locator.group, first.locator.group);
    }
    world.converged().await;
    wait_until_stored(&world, &BTreeSet::from([7])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_messages_are_forwarded_to_the_leader_in_chunks() {
    let world = TestCluster::of(3, 1).await;
    let leader = world.leader(GroupId::partition(0)).unwrap();
    let other = world.ids().into_iter().find(|node| *node != leader).unwrap();
    let body: Bytes = (0..3 << 20).map(|i: u32| u8::try_from(i % 251).unwrap()).collect();
    let submission = testing::submission(5, &["rcpt@one.example"], body.clone());
    let at = world.queue(other).enqueue(submission).await.unwrap().locator;
    assert_eq!(world.queue(leader).body(at).await, Some(body.clone()));
    world.converged().await;
    for node in world.ids() {
        assert_eq!(world.queue(node).body(at).await.as_ref(), Some(&body), "on {node}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_behind_the_purged_log_gets_a_snapshot() {
    let mut world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let behind = world.ids().into_iter().find(|n| world.leader(group) != Some(*n)).unwrap();
    world.kill(behind).await;
    let leader = world.leader(group).unwrap();
    let big = Bytes::from(vec![b'x'; 200 << 10]);
    let mut accepted = BTreeSet::new();
    let mut kept: Option<Locator> = None;
    // Write more log than is retained for a follower that was recently reachable.
    for id in 1..=100 {
        let submission = testing::submission(id, &["rcpt@one.example"], big.clone());
        kept = Some(world.queue(leader).enqueue(submission).await.unwrap().locator);
        accepted.insert(id);
    }
    let first = || world.group_stats(leader, group).first;
    world.queue(leader).bound_logs().await;
    world
        .until("the log is purged", || {
            let queue = world.queue(leader).clone();
            tokio::spawn(async move { queue.bound_logs().await });
            first() > 20
        })
        .await;
    world.start(behind).await;
    world.settled().await;
    world.converged().await;
    assert!(
        world.group_stats(behind, group).first > 20,
        "the node caught up from log entries instead of a snapshot"
    );
    assert_eq!(world.queue(behind).body(kept.unwrap()).await, Some(big));
    // The node can become leader with the state from the snapshot.
    let reconciler = world.nodes[&leader].reconciler.clone();
    if world.leader(group) == Some(leader) {
        world
            .until("the node is eligible to lead", || {
                world.queue(leader).successors(group).contains(&behind)
            })
            .await;
        reconciler.hand_over(group, behind).await.unwrap();
        world.until("the node leads", || world.leader(group) == Some(behind)).await;
    }
    wait_until_stored(&world, &accepted).await;
}

/// Entries that may be in flight to a replica are not purged. A slow or stalled replica must not
/// make the leader retain its log until the disk is full.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stuck_replica_does_not_prevent_log_purging() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let leader = world.leader(group).unwrap();
    world.stop_reconciler(leader);
    world.block_appends(world.ids().into_iter().find(|node| *node != leader).unwrap());
    let before = world.group_stats(leader, group).last;
    // Write more log than is retained for a responsive follower.
    let big = Bytes::from(vec![b'x'; 200 << 10]);
    for id in 1..=100 {
        let submission = testing::submission(id, &["rcpt@one.example"], big.clone());
        assert!(world.queue(leader).enqueue(submission).await.is_ok());
    }
    world.until("the log is purged", || world.group_stats(leader, group).first > before + 10).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn drained_node_leads_nothing_and_removed_node_leaves_the_membership() {
    let mut world = TestCluster::of(3, 2).await;
    let (first, second, third) = (NodeId(1), NodeId(2), NodeId(3));
    let change = |change| {
        let queue = world.queue(third).clone();
        async move { queue.change(change).await }
    };
    let drain = Change::set_standing(first, MemberLifecycle::Draining);
    assert_eq!(change(drain).await, Ok(ChangeOutcome::Done));
    world
        .until("the drained node leads no group", || {
            world.groups().iter().all(|g| world.leader(*g).is_some_and(|leader| leader != first))
        })
        .await;
    assert!(submit(&world, first, 1).await.is_ok(), "the drained node forwards submissions");
    let undrain = Change::set_standing(first, MemberLifecycle::Active);
    assert_eq!(change(undrain).await, Ok(ChangeOutcome::Done));
    let fourth = world.join().await;
    let remove = Change::set_standing(second, MemberLifecycle::Removing);
    assert_eq!(world.queue(third).change(remove).await, Ok(ChangeOutcome::Done));
    world
        .until("the removed node is no longer a member", || {
            !world.queue(third).cluster().borrow().members.contains_key(&second)
        })
        .await;
    world.kill(second).await;
    for node in [first, third, fourth] {
        let id = 100 + u128::from(node.0);
        assert!(submit(&world, node, id).await.is_ok(), "on {node}");
    }
    for group in world.groups() {
        let leader = world.leader(group).unwrap();
        let voters = world.group_stats(leader, group).voters;
        assert_eq!(voters, BTreeSet::from([first, third, fourth]), "{group}");
    }
    wait_until_stored(&world, &BTreeSet::from([1, 101, 103, 104])).await;
}

/// A replacement node must take over the replicas of the lost node, not those of live nodes.
/// Otherwise groups would stay one failure away from losing their quorum (see the chaos scenario
/// `replace`).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_takes_the_replicas_of_a_lost_one() {
    let mut world = TestCluster::of(3, 2).await;
    let lost = NodeId(2);
    assert!(submit(&world, NodeId(1), 1).await.is_ok());
    world.converged().await;
    world.kill(lost).await;
    let new = world.join_for(Some(lost)).await;
    let any = NodeId(3);
    world
        .until("the lost node is no longer a member", || {
            !world.queue(any).cluster().borrow().members.contains_key(&lost)
        })
        .await;
    for group in world.groups() {
        let leader = world.leader(group).unwrap();
        let voters = world.group_stats(leader, group).voters;
        assert_eq!(voters, BTreeSet::from([NodeId(1), any, new]), "{group}");
    }
    wait_until_stored(&world, &BTreeSet::from([1])).await;
}

/// Every node must know each group's leader, or it cannot send accounting rows or lease limits (see
/// the chaos scenario `change-parted`, seed 6). An intermittent failure of this test can also mean
/// that a removed replica still considers itself the leader, or that the meta group's leader keeps
/// leading after it has become a learner.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_without_a_replica_still_knows_the_leader() {
    let mut world = TestCluster::of(4, 4).await;
    let all_know = |world: &TestCluster| {
        let knows = |group: GroupId| {
            let leader = world.leader(group);
            world.ids().iter().all(|node| world.queue(*node).leader(group) == leader)
        };
        world.groups().into_iter().all(knows)
    };
    world.until("every node knows every leader", || all_know(&world)).await;
    let cluster = world.queue(NodeId(1)).cluster().borrow().clone();
    let lacks = |node: &NodeId, group: &GroupId| !cluster.placement[group].names(*node);
    let pairs =
        world.ids().into_iter().flat_map(|n| world.groups().into_iter().map(move |g| (n, g)));
    let (without, group) = pairs.into_iter().find(|(node, group)| lacks(node, group)).unwrap();
    assert!(submit(&world, without, 1).await.is_ok());
    let old = world.leader(group).unwrap();
    world.kill(old).await;
    let new = world.led_by_another(group, old).await;
    world
        .until("the node learns of the new leader", || {
            world.queue(without).leader(group) == Some(new)
        })
        .await;
}

/// With five or more nodes, two failures can leave some partitions without a quorum. The nodes that
/// lead those partitions must store new mail in working partitions, instead of making the client
/// wait and then rejecting the mail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn mail_goes_to_other_partitions_while_one_has_no_quorum() {
    let mut world = TestCluster::of(5, 3).await;
    let stuck = GroupId::partition(0);
    let leader = world.leader(stuck).unwrap();
    let voters = world.group_stats(leader, stuck).voters;
    let non_voter = world.ids().into_iter().find(|node| !voters.contains(node)).unwrap();
    for voter in voters.into_iter().filter(|voter| *voter != leader) {
        world.kill(voter).await;
    }
    let left = world.ids();
    let is_known = |node: NodeId, group: &RaftGroupStatus| {
        let answering = group.voters.iter().filter(|voter| left.contains(voter)).count();
        // Exempt learners of the meta group, which still receive heartbeats from a leader that has
        // lost its quorum.
        answering * 2 > group.voters.len() || group.learners.contains(&node) || !group.is_led(node)
    };
    world
        .until("every node knows which groups have no quorum", || {
            let knows = |node: &NodeId| {
                world.queue(*node).figures().iter().all(|group| is_known(*node, group))
            };
            left.iter().all(knows)
        })
        .await;
    for turn in 0..6_u128 {
        // Partitions are chosen round-robin by the timestamp in the message ID.
        let id = ((turn * 500) << 80) | (turn + 1);
        assert!(submit(&world, leader, id).await.is_ok(), "in round {turn}");
    }
    world
        .until("the partition is reported as having no leader", || {
            world.queue(non_voter).leader(stuck).is_none()
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn attempts_and_retry_times_survive_a_failover() {
    let mut world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let old = world.leader(group).unwrap();
    let at = submit(&world, old, 1).await.unwrap().locator;
    let term = world.queue(old).leads(group).unwrap();
    let deferred = testing::report(at, vec![testing::result(0, Class::Deferred)]);
    assert_eq!(world.queue(old).commit_report(term, &deferred).await, Ok(()));
    let before = world.queue(old).load_message(at).await.unwrap().waiting;
    world.kill(old).await;
    let new = world.led_by_another(group, old).await;
    let after = world.queue(new).load_message(at).await.unwrap().waiting;
    assert_eq!(after, before);
    assert_eq!(after[0].attempts, 1);
    assert_eq!(after[0].due, Timestamp(1_000_000));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_that_restarts_at_a_new_address_is_found() {
    let mut world = TestCluster::of(3, 1).await;
    let moved = NodeId(2);
    world.kill(moved).await;
    world.forget_address(moved);
    world.start(moved).await;
    assert!(submit(&world, NodeId(1), 1).await.is_ok());
    // Entries reach the node only after the others have learnt its new address.
    world.settled().await;
    world.converged().await;
}

/// Guards against leadership of the accounting group alternating between a preferred node that
/// cannot write its files and another node.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn accounting_leadership_returns_only_to_a_node_that_can_write() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::ACCOUNTING;
    let placed = world.queue(NodeId(1)).cluster().borrow().placement[&group].voters.clone();
    let (preferred, other) = (placed[0], placed[1]);
    world.until("the preferred node leads", || world.leader(group) == Some(preferred)).await;
    world.write_failures.nodes.lock().insert(preferred);
    let reconciler = world.nodes[&preferred].reconciler.clone();
    world
        .until("the other node is eligible to lead", || {
            world.queue(preferred).successors(group).contains(&other)
        })
        .await;
    reconciler.hand_over(group, other).await.unwrap();
    world
        .until("the preferred node is asked", || world.write_failures.asked.load(Relaxed) > 1)
        .await;
    assert_eq!(
        world.leader(group),
        Some(other),
        "the preferred node cannot write and must not lead"
    );
    world.write_failures.nodes.lock().clear();
    world.until("the preferred node leads again", || world.leader(group) == Some(preferred)).await;
}

/// Fake delivery sessions that finish only when the test signals it.
struct SlowSessions(watch::Receiver<bool>);

impl Sending for SlowSessions {
    fn idle(&self, _: GroupId) -> BoxFuture<'_, ()> {
        let mut ended = self.0.clone();
        Box::pin(async move {
            let _ = ended.wait_for(|ended| *ended).await;
        })
    }
}

/// Creates a second reconciler for the same node.
fn clone_reconciler(own: &Reconciler) -> Reconciler {
    Reconciler {
        meta: Arc::clone(&own.meta),
        groups: Arc::clone(&own.groups),
        sending: Arc::clone(&own.sending),
        collecting: Arc::clone(&own.collecting),
        handing: Mutex::default(),
        description: own.description.clone(),
    }
}

/// If a leadership transfer were cancelled halfway together with the operator's call, no node would
/// deliver the partition's mail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_transfer_continues_after_its_caller_is_dropped() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let leader = world.leader(group).unwrap();
    world.stop_reconciler(leader);
    let queue = world.queue(leader);
    world.until("another node is eligible to lead", || !queue.successors(group).is_empty()).await;
    let next = queue.successors(group)[0];
    let (end, ended) = watch::channel(false);
    let sending = Arc::new(SlowSessions(ended));
    let reconciler =
        Arc::new(Reconciler { sending, ..clone_reconciler(&world.nodes[&leader].reconciler) });
    let term = queue.leads(group).unwrap();
    {
        let mut given_up = Box::pin(reconciler.hand_over(group, next));
        assert!(poll_immediate(&mut given_up).await.is_none());
        world.until("no new transactions start", || !queue.may_begin(group, term)).await;
    }
    end.send_replace(true);
    world.led_by_another(group, leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn slow_sessions_of_one_group_do_not_delay_other_leadership_transfers() {
    let world = TestCluster::of(3, 4).await;
    let led = |node: &NodeId| {
        world.groups().iter().filter(|group| world.leader(**group) == Some(*node)).count()
    };
    // Six groups on three nodes.
    let node = world.ids().into_iter().max_by_key(led).unwrap();
    world.stop_reconciler(node);
    let drain = Change::set_standing(node, MemberLifecycle::Draining);
    assert_eq!(world.queue(node).change(drain).await, Ok(ChangeOutcome::Done));
    let (end, ended) = watch::channel(false);
    let sending = Arc::new(SlowSessions(ended));
    let reconciler =
        Arc::new(Reconciler { sending, ..clone_reconciler(&world.nodes[&node].reconciler) });
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(Arc::clone(&reconciler).run(stopped));
    world.until("two transfers are in progress", || reconciler.handing.lock().len() >= 2).await;
    end.send_replace(true);
    world.until("the node leads no group", || led(&node) == 0).await;
}

/// Simulates the groups of a node with a stalled disk: committed entries are never applied.
struct StalledGroups(Arc<dyn RaftGroups>);

impl RaftGroups for StalledGroups {
    fn figures(&self) -> Vec<RaftGroupStatus> {
        let hanging = |figures: RaftGroupStatus| RaftGroupStatus { applied: 0, ..figures };
        self.0.figures().into_iter().map(hanging).collect()
    }

    fn successors(&self, group: GroupId) -> Vec<NodeId> {
        self.0.successors(group)
    }

    fn move_to(
        &self,
        group: GroupId,
        to: Placement,
    ) -> BoxFuture<'_, Result<MoveProgress, String>> {
        self.0.move_to(group, to)
    }

    fn retire(&self, group: GroupId) -> bool {
        self.0.retire(group)
    }

    fn resume(&self, group: GroupId) {
        self.0.resume(group);
    }

    fn transfer(&self, group: GroupId, to: NodeId) -> BoxFuture<'_, Result<(), String>> {
        self.0.transfer(group, to)
    }
}

/// A leader with a stalled disk still sends heartbeats, and its two followers can commit without
/// it. Unless it steps down, its partitions neither accept nor deliver mail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_with_a_stalled_disk_steps_down() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let leader = world.leader(group).unwrap();
    world.stop_reconciler(leader);
    let own = &world.nodes[&leader].reconciler;
    let groups = Arc::new(StalledGroups(Arc::clone(&own.groups)));
    let reconciler = Arc::new(Reconciler { groups, ..clone_reconciler(own) });
    let (_stop, stopped) = watch::channel(false);
    tokio::spawn(reconciler.run(stopped));
    world.led_by_another(group, leader).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_requests_transfer_every_group_once() {
    let world = TestCluster::of(3, 4).await;
    let node = world.leader(GroupId::META).unwrap();
    let led = || world.groups().into_iter().filter(|g| world.leader(*g) == Some(node)).count();
    world
        .until("every group has an eligible successor", || {
            let of = |group: &GroupId| world.leader(*group) == Some(node);
            let mut led = world.groups().into_iter().filter(of);
            led.all(|group| !world.queue(node).successors(group).is_empty())
        })
        .await;
    let before = led();
    world.stop_reconciler(node);
    let reconciler = &world.nodes[&node].reconciler;
    let (one, other) = tokio::join!(reconciler.hand_over_all(), reconciler.hand_over_all());
    assert!(one.kept.is_empty() && other.kept.is_empty(), "{one:?} {other:?}");
    assert!(one.handed.len() >= before, "{one:?}");
    let cluster = world.queue(node).cluster();
    world.until("the node is marked as leaving", || cluster.borrow().members[&node].leaving).await;
    world.until("the node leads no group", || led() == 0).await;
}

/// Guards against a lost update when two pause rules are changed on different nodes at the same
/// time.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_pause_changes_on_different_nodes_are_all_kept() {
    let world = TestCluster::of(3, 1).await;
    let change = |node: NodeId, number: usize| {
        let queue = world.queue(node).clone();
        let what = format!("domain{number}.example/{node}");
        let change = PauseChange { switch: PauseKind::PausedQueues, turn: PauseAction::On, what };
        async move { queue.switch(change).await }
    };
    let changes = world.ids().into_iter().flat_map(|node| (0..10).map(move |n| (node, n)));
    let changes = futures_util::future::join_all(changes.map(|(node, n)| change(node, n))).await;
    assert!(changes.iter().all(|one| *one == Ok(PauseOutcome::Changed)), "{changes:?}");
    world
        .until("all nodes know all paused queues", || {
            let paused = |node| {
                Inspect::pause_rules(world.queue(node).as_ref()).names(PauseType::Queue).len()
            };
            world.ids().into_iter().all(|node| paused(node) == 30)
        })
        .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_replica_that_moved_away_is_removed_and_may_come_back() {
    let mut world = TestCluster::of(3, 6).await;
    let mut accepted = BTreeSet::new();
    for id in 1..=24 {
        let node = world.ids()[id as usize % 3];
        assert!(submit(&world, node, id).await.is_ok());
        accepted.insert(id);
    }
    let partitions: Vec<GroupId> = (0..6).map(GroupId::partition).collect();
    let new = world.join().await;
    world.settled().await;
    let belongs = |world: &TestCluster, group: GroupId, node: NodeId| {
        let cluster = world.queue(NodeId(1)).cluster().borrow().clone();
        cluster.placement[&group].names(node)
    };
    let moved: Vec<(GroupId, NodeId)> = partitions
        .iter()
        .flat_map(|group| world.ids().into_iter().map(|node| (*group, node)))
        .filter(|(group, node)| !belongs(&world, *group, *node))
        .collect();
    assert!(!moved.is_empty(), "the new node received no replica");
    world
        .until("the moved replicas are removed", || {
            moved.iter().all(|(group, node)| world.group_stats(*node, *group).last == 0)
        })
        .await;
    wait_until_stored(&world, &accepted).await;

    let removing = Change::set_standing(new, MemberLifecycle::Removing);
    assert_eq!(world.queue(NodeId(1)).change(removing).await, Ok(ChangeOutcome::Done));
    world
        .until("the new node has left", || {
            !world.queue(NodeId(1)).cluster().borrow().members.contains_key(&new)
        })
        .await;
    world.kill(new).await;
    world.converged().await;
    for id in accepted {
        for node in world.ids() {
            let found = world.queue(node).find_message(convoy_base::id::MessageId(id)).await;
            assert!(found.is_some_and(|found| found.stored.is_some()), "{id} is not on {node}");
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_first_node_starts_again_after_a_partition_moved_away_from_it() {
    // With four nodes, the first node has no replica of the first partition.
    let (mut world, first, moved) = (TestCluster::of(4, 2).await, NodeId(1), GroupId::partition(0));
    let cluster = world.queue(first).cluster().borrow().clone();
    assert!(!cluster.placement[&moved].names(first));
    world
        .until("the first node's replica is removed", || world.group_stats(first, moved).last == 0)
        .await;
    assert!(submit(&world, first, 1).await.is_ok());
    world.kill(first).await;
    world.start(first).await;
    assert_eq!(
        world.queue(first).leads(moved),
        None,
        "the node must not bootstrap the partition again"
    );
    world.settled().await;
    wait_until_stored(&world, &BTreeSet::from([1])).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn last_node_can_force_a_new_cluster_when_the_others_are_permanently_lost() {
    let mut world = TestCluster::of(3, 2).await;
    let [survivor, second, third] = [1, 2, 3].map(NodeId);
    for id in 1..=8 {
        assert!(submit(&world, survivor, id).await.is_ok());
    }
    world.converged().await;
    world.kill(survivor).await;
    world.kill(third).await;
    let refused = world.force_new_cluster(survivor).await.unwrap_err().to_string();
    assert!(refused.starts_with("n2 is not lost"), "{refused}");
    world.kill(second).await;
    world.force_new_cluster(survivor).await.unwrap();
    world.start(survivor).await;
    let cluster = world.queue(survivor).cluster().borrow().clone();
    assert!(cluster.members.keys().eq([&survivor]), "the lost nodes must no longer be members");
    assert!(cluster.placement.values().all(|placement| placement.voters == [survivor]));
    assert!(submit(&world, survivor, 9).await.is_ok());
    wait_until_stored(&world, &(1..=9).collect()).await;

    // New nodes can replace the lost ones.
    for lost in [second, third] {
        world.forget_address(lost);
    }
    world.join().await;
    world.settled().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn node_failure_is_detected_by_its_closed_connections() {
    let mut world = TestCluster::of(3, 1).await;
    let (one, two) = (NodeId(1), NodeId(2));
    let peers = world.queue(one).peers();
    // All nodes call each other periodically, so a connection exists.
    let asked = convoy_state::api::Peers::channel(&*peers, two);
    assert!(asked.is_ok() && !peers.is_lost(two));
    world.kill(two).await;
    world.until("the node's connections are closed", || peers.is_lost(two)).await;
    world.start(two).await;
    world.until("the node is connected again", || !peers.is_lost(two)).await;
}

/// Without back-off, each leader reconnects to a dead node hundreds of times a second, which uses
/// most of a CPU on the nodes that take over its mail.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn reconnection_attempts_to_a_failed_node_are_limited() {
    const WATCHED: u64 = 3;
    let mut world = TestCluster::of(3, 8).await;
    let victim = NodeId(3);
    world.kill(victim).await;
    for group in world.groups() {
        world.led_by_another(group, victim).await;
    }
    let before = world.dialled(victim);
    tokio::time::sleep(std::time::Duration::from_secs(WATCHED)).await;
    let calls = world.dialled(victim) - before;
    // After backing off, each of the ten groups retries twice per second, and heartbeats go out
    // five times per second.
    assert!(calls < 150 * WATCHED, "{calls} connections tried in {WATCHED} seconds");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn isolated_former_leader_shuts_down_promptly() {
    let mut world = TestCluster::of(3, 1).await;
    let leader = world.leader(GroupId::partition(0)).unwrap();
    for node in world.ids() {
        world.kill(node).await;
    }
    world.start(leader).await;
    let stopping = tokio::time::timeout(std::time::Duration::from_secs(30), world.kill(leader));
    assert!(stopping.await.is_ok(), "shutdown waits for other nodes to report the leader");
}

/// If an admitted node that never starts became a voter, the first node would permanently lose its
/// majority.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_node_that_never_came_up_has_no_vote() {
    let world = TestCluster::bootstrap(2).await;
    let (one, absent) = (NodeId(1), NodeId(2));
    let queue = world.queue(one);
    let expires = Timestamp::now() + crate::testing::WAIT_TIMEOUT;
    assert_eq!(
        queue.change(Change::add_token([1; 32], expires, None)).await,
        Ok(ChangeOutcome::Done)
    );
    let admit = Change::admit([1; 32], [1; 32], "127.0.0.1:1", "", 1, "");
    assert_eq!(queue.change(admit).await, Ok(ChangeOutcome::Number(absent.0)));
    let follows = |group| world.group_stats(one, group).learners.contains(&absent);
    world
        .until("the absent node is a learner in every group", || {
            world.groups().into_iter().all(follows)
        })
        .await;
    for group in world.groups() {
        let placement = queue.cluster().borrow().placement[&group].clone();
        assert!(placement.voters.contains(&absent));
        let moved = queue.move_to(group, placement).await;
        assert!(matches!(moved, Ok(MoveProgress::Waiting(_))), "{group}: {moved:?}");
        assert_eq!(world.group_stats(one, group).voters, BTreeSet::from([one]));
    }
    assert!(submit(&world, one, 1).await.is_ok());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_drains_while_a_new_one_never_comes_up() {
    let world = TestCluster::of(2, 2).await;
    let (first, second, absent) = (NodeId(1), NodeId(2), NodeId(3));
    let queue = world.queue(second);
    let expires = Timestamp::now() + crate::testing::WAIT_TIMEOUT;
    assert_eq!(
        queue.change(Change::add_token([1; 32], expires, None)).await,
        Ok(ChangeOutcome::Done)
    );
    let admit = Change::admit([1; 32], [1; 32], "127.0.0.1:1", "", 1, "");
    assert_eq!(queue.change(admit).await, Ok(ChangeOutcome::Number(absent.0)));
    let drain = Change::set_standing(first, MemberLifecycle::Draining);
    assert_eq!(queue.change(drain).await, Ok(ChangeOutcome::Done));
    let leads = |group: &GroupId| world.leader(*group) == Some(second);
    world.until("the other node leads all groups", || world.groups().iter().all(leads)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_demoted_to_learner_keeps_its_vote_until_another_node_leads() {
    let world = TestCluster::of(3, 1).await;
    let group = GroupId::partition(0);
    let leader = world.leader(group).unwrap();
    let queue = world.queue(leader);
    let voters = world.ids().into_iter().filter(|node| *node != leader).collect();
    let placement = Placement { voters, learners: vec![leader], ..Placement::default() };
    for _ in 0..3 {
        let moved = queue.move_to(group, placement.clone()).await;
        assert!(matches!(moved, Ok(MoveProgress::Waiting(_))), "{moved:?}");
        assert!(world.group_stats(leader, group).voters.contains(&leader));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn replicas_that_respond_but_accept_no_entries_do_not_count_and_stall_the_log() {
    let world = TestCluster::of(3, 1).await;
    world.ids().into_iter().for_each(|node| world.stop_reconciler(node));
    let group = GroupId::partition(0);
    let leader = world.leader(group).unwrap();
    let followers: Vec<NodeId> = world.ids().into_iter().filter(|node| *node != leader).collect();
    let spare = || world.group_stats(leader, group).spare(leader, RaftGroupStatus::SILENCE);
    world.until("all replicas are in sync", || spare() == Some(1)).await;

    world.block_appends(followers[0]);
    assert!(submit(&world, leader, 1).await.is_ok());
    world.until("a replica that lacks one entry does not count", || spare() == Some(0)).await;
    assert_eq!(world.queue(leader).successors(group), [followers[1]]);
    assert!(!world.group_stats(leader, group).stalled);

    world.block_appends(followers[1]);
    tokio::select! {
        result = submit(&world, leader, 2) => panic!("the submission completed without a quorum: {result:?}"),
        () = world.until("the log is stalled", || world.group_stats(leader, group).stalled) => {}
    }
}
