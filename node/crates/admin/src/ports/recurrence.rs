//! Detects a fault that keeps returning, so that a display does not change with each return.

use std::time::Duration;

use convoy_base::clock::Instant;

/// A fault that returns within this time is recurring, until it has been absent for as long.
const QUIET: Duration = Duration::from_secs(30);

/// The recent observations of one fault.
#[derive(Debug, Default)]
pub(crate) struct Recurrence {
    last_seen: Option<Instant>,
    is_present: bool,
    has_returned: bool,
}

impl Recurrence {
    /// Records an observation. Returns whether the fault is absent, but recurring.
    pub(crate) fn observe(&mut self, is_present: bool, now: Instant) -> bool {
        let is_recent = self.last_seen.is_some_and(|at| now < at + QUIET);
        let returns = is_present && !self.is_present;
        self.has_returned = is_recent && (self.has_returned || returns);
        self.is_present = is_present;
        if is_present {
            self.last_seen = Some(now);
        }
        self.has_returned && !is_present
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::monotonic;

    use super::*;

    #[test]
    fn only_a_fault_that_has_returned_is_remembered() {
        // One observation every ten seconds: `x` is the fault, and `r` its memory.
        for expected in [".xxx....", ".x.xrr..", "x.xrxrxrr.", "x...x..."] {
            let (mut recurrence, start) = (Recurrence::default(), monotonic());
            let shown = (0..).zip(expected.chars()).map(|(n, seen)| {
                let is_recurring = recurrence.observe(seen == 'x', start + QUIET / 3 * n);
                match (seen, is_recurring) {
                    (_, true) => 'r',
                    ('x', false) => 'x',
                    (_, false) => '.',
                }
            });
            assert_eq!(shown.collect::<String>(), expected);
        }
    }
}
