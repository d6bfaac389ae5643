//! The names under which the lists keep an erased address.
//!
//! Such a name is an address itself, so it is listed, counted, backed up and expired like any
//! other. Its key is a secret for recipient tokens, which a backup has too.

use data_encoding::HEXLOWER;
use hmac::{Hmac, KeyInit, Mac};
use sha2::Sha256;

use crate::machine::{Changes, MachineError, Table, View};

/// The key of the secrets for recipient tokens, 32 bytes each.
pub(crate) const RECIPIENT_SECRETS: &[u8] = b"cluster/recipient-secrets";
/// The prefix of the keys in [`Table::State`] that have the names of all erased addresses.
const ERASED: &[u8] = b"erased/";
/// The part of the hash that a name has.
const HASH_BYTES: usize = 16;

/// The name of a normalised address under one secret.
pub(crate) fn name(secret: &[u8; 32], address: &str) -> String {
    let mut mac = Hmac::<Sha256>::new_from_slice(secret).expect("HMAC takes keys of any length");
    mac.update(b"erased address\0");
    mac.update(address.as_bytes());
    let hash = mac.finalize().into_bytes();
    format!("{}@erased.invalid", HEXLOWER.encode(&hash[..HASH_BYTES]))
}

/// A normalised address, and the names that it may have after an erasure.
#[must_use]
pub fn names(secrets: &[[u8; 32]], address: &str) -> Vec<String> {
    let hashed = secrets.iter().map(|secret| name(secret, address));
    std::iter::once(address.to_owned()).chain(hashed).collect()
}

/// The secrets in the meta group's state. New names use the first.
pub(crate) fn secrets(view: &dyn View) -> Result<Vec<[u8; 32]>, MachineError> {
    let row = view.get(Table::State, RECIPIENT_SECRETS)?.unwrap_or_default();
    Ok(row.as_chunks().0.to_vec())
}

/// What is remembered of an address that a tenant has erased, for that tenant's access log alone.
#[must_use]
pub fn within_tenant(tenant: &str, address: &str) -> String {
    format!("{tenant}\0{address}")
}

/// Records that a normalised address was erased, so that the access log does not write it again.
pub(crate) fn remember(address: &str, changes: &mut dyn Changes) -> Result<(), MachineError> {
    if let Some(secret) = secrets(changes)?.first() {
        changes.put(Table::State, &[ERASED, name(secret, address).as_bytes()].concat(), &[]);
    }
    Ok(())
}

/// The name of a normalised address, if it was erased.
pub fn of_erased(view: &dyn View, address: &str) -> Result<Option<String>, MachineError> {
    for name in secrets(view)?.iter().map(|secret| name(secret, address)) {
        if view.get(Table::State, &[ERASED, name.as_bytes()].concat())?.is_some() {
            return Ok(Some(name));
        }
    }
    Ok(None)
}
