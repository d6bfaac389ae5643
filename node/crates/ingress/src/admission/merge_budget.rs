//! Limits the memory of the messages that all mail merges together have built but not yet stored.
//!
//! A merge builds messages much faster than the store commits them. Without a common limit, many
//! concurrent merges would exhaust `max-bytes-in-flight` or the store's queue, and each would be
//! deferred halfway. A merge therefore waits in line before it builds a group of messages.

use tokio::sync::{Semaphore, SemaphorePermit};

/// Maximum total size of one group.
const MAX_GROUP_BYTES: u64 = 8 * 1024 * 1024;
/// The number of full groups that can be in memory together.
const GROUPS: u64 = 4;
/// The number of permits that a full group takes.
const GROUP_PERMITS: u32 = 64;

/// The maximum total size of one group, given the source's share of `max-bytes-in-flight`. Full
/// groups take at most half of that share. A larger message forms a group by itself.
pub(crate) fn max_group_bytes(memory_limit: u64) -> u64 {
    (memory_limit / (2 * GROUPS)).clamp(1, MAX_GROUP_BYTES)
}

/// The memory for groups, handed out in order of arrival.
pub(crate) struct MergeBudget(Semaphore);

impl Default for MergeBudget {
    fn default() -> Self {
        Self(Semaphore::new(GROUPS as usize * GROUP_PERMITS as usize))
    }
}

impl MergeBudget {
    /// Waits until a group of `bytes` may be built. A group too small for one permit is comparable
    /// to an ordinary message and does not wait behind large merges.
    pub(crate) async fn reserve(
        &self,
        bytes: u64,
        memory_limit: u64,
    ) -> Option<SemaphorePermit<'_>> {
        let (scaled, full) =
            (bytes.saturating_mul(GROUP_PERMITS.into()), max_group_bytes(memory_limit));
        if scaled < full {
            return None;
        }
        let all = GROUPS * u64::from(GROUP_PERMITS);
        let permits = u32::try_from(scaled.div_ceil(full).min(all)).ok()?;
        // The semaphore is never closed.
        self.0.acquire_many(permits).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn large_groups_wait_for_each_other_and_small_ones_do_not() {
        const LIMIT: u64 = 256 << 20;
        let budget = MergeBudget::default();
        let reserve = |bytes| budget.reserve(bytes, LIMIT).now_or_never();
        let full: Vec<_> = (0..GROUPS).map(|_| reserve(MAX_GROUP_BYTES).unwrap()).collect();
        assert!(reserve(1 << 20).is_none());
        assert!(reserve(100_000).is_some());
        drop(full);
        assert!(reserve(u64::MAX).is_some(), "a message larger than the budget must get a turn");
    }

    #[test]
    fn groups_never_exceed_the_budget_together() {
        let (budget, bytes) = (MergeBudget::default(), 250_000);
        let reserve = || budget.reserve(bytes, 256 << 20).now_or_never();
        let held: Vec<_> = std::iter::from_fn(reserve).take(1000).collect();
        assert!(held.len() as u64 * bytes <= GROUPS * MAX_GROUP_BYTES, "{}", held.len());
    }
}
