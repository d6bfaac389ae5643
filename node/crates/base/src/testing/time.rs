//! Shortens the waits of tests that cannot leave tokio's clock paused.
//!
//! Tokio advances a paused clock to the next timer whenever the runtime is idle, even while a socket
//! or another thread is at work, so timeouts would expire at random. Here the clock keeps running,
//! and jumps ahead in small steps only while the test knows that its code waits for a timer. Tasks
//! and sockets are served between the steps, so timers fire in their usual order.
//!
//! Each runtime has its own clock. The timers must be on the test's runtime, and that must be a
//! current-thread runtime.

use std::pin::pin;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::time::{advance, pause, resume, sleep, timeout};

/// How far the clock jumps at a time.
const STEP: Duration = Duration::from_millis(25);
/// The real time between two jumps.
const PAUSE: Duration = Duration::from_millis(1);

/// Runs `work`, and makes the clock run fast whenever `only_timers_are_pending` returns true.
pub async fn fast_forward_while<T>(
    only_timers_are_pending: impl Fn() -> bool,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    loop {
        match timeout(PAUSE, &mut work).await {
            Ok(result) => return result,
            Err(_) if only_timers_are_pending() => jump(STEP),
            Err(_) => {}
        }
    }
}

/// Replaces a `sleep` during which only timers are pending.
pub async fn fast_forward(duration: Duration) {
    fast_forward_while(|| true, sleep(duration)).await;
}

fn jump(duration: Duration) {
    pause();
    // The first poll moves the clock, and the rest only yields. No task sees the clock paused.
    let _ = advance(duration).now_or_never();
    resume();
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;
    use crate::clock::{Timestamp, monotonic};

    #[expect(clippy::disallowed_methods, reason = "compares tokio's clock with the real one")]
    fn lead() -> Duration {
        monotonic().saturating_duration_since(std::time::Instant::now())
    }

    #[tokio::test]
    async fn the_clock_jumps_only_while_the_condition_holds() {
        fast_forward_while(|| false, sleep(STEP)).await;
        assert_eq!(lead(), Duration::ZERO);

        let (start, jumps) = (Timestamp::now(), Cell::new(0));
        let count = || jumps.replace(jumps.get() + 1) < 40;
        let counted = async {
            while jumps.get() < 45 {
                sleep(PAUSE).await;
            }
        };
        fast_forward_while(count, counted).await;
        assert!(Timestamp::now().since(start) >= STEP * 40);
        assert!(lead() <= STEP * 40, "{:?}", lead());
    }

    #[tokio::test]
    async fn fast_forward_lasts_its_duration_on_the_clock() {
        let start = monotonic();
        fast_forward(Duration::from_secs(1)).await;
        assert!(monotonic() - start >= Duration::from_secs(1));
    }
}
