//! Offers delivery the other nodes as senders, and takes the results of its attempts.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::id::NodeId;
use convoy_outbound::nodes::{DefaultSource, Lookups, Nodes, Observation};
use convoy_state::dependencies::Target;
use futures_util::future::BoxFuture;

use super::state::Monitor;
use crate::remote_lookups;

impl Nodes for Monitor {
    fn me(&self) -> NodeId {
        self.0.deps.me
    }

    fn senders(&self) -> Vec<NodeId> {
        self.0.deps.health.judgement(self.0.deps.me).senders()
    }

    fn lookups(&self, node: NodeId) -> Lookups {
        remote_lookups::lookups(Arc::clone(&self.0.deps.peers), self.0.deps.runtime.clone(), node)
    }

    fn default_source(
        &self,
        node: NodeId,
        host: SocketAddr,
    ) -> BoxFuture<'_, Option<DefaultSource>> {
        let (peers, runtime) = (Arc::clone(&self.0.deps.peers), self.0.deps.runtime.clone());
        Box::pin(remote_lookups::default_source(peers, runtime, node, host))
    }

    fn observe(&self, seen: Observation) {
        let Some(host) = seen.path.host else { return };
        if seen.is_from_dns {
            *self.0.resolved.lock() = Some(seen.domain.clone());
        }
        let is_suspect = self.0.references.lock().note(seen, self.0.deps.me, monotonic());
        if is_suspect {
            self.0.follow(Target::Host(host));
        }
    }

    fn confirms_alone(&self, domain: String, host: Option<IpAddr>) -> BoxFuture<'static, bool> {
        if !self.0.is_alone() {
            return Box::pin(std::future::ready(false));
        }
        let this = Arc::clone(&self.0);
        let task = self.0.deps.runtime.spawn(async move {
            match host {
                Some(host) => this.confirms_host(&domain, host).await,
                None => this.confirms_lookup(&domain).await,
            }
        });
        Box::pin(async move { task.await.unwrap_or(false) })
    }
}
