//! Signal handling: the events that stop a node or reload its configuration.

use anyhow::{Context, Result};
use convoy_store::db::FatalHook;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::sync::mpsc;
use tracing::{error, info};

/// The reason for stopping the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StopReason {
    /// SIGTERM or SIGINT.
    Requested,
    /// The store failed, so nothing more may be written.
    Failed,
    /// The store is damaged, and a restart repairs it.
    Repairing,
}

/// Listens for process signals and for fatal errors of the store.
pub(super) struct Signals {
    terminate: Signal,
    interrupt: Signal,
    hangup: Signal,
    failed: mpsc::Receiver<String>,
    fatal_hook: FatalHook,
}

impl Signals {
    /// Installs the signal handlers.
    pub(super) fn listen() -> Result<Self> {
        let (report, failed) = mpsc::channel(1);
        let failure = FatalHook::new(move |reason| {
            // The first report is enough, and the receiver lives as long as the node.
            let _ = report.try_send(reason);
        });
        let listen = |kind| signal(kind).context("cannot listen for signals");
        Ok(Self {
            terminate: listen(SignalKind::terminate())?,
            interrupt: listen(SignalKind::interrupt())?,
            hangup: listen(SignalKind::hangup())?,
            failed,
            fatal_hook: failure,
        })
    }

    /// The hook that the store calls on a fatal error.
    pub(super) fn fatal_hook(&self) -> FatalHook {
        self.fatal_hook.clone()
    }

    /// Waits for a reason to stop while the node is still starting.
    pub(super) async fn wait_during_startup(&mut self) -> StopReason {
        tokio::select! {
            _ = self.terminate.recv() => StopReason::Requested,
            _ = self.interrupt.recv() => StopReason::Requested,
            Some(reason) = self.failed.recv() => {
                eprintln!("mtad: stopping after a fatal error: {reason}");
                StopReason::Failed
            }
        }
    }

    /// Waits for a reason to stop, calling `reload` on each SIGHUP.
    pub(super) async fn wait(&mut self, reload: impl Fn()) -> StopReason {
        loop {
            tokio::select! {
                _ = self.terminate.recv() => return StopReason::Requested,
                _ = self.interrupt.recv() => return StopReason::Requested,
                _ = self.hangup.recv() => {
                    info!("SIGHUP: reloading the configuration");
                    reload();
                }
                Some(reason) = self.failed.recv() => {
                    error!("stopping after a fatal error: {reason}");
                    eprintln!("mtad: stopping after a fatal error: {reason}");
                    return StopReason::Failed;
                }
            }
        }
    }
}
