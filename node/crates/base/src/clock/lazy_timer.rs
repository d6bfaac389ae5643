//! Time limits that mostly do not run out. They cost little until they do.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::error::Elapsed;
use tokio::time::{Sleep, sleep_until, timeout};

use super::Instant;

/// Rings at a deadline that is another one each time, and mostly a later one. Then it stays as it was
/// set, and rings once in vain: that costs less than to set it for every command.
#[derive(Default)]
pub struct Alarm(Option<Pin<Box<Sleep>>>);

impl Alarm {
    /// Waits for `deadline`; without one for ever.
    pub async fn until(&mut self, deadline: Option<Instant>) {
        poll_fn(|cx| self.poll_until(cx, deadline)).await;
    }

    /// Ready once `deadline` has passed; without one never.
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

/// The same as [`timeout`], for work that is mostly done at once: then there is no timer.
pub async fn within<F: Future>(limit: Duration, work: F) -> Result<F::Output, Elapsed> {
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
    async fn it_rings_at_the_deadline_that_was_named_last() {
        for before_ms in [1, 3_600_000] {
            let (mut alarm, start) = (Alarm::default(), monotonic());
            let at = |ms| start + Duration::from_millis(ms);
            // Given up, as when something is read.
            let _ = alarm.until(Some(at(before_ms))).now_or_never();
            alarm.until(Some(at(20))).await;
            assert!(monotonic() >= at(20), "set to {before_ms} ms before");
        }
    }

    #[tokio::test]
    async fn work_that_has_to_wait_is_waited_for_until_the_limit() {
        assert_eq!(within(Duration::ZERO, async { 1 }).await.ok(), Some(1));
        assert!(within(Duration::from_secs(60), tokio::task::yield_now()).await.is_ok());
        assert!(within(Duration::from_millis(1), pending::<()>()).await.is_err());
    }
}
