//! The threads that read a point-in-time view of the database for one snapshot or audit.
//!
//! Such a thread keeps the database open, and ends only some time after its consumer has gone. The
//! store therefore joins these threads when it stops, so that it can be opened again at once. A
//! thread only reads, so one that is stuck in a read is left behind.

use std::io;
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;

/// How long a stop waits for the threads to exit.
const EXIT_TIMEOUT: Duration = Duration::from_secs(3);
const EXIT_POLL: Duration = Duration::from_millis(2);

/// The view threads of one database.
#[derive(Clone, Default)]
pub(crate) struct ViewThreads(Arc<Mutex<State>>);

enum State {
    /// The store is running. The threads listed have no consumer, but may not have exited yet.
    Running(Vec<JoinHandle<()>>),
    Stopped,
}

impl Default for State {
    fn default() -> Self {
        Self::Running(Vec::new())
    }
}

/// The consumer's handle of a view thread. It must be dropped after whatever tells the thread to
/// end. Dropping it blocks only if the store has already stopped.
pub(crate) struct ViewThread {
    thread: Option<JoinHandle<()>>,
    all: ViewThreads,
}

impl ViewThreads {
    /// Runs `read` on a new thread.
    pub(crate) fn spawn(
        &self,
        name: String,
        read: impl FnOnce() + Send + 'static,
    ) -> io::Result<ViewThread> {
        let thread = thread::Builder::new().name(name).spawn(read)?;
        Ok(ViewThread { thread: Some(thread), all: self.clone() })
    }

    /// Blocks until the threads without a consumer have exited, for at most [`EXIT_TIMEOUT`].
    pub(crate) fn stop(&self) {
        let state = std::mem::replace(&mut *self.0.lock(), State::Stopped);
        if let State::Running(ending) = state {
            let until = monotonic() + EXIT_TIMEOUT;
            ending.into_iter().for_each(|thread| join(thread, until));
        }
    }
}

impl Drop for ViewThread {
    fn drop(&mut self) {
        let Some(thread) = self.thread.take() else { return };
        if let State::Running(ending) = &mut *self.all.0.lock() {
            ending.retain(|other| !other.is_finished());
            ending.push(thread);
            return;
        }
        join(thread, monotonic() + EXIT_TIMEOUT);
    }
}

fn join(thread: JoinHandle<()>, until: Instant) {
    while !thread.is_finished() {
        if monotonic() >= until {
            tracing::warn!("the store stops although a snapshot or audit is still reading it");
            return;
        }
        thread::sleep(EXIT_POLL);
    }
    if thread.join().is_err() {
        tracing::error!("the thread of a snapshot or audit has panicked");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Starts a thread that holds a clone of the returned `Arc` for a while.
    fn slow_to_end(threads: &ViewThreads) -> (ViewThread, Arc<()>) {
        let database = Arc::new(());
        let held = database.clone();
        let read = move || {
            thread::sleep(Duration::from_millis(100));
            drop(held);
        };
        (threads.spawn("view".to_owned(), read).unwrap(), database)
    }

    #[test]
    fn stopping_waits_for_a_thread_whose_consumer_has_gone() {
        let threads = ViewThreads::default();
        let (thread, database) = slow_to_end(&threads);
        drop(thread);
        threads.stop();
        assert_eq!(Arc::strong_count(&database), 1);
    }

    #[test]
    fn threads_that_are_stuck_in_a_read_are_left_behind() {
        let threads = ViewThreads::default();
        let stuck = || {
            let (release, released) = std::sync::mpsc::channel::<()>();
            let read = move || _ = released.recv_timeout(EXIT_TIMEOUT * 10);
            (threads.spawn("view".to_owned(), read).unwrap(), release)
        };
        let ((before, first), (after, second)) = (stuck(), stuck());
        drop(before);
        threads.stop();
        drop(after);
        assert!(first.send(()).is_ok() && second.send(()).is_ok(), "both are still reading");
    }

    #[test]
    fn a_consumer_that_outlives_the_store_waits_for_its_thread() {
        let threads = ViewThreads::default();
        let (thread, database) = slow_to_end(&threads);
        threads.stop();
        drop(thread);
        assert_eq!(Arc::strong_count(&database), 1);
    }
}
