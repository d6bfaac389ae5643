//! Results of messages that were delivered, on their way to the record while the session goes on.
//!
//! The end of a message waits until no more than one result before it is still on its way: so many
//! transactions per connection are in doubt after a crash, and may be repeated.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use convoy_message::Outcome;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};

use super::in_doubt::Doubt;
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::outcome::in_flight::Transaction as UnderWay;
use crate::outcome::record::Path;
use crate::session::Spec;
use crate::session::send::prepare::Loaded;
use crate::session::send::transfer::report;

/// Transactions of a connection between final dot and record. With one, a connection to a server
/// nearby would mostly wait for this node's own disk; to others the record is there before the next
/// message ends.
pub(crate) const IN_DOUBT: usize = 2;

/// What is known of a transaction, and held until others may know it.
pub(crate) struct Result {
    pub(crate) batch: Batch,
    pub(crate) under_way: UnderWay,
    pub(crate) loaded: Loaded,
    pub(crate) path: Arc<Path>,
    pub(crate) outcomes: Vec<(usize, Outcome, bool)>,
    pub(crate) doubt: Option<Doubt>,
}

impl Result {
    /// Records it. Dropped before its end, nobody hears of the result.
    pub(crate) async fn record(self, spec: &Spec) -> BatchEnd {
        let Self { batch, under_way, loaded, path, outcomes, doubt } = self;
        let end = report(spec, &batch, &loaded, &path, outcomes).await;
        if end != BatchEnd::Lost
            && let Some(doubt) = doubt
        {
            doubt.settled();
        }
        drop((batch, under_way));
        end
    }
}

/// Results that are being recorded, the oldest first.
#[derive(Default)]
pub(crate) struct Recordings<'a> {
    under_way: VecDeque<MaybeDone<BoxFuture<'a, BatchEnd>>>,
}

impl<'a> Recordings<'a> {
    /// Hands a result to the queue.
    pub(crate) async fn begin(&mut self, spec: &'a Spec, result: Result) {
        let recording: BoxFuture<'a, _> = Box::pin(result.record(spec));
        let mut recording = maybe_done(recording);
        // What is handed over now goes its way without being looked at.
        poll_fn(|cx| Poll::Ready(Pin::new(&mut recording).poll(cx).is_ready())).await;
        self.under_way.push_back(recording);
    }

    /// Goes on with all of them, while something else is waited for. Does not resolve.
    pub(crate) async fn go_on(&mut self) {
        poll_fn(|cx| {
            self.poll_all(cx);
            Poll::Pending
        })
        .await
    }

    /// Goes on with all of them while `work` waits.
    pub(crate) async fn beside<T>(&mut self, mut work: Pin<&mut impl Future<Output = T>>) -> T {
        poll_fn(|cx| {
            let polled = work.as_mut().poll(cx);
            if polled.is_pending() {
                self.poll_all(cx);
            }
            polled
        })
        .await
    }

    fn poll_all(&mut self, cx: &mut Context<'_>) {
        for recording in &mut self.under_way {
            let _is_done = Pin::new(recording).poll(cx);
        }
    }

    /// Waits until another message may end.
    pub(crate) async fn room(&mut self) -> BatchEnd {
        while self.under_way.len() >= IN_DOUBT {
            if self.next().await == BatchEnd::Lost {
                return BatchEnd::Lost;
            }
        }
        BatchEnd::Reported { later: None }
    }

    /// Waits until the oldest is on record, or cannot be recorded by this node any more. Does not
    /// resolve when there is none.
    pub(crate) async fn next(&mut self) -> BatchEnd {
        let end = poll_fn(|cx| {
            self.poll_all(cx);
            match self.under_way.front_mut().and_then(|oldest| Pin::new(oldest).take_output()) {
                Some(end) => Poll::Ready(end),
                None => Poll::Pending,
            }
        });
        let end = end.await;
        self.under_way.pop_front();
        end
    }

    /// Waits for all of them; false when one could not be recorded.
    pub(crate) async fn all(&mut self) -> bool {
        let mut known = true;
        while !self.under_way.is_empty() {
            known &= self.next().await != BatchEnd::Lost;
        }
        known
    }
}
