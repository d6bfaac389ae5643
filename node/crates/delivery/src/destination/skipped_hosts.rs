//! The hosts that a queue skips for a while after they failed.

use std::net::SocketAddr;

use convoy_base::clock::Instant;
use convoy_message::Outcome;

/// Maximum number of hosts remembered. A routing plan always has fewer.
const HOSTS_MAX: usize = 64;

#[derive(Debug)]
struct Skipped {
    host: SocketAddr,
    until: Instant,
    /// The host's reply, if it was reachable but refused mail.
    refusal: Option<Outcome>,
}

#[derive(Debug, Default)]
pub(super) struct SkippedHosts {
    skipped: Vec<Skipped>,
}

impl SkippedHosts {
    /// Skips `host` until the given time.
    pub(super) fn skip(&mut self, host: SocketAddr, until: Instant, refusal: Option<Outcome>) {
        self.skipped.retain(|known| known.host != host);
        if self.skipped.len() < HOSTS_MAX {
            self.skipped.push(Skipped { host, until, refusal });
        }
    }

    /// Whether one of the skipped hosts refused mail with this outcome.
    pub(super) fn has_refusal(&self, outcome: &Outcome) -> bool {
        self.skipped.iter().any(|known| known.refusal.as_ref() == Some(outcome))
    }

    /// The hosts that are still being skipped, each with its refusal if it gave one.
    pub(super) fn skipped(&mut self, now: Instant) -> Vec<(SocketAddr, Option<Outcome>)> {
        self.skipped.retain(|known| known.until > now);
        self.skipped.iter().map(|known| (known.host, known.refusal.clone())).collect()
    }

    /// Allows all hosts to be tried again.
    pub(super) fn clear(&mut self) {
        self.skipped.clear();
    }
}
