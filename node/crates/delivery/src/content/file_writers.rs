//! The limit on concurrent deliveries to files.

use tokio::sync::{Semaphore, SemaphorePermit};

/// The total number of semaphore permits that concurrent file writers divide between them.
const TOTAL_PERMITS: u32 = 1 << 24;

/// Limits concurrent file writers to `total-max-file`, which may change at run time. Each writer
/// takes the fraction `1 / total-max-file` of a fixed number of permits.
pub(crate) struct FileWriters(Semaphore);

impl Default for FileWriters {
    fn default() -> Self {
        Self(Semaphore::new(TOTAL_PERMITS as usize))
    }
}

impl FileWriters {
    /// Waits until another file may be written. Returns `None` immediately if there is no limit.
    pub(crate) async fn acquire(&self, limit: Option<u32>) -> Option<SemaphorePermit<'_>> {
        self.0.acquire_many((TOTAL_PERMITS / limit?).max(1)).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn concurrent_writers_are_limited() {
        for limit in [1, 2, 3, 7, 10, 100, 999] {
            let writers = FileWriters::default();
            let permit = || writers.acquire(Some(limit)).now_or_never().flatten();
            let taken: Vec<_> = std::iter::from_fn(permit).collect();
            assert_eq!(taken.len(), limit as usize);
            assert!(writers.acquire(None).now_or_never().is_some_and(|permit| permit.is_none()));
        }
    }
}
