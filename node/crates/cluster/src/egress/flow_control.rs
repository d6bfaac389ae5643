//! Credit-based flow control for each direction of a tunnel.
//!
//! HTTP/2 also limits each call, but all calls on a connection share one window. A few slow servers
//! could exhaust it and block every other tunnel and snapshot. A receiver therefore always accepts
//! incoming data, buffers at most [`WINDOW`] bytes, and returns credit once it has forwarded them.

/// Maximum bytes in flight or buffered by the receiver, in each direction of a tunnel.
pub(super) const WINDOW: u32 = 128 << 10;
/// Maximum size of one frame.
pub(super) const FRAME_MAX: usize = 64 << 10;
/// Minimum amount of credit that is returned at a time.
const MIN_CREDIT: u32 = WINDOW / 4;

/// The other side violated the flow control window.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("more bytes than there was room for")]
pub(super) struct Overrun;

/// The sender's remaining credit in bytes.
#[derive(Debug)]
pub(super) struct SendWindow(u32);

impl Default for SendWindow {
    fn default() -> Self {
        Self(WINDOW)
    }
}

impl SendWindow {
    /// The maximum size of the next frame.
    pub(super) fn max_frame_bytes(&self) -> usize {
        FRAME_MAX.min(self.0 as usize)
    }

    /// Consumes credit for `count` sent bytes, which must not exceed `max_frame_bytes`.
    pub(super) fn spend(&mut self, count: usize) {
        let count = u32::try_from(count).unwrap_or(u32::MAX);
        self.0 = self.0.checked_sub(count).expect("the frame was limited to the available credit");
    }

    /// Adds credit for `count` bytes that the receiver has forwarded.
    pub(super) fn grant(&mut self, count: u32) -> Result<(), Overrun> {
        let sum = self.0.checked_add(count).filter(|sum| *sum <= WINDOW);
        self.0 = sum.ok_or(Overrun)?;
        Ok(())
    }
}

/// The receiver's side of the window: bytes received, and credit owed to the sender.
#[derive(Debug, Default)]
pub(super) struct ReceiveWindow {
    /// Bytes received for which no credit has been returned yet.
    received: u32,
    /// Bytes already forwarded for which no credit has been returned yet.
    owed: u32,
}

impl ReceiveWindow {
    /// Accounts for `count` received bytes.
    pub(super) fn on_received(&mut self, count: usize) -> Result<(), Overrun> {
        let sum = u32::try_from(count).ok().and_then(|count| self.received.checked_add(count));
        self.received = sum.filter(|sum| *sum <= WINDOW && count <= FRAME_MAX).ok_or(Overrun)?;
        Ok(())
    }

    /// Accounts for `count` forwarded bytes. Returns the credit to send once enough has
    /// accumulated.
    pub(super) fn on_forwarded(&mut self, count: usize) -> Option<u32> {
        self.owed += u32::try_from(count).unwrap_or(u32::MAX);
        if self.owed < MIN_CREDIT {
            return None;
        }
        self.received = self.received.saturating_sub(self.owed);
        Some(std::mem::take(&mut self.owed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_in_flight_never_exceed_the_window() {
        let (mut allowance, mut intake) = (SendWindow::default(), ReceiveWindow::default());
        let mut kept = 0;
        let mut state = 7_u64;
        for _ in 0..10_000 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let wanted = (state >> 40) as usize % (2 * FRAME_MAX);
            let sent = wanted.min(allowance.max_frame_bytes());
            allowance.spend(sent);
            intake.on_received(sent).unwrap();
            kept += sent;
            assert!(kept <= WINDOW as usize);
            let passed = (state >> 20) as usize % (kept + 1);
            kept -= passed;
            if let Some(credit) = intake.on_forwarded(passed) {
                allowance.grant(credit).unwrap();
            }
            assert!(kept > 0 || allowance.max_frame_bytes() > 0, "flow control is deadlocked");
        }
    }

    #[test]
    fn excess_data_or_credit_is_detected() {
        let mut intake = ReceiveWindow::default();
        assert_eq!(intake.on_received(FRAME_MAX + 1), Err(Overrun));
        for _ in 0..WINDOW as usize / FRAME_MAX {
            intake.on_received(FRAME_MAX).unwrap();
        }
        assert_eq!(intake.on_received(1), Err(Overrun));
        assert_eq!(SendWindow::default().grant(1), Err(Overrun));
    }
}
