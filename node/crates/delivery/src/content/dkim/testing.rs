//! Sealing keys and replicated DKIM keys for tests.

use convoy_base::id::QueueName;
use convoy_mailauth::dkim::{self, Algorithm, Key};
use convoy_proto::objects::{DkimKey, DkimKeyState, Tenant};
use convoy_secret::seal::{Owner, SealingKeys};
use convoy_state::meta::directory::Entry;

use super::Signer;

impl Signer {
    /// Stores a tenant with the default settings.
    pub(crate) fn insert_tenant(&self, name: &str) {
        self.directory.insert(Tenant { name: name.to_owned(), ..Tenant::default() }, "");
    }

    /// Stores a replicated key, and its tenant.
    pub(crate) fn insert(&self, key: Entry<DkimKey>) {
        if !key.value.tenant.is_empty() {
            self.insert_tenant(&key.value.tenant);
        }
        self.directory.insert(key.value, key.secret);
    }
}

/// The queue of the messages that are signed.
pub(super) fn queue() -> QueueName {
    QueueName { domain: "x.example".to_owned(), vmta: "v1".to_owned() }
}

/// Sealing key number `n`.
pub(crate) fn sealing(n: u8) -> SealingKeys {
    SealingKeys::parse(format!("{n:064x}").as_bytes()).unwrap()
}

/// An active key called `DOMAIN/SELECTOR`, sealed with sealing key 1.
pub(crate) fn sealed(tenant: &str, name: &str, key: &Key) -> Entry<DkimKey> {
    let (domain, selector) = name.split_once('/').unwrap();
    let (id, secret) = sealing(1).seal(Owner { tenant, name }, &key.to_pkcs8().unwrap()).unwrap();
    let value = DkimKey {
        name: name.into(),
        tenant: tenant.into(),
        domain: domain.into(),
        selector: selector.into(),
        algorithm: if key.algorithm() == Algorithm::RsaSha256 { "rsa" } else { "ed25519" }.into(),
        bits: key.bits().try_into().unwrap(),
        dns_record: dkim::record(key),
        state: DkimKeyState::Active.into(),
        sealed_with: id,
        ..DkimKey::default()
    };
    Entry { value, secret: secret.into() }
}
