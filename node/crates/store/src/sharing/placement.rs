//! Tracks the partitions in which a base is stored.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_proto::storage as proto;
use convoy_state::sharing::BASE_LEASE_MS;
use tokio::sync::OnceCell;

/// How long after its last use a base is assumed to be still in a partition. The state machine
/// refuses a message if the assumption is wrong.
const ASSUMED_LEASE: Duration = Duration::from_millis(BASE_LEASE_MS / 4 * 3);
/// After a base could not be stored in a partition, its bodies are stored whole for this long.
const RETRY_AFTER: Duration = Duration::from_secs(3);

/// One attempt to store a base in a partition: its chunks, or the time at which it failed.
#[derive(Default)]
pub(crate) struct Placement(OnceCell<Result<Vec<proto::BodyRef>, Instant>>);

impl Placement {
    /// The chunks of the base. The first caller stores them, and concurrent callers wait for it.
    /// `None` if that fails or takes longer than `wait`.
    pub(crate) async fn chunks(
        &self,
        wait: Duration,
        store: impl Future<Output = Option<Vec<proto::BodyRef>>>,
    ) -> Option<&[proto::BodyRef]> {
        // If the first caller is cancelled, the next one has only the rest of its own time.
        let deadline = monotonic() + wait;
        let attempt = move || async move {
            let left = deadline.saturating_duration_since(monotonic());
            tokio::time::timeout(left, store).await.ok().flatten().ok_or_else(monotonic)
        };
        self.0.get_or_init(attempt).await.as_deref().ok()
    }

    fn is_due_for_retry(&self, now: Instant) -> bool {
        matches!(self.0.get(), Some(Err(failed_at)) if now >= *failed_at + RETRY_AFTER)
    }
}

/// The partitions that have recently received bodies for one base, with the time of the last one.
#[derive(Default)]
pub(crate) struct Placements(Mutex<HashMap<GroupId, (Arc<Placement>, Instant)>>);

impl Placements {
    /// Records a body for a partition. Returns `None` if it is the first there in a while: if
    /// bodies are that rare, storing their base would gain nothing.
    pub(crate) fn next_body(&self, group: GroupId) -> Option<Arc<Placement>> {
        let (mut placements, now) = (self.0.lock(), monotonic());
        if let Some((placed, used_at)) = placements.get_mut(&group)
            && now < *used_at + ASSUMED_LEASE
        {
            *used_at = now;
            if placed.is_due_for_retry(now) {
                *placed = Arc::default();
            }
            return Some(Arc::clone(placed));
        }
        placements.insert(group, (Arc::default(), now));
        None
    }

    /// Forgets `failed`, unless the base has been stored again since.
    pub(crate) fn forget(&self, group: GroupId, failed: &Arc<Placement>) {
        self.0.lock().retain(|of, (placed, _)| *of != group || !Arc::ptr_eq(placed, failed));
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use futures_util::future::join_all;

    use super::*;

    #[tokio::test]
    async fn a_leader_that_never_answers_delays_submissions_once() {
        let (placed, wait) = (Placement::default(), Duration::from_millis(20));
        let waiting = join_all((0..50).map(|_| placed.chunks(wait, pending()))).await;
        assert_eq!(waiting, [None; 50]);
        assert_eq!(placed.chunks(wait, ready(Some(Vec::new()))).await, None);
        let failed_at = *placed.0.get().unwrap().as_ref().unwrap_err();
        assert!(!placed.is_due_for_retry(failed_at));
        assert!(placed.is_due_for_retry(failed_at + RETRY_AFTER));
    }
}
