//! The arbiters that serve connections and calls, and the choice of one for new work.
//!
//! A hung write of the in-doubt journal blocks an arbiter, which runs delivery sessions too. New work
//! avoids such an arbiter, so that the node keeps accepting mail.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use actix_rt::ArbiterHandle;
use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;

/// An arbiter that has not started its work for this long is skipped until it does.
const BLOCKED_AFTER: Duration = Duration::from_millis(250);

/// The arbiters that take new work in turn.
pub(crate) struct SessionThreads {
    threads: Vec<SessionThread>,
    turn: AtomicUsize,
}

struct SessionThread {
    arbiter: ArbiterHandle,
    wait: Arc<Mutex<StartWait>>,
}

/// Since when work has waited for an arbiter that has started none since.
struct StartWait(Option<Instant>);

impl SessionThreads {
    /// Returns `None` if there is no arbiter.
    pub(crate) fn new(arbiters: Vec<ArbiterHandle>) -> Option<Self> {
        let thread =
            |arbiter| SessionThread { arbiter, wait: Arc::new(Mutex::new(StartWait(None))) };
        let threads: Vec<_> = arbiters.into_iter().map(thread).collect();
        (!threads.is_empty()).then(|| Self { threads, turn: AtomicUsize::new(0) })
    }

    /// Runs `work` on the next arbiter. Returns false if that has exited.
    pub(crate) fn spawn(&self, work: impl FnOnce() + Send + 'static) -> bool {
        let now = monotonic();
        let thread = self.next(now);
        thread.wait.lock().0.get_or_insert(now);
        let wait = Arc::clone(&thread.wait);
        thread.arbiter.spawn_fn(move || {
            wait.lock().0 = None;
            work();
        })
    }

    /// The next arbiter that is not blocked, or the next of all if all are.
    fn next(&self, now: Instant) -> &SessionThread {
        let count = self.threads.len();
        let next = || &self.threads[self.turn.fetch_add(1, Ordering::Relaxed) % count];
        let is_working = |thread: &&SessionThread| {
            thread.wait.lock().0.is_none_or(|since| now < since + BLOCKED_AFTER)
        };
        std::iter::repeat_with(next).take(count).find(is_working).unwrap_or_else(next)
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::{Sender, channel};
    use std::thread::{self, ThreadId};

    use actix_rt::Arbiter;

    use super::*;

    fn start(count: usize) -> SessionThreads {
        SessionThreads::new((0..count).map(|_| Arbiter::new().handle()).collect()).unwrap()
    }

    /// The threads that run six jobs, one after the other.
    fn users(threads: &SessionThreads) -> Vec<ThreadId> {
        let user = |_| {
            let (tx, rx) = channel();
            assert!(threads.spawn(move || tx.send(thread::current().id()).unwrap()));
            rx.recv_timeout(Duration::from_secs(30)).unwrap()
        };
        (0..6).map(user).collect()
    }

    /// Blocks an arbiter until the result is dropped.
    fn block(thread: &SessionThread) -> Sender<()> {
        let (release, released) = channel();
        thread.arbiter.spawn_fn(move || _ = released.recv());
        release
    }

    #[actix_rt::test]
    async fn a_blocked_arbiter_loses_its_turns_until_it_works_again() {
        let threads = start(3);
        let all = users(&threads);
        assert!(all[0] != all[1] && all[1] != all[2] && all[0] != all[2]);
        assert_eq!(all[..3], all[3..]);

        let release = block(&threads.threads[0]);
        let (started, has_started) = channel();
        threads.spawn(move || started.send(()).unwrap());
        thread::sleep(BLOCKED_AFTER);
        assert_eq!(users(&threads), [all[1], all[2]].repeat(3));

        drop(release);
        has_started.recv().unwrap();
        assert_eq!(users(&threads), all);
    }

    #[actix_rt::test]
    async fn work_waits_if_all_arbiters_are_blocked() {
        let threads = start(1);
        let (release, (done, results)) = (block(&threads.threads[0]), channel());
        for job in 0..2 {
            let done = done.clone();
            assert!(threads.spawn(move || done.send(job).unwrap()));
            thread::sleep(BLOCKED_AFTER);
        }
        drop((release, done));
        assert_eq!(results.iter().collect::<Vec<_>>(), [0, 1]);
    }
}
