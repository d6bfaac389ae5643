//! Lazy timers: timeouts that rarely expire and cost almost nothing until they do.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::error::Elapsed;
use tokio::time::{Sleep, sleep_until, timeout};

use super::Instant;

/// A timer for a deadline that changes often and usually moves later. When the deadline moves
/// later, the underlying timer is not reset: it fires once spuriously and is then re-armed. That is
/// cheaper than resetting it for every command.
#[derive(Default)]
pub struct LazyTimer(Option<Pin<Box<Sleep>>>);

impl LazyTimer {
    /// Waits until `deadline`, or forever if it is `None`.
    pub async fn until(&mut self, deadline: Option<Instant>) {
        poll_fn(|cx| self.poll_until(cx, deadline)).await;
    }

    /// Returns `Ready` once `deadline` has passed, and never if it is `None`.
    pub fn poll_until(&mut self, cx: &mut Context<'_>, deadline: Option<Instant>) -> Poll<()> {
        let Some(deadline) = deadline else { return Poll::Pending };
        let deadline = tokio::time::Instant::from_std(deadline);
        let alarm = self.0.get_or_insert_with(|| Box::pin(sleep_until(deadline)));
        loop {
            if alarm.deadline() > deadline {
                alarm.as_mut().reset(deadline);
            }
            ready!(alarm.as_mut().poll(cx));
            if alarm.deadline() == deadline {
                return Poll::Ready(());
            }
            alarm.as_mut().reset(deadline);
        }
    }
}

/// Like [`timeout`], but creates no timer if the future completes on its first poll. Intended for
/// futures that usually do.
pub async fn lazy_timeout<F: Future>(limit: Duration, work: F) -> Result<F::Output, Elapsed> {
    let mut work = pin!(work);
    match work.as_mut().now_or_never() {
        Some(done) => Ok(done),
        None => timeout(limit, work).await,
    }
}

#[cfg(test)]
mod tests {
    use std::future::pending;

    use super::*;
    use crate::clock::monotonic;

    #[tokio::test]
    async fn timer_fires_at_the_most_recent_deadline() {
        for before_ms in [1, 3_600_000] {
            let (mut alarm, start) = (LazyTimer::default(), monotonic());
            let at = |ms| start + Duration::from_millis(ms);
            // Poll once and cancel, as happens when input arrives before the deadline.
            let _ = alarm.until(Some(at(before_ms))).now_or_never();
            alarm.until(Some(at(20))).await;
            assert!(monotonic() >= at(20), "previous deadline was {before_ms} ms");
        }
    }

    #[tokio::test]
    async fn lazy_timeout_waits_for_a_pending_future_until_the_limit() {
        assert_eq!(lazy_timeout(Duration::ZERO, async { 1 }).await.ok(), Some(1));
        assert!(lazy_timeout(Duration::from_secs(60), tokio::task::yield_now()).await.is_ok());
        assert!(lazy_timeout(Duration::from_millis(1), pending::<()>()).await.is_err());
    }
}
