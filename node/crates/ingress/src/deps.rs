//! The services of the rest of the node that ingress uses.

use std::sync::Arc;

use bytes::Bytes;
use convoy_dns::Resolve;
use convoy_dns::mx_cache::MxCache;
use convoy_proto::objects::ApiKey;
use convoy_state::meta::model::Cluster;
use hyper::{Request, StatusCode};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::filter::hook::HookClient;
use crate::submission::dedup::DedupPeers;
use crate::submission::suppression::SuppressionDeps;
use crate::submission::warm_up::WarmUpDeps;
use crate::vmta::{FindDiverted, IsAddressUsable};

/// Starts a request of SparkPost's API other than a submission. The task yields the status, the
/// JSON and the `Retry-After` seconds of the response. There is none while the node stops.
pub type StartManagementRequest =
    Box<dyn Fn(ApiKey, Request<Bytes>) -> Option<ManagementTask> + Send + Sync>;
type ManagementTask = JoinHandle<(StatusCode, String, Option<u64>)>;

/// The services from the rest of the node that ingress depends on.
pub struct IngressDeps {
    /// Reports whether a source address is usable now. A virtual MTA in a pool is assigned no mail
    /// while it has no usable address.
    pub living: IsAddressUsable,
    /// The other nodes, which need deduplication updates because a client may retry on any of them.
    pub others: Option<Arc<dyn DedupPeers>>,
    /// The DNS resolver for sender checks (SPF, reverse DNS, DKIM).
    pub resolver: Arc<dyn Resolve>,
    /// The members of the cluster.
    pub members: watch::Receiver<Arc<Cluster>>,
    /// The MX cache, used to group domains with common MX hosts into shared (rollup) queues. If
    /// `None`, each domain has its own queue.
    pub mx_cache: Option<Arc<MxCache>>,
    /// Dependencies of IP warm-up. If `None`, no mail is diverted to the virtual MTAs that are
    /// being warmed up.
    pub warming_up: Option<WarmUpDeps>,
    /// Pool routing. If `None`, new mail is not diverted from blocked members.
    pub diverted: Option<FindDiverted>,
    /// The replicated suppression lists. If `None`, no recipient is checked against them.
    pub suppression: Option<SuppressionDeps>,
    /// The HTTP client for content filters. If `None`, every hook counts as down.
    pub hooks: Option<Arc<dyn HookClient>>,
}

#[cfg(test)]
impl IngressDeps {
    /// Dependencies for a single node that only accepts mail.
    pub(crate) fn standalone(resolver: Arc<dyn Resolve>) -> Self {
        let living: IsAddressUsable = Arc::new(|_| true);
        let (_, members) = watch::channel(Arc::default());
        Self {
            living,
            others: None,
            resolver,
            members,
            mx_cache: None,
            warming_up: None,
            diverted: None,
            suppression: None,
            hooks: None,
        }
    }
}
