//! The run state of a node: starting, running, draining or stopping.

use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_admin::ports::RunState;
use convoy_base::serial::Mutex;
use convoy_config::Config;

/// Holds the node's run state, which the admin service and shutdown change.
pub(crate) struct RunStateCell {
    config: Arc<ArcSwap<Config>>,
    state: Mutex<RunState>,
}

impl RunStateCell {
    pub(crate) fn new(config: Arc<ArcSwap<Config>>) -> Self {
        Self { config, state: Mutex::new(RunState::Running) }
    }

    /// The current state. A running node counts as starting until it has the shared configuration.
    pub(crate) fn get(&self) -> RunState {
        match *self.state.lock() {
            RunState::Running if self.config.load().is_part => RunState::Starting,
            state => state,
        }
    }

    pub(crate) fn set(&self, state: RunState) {
        *self.state.lock() = state;
    }

    /// Ends a drain. Has no effect on a node that is shutting down.
    pub(crate) fn undrain(&self) {
        let mut state = self.state.lock();
        if *state == RunState::Draining {
            *state = RunState::Running;
        }
    }
}
