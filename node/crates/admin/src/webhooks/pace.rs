//! How many events a request gets, and when an event whose requests keep failing is skipped.
//! Performs no I/O.
//!
//! A failure that the events may have caused makes the next request smaller, down to one event. If
//! that keeps failing, a later event is posted as a probe. Only the events before an accepted probe
//! are skipped, so an outage keeps the order. That proves nothing about their content, so skipped
//! events are posted again.

use std::time::Duration;

use convoy_state::webhook_policy::Fault;

/// The size of the first request. It grows with what the endpoint is seen to finish.
const FIRST_SIZE: u64 = 32;
/// Requests grow until they are expected to take this long.
const TARGET: Duration = Duration::from_secs(10);
/// How many requests must succeed before a reduced size grows again.
const HOLD: u32 = 16;
/// The distance of the probes doubles this often, to get past a run of refused events.
const PROBE_DISTANCES: u32 = 10;

/// What follows a failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Next {
    /// The same request, after a growing pause.
    Retry,
    /// A smaller request, after the shortest pause.
    Smaller,
    /// A probe with the later event that has this index, or with the last one. Then a retry.
    Probe(usize),
    /// Later events overtake the event.
    Skip,
}

/// What the requests so far have shown about an endpoint.
pub(super) struct Pace {
    size: u64,
    hold: u32,
    /// How often in a row the first event has failed alone, and the probes made meanwhile.
    strikes: u32,
    probes: u32,
    /// The id of the event that was accepted as a probe, until the position has passed it.
    pub(super) witness: Option<String>,
}

impl Pace {
    pub(super) const fn new() -> Self {
        Self { size: FIRST_SIZE, hold: 0, strikes: 0, probes: 0, witness: None }
    }

    /// The most events in the next request.
    pub(super) const fn size(&self) -> u64 {
        self.size
    }

    /// Notes that the endpoint has accepted a request with this number of events.
    pub(super) fn accepted(&mut self, events: u64, took: Duration) {
        (self.strikes, self.probes) = (0, 0);
        if self.hold > 0 {
            self.hold -= 1;
            return;
        }
        let fitting = (u128::from(events) * TARGET.as_millis()).div_ceil(took.as_millis().max(1));
        self.size = self.size.max(u64::try_from(fitting).unwrap_or(u64::MAX).min(2 * events));
    }

    /// Notes that the endpoint has accepted the probe with this event.
    pub(super) fn witnessed(&mut self, id: String) {
        (self.strikes, self.probes, self.witness) = (0, 0, Some(id));
    }

    /// Forgets the evidence about the first events, which have left the backlog.
    pub(super) fn forget(&mut self) {
        (self.strikes, self.probes, self.witness) = (0, 0, None);
    }

    /// Notes that a request with this number of events has failed.
    pub(super) fn failed(&mut self, events: u64, fault: Fault) -> Next {
        let (divisor, before_probe, after_probe) = match fault {
            Fault::Unavailable => {
                self.strikes = 0;
                return Next::Retry;
            }
            Fault::Refused => (2, 3, 2),
            Fault::Unclear => (2, 5, 4),
            // Each attempt takes long, and the endpoint may have handled its events.
            Fault::Slow => (4, 3, 2),
        };
        if events > 1 {
            (self.size, self.hold, self.strikes) = ((events / divisor).max(1), HOLD, 0);
            return Next::Smaller;
        }
        // The size was not the cause.
        self.hold = 0;
        self.strikes = self.strikes.saturating_add(1);
        match self.witness {
            Some(_) if self.strikes >= after_probe => {
                self.strikes = 0;
                Next::Skip
            }
            None if self.strikes >= before_probe => {
                let index = (1 << self.probes) - 1;
                self.probes = (self.probes + 1) % PROBE_DISTANCES;
                Next::Probe(index)
            }
            Some(_) | None => Next::Retry,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The sizes of 40 requests to an endpoint that needs this long for a request and for an event.
    fn sizes(request_ms: u64, event_ms: u64) -> Vec<u64> {
        let mut pace = Pace::new();
        let request = |_| {
            let events = pace.size().min(500);
            match request_ms + events * event_ms {
                ms @ ..15_000 => pace.accepted(events, Duration::from_millis(ms)),
                _ => assert_eq!(pace.failed(events, Fault::Slow), Next::Smaller),
            }
            events
        };
        (0..40).map(request).collect()
    }

    #[test]
    fn the_size_follows_what_the_endpoint_finishes() {
        assert_eq!(sizes(10, 0)[..6], [32, 64, 128, 256, 500, 500]);
        assert_eq!(sizes(0, 150)[..4], [32, 64, 67, 67]);
        assert_eq!(sizes(8000, 0)[39], 500);
        let slow = sizes(0, 2500);
        assert_eq!((&slow[..3], slow[39]), (&[32, 8, 2][..], 4));
    }

    #[test]
    fn an_event_is_skipped_only_after_a_later_one_was_accepted() {
        let mut pace = Pace::new();
        assert_eq!((pace.failed(3, Fault::Refused), pace.size()), (Next::Smaller, 1));
        let next = [(); 5].map(|()| pace.failed(1, Fault::Refused));
        assert_eq!(
            next,
            [Next::Retry, Next::Retry, Next::Probe(0), Next::Probe(1), Next::Probe(3)]
        );
        assert!((0..1000).all(|_| pace.failed(1, Fault::Refused) != Next::Skip));
        pace.witnessed("7".into());
        assert!((0..10).all(|_| pace.failed(1, Fault::Unavailable) == Next::Retry));
        assert_eq!([(); 2].map(|()| pace.failed(1, Fault::Refused)), [Next::Retry, Next::Skip]);
    }

    #[test]
    fn an_endpoint_that_is_away_keeps_its_size() {
        let mut pace = Pace::new();
        assert_eq!(pace.failed(20, Fault::Unavailable), Next::Retry);
        assert_eq!(pace.size(), FIRST_SIZE);
    }
}
