//! Decides when a queue that has a working connection may open another. A connection with its TLS
//! handshake costs more than several messages, so a few messages first wait briefly for one of the
//! open connections.

use std::time::Duration;

use convoy_base::clock::Instant;

/// How long batches may wait for busy connections before more are opened.
const PATIENCE: Duration = Duration::from_millis(100);
/// The number of ready batches from which a queue has a backlog, and opens more connections at
/// once.
pub(super) const BACKLOG_BATCHES: usize = 16;

/// Tracks since when batches have been waiting for working connections without interruption.
#[derive(Debug, Default)]
pub(super) struct RampUp {
    waiting_since: Option<Instant>,
}

impl RampUp {
    /// Records that `waiting` batches are left after assignment. Returns the time before which no
    /// connection should be opened for them, if there is one.
    pub(super) fn hold(
        &mut self,
        waiting: usize,
        is_served: bool,
        now: Instant,
    ) -> Option<Instant> {
        if waiting == 0 || !is_served {
            self.waiting_since = None;
            return None;
        }
        let until = *self.waiting_since.get_or_insert(now) + PATIENCE;
        (waiting < BACKLOG_BATCHES && now < until).then_some(until)
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn only_a_few_batches_wait_and_only_briefly_for_a_working_connection() {
        let (mut ramp, start) = (RampUp::default(), monotonic());
        let end = start + PATIENCE;
        assert_eq!(ramp.hold(1, false, start), None, "the first connection");
        assert_eq!(ramp.hold(1, true, start), Some(end));
        assert_eq!(ramp.hold(BACKLOG_BATCHES, true, start), None, "a backlog");
        assert_eq!(ramp.hold(2, true, start + PATIENCE / 2), Some(end));
        assert_eq!(ramp.hold(2, true, end), None, "a slow server");
        assert_eq!(ramp.hold(1, true, end), None, "further connections do not wait again");
        assert_eq!(ramp.hold(0, true, end), None);
        assert_eq!(ramp.hold(1, true, end), Some(end + PATIENCE));
    }
}
