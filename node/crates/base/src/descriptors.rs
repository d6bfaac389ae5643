//! The file descriptor budget.
//!
//! The node stops if its store cannot open a file, so the open file limit (`RLIMIT_NOFILE`) is
//! split at startup into a reserve for the store, a reserve for the process itself, and a pool for
//! all descriptors whose number depends on clients or mail volume. A [`Consumer`] of the pool holds
//! a [`Lease`] while it has descriptors open. Each consumer has a small guaranteed share of the
//! pool, so that no consumer can starve another; the rest is shared.
//!
//! The limit is per process, so there is one pool per process. Until [`install`] is called, every
//! lease is granted.

mod budget;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

pub use self::budget::{Budget, Consumer};

static POOL: OnceLock<Pool> = OnceLock::new();

/// Permission to keep open the descriptors of one connection, DNS lookup or child process. Dropping
/// the lease returns them to the pool.
#[derive(Debug, Default)]
pub struct Lease {
    _permit: Option<OwnedSemaphorePermit>,
}

/// Installs the budget for the lifetime of the process. Later calls have no effect.
pub fn install(budget: Budget) {
    POOL.get_or_init(|| Pool::new(budget));
}

/// The installed budget, if any.
#[must_use]
pub fn budget() -> Option<Budget> {
    POOL.get().map(|pool| pool.budget)
}

/// Acquires a lease without waiting. Returns `None` if the pool has nothing left for this consumer.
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
    /// One share per consumer, in the order of [`Consumer::ALL`].
    shares: [Share; Consumer::ALL.len()],
    shared: Arc<Semaphore>,
}

/// The guaranteed share of the pool for one consumer.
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
    async fn a_waiting_consumer_gets_a_lease_released_by_another() {
        let pool = Pool::new(Budget::new(256, 30));
        let mut clients = exhaust(&pool, Consumer::Inbound);
        let _sessions = exhaust(&pool, Consumer::Outbound);
        let mut waiting = Box::pin(pool.lease(Consumer::Outbound));
        assert!(waiting.as_mut().now_or_never().is_none());
        clients.pop();
        assert!(waiting.now_or_never().is_some());
    }
}
