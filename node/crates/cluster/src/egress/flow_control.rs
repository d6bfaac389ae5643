//! How much one direction of a tunnel may have on its way.
//!
//! HTTP/2 bounds each call too, but all calls of a connection share one window: a few slow servers
//! would hold it, and with it every other tunnel and snapshot. So a receiver always takes what
//! comes, keeps at most [`WINDOW`] bytes of it, and says when it has passed them on.

/// Bytes that may be under way or kept by the receiver, in each direction of a tunnel.
pub(super) const WINDOW: u32 = 128 << 10;
/// Bytes of one frame.
pub(super) const FRAME_MAX: usize = 64 << 10;
/// Room is given back in portions of at least this.
const PORTION: u32 = WINDOW / 4;

/// The other side does not keep to the window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("more bytes than there was room for")]
pub(super) struct Overrun;

/// What a sender may still send.
#[derive(Debug)]
pub(super) struct Allowance(u32);

impl Default for Allowance {
    fn default() -> Self {
        Self(WINDOW)
    }
}

impl Allowance {
    /// Bytes that the next frame may have.
    pub(super) fn most(&self) -> usize {
        FRAME_MAX.min(self.0 as usize)
    }

    /// `count` bytes were sent, not more than [`Self::most`].
    pub(super) fn spend(&mut self, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.0 = self.0.checked_sub(count).expect("the frame was cut to the allowance");
    }

    /// The receiver has passed on `count` bytes.
    pub(super) fn grant(&mut self, count: u32) -> Result<(), Overrun> {
        let sum = self.0.checked_add(count).filter(|sum| *sum <= WINDOW);
        self.0 = sum.ok_or(Overrun)?;
        Ok(())
    }
}

/// What a receiver keeps, and what it owes the sender.
#[derive(Debug, Default)]
pub(super) struct Intake {
    /// Came and was not given back yet.
    taken: u32,
    /// Passed on and not given back yet.
    owed: u32,
}

impl Intake {
    /// `count` bytes came.
    pub(super) fn take(&mut self, count: usize) -> Result<(), Overrun> {
        let sum = u32::try_from(count).ok().and_then(|count| self.taken.checked_add(count));
        self.taken = sum.filter(|sum| *sum <= WINDOW && count <= FRAME_MAX).ok_or(Overrun)?;
        Ok(())
    }

    /// `count` bytes were passed on; gives what the sender is to be told, once it is worth it.
    pub(super) fn passed(&mut self, count: usize) -> Option<u32> {
        self.owed += u32::try_from(count).unwrap_or(u32::MAX);
        if self.owed < PORTION {
            return None;
        }
        self.taken = self.taken.saturating_sub(self.owed);
        Some(std::mem::take(&mut self.owed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_sender_never_has_more_than_the_window_under_way() {
        let (mut allowance, mut intake) = (Allowance::default(), Intake::default());
        let mut kept = 0;
        let mut state = 7_u64;
        for _ in 0..10_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let wanted = (state >> 40) as usize % (2 * FRAME_MAX);
            let sent = wanted.min(allowance.most());
            allowance.spend(sent);
            intake.take(sent).unwrap();
            kept += sent;
            assert!(kept <= WINDOW as usize);
            let passed = (state >> 20) as usize % (kept + 1);
            kept -= passed;
            if let Some(credit) = intake.passed(passed) {
                allowance.grant(credit).unwrap();
            }
            assert!(kept > 0 || allowance.most() > 0, "nothing moves any more");
        }
    }

    #[test]
    fn who_sends_or_gives_back_too_much_is_found_out() {
        let mut intake = Intake::default();
        assert_eq!(intake.take(FRAME_MAX + 1), Err(Overrun));
        for _ in 0..WINDOW as usize / FRAME_MAX {
            intake.take(FRAME_MAX).unwrap();
        }
        assert_eq!(intake.take(1), Err(Overrun));
        assert_eq!(Allowance::default().grant(1), Err(Overrun));
    }
}
