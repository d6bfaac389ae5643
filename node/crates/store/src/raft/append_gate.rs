//! The gate that keeps a leader's entries out of the log while a snapshot is staged, because their
//! bodies could overwrite the snapshot's.
//!
//! Refusing them is not enough: a request that was let in just before staging began may reach Raft
//! at any later time. The snapshot therefore waits for such requests before it checks the log.

use std::sync::Arc;

use futures_util::{Stream, StreamExt as _, stream};
use tokio::sync::RwLock;

/// The gate of one group. Each request that is on its way to Raft shares the lock.
#[derive(Default)]
pub(super) struct AppendGate(Arc<RwLock<()>>);

impl AppendGate {
    /// Passes requests on, and ends at the first one with entries while a snapshot is staged. A
    /// request counts as on its way until the stream is polled again or dropped; openraft does
    /// neither before the request is in the queue of its core.
    pub(super) fn pass<T, S, E, B>(
        &self,
        requests: S,
        has_entries: E,
        is_staging: B,
    ) -> impl Stream<Item = T> + Send + use<T, S, E, B>
    where
        T: Send,
        S: Stream<Item = T> + Send + Unpin,
        E: Fn(&T) -> bool + Send,
        B: Fn() -> bool + Send,
    {
        let start = ((requests, Arc::clone(&self.0), has_entries, is_staging), None);
        stream::unfold(start, |((mut requests, lock, has_entries, is_staging), last)| async move {
            drop(last);
            let request = requests.next().await?;
            let mut on_its_way = None;
            if has_entries(&request) {
                on_its_way = Some(Arc::clone(&lock).read_owned().await);
                if is_staging() {
                    return None;
                }
            }
            Some((request, ((requests, lock, has_entries, is_staging), on_its_way)))
        })
    }

    /// Waits until Raft has all requests that have passed.
    pub(super) async fn drained(&self) {
        drop(self.0.write().await);
    }
}

#[cfg(test)]
mod tests {
    use std::pin::pin;
    use std::sync::atomic::{AtomicBool, Ordering};

    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_snapshot_waits_for_delayed_entries_and_stops_later_ones_but_no_heartbeat() {
        let (gate, staging) = (AppendGate::default(), AtomicBool::new(false));
        let (has_entries, is_staging) =
            (|count: &u8| *count > 0, || staging.load(Ordering::SeqCst));
        let mut requests = pin!(gate.pass(stream::iter([1, 0, 2]), has_entries, is_staging));
        assert_eq!(requests.next().await, Some(1));
        staging.store(true, Ordering::SeqCst);
        assert_eq!(gate.drained().now_or_never(), None, "Raft may not have the entry yet");
        assert_eq!(requests.next().await, Some(0));
        assert_eq!(gate.drained().now_or_never(), Some(()));
        assert_eq!(requests.next().await, None);
        assert_eq!(gate.drained().now_or_never(), Some(()));
    }
}
