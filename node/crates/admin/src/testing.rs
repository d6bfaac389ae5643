//! Test doubles for all dependencies of the admin service.

mod cluster;
mod delivery;
mod node;
mod queue;

use std::sync::Arc;

use convoy_base::id::NodeId;
use convoy_state::api::NoPeers;

use self::cluster::FakeBootstrap;
pub(crate) use self::cluster::{FakeCluster, FakeMetaGroup, MetaHandle};
use self::delivery::NoTls;
pub(crate) use self::delivery::{Delivery, Dns};
use self::node::Certificates;
pub(crate) use self::node::{Accounting, Ingress, Runtime, diagnostic, node_figures};
pub(crate) use self::queue::{Partitions, Store, stored};
use crate::node::sampler::Monitor;
use crate::ports::Ports;

/// The dependencies of a standalone node with no mail.
pub(crate) fn ports(runtime: Arc<Runtime>) -> Ports {
    Ports {
        queue: Arc::new(Store::default()),
        ingress: Arc::new(Ingress::default()),
        delivery: Arc::new(Delivery::default()),
        examine: Arc::new(Partitions::default()),
        cluster: Arc::new(FakeCluster::default()),
        accounting: Arc::new(Accounting::default()),
        runtime,
        certificates: Arc::new(Certificates),
        founding: Arc::new(FakeBootstrap),
        tls: Arc::new(NoTls),
        dns: Arc::new(Dns::default()),
        monitor: Arc::new(Monitor::default()),
        meta: Arc::new(MetaHandle { me: NodeId(1), board: Arc::default() }),
        peers: Arc::new(NoPeers),
    }
}
