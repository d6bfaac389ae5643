//! The limit on large delivery results that are built and committed at the same time.

use std::collections::HashMap;
use std::sync::Arc;

use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How many large attempts per partition may build and commit their accounting records
/// concurrently.
const LARGE_CONCURRENCY: usize = 2;

/// Bounds the memory of large reports. Each partition has its own permits, so that one without a
/// quorum does not block the others.
#[derive(Debug, Default)]
pub(crate) struct LargeReports(Mutex<HashMap<GroupId, Arc<Semaphore>>>);

impl LargeReports {
    pub(super) async fn permit(&self, group: GroupId) -> Option<OwnedSemaphorePermit> {
        let new = || Arc::new(Semaphore::new(LARGE_CONCURRENCY));
        let permits = Arc::clone(self.0.lock().entry(group).or_insert_with(new));
        permits.acquire_owned().await.ok()
    }
}
