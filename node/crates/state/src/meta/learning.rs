//! The cluster's part in learning and one-click unsubscribe: the options that apply to a tenant,
//! and the secrets that protect the tokens in sent mail.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_message::learning::LearningOptions;
use convoy_schema::objects::{Suppression, SuppressionChange, Tenant};
use convoy_schema::storage::ClusterChange;
use convoy_schema::storage::cluster_change::Kind;
use tracing::debug;

use super::model::{Change, Cluster};
use crate::api::Meta;
use crate::format::Feature;

/// How often a node checks whether it must generate the first secret.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);
/// Timeout for proposing the first secret.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);

/// The secrets for recipient tokens. New tokens use the first. The others come from restored
/// backups, whose tokens stay valid.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct RecipientSecrets(pub Vec<[u8; 32]>);

/// Never prints the secrets.
impl fmt::Debug for RecipientSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecipientSecrets").finish_non_exhaustive()
    }
}

impl Cluster {
    /// The options for a tenant's mail, or for mail without a tenant if the name is empty. All are
    /// off in format 1, which has no suppression lists.
    #[must_use]
    pub fn learning(&self, defaults: LearningOptions, tenant: &str) -> LearningOptions {
        if !Feature::Suppression.is_enabled_at(self.level) {
            return LearningOptions::default();
        }
        if tenant.is_empty() {
            return defaults;
        }
        let Some(entry) = self.directory.get::<Tenant>(tenant) else { return defaults };
        LearningOptions {
            hard_bounces: entry.value.suppress_hard_bounces.unwrap_or(defaults.hard_bounces),
            complaints: entry.value.suppress_complaints.unwrap_or(defaults.complaints),
            one_click: entry.value.one_click_unsubscribe.unwrap_or(defaults.one_click),
        }
    }
}

impl Change {
    /// Adds a secret for recipient tokens, unless the cluster has it already.
    #[must_use]
    pub fn add_recipient_secret(secret: &[u8]) -> Self {
        Self(ClusterChange { kind: Some(Kind::AddRecipientSecret(secret.to_vec().into())) })
    }

    /// Stops all mail of a tenant to an address, except transactional mail.
    #[must_use]
    pub fn unsubscribe(tenant: String, address: String) -> Self {
        let entry = Suppression {
            tenant,
            address,
            reason: "one-click unsubscribe".to_owned(),
            source: "unsubscribe".to_owned(),
            allows_transactional: true,
            ..Suppression::default()
        };
        let add = vec![entry];
        Self::suppress(SuppressionChange { add, keep_stronger: true, ..Default::default() })
    }
}

/// Resolves when the cluster has a secret for recipient tokens. Until then, this node proposes one
/// from `random` whenever it leads the meta group and the format allows it.
pub async fn ensure_secret(meta: Arc<dyn Meta>, random: fn() -> Option<[u8; 32]>) {
    let mut cluster = meta.cluster();
    let has_tokens = |cluster: &Arc<Cluster>| Feature::RecipientTokens.is_enabled_at(cluster.level);
    if cluster.wait_for(has_tokens).await.is_err() {
        return;
    }
    loop {
        let known = Arc::clone(&cluster.borrow());
        if !known.recipient_secrets.0.is_empty() {
            return;
        }
        if meta.leader(GroupId::META) == Some(meta.me())
            && let Some(secret) = random()
        {
            let adding = meta.change(Change::add_recipient_secret(&secret));
            let outcome = tokio::time::timeout(PROPOSAL_TIMEOUT, adding).await;
            debug!("proposed the secret for recipient tokens: {outcome:?}");
        }
        tokio::time::sleep(CHECK_INTERVAL).await;
    }
}
