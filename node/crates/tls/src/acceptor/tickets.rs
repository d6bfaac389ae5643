//! TLS session tickets that every node of a cluster can decrypt.
//!
//! All nodes share the same secrets and derive the same keys from them: one for each six-hour epoch
//! and each client certificate configuration. A resumed session skips verification of the client
//! certificate, so the key also depends on the trusted CAs. A listener therefore cannot decrypt a
//! ticket from a listener that trusts other CAs. Likewise, a listener that requires a client
//! certificate cannot decrypt a ticket from one that only requests it.
//!
//! A ticket consists of the key name (4 bytes), a nonce (12 bytes), and the session encrypted with
//! AES-256-GCM, with the key name as additional data.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{digest, hkdf, rand};
use convoy_base::clock::Timestamp;
use rustls::server::ProducesTickets;
use zeroize::Zeroizing;

/// How long one key is used to encrypt tickets.
const EPOCH_MS: u64 = 6 * 3_600_000;
/// The number of past epochs whose keys can still decrypt tickets.
const EPOCHS_BACK: u64 = 2;
/// The ticket lifetime announced to clients. Even a ticket issued at the end of its epoch stays
/// valid this long.
const LIFETIME_S: u32 = 12 * 3600;
/// Maximum size of a session. One that is larger, because of a long client certificate chain, gets
/// no ticket.
const SESSION_MAX_BYTES: usize = 16 << 10;
const NAME_LEN: usize = 4;
const KEY_LEN: usize = 32;
const SALT: &[u8] = b"convoy session tickets 1";

/// A secret and the time from which it is used.
struct Secret {
    from: Timestamp,
    secret: Zeroizing<[u8; 32]>,
}

/// This node's copy of the cluster's ticket secrets. While there are none, no tickets are issued.
#[derive(Default)]
pub struct TicketSecrets {
    /// The secrets, oldest first.
    known: ArcSwap<Vec<Secret>>,
}

/// Never prints a secret.
impl fmt::Debug for TicketSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let from = |secret: &Secret| secret.from;
        f.debug_list().entries(self.known.load().iter().map(from)).finish()
    }
}

impl TicketSecrets {
    /// Replaces the secrets. Each comes with the time from which it is used.
    pub fn replace(&self, secrets: impl IntoIterator<Item = (Timestamp, [u8; 32])>) {
        let secret = |(from, secret)| Secret { from, secret: Zeroizing::new(secret) };
        let mut known: Vec<Secret> = secrets.into_iter().map(secret).collect();
        known.sort_by_key(|secret| secret.from);
        self.known.store(Arc::new(known));
    }

    fn any(&self) -> bool {
        !self.known.load().is_empty()
    }

    /// Derives the key of an epoch from the newest secret that was in use when the epoch began.
    /// Adding a secret thus does not change the keys of epochs that have already begun, so nodes
    /// agree on those keys even if some have not received the new secret yet.
    fn key(&self, epoch: u64, binding: &TicketBinding) -> Option<Key> {
        let known = self.known.load();
        let began = Timestamp(epoch.saturating_mul(EPOCH_MS));
        let in_use = known.iter().rfind(|secret| secret.from <= began);
        let secret = in_use.or_else(|| known.first())?;
        Key::derive(&secret.secret, epoch, binding)
    }
}

/// A hash of a listener's client certificate configuration. A ticket is valid only under the same
/// binding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TicketBinding([u8; 32]);

impl TicketBinding {
    /// Hashes all inputs that affect client certificate verification, in a fixed order: whether a
    /// certificate is requested or required, and the contents of the CA and CRL files.
    #[must_use]
    pub fn of<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> Self {
        let mut context = digest::Context::new(&digest::SHA256);
        for part in parts {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        let mut hash = [0; 32];
        hash.copy_from_slice(context.finish().as_ref());
        Self(hash)
    }
}

struct Key {
    name: [u8; NAME_LEN],
    key: LessSafeKey,
}

/// The output length for HKDF.
struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

impl Key {
    fn derive(secret: &[u8; 32], epoch: u64, binding: &TicketBinding) -> Option<Self> {
        let pseudorandom = hkdf::Salt::new(hkdf::HKDF_SHA256, SALT).extract(secret);
        let epoch = epoch.to_be_bytes();
        let info: [&[u8]; 2] = [&epoch, &binding.0];
        let mut derived = Zeroizing::new([0; NAME_LEN + KEY_LEN]);
        let made = pseudorandom.expand(&info, Length(derived.len())).ok()?;
        made.fill(derived.as_mut_slice()).ok()?;
        let (name, key) = derived.split_first_chunk::<NAME_LEN>()?;
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).ok()?);
        Some(Self { name: *name, key })
    }
}

/// Encrypts and decrypts the session tickets of one listener.
#[derive(Debug)]
pub struct Ticketer {
    secrets: Arc<TicketSecrets>,
    binding: TicketBinding,
}

impl Ticketer {
    /// Creates a ticketer whose tickets only listeners with the same `binding` can decrypt.
    #[must_use]
    pub const fn new(secrets: Arc<TicketSecrets>, binding: TicketBinding) -> Self {
        Self { secrets, binding }
    }

    fn seal(&self, now: Timestamp, session: &[u8]) -> Option<Vec<u8>> {
        if session.len() > SESSION_MAX_BYTES {
            return None;
        }
        let key = self.secrets.key(now.0 / EPOCH_MS, &self.binding)?;
        let mut nonce = [0; NONCE_LEN];
        rand::fill(&mut nonce).ok()?;
        let mut sealed = Vec::with_capacity(NAME_LEN + NONCE_LEN + session.len() + 16);
        sealed.extend_from_slice(session);
        let unique = Nonce::assume_unique_for_key(nonce);
        key.key.seal_in_place_append_tag(unique, Aad::from(key.name), &mut sealed).ok()?;
        Some([&key.name[..], &nonce, &sealed].concat())
    }

    /// Decrypts a ticket. The next epoch's key is also tried, to allow for clock skew between
    /// nodes.
    fn open(&self, now: Timestamp, ticket: &[u8]) -> Option<Vec<u8>> {
        let (name, rest) = ticket.split_first_chunk::<NAME_LEN>()?;
        let (nonce, sealed) = rest.split_first_chunk::<NONCE_LEN>()?;
        let epoch = now.0 / EPOCH_MS;
        let mut epochs = (epoch.saturating_sub(EPOCHS_BACK)..=epoch + 1).rev();
        let key = epochs.find_map(|epoch| {
            self.secrets.key(epoch, &self.binding).filter(|key| key.name == *name)
        })?;
        let mut session = sealed.to_vec();
        let nonce = Nonce::assume_unique_for_key(*nonce);
        let length = key.key.open_in_place(nonce, Aad::from(key.name), &mut session).ok()?.len();
        session.truncate(length);
        Some(session)
    }
}

impl ProducesTickets for Ticketer {
    fn enabled(&self) -> bool {
        self.secrets.any()
    }

    fn lifetime(&self) -> u32 {
        LIFETIME_S
    }

    fn encrypt(&self, plain: &[u8]) -> Option<Vec<u8>> {
        self.seal(Timestamp::now(), plain)
    }

    fn decrypt(&self, cipher: &[u8]) -> Option<Vec<u8>> {
        self.open(Timestamp::now(), cipher)
    }
}

#[cfg(test)]
mod tests;
