//! Session tickets that every node of a cluster can open.
//!
//! All nodes have the same secrets, and make the same keys of them: one per epoch of six hours and
//! per listener's way with client certificates. A ticket carries the client's certificate past the
//! verification, so the key depends on the authorities too: a listener with others, or that
//! demands what another one only asks for, cannot open it.
//!
//! A ticket is the key's name (4 bytes), a nonce (12 bytes), and the session under AES-256-GCM
//! with the name as additional data.

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
use aws_lc_rs::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use aws_lc_rs::{digest, hkdf, rand};
use convoy_base::clock::Timestamp;
use rustls::server::ProducesTickets;
use zeroize::Zeroizing;

/// How long one key seals.
const EPOCH_MS: u64 = 6 * 3_600_000;
/// Keys of so many epochs before the current one still open.
const EPOCHS_BACK: u64 = 2;
/// Clients are told to forget a ticket after this time: even one that was made at the end of its
/// epoch lives so long.
const LIFETIME_S: u32 = 12 * 3600;
/// Sessions with longer chains of client certificates get no ticket.
const SESSION_MAX_BYTES: usize = 16 << 10;
const NAME_LEN: usize = 4;
const KEY_LEN: usize = 32;
const SALT: &[u8] = b"convoy session tickets 1";

/// A secret and from when it is used.
struct Secret {
    from: Timestamp,
    secret: Zeroizing<[u8; 32]>,
}

/// The secrets of the cluster as they are known here. One per node; without any, no tickets are
/// given out.
#[derive(Default)]
pub struct TicketSecrets {
    /// Oldest first.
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
    /// Takes other secrets to use: each with the time from which it is used.
    pub fn replace(&self, secrets: impl IntoIterator<Item = (Timestamp, [u8; 32])>) {
        let secret = |(from, secret)| Secret { from, secret: Zeroizing::new(secret) };
        let mut known: Vec<Secret> = secrets.into_iter().map(secret).collect();
        known.sort_by_key(|secret| secret.from);
        self.known.store(Arc::new(known));
    }

    fn any(&self) -> bool {
        !self.known.load().is_empty()
    }

    /// The key of an epoch, from the newest secret that was in use when the epoch began: nodes
    /// that do not have the newest one yet agree on the epochs before it.
    fn key(&self, epoch: u64, binding: &Binding) -> Option<Key> {
        let known = self.known.load();
        let began = Timestamp(epoch.saturating_mul(EPOCH_MS));
        let in_use = known.iter().rfind(|secret| secret.from <= began);
        let secret = in_use.or_else(|| known.first())?;
        Key::derive(&secret.secret, epoch, binding)
    }
}

/// What a ticket is good for: a listener's way with client certificates.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Binding([u8; 32]);

impl Binding {
    /// Made of everything that decides about client certificates, in a fixed order: whether they
    /// are asked for or demanded, and the content of every file of authorities.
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

/// Length of what HKDF gives.
struct Length(usize);

impl hkdf::KeyType for Length {
    fn len(&self) -> usize {
        self.0
    }
}

impl Key {
    fn derive(secret: &[u8; 32], epoch: u64, binding: &Binding) -> Option<Self> {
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

/// The tickets of one listener.
#[derive(Debug)]
pub struct Tickets {
    secrets: Arc<TicketSecrets>,
    binding: Binding,
}

impl Tickets {
    /// Tickets that only listeners with the same `binding` open.
    #[must_use]
    pub const fn new(secrets: Arc<TicketSecrets>, binding: Binding) -> Self {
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

    /// Clocks of nodes differ a little, so the next epoch's key opens as well.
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

impl ProducesTickets for Tickets {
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
