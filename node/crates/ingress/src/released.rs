//! The released items whose types have grown since. See [`convoy_state::released`].

use std::sync::Arc;

use convoy_base::id::QueueName;
use convoy_config::Config;
use convoy_dns::Resolve;
use convoy_dns::mx_cache::MxCache;
use convoy_message::address::Address;
use convoy_schema::admin::PreflightRequest;
use convoy_state::meta::model::Cluster;
use convoy_state::released::{Composed, Envelope};
use tokio::sync::watch;

use crate::filter::hook::HookClient;
use crate::{DedupPeers, Ingress, IsAddressUsable, SuppressionDeps, WarmUpDeps};

type FindDiverted = Arc<dyn Fn(&Config, &Envelope) -> Vec<(usize, QueueName)> + Send + Sync>;

/// The released form of [`crate::IngressDeps`].
pub struct IngressDeps {
    pub living: IsAddressUsable,
    pub others: Option<Arc<dyn DedupPeers>>,
    pub resolver: Arc<dyn Resolve>,
    pub members: watch::Receiver<Arc<Cluster>>,
    pub exchangers: Option<Arc<MxCache>>,
    pub warming_up: Option<WarmUpDeps>,
    pub diverted: Option<FindDiverted>,
    pub suppression: Option<SuppressionDeps>,
    pub hooks: Option<Arc<dyn HookClient>>,
}

impl From<IngressDeps> for crate::IngressDeps {
    fn from(deps: IngressDeps) -> Self {
        let adapt = |find: FindDiverted| -> crate::FindDiverted {
            Arc::new(move |config, envelope| find(config, &envelope.clone().into()))
        };
        Self {
            living: deps.living,
            others: deps.others,
            resolver: deps.resolver,
            members: deps.members,
            mx_cache: deps.exchangers,
            warming_up: deps.warming_up,
            diverted: deps.diverted.map(adapt),
            suppression: deps.suppression,
            hooks: deps.hooks,
        }
    }
}

impl Ingress {
    /// The released form of [`Self::compose_message`].
    ///
    /// # Errors
    ///
    /// Returns the reason if the request is invalid or the message would be rejected.
    pub fn compose(&self, request: &PreflightRequest, to: Address) -> Result<Composed, String> {
        self.compose_message(request, to).map(Into::into)
    }
}
