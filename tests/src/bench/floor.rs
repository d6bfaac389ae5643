//! The CPU floor: the cryptography that any server must do to relay one signed message.

use std::hint::black_box;

use anyhow::{Result, anyhow};
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use aws_lc_rs::digest::{SHA256, digest};
use aws_lc_rs::error::Unspecified;
use aws_lc_rs::rand::SystemRandom;
use aws_lc_rs::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use tokio::time::Instant;

use super::statistics::quantile;
use crate::signature::KEY;

/// The number of messages to time.
const MESSAGES: usize = 200;
/// The most plaintext in one TLS record.
const RECORD_BYTES: usize = 16 << 10;

/// The time, in microseconds, that Convoy's cryptography library takes to encrypt and decrypt a
/// message of `size` bytes as TLS records, to hash it and to sign the hash with RSA-2048.
///
/// # Errors
///
/// Fails if the library refuses an operation.
pub fn floor(size: usize) -> Result<f64> {
    let failed = |_| anyhow!("a cryptographic operation failed");
    let rsa = RsaKeyPair::from_pkcs8(KEY.serialized_der()).map_err(|why| anyhow!("{why}"))?;
    let aes = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &[7; 32]).map_err(failed)?);
    let (message, mut times) = (vec![b'x'; size], Vec::with_capacity(MESSAGES));
    for _ in 0..MESSAGES {
        let began = Instant::now();
        relay(&rsa, &aes, &message).map_err(failed)?;
        times.push(u32::try_from(began.elapsed().as_micros())?);
    }
    times.sort_unstable();
    // The slower runs include time for which the thread was preempted.
    Ok(f64::from(quantile(&times, 0.1)))
}

fn relay(rsa: &RsaKeyPair, aes: &LessSafeKey, message: &[u8]) -> Result<(), Unspecified> {
    // The key protects nothing, so one nonce will do.
    let nonce = || Nonce::assume_unique_for_key([0; 12]);
    let mut record = Vec::with_capacity(RECORD_BYTES + AES_256_GCM.tag_len());
    for plaintext in message.chunks(RECORD_BYTES) {
        record.clear();
        record.extend_from_slice(plaintext);
        aes.seal_in_place_append_tag(nonce(), Aad::empty(), &mut record)?;
        black_box(aes.open_in_place(nonce(), Aad::empty(), &mut record)?);
    }
    let mut signature = [0; 256];
    let hash = digest(&SHA256, message);
    rsa.sign(&RSA_PKCS1_SHA256, &SystemRandom::new(), hash.as_ref(), &mut signature)?;
    black_box(signature);
    Ok(())
}
