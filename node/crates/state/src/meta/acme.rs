//! The replicated state of ACME: the account, the certificate and the order in flight. The leader
//! of the meta group decides its content, and the state machine only stores it.

use std::fmt;
use std::sync::Arc;

use convoy_proto::storage::cluster_change::Kind;
use convoy_proto::storage::{AcmeKey, AcmeState};
use prost::Message as _;

use super::change::Change;

/// The state as applied on this node.
#[derive(Clone, Default, PartialEq)]
pub struct StoredAcme(pub Arc<AcmeState>);

impl Eq for StoredAcme {}

/// Never prints a key.
impl fmt::Debug for StoredAcme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoredAcme").field("version", &self.0.version).finish_non_exhaustive()
    }
}

impl StoredAcme {
    /// The private keys of the account and of the certificate.
    pub fn keys(&self) -> impl Iterator<Item = &AcmeKey> {
        let account = self.0.account.as_ref().and_then(|account| account.key.as_ref());
        account.into_iter().chain(self.0.certificate.as_ref().and_then(|it| it.key.as_ref()))
    }

    /// The response to the HTTP-01 challenge with this token, if it is in flight.
    #[must_use]
    pub fn key_authorization(&self, token: &str) -> Option<&str> {
        self.0.attempt.as_ref()?.challenges.get(token).map(String::as_str)
    }
}

/// Whether `text` can be the token of a challenge: Base64url (RFC 8555 8.3) of a bounded length.
#[must_use]
pub fn is_token(text: &str) -> bool {
    let is_base64url = |byte: u8| byte.is_ascii_alphanumeric() || b"-_".contains(&byte);
    (22..=256).contains(&text.len()) && text.bytes().all(is_base64url)
}

impl Change {
    /// Replaces the state of ACME. Refused in format 1, and unless `state.version` is one more than
    /// the stored version.
    #[must_use]
    pub fn set_acme(state: AcmeState) -> Self {
        Self::of(Kind::SetAcme(state.encode_to_vec().into()))
    }
}
