//! How a connection learns that its place is wanted back.

use convoy_config::settings::Priority;
use tokio::sync::watch;

/// What the holder of a place has to do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    /// Go on.
    #[default]
    Stay,
    /// End after the current message.
    Finish,
    /// End before anything else becomes final: the place is somebody else's.
    Stop,
}

/// Tells the holder of a permit.
#[derive(Debug, Default)]
pub(super) struct Recall {
    stage: watch::Sender<Stage>,
    /// That of its queue.
    pub(super) priority: Priority,
}

impl Recall {
    pub(super) fn new(priority: Priority) -> Self {
        Self { stage: watch::Sender::default(), priority }
    }

    pub(super) fn raise(&self, stage: Stage) {
        self.stage.send_if_modified(|old| {
            let higher = stage > *old;
            *old = stage.max(*old);
            higher
        });
    }

    pub(super) fn stage(&self) -> Stage {
        *self.stage.borrow()
    }

    /// Resolves when the place is wanted back at this stage or a later one.
    pub(super) async fn raised(&self, least: Stage) {
        let mut stage = self.stage.subscribe();
        // The sender lives as long as this.
        drop(stage.wait_for(|stage| *stage >= least).await);
    }
}
