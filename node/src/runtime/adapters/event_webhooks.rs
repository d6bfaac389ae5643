//! HTTP adapter for replicated webhooks. It keeps the requests of tenants away from internal
//! addresses and from those of the cluster.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::webhooks::{self, POST_TIMEOUT, Transport};
use convoy_cluster::egress::AddressCheck;
use convoy_config::Config;
use convoy_config::settings::Endpoint;
use convoy_http::guard;
use convoy_http::post::{HttpPoster, Post};
use convoy_state::api::Meta;
use convoy_state::webhook_policy::{Failure, classify};
use futures_util::future::BoxFuture;

use super::webhooks::fault;

/// The time for connecting to one of the endpoint's addresses.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Posts the events of replicated webhooks.
pub(crate) struct EventWebhookAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) posting: HttpPoster,
    pub(crate) meta: Arc<dyn Meta>,
    pub(crate) machine: Arc<dyn AddressCheck>,
}

impl EventWebhookAdapter {
    /// Whether this machine has the address, or another node is known to have it.
    fn is_own(&self, address: IpAddr) -> bool {
        let cluster = Arc::clone(&self.meta.cluster().borrow());
        let listens = |text: &str| text.parse::<SocketAddr>().is_ok_and(|it| it.ip() == address);
        self.machine.has(address).unwrap_or(true)
            || self.meta.floating().view().addresses.contains_key(&address)
            || (cluster.members.values())
                .any(|it| it.egress_addresses.contains(&address) || listens(&it.address))
    }
}

impl Transport for EventWebhookAdapter {
    fn post(&self, post: webhooks::Post) -> BoxFuture<'_, Result<u16, Failure>> {
        Box::pin(async move {
            let webhooks::Post { url, is_guarded, key, body, secret, authorization } = post;
            let to = Endpoint {
                url,
                extra_headers: None,
                tls: self.config.load().webhooks.tls.clone(),
                gzip: false,
                connect_timeout: CONNECT_TIMEOUT,
                io_timeout: POST_TIMEOUT,
            };
            let post = Post { media_type: "application/json", key, body };
            let permits = |address: IpAddr| self.permits(address);
            let permits: Option<&(dyn Fn(IpAddr) -> bool + Sync)> =
                if is_guarded { Some(&permits) } else { None };
            let reply = self.posting.post_guarded(&to, post, (secret, authorization), permits);
            match Box::pin(reply).await {
                Ok(reply) => classify(reply.status, reply.phrase, reply.retry_after),
                Err(error) => Err(Failure::unanswered(fault(&error), error.to_string())),
            }
        })
    }

    fn permits(&self, address: IpAddr) -> bool {
        let config = self.config.load();
        guard::permits(address, |it| self.is_own(it), |it| config.webhooks.allows(it))
    }
}
