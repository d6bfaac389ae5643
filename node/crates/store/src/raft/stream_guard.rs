//! Requests that end with their replies.
//!
//! Who drops the replies of a call has not ended its requests: the transport takes more of them as long as
//! the other side reads, and keeps them when it does not. Those of Raft must not outlive the session that
//! they belong to. They hold the place in the log at which the next one begins, and would read on where the
//! log is purged by then.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use futures_util::{Stream, StreamExt as _};
use parking_lot::Mutex;

struct Shared<S> {
    requests: Option<S>,
    /// Who waits for the next one.
    waits: Option<Waker>,
}

/// Requests, until the [`Tie`] is dropped.
pub(super) struct Tied<S>(Arc<Mutex<Shared<S>>>);

/// Drops the requests when it is dropped, wherever they are.
pub(super) struct Tie<S>(Arc<Mutex<Shared<S>>>);

/// Ties requests to whatever keeps the second value.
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
    async fn requests_end_with_their_replies_whether_anybody_reads_them_or_not() {
        let held = Arc::new(());
        let (mut requests, tie) = tied(stream::repeat(Arc::clone(&held)));
        assert!(requests.next().await.is_some());
        drop(tie);
        assert_eq!(Arc::strong_count(&held), 1, "nobody has to ask for more");
        assert!(requests.next().await.is_none());

        let (requests, tie) = tied(stream::pending::<u8>());
        let reading = tokio::spawn(requests.collect::<Vec<_>>());
        tokio::task::yield_now().await;
        drop(tie);
        assert!(reading.await.unwrap().is_empty());
    }
}
