//! Join tokens. A token holds a secret, of which the cluster stores only the hash, and the
//! fingerprint of the CA that the new node must trust.
//!
//! The text form is `cj1-` followed by URL-safe base64 of a 16-byte secret, a 32-byte fingerprint,
//! an 8-byte expiry time (for a better error message) and a checksum, which distinguishes a
//! truncated token from a wrong one.

use std::fmt;
use std::str::FromStr;

use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use convoy_base::clock::Timestamp;
use sha2::{Digest as _, Sha256};

const PREFIX: &str = "cj1-";
const SECRET: usize = 16;
const FINGERPRINT: usize = 32;
const BYTES: usize = SECRET + FINGERPRINT + 8 + 4;

/// A join token.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The secret that admits one node.
    pub secret: [u8; SECRET],
    /// The SHA-256 fingerprint of the CA certificate.
    pub fingerprint: [u8; FINGERPRINT],
    /// When the token expires.
    pub expires_at: Timestamp,
}

/// Never prints the secret.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("expires_at", &self.expires_at).finish_non_exhaustive()
    }
}

impl JoinToken {
    /// Generates a token with a random secret.
    #[must_use]
    pub fn generate(fingerprint: [u8; FINGERPRINT], expires_at: Timestamp) -> Self {
        Self { secret: rand::random(), fingerprint, expires_at }
    }

    /// The hash under which the cluster stores the token.
    #[must_use]
    pub fn hash(&self) -> [u8; 32] {
        hash(&self.secret)
    }

    /// The text form that is shown to an operator.
    #[must_use]
    pub fn text(&self) -> String {
        let mut bytes = Vec::with_capacity(BYTES);
        bytes.extend_from_slice(&self.secret);
        bytes.extend_from_slice(&self.fingerprint);
        bytes.extend_from_slice(&self.expires_at.0.to_be_bytes());
        bytes.extend_from_slice(&crc32fast::hash(&bytes).to_be_bytes());
        format!("{PREFIX}{}", URL_SAFE_NO_PAD.encode(bytes))
    }
}

/// The hash under which the cluster stores a secret.
#[must_use]
pub fn hash(secret: &[u8]) -> [u8; 32] {
    Sha256::digest(secret).into()
}

/// A hash of the secret and the node's public key, by which the cluster recognises a retry from the
/// same node.
#[must_use]
pub fn claim(secret: &[u8], public_key: &[u8]) -> [u8; 32] {
    Sha256::new().chain_update(secret).chain_update(public_key).finalize().into()
}

/// An error from parsing a join token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BadToken {
    /// The text does not start with the token prefix.
    #[error(
        "this is not a join token: a token begins with {PREFIX} and is created with `mtactl \
         cluster token`"
    )]
    Other,
    /// The token is truncated or altered.
    #[error("the join token is damaged: copy the whole token again")]
    Damaged,
}

impl FromStr for JoinToken {
    type Err = BadToken;

    fn from_str(text: &str) -> Result<Self, BadToken> {
        let encoded = text.trim().strip_prefix(PREFIX).ok_or(BadToken::Other)?;
        let bytes = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| BadToken::Damaged)?;
        let (payload, sum) = bytes.split_last_chunk::<4>().ok_or(BadToken::Damaged)?;
        if payload.len() + sum.len() != BYTES || crc32fast::hash(payload).to_be_bytes() != *sum {
            return Err(BadToken::Damaged);
        }
        let (secret, rest) = payload.split_first_chunk().ok_or(BadToken::Damaged)?;
        let (fingerprint, rest) = rest.split_first_chunk().ok_or(BadToken::Damaged)?;
        let expires_at = rest.try_into().map_err(|_| BadToken::Damaged)?;
        Ok(Self {
            secret: *secret,
            fingerprint: *fingerprint,
            expires_at: Timestamp(u64::from_be_bytes(expires_at)),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_damage_is_detected() {
        let token = JoinToken::generate([7; 32], Timestamp(1_800_000_000_000));
        let text = token.text();
        assert_eq!(text.parse(), Ok(token.clone()));
        assert_eq!(format!(" {text}\n").parse(), Ok(token));
        assert_eq!("".parse::<JoinToken>(), Err(BadToken::Other));
        assert_eq!(text[..text.len() - 1].parse::<JoinToken>(), Err(BadToken::Damaged));
        let mut changed = text.into_bytes();
        changed[20] = if changed[20] == b'a' { b'b' } else { b'a' };
        let changed = String::from_utf8(changed).unwrap();
        assert_eq!(changed.parse::<JoinToken>(), Err(BadToken::Damaged));
    }

    #[test]
    fn secrets_are_not_printed() {
        let token = JoinToken::generate([7; 32], Timestamp(5));
        assert_eq!(format!("{token:?}"), "JoinToken { expires_at: Timestamp(5), .. }");
    }
}
