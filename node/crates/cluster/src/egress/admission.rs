//! How many tunnels there are on this node for others, and whether more may come.

use std::time::Duration;

use convoy_base::descriptors::{self, Consumer, Lease};
use tokio::sync::watch;

/// What tunnels may do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// No more come.
    Draining,
    /// All end.
    Ended,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    phase: Phase,
    count: usize,
    most: usize,
}

/// Why a tunnel may not be opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Shut {
    /// There are as many as may be.
    #[error("it has as many tunnels as it may have")]
    Full,
    /// The node stops.
    #[error("it is about to stop")]
    Stopping,
}

/// Counts tunnels.
#[derive(Debug)]
pub(super) struct Gate {
    state: watch::Sender<State>,
}

impl Gate {
    pub(super) fn new(most: usize) -> Self {
        Self { state: watch::Sender::new(State { most, ..State::default() }) }
    }

    /// Lets one more in.
    pub(super) fn enter(&self) -> Result<Pass, Shut> {
        let _socket = descriptors::try_lease(Consumer::Tunnel).ok_or(Shut::Full)?;
        let mut shut = None;
        self.state.send_if_modified(|state| {
            match state.phase {
                Phase::Open if state.count < state.most => state.count += 1,
                Phase::Open => shut = Some(Shut::Full),
                Phase::Draining | Phase::Ended => shut = Some(Shut::Stopping),
            }
            shut.is_none()
        });
        match shut {
            Some(shut) => Err(shut),
            None => Ok(Pass { state: self.state.clone(), _socket }),
        }
    }

    /// Is the node about to stop?
    pub(super) fn is_draining(&self) -> bool {
        self.state.borrow().phase != Phase::Open
    }

    /// Tunnels that are open.
    pub(super) fn count(&self) -> usize {
        self.state.borrow().count
    }

    /// Lets nobody in any more and waits for those inside; after `grace` they are ended.
    pub(super) async fn drain(&self, grace: Duration) {
        self.state.send_modify(|state| state.phase = Phase::Draining);
        let mut state = self.state.subscribe();
        let empty = state.wait_for(|state| state.count == 0);
        if tokio::time::timeout(grace, empty).await.is_err() {
            self.state.send_modify(|state| state.phase = Phase::Ended);
        }
    }
}

/// The right to one tunnel.
#[derive(Debug)]
pub(super) struct Pass {
    state: watch::Sender<State>,
    _socket: Lease,
}

impl Pass {
    /// Resolves when the session should end soon.
    pub(super) async fn draining(&self) {
        let mut state = self.state.subscribe();
        drop(state.wait_for(|state| state.phase != Phase::Open).await);
    }

    /// Resolves when the tunnel has to end.
    pub(super) async fn ended(&self) {
        let mut state = self.state.subscribe();
        // The sender is held here.
        drop(state.wait_for(|state| state.phase == Phase::Ended).await);
    }
}

impl Drop for Pass {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn no_more_come_in_than_may() {
        let gate = Gate::new(2);
        let (one, _two) = (gate.enter().unwrap(), gate.enter().unwrap());
        assert_eq!(gate.enter().unwrap_err(), Shut::Full);
        drop(one);
        assert!(gate.enter().is_ok());
        assert_eq!(gate.count(), 1, "the last one has left again");
    }

    #[tokio::test]
    async fn a_drain_waits_and_then_ends_what_is_left() {
        let gate = Gate::new(2);
        let pass = gate.enter().unwrap();
        let waiting = async {
            pass.ended().await;
            drop(pass);
        };
        tokio::join!(waiting, gate.drain(Duration::from_millis(20)));
        assert_eq!((gate.count(), gate.enter().unwrap_err()), (0, Shut::Stopping));
    }
}
