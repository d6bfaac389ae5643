//! The wall clock of a test that has paused or advanced tokio's clock.

use std::sync::LazyLock;
use std::time::{Instant, SystemTime};

/// The wall-clock time that corresponds to tokio's clock, or `None` if that clock shows real time.
#[expect(clippy::disallowed_methods, reason = "this module owns the clocks")]
pub(super) fn wall_clock() -> Option<SystemTime> {
    // One reading of both real clocks. With a fixed origin, the result stands still exactly when
    // tokio's clock does.
    static ORIGIN: LazyLock<(Instant, SystemTime)> =
        LazyLock::new(|| (Instant::now(), SystemTime::now()));

    // Tokio does not tell whether its clock was paused. If it never was, it reads the real clock,
    // so its time lies between two other readings however long this thread is descheduled.
    let (before, now, after) =
        (Instant::now(), tokio::time::Instant::now().into_std(), Instant::now());
    if (before..=after).contains(&now) {
        return None;
    }
    let (origin, wall) = *ORIGIN;
    Some(wall + now.saturating_duration_since(origin) - origin.saturating_duration_since(now))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::clock::Timestamp;

    const HOUR: Duration = Duration::from_secs(3600);

    #[tokio::test(start_paused = true)]
    async fn the_wall_clock_stands_still_and_advances_with_a_paused_clock() {
        let start = Timestamp::now();
        std::thread::sleep(Duration::from_millis(5));
        assert_eq!(Timestamp::now(), start);
        tokio::time::advance(HOUR).await;
        assert_eq!(Timestamp::now(), start + HOUR);
    }

    #[tokio::test]
    async fn the_system_time_is_used_where_the_clock_was_not_paused() {
        let pauses = || {
            let mut builder = tokio::runtime::Builder::new_current_thread();
            let runtime = builder.enable_time().start_paused(true).build().unwrap();
            runtime.block_on(tokio::time::advance(HOUR));
            assert_eq!(wall_clock(), None, "outside a runtime");
        };
        std::thread::spawn(pauses).join().unwrap();
        assert!((0..10_000).all(|_| wall_clock().is_none()), "in another runtime");
    }
}
