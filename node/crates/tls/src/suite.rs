//! Cipher suites and protocol versions, with OpenSSL's names for them.

pub mod cipher;
pub mod error_text;
pub mod openssl_names;
pub(crate) mod p521;
