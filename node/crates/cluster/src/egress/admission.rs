//! Admission control for tunnels: counts the tunnels of other nodes through this one, and decides
//! whether more may be opened.

use std::time::Duration;

use convoy_base::descriptors::{self, Consumer, Lease};
use tokio::sync::watch;

/// The admission phase.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// No new tunnels are admitted.
    Draining,
    /// All tunnels must close.
    Ended,
}

#[derive(Clone, Copy, Debug, Default)]
struct State {
    phase: Phase,
    count: usize,
    limit: usize,
}

/// The reason for rejecting a tunnel.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AdmissionError {
    /// The maximum number of tunnels has been reached.
    #[error("it has as many tunnels as it may have")]
    Full,
    /// The node is stopping.
    #[error("it is about to stop")]
    Stopping,
}

/// Counts and limits the open tunnels.
#[derive(Debug)]
pub(super) struct Admission {
    state: watch::Sender<State>,
}

impl Admission {
    pub(super) fn new(limit: usize) -> Self {
        Self { state: watch::Sender::new(State { limit, ..State::default() }) }
    }

    /// Admits one more tunnel.
    pub(super) fn enter(&self) -> Result<TunnelPermit, AdmissionError> {
        let _socket = descriptors::try_lease(Consumer::Tunnel).ok_or(AdmissionError::Full)?;
        let mut rejection = None;
        self.state.send_if_modified(|state| {
            match state.phase {
                Phase::Open if state.count < state.limit => state.count += 1,
                Phase::Open => rejection = Some(AdmissionError::Full),
                Phase::Draining | Phase::Ended => rejection = Some(AdmissionError::Stopping),
            }
            rejection.is_none()
        });
        match rejection {
            Some(rejection) => Err(rejection),
            None => Ok(TunnelPermit { state: self.state.clone(), _socket }),
        }
    }

    /// Whether the node is about to stop.
    pub(super) fn is_draining(&self) -> bool {
        self.state.borrow().phase != Phase::Open
    }

    /// The number of open tunnels.
    pub(super) fn count(&self) -> usize {
        self.state.borrow().count
    }

    /// Stops admitting tunnels and waits for the open ones to finish. After `grace` they are
    /// closed.
    pub(super) async fn drain(&self, grace: Duration) {
        self.state.send_modify(|state| state.phase = Phase::Draining);
        let mut state = self.state.subscribe();
        let empty = state.wait_for(|state| state.count == 0);
        if tokio::time::timeout(grace, empty).await.is_err() {
            self.state.send_modify(|state| state.phase = Phase::Ended);
        }
    }
}

/// A permit for one tunnel.
#[derive(Debug)]
pub(super) struct TunnelPermit {
    state: watch::Sender<State>,
    _socket: Lease,
}

impl TunnelPermit {
    /// Resolves when the session should end soon.
    pub(super) async fn draining(&self) {
        let mut state = self.state.subscribe();
        drop(state.wait_for(|state| state.phase != Phase::Open).await);
    }

    /// Resolves when the tunnel must close.
    pub(super) async fn ended(&self) {
        let mut state = self.state.subscribe();
        // This cannot fail, because `self` holds the sender.
        drop(state.wait_for(|state| state.phase == Phase::Ended).await);
    }
}

impl Drop for TunnelPermit {
    fn drop(&mut self) {
        self.state.send_modify(|state| state.count -= 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tunnels_beyond_the_limit_are_rejected() {
        let admission = Admission::new(2);
        let (one, _two) = (admission.enter().unwrap(), admission.enter().unwrap());
        assert_eq!(admission.enter().unwrap_err(), AdmissionError::Full);
        drop(one);
        assert!(admission.enter().is_ok());
        assert_eq!(admission.count(), 1, "the last permit was released again");
    }

    #[tokio::test]
    async fn drain_waits_and_then_closes_the_remaining_tunnels() {
        let admission = Admission::new(2);
        let permit = admission.enter().unwrap();
        let waiting = async {
            permit.ended().await;
            drop(permit);
        };
        tokio::join!(waiting, admission.drain(Duration::from_millis(20)));
        assert_eq!(
            (admission.count(), admission.enter().unwrap_err()),
            (0, AdmissionError::Stopping)
        );
    }
}
