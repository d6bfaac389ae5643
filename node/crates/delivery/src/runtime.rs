//! The threads on which delivery runs, and its shutdown.

use std::sync::atomic::{AtomicUsize, Ordering};

use actix::{Actor, Addr, Context};
use actix_rt::ArbiterHandle;
use convoy_base::serial::Mutex;
use convoy_base::serial::Part;
use tokio::sync::{mpsc, watch};

/// The delivery threads and the shutdown signal.
pub(crate) struct Runtime {
    arbiters: Vec<ArbiterHandle>,
    next_arbiter: AtomicUsize,
    /// Becomes true when the node starts to shut down.
    stopping: watch::Sender<bool>,
    /// Every session holds a clone of this sender. It is removed at shutdown, so that no new
    /// session can start.
    sessions: Mutex<Option<mpsc::Sender<()>>>,
}

impl Runtime {
    /// `sessions` is the sender whose clones serve as session tokens. After [`Self::stop`], its
    /// channel closes when the last session has ended.
    pub(crate) fn new(arbiters: Vec<ArbiterHandle>, sessions: mpsc::Sender<()>) -> Self {
        Self {
            arbiters,
            next_arbiter: AtomicUsize::new(0),
            stopping: watch::Sender::new(false),
            sessions: Mutex::new(Some(sessions)),
        }
    }

    /// Picks a delivery thread, round-robin.
    pub(crate) fn arbiter(&self) -> &ArbiterHandle {
        let index = self.next_arbiter.fetch_add(1, Ordering::Relaxed);
        &self.arbiters[index % self.arbiters.len()]
    }

    /// The token that a session holds while it runs, or `None` if no session may start any more.
    pub(crate) fn session_token(&self) -> Option<mpsc::Sender<()>> {
        self.sessions.lock().clone()
    }

    /// Signals shutdown and prevents new sessions.
    pub(crate) fn stop(&self) {
        self.stopping.send_replace(true);
        drop(self.sessions.lock().take());
    }

    pub(crate) fn is_stopping(&self) -> bool {
        *self.stopping.borrow()
    }

    /// Resolves when the node stops.
    pub(crate) async fn stopped(&self) {
        let mut stopping = self.stopping.subscribe();
        // Never fails: `self` owns the sender.
        drop(stopping.wait_for(|stopping| *stopping).await);
    }
}

/// Starts an actor as `Actor::start_in_arbiter` does, and measures it as a serial part.
pub(crate) fn start_actor<A: Actor<Context = Context<A>>>(
    arbiter: &ArbiterHandle,
    part: Part,
    create: impl FnOnce() -> A + Send + 'static,
) -> Addr<A> {
    // Each actor sets its own capacity when it starts.
    let (sender, receiver) = actix::dev::channel::channel(16);
    arbiter.spawn_fn(move || {
        actix_rt::spawn(part.polls(Context::with_receiver(receiver).into_future(create())));
    });
    Addr::new(sender)
}
