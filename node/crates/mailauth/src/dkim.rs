//! DKIM signing and verification (RFC 6376, 8301, 8463).
//!
//! This module implements canonicalisation and the `DKIM-Signature` field. The caller decides
//! whether to sign and with which key; keys and times are arguments. Signing has three steps:
//! [`BodyHash::of`] hashes the body once for all signatures with the same canonicalisation,
//! [`draft`] writes the field up to the value of `b=`, and [`Draft::sign`] does the expensive
//! private-key operation.
//!
//! For inbound mail, [`signatures`] parses the signatures and [`verify`] checks them against the
//! key records that the caller has looked up.

mod canon;
mod field;
mod from_address;
mod key;
mod record;
mod verify;

pub use self::canon::{BodyHash, Canon};
pub use self::field::{Draft, SignError, SignatureOptions, draft, is_field_name};
pub(crate) use self::from_address::list_domains;
pub use self::from_address::{first_from_address, responsible_address};
pub use self::key::{Algorithm, Key, UnsupportedKey};
pub use self::record::{published_problems, record, record_problems};
pub use self::verify::{Keys, Signature, broken_signatures, signatures, signing_domains, verify};

#[cfg(test)]
mod tests;
