//! Tests of the hand-over of an impaired node's groups.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::machine::Cause;
use convoy_state::api::Meta as _;
use convoy_state::health::Answer;
use convoy_state::watchdog::Affects;
use tokio::time::sleep;

use crate::testing::TestCluster;

/// Passes the reports between the nodes, as the probes do.
fn exchange_reports(world: &TestCluster) {
    let all: Vec<_> = world.ids().into_iter().map(|id| (id, world.queue(id).health())).collect();
    tokio::spawn(async move {
        loop {
            for (from, sender) in &all {
                let (report, received) = (Some(sender.own()), monotonic());
                let answer = Answer { report, received, round_trip: Duration::ZERO };
                for (_, receiver) in all.iter().filter(|(to, _)| to != from) {
                    receiver.record(*from, answer.clone());
                }
            }
            sleep(Duration::from_millis(500)).await;
        }
    });
}

/// A cluster in which every group has its preferred leader, so that nothing is about to move.
async fn balanced() -> TestCluster {
    let world = TestCluster::of(3, 4).await;
    let cluster = world.queue(NodeId(1)).cluster().borrow().clone();
    let is_preferred =
        |group: &GroupId| world.leader(*group) == cluster.placement[group].voters.first().copied();
    world.until("the preferred nodes lead", || world.groups().iter().all(is_preferred)).await;
    world.converged().await;
    exchange_reports(&world);
    world
}

fn leaders(world: &TestCluster) -> Vec<Option<NodeId>> {
    world.groups().into_iter().map(|group| world.leader(group)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_panicked_task_costs_its_node_only_the_groups_that_need_it() {
    let world = balanced().await;
    let (node, before) = (world.leader(GroupId::META).unwrap(), leaders(&world));
    assert!(before[1..].contains(&Some(node)), "it leads another group too");
    let health = world.queue(node).health();
    let task = health.watchdog().watch("task", Affects::META, async { panic!("on purpose") });
    assert!(tokio::spawn(task).await.is_err());
    world.led_by_another(GroupId::META, node).await;
    assert_eq!(leaders(&world)[1..], before[1..]);
    assert_eq!(health.own_impairment(GroupId::META).unwrap().cause(), Cause::StalledRole);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leadership_moves_only_to_a_fitter_node() {
    let world = balanced().await;
    let health = |node| world.queue(NodeId(node)).health();
    let terms = || {
        let term = |group| world.group_stats(NodeId(1), group).term;
        world.groups().into_iter().map(term).collect::<Vec<_>>()
    };
    let before = terms();
    (1..=3).for_each(|node| health(node).impair(Cause::FullDisk, &[], String::new()));
    sleep(Duration::from_secs(4)).await;
    assert_eq!(terms(), before, "all nodes are equally impaired");

    health(1).impair(Cause::StalledDisk, &[], String::new());
    let has_left = || leaders(&world).iter().all(|it| it.is_some_and(|node| node != NodeId(1)));
    world.until("the stalled node leads nothing", has_left).await;

    health(3).recover(Cause::FullDisk);
    let has_all = || leaders(&world).iter().all(|leader| *leader == Some(NodeId(3)));
    world.until("the only fit node leads everything", has_all).await;
}
