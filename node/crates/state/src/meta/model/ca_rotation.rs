//! CA rotation: replacing the cluster's certificate authority while the cluster runs.
//!
//! First every member adds the next CA to its trust store. Once all have done so, that CA becomes
//! active and issues new certificates to the members. When all have one and an administrator
//! confirms, the previous CA is dropped. Each member reports its progress as a fingerprint of all
//! the certificates that it trusts.

use convoy_base::id::NodeId;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Kind;
use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::cluster::{Cluster, Identity, InactiveCa, Member};
use crate::meta::change::Change;

/// Returns a short fingerprint of a PEM bundle, by which a node reports the CA certificates that it
/// trusts.
#[must_use]
pub fn trust_fingerprint(pem: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(pem.as_bytes())[..8])
}

impl Identity {
    /// The certificates that members must trust: the active CA first, then the inactive CA and the
    /// cross-signed certificate.
    #[must_use]
    pub fn trusted_pem(&self) -> String {
        let other = self.other.as_ref();
        let other = other.map(|other| format!("{}{}", other.certificate_pem, other.bridge_pem));
        format!("{}{}", self.authority_certificate_pem, other.unwrap_or_default())
    }
}

impl Cluster {
    /// The members that have not yet loaded the current set of CA certificates.
    pub fn distrustful(&self) -> impl Iterator<Item = NodeId> + '_ {
        let mark =
            self.identity.as_ref().map(|identity| trust_fingerprint(&identity.trusted_pem()));
        let behind = move |(_, member): &(&NodeId, &Member)| Some(&member.trust) != mark.as_ref();
        self.members.iter().filter(behind).map(|(node, _)| *node)
    }

    /// Whether a next CA is pending and every member trusts it.
    #[must_use]
    pub fn may_switch_authority(&self) -> bool {
        let other = self.identity.as_ref().and_then(|identity| identity.other.as_ref());
        other.is_some_and(|other| other.key_pem.is_some()) && self.distrustful().next().is_none()
    }
}

impl Change {
    /// Starts a rotation by announcing the next CA. Refused while another rotation is in progress.
    #[must_use]
    pub fn next_authority(next: &InactiveCa) -> Self {
        Self::of(Kind::NextAuthority(next.into()))
    }

    /// Makes the next CA the active one. Refused while any member does not trust it.
    #[must_use]
    pub fn switch_authority() -> Self {
        Self::of(Kind::SwitchAuthority(proto::cluster_change::SwitchAuthority {}))
    }

    /// Drops the previous CA. Refused while any member still has a certificate issued by it.
    #[must_use]
    pub fn forget_authority() -> Self {
        Self::of(Kind::ForgetAuthority(proto::cluster_change::ForgetAuthority {}))
    }
}

impl From<&InactiveCa> for proto::OtherAuthority {
    fn from(other: &InactiveCa) -> Self {
        Self {
            certificate_pem: other.certificate_pem.clone(),
            key_pem: other.key_pem.clone().unwrap_or_default(),
            bridge_pem: other.bridge_pem.clone(),
            since: other.since.0,
        }
    }
}
