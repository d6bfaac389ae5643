//! The budget of file descriptors.
//!
//! A store that cannot open a file stops the node, so the limit on open files (`RLIMIT_NOFILE`) is
//! split at the start: a reserve for the store, a reserve for the process itself, and a pool for
//! everything whose number depends on clients or on the mail. Such a [`Consumer`] holds a [`Lease`]
//! for as long as it has descriptors open. Each consumer has a small part of the pool to itself, so
//! that none can starve another; the rest is shared.
//!
//! The limit belongs to the process, so there is one pool per process. Until [`install`] is called,
//! every lease is granted.

mod budget;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::budget::{Budget, Consumer};

static POOL: OnceLock<Pool> = OnceLock::new();

/// The right to keep the descriptors of one connection, look-up or program open. Dropping the lease
/// returns them to the pool.
#[derive(Debug, Default)]
pub struct Lease {
    _permit: Option<OwnedSemaphorePermit>,
}

/// Puts a budget into force for the rest of the life of the process. A second call has no effect.
pub fn install(budget: Budget) {
    POOL.get_or_init(|| Pool::new(budget));
}

/// The budget in force.
#[must_use]
pub fn budget() -> Option<Budget> {
    POOL.get().map(|pool| pool.budget)
}

/// A lease, or `None` when the pool is exhausted for this consumer.
#[must_use]
pub fn try_lease(consumer: Consumer) -> Option<Lease> {
    POOL.get().map_or_else(|| Some(Lease::default()), |pool| pool.try_lease(consumer))
}

/// Waits for a lease. Cancel-safe.
pub async fn lease(consumer: Consumer) -> Lease {
    match POOL.get() {
        Some(pool) => pool.lease(consumer).await,
        None => Lease::default(),
    }
}

/// How often this consumer was refused a lease or had to wait for one.
#[must_use]
pub fn shortages(consumer: Consumer) -> u64 {
    POOL.get().map_or(0, |pool| pool.share(consumer).shortages.load(Ordering::Relaxed))
}

struct Pool {
    budget: Budget,
    /// In the order of [`Consumer::ALL`].
    shares: [Share; Consumer::ALL.len()],
    shared: Arc<Semaphore>,
}

/// The part of the pool that belongs to one consumer.
struct Share {
    own: Arc<Semaphore>,
    shortages: AtomicU64,
}

impl Pool {
    fn new(budget: Budget) -> Self {
        let semaphore = |permits: u32| Arc::new(Semaphore::new(permits as usize));
        let share = |consumer| Share {
            own: semaphore(budget.guaranteed(consumer)),
            shortages: AtomicU64::new(0),
        };
        Self { budget, shares: Consumer::ALL.map(share), shared: semaphore(budget.shared()) }
    }

    const fn share(&self, consumer: Consumer) -> &Share {
        &self.shares[consumer as usize]
    }

    fn try_lease(&self, consumer: Consumer) -> Option<Lease> {
        let share = self.share(consumer);
        let take = |from: &Arc<Semaphore>| Arc::clone(from).try_acquire_many_owned(consumer.cost());
        let permit = take(&share.own).or_else(|_| take(&self.shared)).ok();
        if permit.is_none() {
            share.shortages.fetch_add(1, Ordering::Relaxed);
        }
        permit.map(|permit| Lease { _permit: Some(permit) })
    }

    async fn lease(&self, consumer: Consumer) -> Lease {
        if let Some(lease) = self.try_lease(consumer) {
            return lease;
        }
        let take = |from: &Arc<Semaphore>| Arc::clone(from).acquire_many_owned(consumer.cost());
        let permit = tokio::select! {
            biased;
            permit = take(&self.share(consumer).own) => permit,
            permit = take(&self.shared) => permit,
        };
        // The semaphores are never closed.
        Lease { _permit: permit.ok() }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    fn exhaust(pool: &Pool, consumer: Consumer) -> Vec<Lease> {
        std::iter::from_fn(|| pool.try_lease(consumer)).collect()
    }

    #[test]
    fn one_consumer_cannot_starve_the_others() {
        let budget = Budget::new(256, 30);
        let pool = Pool::new(budget);
        let clients = exhaust(&pool, Consumer::Inbound);
        assert_eq!(clients.len(), budget.most(Consumer::Inbound) as usize);
        assert_eq!(pool.share(Consumer::Inbound).shortages.load(Ordering::Relaxed), 1);
        for other in Consumer::ALL.into_iter().filter(|other| *other != Consumer::Inbound) {
            assert!(pool.try_lease(other).is_some(), "{other:?}");
        }
    }

    #[tokio::test]
    async fn a_waiting_consumer_gets_what_another_one_returns() {
        let pool = Pool::new(Budget::new(256, 30));
        let mut clients = exhaust(&pool, Consumer::Inbound);
        let _sessions = exhaust(&pool, Consumer::Outbound);
        let mut waiting = Box::pin(pool.lease(Consumer::Outbound));
        assert!(waiting.as_mut().now_or_never().is_none());
        clients.pop();
        assert!(waiting.now_or_never().is_some());
    }
}
