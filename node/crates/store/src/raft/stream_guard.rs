//! A guard that ties the lifetime of a gRPC request stream to its reply stream.
//!
//! Dropping the replies of a call does not end its requests: the transport keeps polling them while
//! the peer reads, and holds on to them when it does not. Raft's request stream must not outlive
//! its replication session, because it holds the log position of the next request and would read on
//! after the log has been purged.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;

struct Shared<S> {
    requests: Option<S>,
    /// The waker of the task that is waiting for the next request.
    waits: Option<Waker>,
}

/// A request stream that ends when its guard is dropped.
pub(super) struct Tied<S>(Arc<Mutex<Shared<S>>>);

/// Drops the request stream when it is itself dropped, even if the transport still holds the
/// stream.
pub(super) struct Tie<S>(Arc<Mutex<Shared<S>>>);

/// Wraps a request stream and returns it together with its guard.
pub(super) fn tied<S>(requests: S) -> (Tied<S>, Tie<S>) {
    let shared = Arc::new(Mutex::new(Shared { requests: Some(requests), waits: None }));
    (Tied(Arc::clone(&shared)), Tie(shared))
}

impl<S: Stream + Unpin> Stream for Tied<S> {
    type Item = S::Item;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<S::Item>> {
        let mut shared = self.0.lock();
        let Some(requests) = &mut shared.requests else { return Poll::Ready(None) };
        let next = requests.poll_next_unpin(cx);
        shared.waits = next.is_pending().then(|| cx.waker().clone());
        next
    }
}

impl<S> Drop for Tie<S> {
    fn drop(&mut self) {
        let (requests, waits) = {
            let mut shared = self.0.lock();
            (shared.requests.take(), shared.waits.take())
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
        let (mut requests, tie) = tied(stream::repeat(Arc::clone(&held)));
        assert!(requests.next().await.is_some());
        drop(tie);
        assert_eq!(Arc::strong_count(&held), 1, "the stream is dropped without being polled");
        assert!(requests.next().await.is_none());

        let (requests, tie) = tied(stream::pending::<u8>());
        let reading = tokio::spawn(requests.collect::<Vec<_>>());
        tokio::task::yield_now().await;
        drop(tie);
        assert!(reading.await.unwrap().is_empty());
    }
}
