//! Waiting for others before a commit is a bet. After bets that are lost, fewer and fewer are made.

/// After each wait in vain, so many times more chances are let pass than after the one before.
const GROWTH: u32 = 4;
/// Chances that are let pass before there is another try, at most.
const PAUSE_MAX: u32 = 256;

/// What has come of the last waits.
#[derive(Debug, Default)]
pub(crate) struct Distrust {
    /// Chances that are still let pass.
    pause: u32,
    /// How many will be after the next wait in vain.
    next_pause: u32,
}

impl Distrust {
    /// There is a chance to wait. Is it taken?
    pub(crate) const fn allows(&mut self) -> bool {
        let allows = self.pause == 0;
        self.pause = self.pause.saturating_sub(1);
        allows
    }

    /// A wait has paid.
    pub(crate) const fn paid(&mut self) {
        self.next_pause /= 2;
    }

    /// A wait was in vain.
    pub(crate) fn in_vain(&mut self) {
        self.pause = self.next_pause;
        self.next_pause = (self.next_pause.max(1) * GROWTH).min(PAUSE_MAX);
    }
}
