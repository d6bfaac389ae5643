//! Generates DKIM keys, and converts them to and from unencrypted PKCS#8 for storage.

use aws_lc_rs::encoding::{AsDer as _, Pkcs8V1Der};
use aws_lc_rs::rsa::KeySize;
use aws_lc_rs::signature::{Ed25519KeyPair, RsaKeyPair};
use rsa::pkcs8::EncodePrivateKey as _;
use rustls_pki_types::PrivateKeyDer;

use super::{Algorithm, Key, Pair, UnsupportedKey};

impl Key {
    /// Generates a key, which for RSA can take seconds. Returns `None` if the size of an RSA key is
    /// not 2048, 3072 or 4096 bits, or if the crypto library fails.
    #[must_use]
    pub fn generate(algorithm: Algorithm, bits: u32) -> Option<Self> {
        let rsa = |size| RsaKeyPair::generate(size).ok().map(Pair::Rsa);
        let pair = match (algorithm, bits) {
            (Algorithm::Ed25519Sha256, _) => Ed25519KeyPair::generate().ok().map(Pair::Ed25519),
            (Algorithm::RsaSha256, 2048) => rsa(KeySize::Rsa2048),
            (Algorithm::RsaSha256, 3072) => rsa(KeySize::Rsa3072),
            (Algorithm::RsaSha256, 4096) => rsa(KeySize::Rsa4096),
            (Algorithm::RsaSha256, _) => None,
        };
        pair.map(Self)
    }

    /// Parses the output of [`Self::to_pkcs8`].
    ///
    /// # Errors
    ///
    /// Fails unless it is an RSA key of at least 1024 bits or an Ed25519 key.
    pub fn from_pkcs8(der: &[u8]) -> Result<Self, UnsupportedKey> {
        Self::new(&PrivateKeyDer::Pkcs8(der.into()))
    }

    /// The private key in DER, which the caller must wipe. Returns `None` if the crypto library
    /// cannot export it.
    #[must_use]
    pub fn to_pkcs8(&self) -> Option<Vec<u8>> {
        match &self.0 {
            Pair::Rsa(pair) => {
                let der: Pkcs8V1Der<'_> = pair.as_der().ok()?;
                Some(der.as_ref().to_vec())
            }
            Pair::ShortRsa(key) => Some(key.to_pkcs8_der().ok()?.as_bytes().to_vec()),
            Pair::Ed25519(pair) => Some(pair.to_pkcs8v1().ok()?.as_ref().to_vec()),
        }
    }
}
