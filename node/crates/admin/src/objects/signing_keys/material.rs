//! Generates and reads private keys, on a bounded number of blocking threads.

use std::sync::LazyLock;

use bytes::Bytes;
use convoy_base::resources;
use convoy_mailauth::dkim::{Algorithm, Key};
use convoy_tls::cert::key::dkim::parse_dkim_key;
use tokio::sync::Semaphore;
use tonic::Status;
use zeroize::Zeroizing;

use crate::rpc::reply::refused;

/// The sizes of the RSA keys that can be generated; the first is the default.
pub(super) const RSA_BITS: [u32; 3] = [2048, 3072, 4096];
/// The size of an Ed25519 key.
const ED25519_BITS: u32 = 256;
/// The maximum size of an imported RSA key.
const IMPORTED_BITS_MAX: usize = 8192;
/// The maximum size of an imported file, which may also hold certificates.
const FILE_BYTES_MAX: usize = 256 * 1024;

/// At most half of the cores work on keys, so that the rest can move mail.
static THREADS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(resources::cores().div_ceil(2)));

/// The name of an algorithm in a stored key.
pub(super) const fn algorithm_name(algorithm: Algorithm) -> &'static str {
    match algorithm {
        Algorithm::RsaSha256 => "rsa",
        Algorithm::Ed25519Sha256 => "ed25519",
    }
}

/// Parses the name of an algorithm. The empty name stands for RSA.
pub(super) fn algorithm(name: &str) -> Result<Algorithm, Status> {
    match name.to_ascii_lowercase().as_str() {
        "" | "rsa" | "rsa-sha256" => Ok(Algorithm::RsaSha256),
        "ed25519" | "ed25519-sha256" => Ok(Algorithm::Ed25519Sha256),
        _ => Err(refused("the algorithm must be rsa or ed25519")),
    }
}

/// Checks the size of a key to generate, where 0 stands for the default.
pub(super) fn bits(algorithm: Algorithm, bits: u32) -> Result<u32, Status> {
    match (algorithm, bits) {
        (Algorithm::RsaSha256, 0) => Ok(RSA_BITS[0]),
        (Algorithm::RsaSha256, _) if RSA_BITS.contains(&bits) => Ok(bits),
        (Algorithm::RsaSha256, _) => Err(refused("a new RSA key has 2048, 3072 or 4096 bits")),
        (Algorithm::Ed25519Sha256, 0 | ED25519_BITS) => Ok(ED25519_BITS),
        (Algorithm::Ed25519Sha256, _) => Err(refused("an Ed25519 key always has 256 bits")),
    }
}

/// Generates a key.
pub(super) async fn generate(algorithm: Algorithm, bits: u32) -> Result<Key, Status> {
    let key = blocking(move || Key::generate(algorithm, bits)).await?;
    key.ok_or_else(|| Status::internal("the key could not be generated"))
}

/// Reads the content of a key file. An empty password stands for none.
pub(super) async fn read(file: Bytes, password: String) -> Result<Key, Status> {
    if file.len() > FILE_BYTES_MAX {
        return Err(refused(format!("a key file has at most {} KiB", FILE_BYTES_MAX >> 10)));
    }
    let password = Zeroizing::new(password);
    let key =
        blocking(move || parse_dkim_key(&file, Some(password.as_str()).filter(|p| !p.is_empty())));
    let key = key.await?.map_err(|fault| refused(format!("cannot import the key: {fault}")))?;
    if key.bits() > IMPORTED_BITS_MAX {
        return Err(refused(format!("an RSA key has at most {IMPORTED_BITS_MAX} bits")));
    }
    Ok(key)
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, Status> {
    let permit = THREADS.acquire().await;
    // The thread holds the permit, because it continues if the caller disconnects.
    let done = tokio::task::spawn_blocking(move || {
        let _permit = permit;
        work()
    });
    done.await.map_err(|error| Status::internal(format!("the work on the key failed: {error}")))
}
