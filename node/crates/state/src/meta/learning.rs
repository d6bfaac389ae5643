//! The cluster's part in learning and one-click unsubscribe: the secrets that protect the tokens in
//! sent mail, and the changes that add a secret or unsubscribe an address.

use std::fmt;

use convoy_proto::objects::{Suppression, SuppressionChange};
use convoy_proto::storage::cluster_change::Kind;

use super::change::Change;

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

impl Change {
    /// Adds a secret for recipient tokens, unless the cluster has it already.
    #[must_use]
    pub fn add_recipient_secret(secret: &[u8]) -> Self {
        Self::of(Kind::AddRecipientSecret(secret.to_vec().into()))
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
