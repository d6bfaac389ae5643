//! How one authority takes the place of another.
//!
//! First every member learns to trust the next one; when all do, it is used, and members get new
//! certificates from it; when all have one and an administrator says so, the former one is
//! forgotten. What a member has taken up it says by a mark over all certificates that it trusts.

use data_encoding::HEXLOWER;
use sha2::{Digest as _, Sha256};

use super::*;

/// The other authority, while one takes the place of another.
#[derive(Clone, PartialEq, Eq)]
pub struct OtherAuthority {
    /// Its certificate.
    pub certificate_pem: String,
    /// The key of the next one; none of a former one.
    pub key_pem: Option<String>,
    /// The newer one as the older one certifies it: for those who know only the older one.
    pub bridge_pem: String,
    /// When it was made, or when it was replaced.
    pub since: Timestamp,
}

/// Never prints the key.
impl fmt::Debug for OtherAuthority {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OtherAuthority").field("since", &self.since).finish_non_exhaustive()
    }
}

/// Stands for certificates as a node has taken them up.
#[must_use]
pub fn trust_mark(pem: &str) -> String {
    HEXLOWER.encode(&Sha256::digest(pem.as_bytes())[..8])
}

impl Identity {
    /// The certificates that members trust: that of the authority in use first, then that of the
    /// other one and the bridge between them.
    #[must_use]
    pub fn trusted_pem(&self) -> String {
        let other = self.other.as_ref();
        let other = other.map(|other| format!("{}{}", other.certificate_pem, other.bridge_pem));
        format!("{}{}", self.authority_certificate_pem, other.unwrap_or_default())
    }
}

impl Cluster {
    /// Members that have not taken up the authorities as they are.
    pub fn distrustful(&self) -> impl Iterator<Item = NodeId> + '_ {
        let mark = self.identity.as_ref().map(|identity| trust_mark(&identity.trusted_pem()));
        let behind = move |(_, member): &(&NodeId, &Member)| Some(&member.trust) != mark.as_ref();
        self.members.iter().filter(behind).map(|(node, _)| *node)
    }

    /// Does every member trust an authority that waits for that?
    #[must_use]
    pub fn may_switch_authority(&self) -> bool {
        let other = self.identity.as_ref().and_then(|identity| identity.other.as_ref());
        other.is_some_and(|other| other.key_pem.is_some()) && self.distrustful().next().is_none()
    }
}

impl Change {
    /// Names the next authority. Refused while another one is on its way in or out.
    #[must_use]
    pub fn next_authority(next: &OtherAuthority) -> Self {
        change(Kind::NextAuthority(next.into()))
    }

    /// Lets the next authority take over. Refused while a member does not trust it.
    #[must_use]
    pub fn switch_authority() -> Self {
        change(Kind::SwitchAuthority(proto::cluster_change::SwitchAuthority {}))
    }

    /// Forgets the former authority. Refused while a member has a certificate from it.
    #[must_use]
    pub fn forget_authority() -> Self {
        change(Kind::ForgetAuthority(proto::cluster_change::ForgetAuthority {}))
    }
}

impl From<&OtherAuthority> for proto::OtherAuthority {
    fn from(other: &OtherAuthority) -> Self {
        Self {
            certificate_pem: other.certificate_pem.clone(),
            key_pem: other.key_pem.clone().unwrap_or_default(),
            bridge_pem: other.bridge_pem.clone(),
            since: other.since.0,
        }
    }
}

impl From<proto::OtherAuthority> for OtherAuthority {
    fn from(row: proto::OtherAuthority) -> Self {
        Self {
            certificate_pem: row.certificate_pem,
            key_pem: Some(row.key_pem).filter(|key| !key.is_empty()),
            bridge_pem: row.bridge_pem,
            since: Timestamp(row.since),
        }
    }
}
