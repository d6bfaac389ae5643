//! DKIM signatures (RFC 6376, 8301, 8463): which fields of a message are signed, in which form, and
//! the field that says so.
//!
//! Owns canonicalisation and the text of the signature. Which key signs, and whether anything is
//! signed at all, is decided by who sends the message; keys and times are arguments. A signature
//! is made in three steps, so that each may take place on another thread: [`BodyHash::of`] reads
//! the body once for all signatures of the same form, [`draft`] writes the field without its last
//! value, and [`Draft::sign`] does the costly arithmetic.
//!
//! What others signed is read by [`signatures`]; [`verify`] judges it by the keys that were found.

mod author;
mod canon;
mod field;
mod key;
mod record;
mod verify;

pub use self::author::{author, writer};
pub use self::canon::{BodyHash, Canon};
pub use self::field::{Draft, Terms, draft, is_field_name};
pub use self::key::{Algorithm, Key, Refused};
pub use self::record::{faults, record};
pub use self::verify::{Keys, Signature, signatures, verify};

/// Why a message cannot be signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unsignable {
    /// Verifiers refuse signatures that do not cover the author (RFC 6376 5.4).
    #[error("the message has no From field")]
    NoFrom,
    /// Receivers would not agree with us where the body begins.
    #[error("the header section of the message is malformed")]
    Malformed,
    /// The key could not be used.
    #[error("the key failed to sign")]
    Failed,
}

#[cfg(test)]
mod tests;
