//! The hosts that a queue skips for a while after they failed.

use std::net::SocketAddr;
use std::sync::{Arc, Weak};

use convoy_base::clock::Instant;
use convoy_message::Outcome;

use crate::outcome::judge::Verdict;

/// Maximum number of hosts remembered. A routing plan always has fewer.
const HOSTS_MAX: usize = 64;

#[derive(Clone, Debug)]
pub(crate) struct Skipped {
    host: SocketAddr,
    until: Instant,
    /// The host's reply, if it was reachable but refused mail.
    pub(crate) refusal: Option<Verdict>,
}

#[derive(Debug, Default)]
pub(crate) struct SkippedHosts {
    skipped: Vec<Skipped>,
    /// Snapshots are valid until this is replaced.
    validity: Arc<()>,
}

impl SkippedHosts {
    /// Skips `host` until the given time.
    pub(crate) fn skip(&mut self, host: SocketAddr, until: Instant, refusal: Option<Verdict>) {
        self.skipped.retain(|known| known.host != host);
        if self.skipped.len() < HOSTS_MAX {
            self.skipped.push(Skipped { host, until, refusal });
        }
    }

    /// Whether one of the skipped hosts refused mail with this outcome.
    pub(crate) fn has_refusal(&self, outcome: &Outcome) -> bool {
        self.skipped
            .iter()
            .any(|known| known.refusal.as_ref().is_some_and(|it| it.outcome == *outcome))
    }

    /// The hosts that are still being skipped, each with its refusal if it gave one.
    pub(crate) fn snapshot(&mut self, now: Instant) -> SkipSnapshot {
        self.skipped.retain(|known| known.until > now);
        SkipSnapshot { skipped: self.skipped.clone(), validity: Arc::downgrade(&self.validity) }
    }

    /// Allows all hosts to be tried again, also by the sessions that are running.
    pub(crate) fn clear(&mut self) {
        *self = Self::default();
    }
}

/// The hosts that were skipped when a session began. The session may outlast the skips: in a rollup
/// queue, it stays without a connection for as long as it gets mail.
#[derive(Debug)]
pub(crate) struct SkipSnapshot {
    skipped: Vec<Skipped>,
    validity: Weak<()>,
}

impl SkipSnapshot {
    /// Whether any host was skipped when the session began.
    pub(crate) const fn had_hosts(&self) -> bool {
        !self.skipped.is_empty()
    }

    /// The skip of `host`, unless it has expired or was cleared.
    pub(crate) fn get(&self, host: SocketAddr, now: Instant) -> Option<&Skipped> {
        let found = self.skipped.iter().find(|known| known.host == host)?;
        (found.until > now && self.validity.strong_count() > 0).then_some(found)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn a_skip_ends_in_a_snapshot_when_it_expires_or_is_cleared() {
        let [host, other] = [1, 2].map(|n| SocketAddr::from(([192, 0, 2, n], 25)));
        let (mut all, now) = (SkippedHosts::default(), monotonic());
        let until = now + Duration::from_secs(5);
        all.skip(host, until, None);
        let snapshot = all.snapshot(now);
        assert!(snapshot.get(host, now).is_some() && snapshot.get(other, now).is_none());
        assert!(snapshot.get(host, until).is_none());
        all.clear();
        assert!(snapshot.get(host, now).is_none());
    }
}
