//! Exponential back-off for group commit delays. When a delay gathers no further writes, the next
//! opportunities to delay are skipped: four times as many after each miss, up to 256.

/// The factor by which the number of skipped opportunities grows after each useless delay.
const GROWTH: u32 = 4;
/// The maximum number of opportunities skipped before a delay is tried again.
const PAUSE_MAX: u32 = 256;

/// The back-off state, derived from the results of recent delays.
#[derive(Debug, Default)]
pub(crate) struct LingerBackoff {
    /// The number of opportunities that remain to be skipped.
    pause: u32,
    /// The number of opportunities to skip after the next useless delay.
    next_pause: u32,
}

impl LingerBackoff {
    /// Consumes one opportunity to delay and returns whether to use it.
    pub(crate) const fn allows(&mut self) -> bool {
        let allows = self.pause == 0;
        self.pause = self.pause.saturating_sub(1);
        allows
    }

    /// Records that a delay gathered further writes.
    pub(crate) const fn record_hit(&mut self) {
        self.next_pause /= 2;
    }

    /// Records that a delay gathered nothing.
    pub(crate) fn record_miss(&mut self) {
        self.pause = self.next_pause;
        self.next_pause = (self.next_pause.max(1) * GROWTH).min(PAUSE_MAX);
    }
}
