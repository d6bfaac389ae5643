//! Verifies password hashes on a bounded number of threads, and remembers recent successes.

use std::collections::HashMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::fair_share::{Party, Permit, Policy, Pool};
use convoy_base::resources;
use convoy_base::serial::Mutex;
use convoy_secret::password::PasswordHash;
use sha2::{Digest as _, Sha256};

/// The maximum number of hashes that are computed at a time, which also bounds their memory.
const MAX_WORKERS: usize = 4;
/// The maximum number of logins from one address that wait for a worker.
const MAX_WAITING: usize = 1024;
/// How long a login waits for a worker. Clients commonly give up after 30 seconds.
const MAX_WAIT: Duration = Duration::from_secs(10);
/// The maximum number of successes that are remembered.
const MAX_REMEMBERED: usize = 16_384;
const REMEMBERED_FOR: Duration = Duration::from_secs(15 * 60);

/// Identifies a pair of hash and password. A new password has another hash, so a remembered success
/// never becomes wrong.
type Fingerprint = [u8; 32];

pub(super) struct Verifier {
    workers: Pool,
    max_waiting: usize,
    /// The random key of the fingerprints.
    key: [u8; 32],
    /// When each remembered success expires.
    successes: Mutex<HashMap<Fingerprint, Instant>>,
}

/// The right to compute one hash.
pub(super) struct Worker<'a> {
    verifier: &'a Verifier,
    permit: Permit,
}

impl Verifier {
    /// A verifier that leaves at least half of the cores to other work, if there are several.
    pub(super) fn for_this_machine() -> Self {
        Self::new((resources::cores() / 2).clamp(1, MAX_WORKERS), MAX_WAITING)
    }

    pub(super) fn new(workers: usize, max_waiting: usize) -> Self {
        Self {
            workers: Pool::new(workers as u64, Policy::Turns),
            max_waiting,
            key: rand::random(),
            successes: Mutex::default(),
        }
    }

    /// Whether this password has recently been verified against this hash.
    pub(super) fn remembers(&self, hash: &PasswordHash, password: &str) -> bool {
        let fingerprint = self.fingerprint(hash, password);
        self.successes.lock().get(&fingerprint).is_some_and(|end| monotonic() < *end)
    }

    /// Waits for a worker; addresses take turns. Returns `None` if too many of the client's logins
    /// are waiting or the wait is too long.
    pub(super) async fn worker(&self, client: IpAddr) -> Option<Worker<'_>> {
        let party = Party::address(client);
        if self.workers.waiting(&party) >= self.max_waiting {
            return None;
        }
        let permit = tokio::time::timeout(MAX_WAIT, self.workers.acquire(&party, 1)).await.ok()?;
        Some(Worker { verifier: self, permit })
    }

    fn fingerprint(&self, hash: &PasswordHash, password: &str) -> Fingerprint {
        let hash = Sha256::digest(hash.as_str());
        Sha256::new()
            .chain_update(self.key)
            .chain_update(hash)
            .chain_update(password)
            .finalize()
            .into()
    }

    /// When the table is full, an arbitrary entry makes room.
    fn remember(&self, fingerprint: Fingerprint) {
        let mut successes = self.successes.lock();
        let now = monotonic();
        successes.retain(|_, end| now < *end);
        if successes.len() >= MAX_REMEMBERED
            && let Some(evicted) = successes.keys().next().copied()
        {
            successes.remove(&evicted);
        }
        successes.insert(fingerprint, now + REMEMBERED_FOR);
    }
}

impl Worker<'_> {
    /// Whether the password matches. Returns `None` if the thread failed.
    pub(super) async fn verify(self, hash: &PasswordHash, password: &str) -> Option<bool> {
        let Self { verifier, permit } = self;
        let fingerprint = verifier.fingerprint(hash, password);
        let (hash, password) = (hash.clone(), password.to_owned());
        // The thread holds the permit, so the bound holds even if the caller is cancelled.
        let work = tokio::task::spawn_blocking(move || (hash.verify(&password), permit));
        let (is_valid, _permit) = work.await.ok()?;
        if is_valid {
            verifier.remember(fingerprint);
        }
        Some(is_valid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_remembered_successes_is_bounded() {
        let verifier = Verifier::new(1, 1);
        let end = monotonic() + REMEMBERED_FOR;
        verifier
            .successes
            .lock()
            .extend((0..MAX_REMEMBERED).map(|_| (rand::random::<Fingerprint>(), end)));
        verifier.remember([0; 32]);
        let successes = verifier.successes.lock();
        assert!(successes.len() == MAX_REMEMBERED && successes.contains_key(&[0; 32]));
    }
}
