//! DKIM private keys: RSA and Ed25519.

mod pkcs8;

use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::encoding::{AsDer as _, PublicKeyX509Der};
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair as _, RSA_PKCS1_SHA256, RsaKeyPair};
use rsa::pkcs1::DecodeRsaPrivateKey as _;
use rsa::pkcs8::{DecodePrivateKey as _, EncodePublicKey as _};
use rsa::traits::PublicKeyParts as _;
use rustls_pki_types::PrivateKeyDer;
use sha2::Sha256;

/// A DKIM signing algorithm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Algorithm {
    /// RSA with SHA-256, which all receivers support.
    RsaSha256,
    /// Ed25519 (RFC 8463). Keys and signatures are short, but many receivers do not support it.
    Ed25519Sha256,
}

impl Algorithm {
    /// The name used in the `a=` tag.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::RsaSha256 => "rsa-sha256",
            Self::Ed25519Sha256 => "ed25519-sha256",
        }
    }
}

/// The key's type or size is not usable for DKIM.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("not an RSA key of at least 1024 bits, nor an Ed25519 key")]
pub struct UnsupportedKey;

enum Pair {
    Rsa(RsaKeyPair),
    /// An RSA key below 2048 bits, which the main crypto library refuses to sign with. Such keys
    /// are still supported because customers have had them in their DNS for years.
    ShortRsa(Box<rsa::PrivateKey>),
    Ed25519(Ed25519KeyPair),
}

/// A DKIM private key.
pub struct Key(Pair);

/// Never prints the key.
impl std::fmt::Debug for Key {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Key({}, {} bits)", self.algorithm().name(), self.bits())
    }
}

impl Key {
    /// Parses a PKCS#1 or PKCS#8 private key.
    ///
    /// # Errors
    ///
    /// Fails unless it is an RSA key of at least 1024 bits or an Ed25519 key.
    pub fn new(key: &PrivateKeyDer<'_>) -> Result<Self, UnsupportedKey> {
        let pair = match key {
            PrivateKeyDer::Pkcs1(der) => {
                let der = der.secret_pkcs1_der();
                let short = || rsa::PrivateKey::from_pkcs1_der(der).ok().filter(is_long_enough);
                RsaKeyPair::from_der(der).ok().map(Pair::Rsa).or_else(|| short().map(short_rsa))
            }
            PrivateKeyDer::Pkcs8(der) => {
                let der = der.secret_pkcs8_der();
                let short = || rsa::PrivateKey::from_pkcs8_der(der).ok().filter(is_long_enough);
                let ed25519 = || Ed25519KeyPair::from_pkcs8_maybe_unchecked(der).ok();
                let rsa = RsaKeyPair::from_pkcs8(der).ok().map(Pair::Rsa);
                let other = || ed25519().map(Pair::Ed25519).or_else(|| short().map(short_rsa));
                rsa.or_else(other)
            }
            // SEC1 holds elliptic curve keys. The only curve in DKIM is Ed25519, which never uses
            // that format.
            _ => None,
        };
        pair.map(Self).ok_or(UnsupportedKey)
    }

    /// The signing algorithm for this key.
    #[must_use]
    pub const fn algorithm(&self) -> Algorithm {
        match &self.0 {
            Pair::Rsa(_) | Pair::ShortRsa(_) => Algorithm::RsaSha256,
            Pair::Ed25519(_) => Algorithm::Ed25519Sha256,
        }
    }

    /// The key size in bits.
    #[must_use]
    pub fn bits(&self) -> usize {
        match &self.0 {
            Pair::Rsa(pair) => pair.public_modulus_len() * 8,
            Pair::ShortRsa(key) => key.size() * 8,
            Pair::Ed25519(_) => 256,
        }
    }

    /// The public key as published in the `p=` tag of the DNS record (RFC 6376 3.6.1, RFC 8463 4),
    /// before Base64 encoding. Returns `None` if the crypto library cannot export it.
    #[must_use]
    pub fn public(&self) -> Option<Vec<u8>> {
        match &self.0 {
            Pair::Rsa(pair) => {
                let der: PublicKeyX509Der<'_> = pair.public_key().as_der().ok()?;
                Some(der.as_ref().to_vec())
            }
            Pair::ShortRsa(key) => {
                key.as_public_key().to_public_key_der().ok().map(|der| der.into_vec())
            }
            Pair::Ed25519(pair) => Some(pair.public_key().as_ref().to_vec()),
        }
    }

    /// Signs the SHA-256 hash of `data`.
    pub(super) fn sign(&self, data: &[u8]) -> Option<Vec<u8>> {
        match &self.0 {
            Pair::Rsa(pair) => {
                let mut signature = vec![0; pair.public_modulus_len()];
                pair.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), data, &mut signature).ok()?;
                Some(signature)
            }
            Pair::ShortRsa(key) => key.pkcs1v15_sign::<Sha256>(data).ok(),
            Pair::Ed25519(pair) => {
                Some(pair.sign(digest(&SHA256, data).as_ref()).as_ref().to_vec())
            }
        }
    }
}

/// Whether an RSA key has at least 1024 bits. Verifiers reject shorter keys (RFC 8301 3.2).
fn is_long_enough(key: &rsa::PrivateKey) -> bool {
    key.size() * 8 >= 1024
}

fn short_rsa(key: rsa::PrivateKey) -> Pair {
    Pair::ShortRsa(Box::new(key))
}
