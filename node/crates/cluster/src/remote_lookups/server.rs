//! Makes the lookups that other nodes ask for. It never asks a third node.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::fair_share::{Party, Policy, Pool};
use convoy_config::Config;
use convoy_dns::{Family, Resolve, party};
use convoy_outbound::connection;
use convoy_outbound::nodes::Lookups;
use convoy_proto::machine::{DefaultSourceReply, LookupKind, LookupReply, LookupRequest};
use futures_util::stream::{self, BoxStream};
use tokio::sync::watch;
use tonic::Status;

use super::wire::{self, Wire as _};

/// The number of lookups in flight, of which one tenant may have three quarters. Further ones fail
/// at once, because waiting calls would use up the streams of the connection.
pub(super) const LOOKUPS_MAX: u64 = 1024;
/// The limit for a name and for a tenant's name. It allows for U-labels and escapes.
const NAME_MAX_BYTES: usize = 1024;

pub(crate) type Replies = BoxStream<'static, Result<LookupReply, Status>>;

/// Serves this node's lookups. Clones share the limit.
#[derive(Clone)]
pub struct LookupServer {
    own: Lookups,
    config: Arc<ArcSwap<Config>>,
    permits: Pool,
}

impl LookupServer {
    /// Creates a server that answers from `own`.
    #[must_use]
    pub fn new(own: Lookups, config: Arc<ArcSwap<Config>>) -> Self {
        Self { own, config, permits: Pool::new(LOOKUPS_MAX, Policy::Headroom(3)) }
    }

    /// Accepts or refuses a lookup, without waiting.
    pub(crate) fn accept(&self, request: LookupRequest) -> Result<Replies, Status> {
        let tenant = request.tenant.as_deref();
        if request.name.len().max(tenant.map_or(0, str::len)) > NAME_MAX_BYTES {
            return Err(Status::invalid_argument("the name is too long"));
        }
        let client = Party::of(tenant);
        let Some(permit) = self.permits.try_acquire(&client, 1) else {
            return Err(Status::resource_exhausted("too many lookups are in flight"));
        };
        let reply =
            party::on_behalf_of(watch::channel(client).1, answer(self.own.clone(), request));
        Ok(Box::pin(stream::once(async move {
            let _permit = permit;
            Ok(reply.await)
        })))
    }

    pub(crate) fn default_source(&self, host: &str) -> Result<DefaultSourceReply, Status> {
        let host = host.parse().map_err(|_| Status::invalid_argument("expected ADDRESS:PORT"))?;
        let address = connection::default_source(host).map(|address| address.to_string());
        Ok(DefaultSourceReply { address, host_name: self.config.load().server.host_name.clone() })
    }
}

async fn answer(own: Lookups, request: LookupRequest) -> LookupReply {
    let validating: &dyn Resolve = &*own.validator;
    let resolver = if request.validates { validating } else { &*own.resolver };
    let (kind, name) = (request.kind(), request.name);
    match kind {
        LookupKind::Unspecified => wire::failure("unknown kind of lookup".to_owned()),
        LookupKind::Mx => resolver.mx(name).await.encode(),
        LookupKind::Addresses => resolver.addresses(name).await.encode(),
        LookupKind::A => resolver.addresses_in(name, Family::V4).await.encode(),
        LookupKind::Aaaa => resolver.addresses_in(name, Family::V6).await.encode(),
        LookupKind::Ptr => match name.parse() {
            Ok(address) => resolver.names(address).await.encode(),
            Err(_) => wire::failure("expected an IP address".to_owned()),
        },
        LookupKind::Txt => resolver.texts(name).await.encode(),
        LookupKind::SearchNames => resolver.fetch_search_names(name).await.encode(),
        LookupKind::SignedMx => own.validator.signed_mx(name).await.encode(),
        LookupKind::SignedA => own.validator.signed_host(name, false).await.encode(),
        LookupKind::SignedAaaa => own.validator.signed_host(name, true).await.encode(),
        LookupKind::SignedTlsa => own.validator.signed_tlsa(name).await.encode(),
        LookupKind::StsPolicy => own.sts_policies.policy_for(&name).await.encode(),
    }
}
