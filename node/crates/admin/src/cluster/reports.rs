//! Collects each node's view of the Raft groups, its version and its zone.

use std::collections::BTreeMap;

use convoy_base::id::NodeId;
use convoy_proto::admin as proto;
use convoy_state::format::formats;
use convoy_state::meta::model::{Cluster, Member};
use convoy_state::model::RaftGroupStatus;

use super::machines::Unwritable;
use super::wire::read_view;
use crate::ports::Ports;
use crate::rpc::fan_out::{self, Scope};

/// The software version and supported formats of each node that responded.
pub(crate) type Programs = BTreeMap<NodeId, proto::Program>;

/// This node's software version and supported formats.
pub(crate) fn own_program() -> proto::Program {
    proto::Program {
        version: convoy_base::version().to_owned(),
        oldest_format: formats().oldest,
        newest_format: formats().newest,
    }
}

/// Each responding node's view of the Raft groups.
pub(crate) type Views = BTreeMap<NodeId, Vec<RaftGroupStatus>>;

/// The status reports collected from all nodes.
pub(crate) struct NodeReports {
    pub views: Views,
    pub programs: Programs,
    pub missing: Vec<proto::Missing>,
    /// Those of `missing` that run, but do not serve the admin API yet.
    pub starting: Vec<u64>,
}

/// Asks all nodes for their Raft groups and versions.
pub(crate) async fn collect_reports(ports: &Ports, scope: Scope) -> NodeReports {
    let others = fan_out::call_all(ports, scope, fan_out::DEADLINE, |mut peer| async move {
        Ok(peer.cluster_status(proto::ClusterStatusRequest {}).await)
    });
    // Take the local view before waiting for the other nodes. If it were taken after an
    // unresponsive node had timed out, the views that arrived earlier would seem to lag behind it.
    let me = ports.cluster.me();
    let mut views = Views::from([(me, ports.cluster.groups())]);
    let ((others, mut missing), mut starting) = (others.await, Vec::new());
    let mut programs = Programs::from([(me, own_program())]);
    for (node, reply) in others {
        let reply = match reply {
            Ok(reply) => reply.into_inner(),
            Err(status) => {
                starting.extend((status.code() == tonic::Code::Unimplemented).then_some(node.0));
                missing.push(fan_out::missing(node, &fan_out::reason(&status)));
                continue;
            }
        };
        views.insert(node, reply.views.into_iter().map(read_view).collect());
        programs.insert(node, reply.program.unwrap_or_default());
    }
    missing.sort_by_key(|gone| gone.node);
    let unwritable = Unwritable::new(&ports.meta.health().judgement(me));
    views.values_mut().flatten().for_each(|group| unwritable.discount(group));
    NodeReports { views, programs, missing, starting }
}

/// The cluster state. A standalone node is represented as a cluster of one.
pub(crate) fn known_cluster(ports: &Ports) -> Cluster {
    let mut cluster = Cluster::clone(&ports.cluster.cluster());
    if cluster.members.is_empty() {
        let node = ports.runtime.figures();
        let (version, level) = (convoy_base::version().to_owned(), formats().newest);
        let zone = cluster.storable_zone(ports.cluster.zone());
        let alone = Member { name: node.host_name, version, level, zone, ..Member::default() };
        cluster.members.insert(ports.cluster.me(), alone);
    }
    cluster
}
