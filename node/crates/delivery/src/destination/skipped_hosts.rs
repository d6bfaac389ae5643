//! Hosts of a queue that are not to be tried for a while.

use std::net::SocketAddr;

use convoy_base::clock::Instant;
use convoy_message::Outcome;

/// Hosts remembered; a plan has fewer.
const HOSTS_MAX: usize = 64;

#[derive(Debug)]
struct Skipped {
    host: SocketAddr,
    until: Instant,
    /// What it said if it was reached and took nothing.
    refusal: Option<Outcome>,
}

#[derive(Debug, Default)]
pub(super) struct Hosts {
    skipped: Vec<Skipped>,
}

impl Hosts {
    /// Leaves a host alone until then.
    pub(super) fn skip(&mut self, host: SocketAddr, until: Instant, refusal: Option<Outcome>) {
        self.skipped.retain(|known| known.host != host);
        if self.skipped.len() < HOSTS_MAX {
            self.skipped.push(Skipped { host, until, refusal });
        }
    }

    /// Is this what one of them said that was reached?
    pub(super) fn have_said(&self, outcome: &Outcome) -> bool {
        self.skipped.iter().any(|known| known.refusal.as_ref() == Some(outcome))
    }

    /// Those that are to be left alone, and what they said.
    pub(super) fn skipped(&mut self, now: Instant) -> Vec<(SocketAddr, Option<Outcome>)> {
        self.skipped.retain(|known| known.until > now);
        self.skipped.iter().map(|known| (known.host, known.refusal.clone())).collect()
    }

    /// Everything may work again.
    pub(super) fn clear(&mut self) {
        self.skipped.clear();
    }
}
