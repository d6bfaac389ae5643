//! Tests that every node knows a tenant's usage, also in partitions of which it has no replica.

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::objects::Tenant;
use convoy_state::api::{Inbox, Inspect as _, Meta as _};
use convoy_state::testing;

use crate::testing::TestCluster;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_replica_counts_a_tenants_mail() {
    let world = TestCluster::of(4, 1).await;
    for node in world.ids() {
        let tenant = Tenant { name: "acme".to_owned(), ..Tenant::default() };
        world.queue(node).cluster().borrow().directory.insert(tenant, "");
    }
    for id in 1..=3 {
        let mut submission = testing::submission(id, &["a@x.example", "b@x.example"], "text");
        submission.envelope.tenant = Some("acme".to_owned());
        world.queue(NodeId(1)).enqueue(submission).await.unwrap();
    }
    let counts_all = |node: &NodeId| {
        let counters = Inbox::tenant_counters(world.queue(*node).as_ref());
        counters.view().usage("acme", Timestamp::now()).queued.recipients == 6
    };
    world.until("every node counts the mail", || world.ids().iter().all(counts_all)).await;
    let group = GroupId::partition(0);
    let knows = |node: &NodeId| world.queue(*node).leader(group) == world.leader(group);
    world.until("every node knows the leader", || world.ids().iter().all(knows)).await;
    for node in world.ids() {
        let usage = world.queue(node).tenant_usage("acme").await.unwrap();
        assert_eq!((usage.queued_recipients, usage.queued_bytes), (6, 24), "{node}");
    }
}
