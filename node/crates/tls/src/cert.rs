//! Certificates and private keys: loading, chain checks, CRLs, trust anchors and change detection.

pub(crate) mod chain;
pub(crate) mod crl;
pub mod dkim_keys;
pub(crate) mod error;
pub mod file_watch;
pub mod inventory;
pub mod key;
pub mod roots;
pub mod summary;
pub(crate) mod verify_error;
