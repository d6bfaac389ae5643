//! When a replica is too far behind to be sent entries.
//!
//! Raft removes nothing from a log that may be on its way to somebody. A replica that is slower than mail
//! comes in, or whose disk does not answer, would keep on the disk of its leader all that it lacks. So
//! its stream ends when the log has given that up: a snapshot takes the place of entries.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, sleep_until};

/// What was given up a moment ago is mostly on its way.
const GRACE: Duration = Duration::from_secs(5);

/// How far a replica has the log.
pub(super) struct Behind {
    /// It has the entries up to this one.
    upto: u64,
    /// Those up to this one are kept for nobody.
    given_up: watch::Receiver<u64>,
    /// Up to where it lacked them, and when it should have them.
    lacks: Option<(u64, Instant)>,
}

impl Behind {
    /// It has the entries up to this one.
    pub(super) const fn new(upto: u64, given_up: watch::Receiver<u64>) -> Self {
        Self { upto, given_up, lacks: None }
    }

    /// It has some more.
    pub(super) fn has(&mut self, upto: u64) {
        self.upto = self.upto.max(upto);
        self.lacks = self.lacks.filter(|(lacks, _)| *lacks > self.upto);
    }

    /// Resolves when it has lacked for too long what is kept for nobody.
    pub(super) async fn too_far(&mut self) {
        if self.lacks.is_none() {
            let upto = self.upto;
            let given_up = self.given_up.wait_for(|given_up| *given_up > upto).await.map(|to| *to);
            // A log that is gone gives nothing up.
            let Ok(given_up) = given_up else { return std::future::pending().await };
            self.lacks = Some((given_up, Instant::now() + GRACE));
        }
        if let Some((_, until)) = self.lacks {
            sleep_until(until).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_replica_gets_what_was_given_up_if_it_takes_it_soon() {
        let log = watch::Sender::new(5);
        let mut behind = Behind::new(5, log.subscribe());
        assert!(behind.too_far().now_or_never().is_none() && behind.lacks.is_none());
        log.send_replace(9);
        assert!(behind.too_far().now_or_never().is_none());
        behind.has(8);
        let since = behind.lacks;
        assert!(since.is_some() && behind.too_far().now_or_never().is_none());
        assert_eq!(behind.lacks, since, "its time goes on while it gets some");
        behind.has(9);
        assert_eq!(behind.lacks, None);
        log.send_replace(10);
        assert!(behind.too_far().now_or_never().is_none());
        behind.lacks = behind.lacks.map(|(lacks, until)| (lacks, until - GRACE));
        behind.too_far().await;
    }
}
