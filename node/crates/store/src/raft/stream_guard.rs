//! A guard that ties the lifetime of a gRPC request stream to its reply stream.
//!
//! Dropping the reply stream of a call does not end its request stream: the transport keeps polling
//! the requests while the peer reads them, and keeps the stream alive when the peer does not.
//! Raft's request stream must not outlive its replication session, because the stream holds the log
//! position of the next request and would continue to read from there after the log has been
//! purged.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;

struct Shared<S> {
    requests: Option<S>,
    /// The waker of the task that is waiting for the next request.
    waker: Option<Waker>,
}

/// A request stream that ends when its guard is dropped.
pub(super) struct GuardedStream<S>(Arc<Mutex<Shared<S>>>);

/// Drops the request stream when it is itself dropped, even if the transport still holds the
/// stream.
pub(super) struct StreamGuard<S>(Arc<Mutex<Shared<S>>>);

/// Wraps a request stream and returns it together with its guard.
pub(super) fn guarded<S>(requests: S) -> (GuardedStream<S>, StreamGuard<S>) {
    let shared = Arc::new(Mutex::new(Shared { requests: Some(requests), waker: None }));
    (GuardedStream(Arc::clone(&shared)), StreamGuard(shared))
}

impl<S: Stream + Unpin> Stream for GuardedStream<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut shared = self.0.lock();
        let Some(requests) = &mut shared.requests else { return Poll::Ready(None) };
        let next = requests.poll_next_unpin(cx);
        shared.waker = next.is_pending().then(|| cx.waker().clone());
        next
    }
}

impl<S> Drop for StreamGuard<S> {
    fn drop(&mut self) {
        let (requests, waits) = {
            let mut shared = self.0.lock();
            (shared.requests.take(), shared.waker.take())
        };
        drop(requests);
        if let Some(waker) = waits {
            waker.wake();
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::stream;

    use super::*;

    #[tokio::test]
    async fn dropping_the_guard_ends_the_requests_whether_or_not_they_are_polled() {
        let held = Arc::new(());
        let (mut requests, tie) = guarded(stream::repeat(Arc::clone(&held)));
        assert!(requests.next().await.is_some());
        drop(tie);
        assert_eq!(Arc::strong_count(&held), 1, "the stream is dropped without being polled");
        assert!(requests.next().await.is_none());

        let (requests, tie) = guarded(stream::pending::<u8>());
        let reading = tokio::spawn(requests.collect::<Vec<_>>());
        tokio::task::yield_now().await;
        drop(tie);
        assert!(reading.await.unwrap().is_empty());
    }
}
