//! Commits the results of delivered messages in the background while the session sends the next
//! message.
//!
//! A message's final dot waits until at most one earlier result is uncommitted. That bounds the
//! transactions per connection that are in doubt after a crash and may be delivered twice.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_state::api::{InDoubtHandle, TrackInDoubt};
use convoy_state::model::FinalDot;
use futures_util::future::{BoxFuture, MaybeDone, maybe_done};

use crate::messages::BatchEnd;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;

/// Maximum number of transactions per connection that have sent their final dot but whose result is
/// not yet committed. With a maximum of one, a connection to a nearby server would spend most of
/// its time waiting for this node's disk. With a distant server, the commit finishes before the
/// next message ends anyway.
pub(crate) const MAX_IN_DOUBT: usize = 2;
/// How long a final dot waits for a leader's lease that has lapsed. That happens whenever the other
/// nodes are busy for a moment, and servers hold a connection that ends in DATA against the sender.
const LEASE_WAIT: Duration = Duration::from_secs(5);
const LEASE_POLL: Duration = Duration::from_millis(20);

/// The results that are being committed, oldest first.
#[derive(Default)]
pub(crate) struct PendingCommits<'a> {
    in_flight: VecDeque<MaybeDone<BoxFuture<'a, BatchEnd>>>,
}

impl<'a> PendingCommits<'a> {
    /// Whether all earlier results are committed. The next one then does not hold up the connection
    /// until another message has been sent, whose result ends its wait.
    pub(crate) fn are_done(&self) -> bool {
        self.in_flight.iter().all(|commit| matches!(commit, MaybeDone::Done(_)))
    }

    /// Starts committing a result.
    pub(crate) async fn begin(&mut self, recording: BoxFuture<'a, BatchEnd>) {
        let mut recording = maybe_done(recording);
        // Poll once to submit the proposal, which then proceeds without further polling.
        poll_fn(|cx| Poll::Ready(Pin::new(&mut recording).poll(cx).is_ready())).await;
        self.in_flight.push_back(recording);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.in_flight.is_empty()
    }

    /// Drives all pending commits. Never resolves; for use in `select!`.
    pub(crate) async fn drive(&mut self) {
        poll_fn(|cx| {
            self.poll_all(cx);
            Poll::Pending
        })
        .await
    }

    /// Awaits `work`, driving the pending commits while it waits.
    pub(crate) async fn drive_during<T>(
        &mut self,
        mut work: Pin<&mut impl Future<Output = T>>,
    ) -> T {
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
        for recording in &mut self.in_flight {
            let _is_done = Pin::new(recording).poll(cx);
        }
    }

    /// Waits until few enough results are uncommitted that another final dot may be sent.
    pub(crate) async fn wait_for_capacity(&mut self) -> BatchEnd {
        while self.in_flight.len() >= MAX_IN_DOUBT {
            if self.next().await == BatchEnd::Lost {
                return BatchEnd::Lost;
            }
        }
        BatchEnd::Reported { later: None }
    }

    /// Waits until a result is committed, or can no longer be committed by this node. That need not
    /// be the oldest, which may be waiting for others to share its entry. Never resolves if there
    /// is none.
    pub(crate) async fn next(&mut self) -> BatchEnd {
        poll_fn(|cx| {
            self.poll_all(cx);
            let done = self.in_flight.iter().position(|it| matches!(it, MaybeDone::Done(_)));
            match done.and_then(|index| self.in_flight.remove(index)) {
                Some(MaybeDone::Done(end)) => Poll::Ready(end),
                _ => Poll::Pending,
            }
        })
        .await
    }

    /// Waits for all pending commits. Returns false if any of them failed.
    pub(crate) async fn all(&mut self) -> bool {
        let mut known = true;
        while !self.in_flight.is_empty() {
            known &= self.next().await != BatchEnd::Lost;
        }
        known
    }
}

/// Marks a transaction as in doubt. If the guard is dropped without being resolved, the result is
/// recorded as unknown.
pub(crate) struct InDoubtTransaction {
    doubts: Arc<dyn TrackInDoubt>,
    ticket: InDoubtHandle,
    known: bool,
}

impl InDoubtTransaction {
    /// Marks the transaction as in doubt. Call this just before the final dot is sent. Returns
    /// `None` if the dot must not be sent, because another node may have taken over by the time the
    /// mark is on the disk.
    pub(crate) async fn begin(
        session: &SessionContext,
        term: u64,
        loaded: &LoadedBatch,
    ) -> Option<Self> {
        let (store, locator) = (&session.shared.store, loaded.stored.locator);
        let until = monotonic() + LEASE_WAIT;
        await_lease(session, locator.group, term, until).await?;
        let recipients = loaded.waiting.iter().map(|w| (w.recipient, w.attempts)).collect();
        let doubts = Arc::clone(&store.in_doubt);
        let ticket = doubts.begin(FinalDot { locator, term, at: Timestamp::now(), recipients });
        // Until this function returns, the server cannot have the message.
        let mut begun = Self { doubts, ticket, known: true };
        begun.doubts.recorded(ticket).await;
        await_lease(session, locator.group, term, until).await?;
        begun.known = false;
        Some(begun)
    }

    /// Ends the in-doubt state after the result has been committed, or if no dot is sent after all.
    pub(crate) fn resolve(mut self) {
        self.known = true;
    }
}

/// Resolves once this node may send the mail of `group`, or to `None` if it may not by `until`.
async fn await_lease(
    session: &SessionContext,
    group: GroupId,
    term: u64,
    until: Instant,
) -> Option<()> {
    let source = &session.shared.store.source;
    while !source.may_send(group, term) {
        let is_lost = !source.is_responsible(group, term) || session.shared.runtime.is_stopping();
        if is_lost || monotonic() >= until {
            return None;
        }
        tokio::time::sleep(LEASE_POLL).await;
    }
    Some(())
}

impl Drop for InDoubtTransaction {
    fn drop(&mut self) {
        self.doubts.end(self.ticket, self.known);
    }
}
