//! Back-off and logging for a background task that repeats an operation until it succeeds.
//!
//! A few failures are normal during an election, so only a longer series is worth a warning.

use std::fmt::Display;
use std::time::Duration;

use crate::clock::{Instant, monotonic};

/// The pause after the first failure. It doubles with each further one.
const FIRST_PAUSE: Duration = Duration::from_millis(500);
const MAX_DOUBLINGS: u32 = 6;
/// The number of failures in a row at which the warning is logged.
const WARN_AT: u32 = 5;

/// The failures in a row of one operation.
#[derive(Debug, Default)]
pub struct Retry {
    failures: u32,
    not_before: Option<Instant>,
}

impl Retry {
    /// Whether the pause after the last failure is over.
    #[must_use]
    pub fn is_due(&self) -> bool {
        self.not_before.is_none_or(|at| at <= monotonic())
    }

    /// Records the result of an attempt to do `action`, such as `end expired pauses`.
    pub fn note<T>(&mut self, action: &str, result: Result<T, impl Display>) {
        let Err(error) = result else {
            if self.failures >= WARN_AT {
                tracing::info!("can {action} again, after {} failures", self.failures);
            }
            *self = Self::default();
            return;
        };
        self.not_before = Some(monotonic() + FIRST_PAUSE * (1 << self.failures.min(MAX_DOUBLINGS)));
        self.failures = self.failures.saturating_add(1);
        if self.failures == WARN_AT {
            tracing::warn!("cannot {action}, will keep trying: {error}");
        } else {
            tracing::debug!("cannot {action}: {error}");
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, pipe};
    use std::sync::Arc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_pause_doubles_up_to_its_limit_and_ends_with_a_success() {
        let mut retry = Retry::default();
        for pause_ms in [500, 1000, 2000, 4000, 8000, 16_000, 32_000, 32_000] {
            assert!(retry.is_due());
            retry.note("write", Err::<(), _>("no leader"));
            tokio::time::advance(Duration::from_millis(pause_ms - 1)).await;
            assert!(!retry.is_due(), "{pause_ms}");
            tokio::time::advance(Duration::from_millis(1)).await;
        }
        retry.note("write", Ok::<_, &str>(()));
        retry.note("write", Err::<(), _>("no leader"));
        tokio::time::advance(FIRST_PAUSE).await;
        assert!(retry.is_due());
    }

    #[test]
    fn a_long_series_logs_one_warning_and_its_end_and_a_short_one_nothing() {
        let (mut reader, writer) = pipe().unwrap();
        let log = tracing_subscriber::fmt().with_writer(Arc::new(writer)).with_ansi(false);
        tracing::subscriber::with_default(log.without_time().with_target(false).finish(), || {
            let mut retry = Retry::default();
            for failures in [4, 20, 0] {
                (0..failures).for_each(|_| retry.note("write", Err::<(), _>("no leader")));
                retry.note("write", Ok::<_, &str>(()));
            }
        });
        let mut text = String::new();
        reader.read_to_string(&mut text).unwrap();
        let expected = [
            "WARN cannot write, will keep trying: no leader",
            "INFO can write again, after 20 failures",
        ];
        assert_eq!(text.lines().map(str::trim).collect::<Vec<_>>(), expected);
    }
}
