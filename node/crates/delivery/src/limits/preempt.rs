//! Preemption: signals to a connection that it must give up its slot.

use std::sync::Weak;

use convoy_config::settings::Priority;
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};

/// What the holder of a connection slot must do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PreemptStage {
    /// Keep running.
    #[default]
    Stay,
    /// Close after the current message.
    Finish,
    /// Close immediately, without sending another final dot: the slot has been reassigned.
    Stop,
}

/// An idle connection that has passed on its slot and is still open.
#[derive(Debug)]
pub(super) struct Predecessor<S> {
    /// The number under which the connection is offered to other queues.
    pub(super) offer: u64,
    /// The connection's slot under `total-max-smtp-out`. A successor that has received another slot
    /// takes this one too, since none may become free while the connection waits for it.
    pub(super) total: Weak<Mutex<Vec<S>>>,
    /// Dropped with the successor's permit, which makes the connection close.
    pub(super) _wanted: oneshot::Sender<()>,
}

/// The preemption signal for the holder of a permit. `S` is the type of a slot, which the wait
/// queues only pass on.
#[derive(Debug)]
pub(super) struct Preemption<S> {
    stage: watch::Sender<PreemptStage>,
    /// The priority of the holder's queue.
    pub(super) priority: Priority,
    /// The connection from which the holder received a slot.
    pub(super) predecessor: Mutex<Option<Predecessor<S>>>,
}

impl<S> Preemption<S> {
    pub(super) fn new(priority: Priority) -> Self {
        Self { stage: watch::Sender::default(), priority, predecessor: Mutex::default() }
    }

    pub(super) fn raise(&self, stage: PreemptStage) {
        self.stage.send_if_modified(|old| {
            let higher = stage > *old;
            *old = stage.max(*old);
            higher
        });
    }

    pub(super) fn stage(&self) -> PreemptStage {
        *self.stage.borrow()
    }

    /// Resolves when preemption reaches the stage `least` or a later one.
    pub(super) async fn raised(&self, least: PreemptStage) {
        let mut stage = self.stage.subscribe();
        // Never fails: `self` owns the sender.
        drop(stage.wait_for(|stage| *stage >= least).await);
    }
}
