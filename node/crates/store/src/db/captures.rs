//! Capture points: requests to snapshot a group's state exactly after a given log entry.
//!
//! Replicas can only be compared at the same entry, and while mail flows they are never at the same
//! entry at the same time. So the applier pauses briefly after applying a requested entry, until
//! the requester has taken its snapshot.

use std::collections::HashMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use tokio::sync::Semaphore;

/// The maximum number of concurrent audits.
const MAX_AUDITS: usize = 2;
/// How long the applier pauses for a requester to take its snapshot.
const PAUSE_TIMEOUT: Duration = Duration::from_secs(1);

/// The registry of pending capture points.
pub(crate) struct Captures {
    /// The number of pending requests. It lets appliers skip the lock in the usual case that there
    /// are none.
    count: AtomicUsize,
    waiting: Mutex<HashMap<GroupId, Vec<Waiting>>>,
    /// Limits the number of concurrent audits; a permit is held while a whole state is read.
    pub(crate) audit_permits: Semaphore,
}

struct Waiting {
    index: u64,
    reached: SyncSender<()>,
    taken: Receiver<()>,
}

/// A registered capture point. Dropping it lets the applier continue.
pub(crate) struct Capture {
    reached: Receiver<()>,
    _taken: SyncSender<()>,
}

impl Default for Captures {
    fn default() -> Self {
        let looks = Semaphore::new(MAX_AUDITS);
        Self { count: AtomicUsize::new(0), waiting: Mutex::default(), audit_permits: looks }
    }
}

impl Captures {
    /// Registers a capture point at entry `index` of `group`.
    pub(crate) fn register(&self, group: GroupId, index: u64) -> Capture {
        let (reached_tx, reached) = sync_channel(1);
        let (taken_tx, taken) = sync_channel(1);
        let one = Waiting { index, reached: reached_tx, taken };
        self.waiting.lock().entry(group).or_default().push(one);
        self.count.fetch_add(1, Ordering::Release);
        Capture { reached, _taken: taken_tx }
    }

    /// The first requested capture point of `group` up to index `last`.
    pub(crate) fn next(&self, group: GroupId, last: u64) -> Option<u64> {
        if self.count.load(Ordering::Acquire) == 0 {
            return None;
        }
        let waiting = self.waiting.lock();
        let wanted = waiting.get(&group)?.iter().map(|one| one.index);
        wanted.filter(|index| *index <= last).min()
    }

    /// Signals the audits that wait for entry `index` or an earlier entry to take their snapshots,
    /// and blocks until they have.
    pub(crate) fn reached(&self, group: GroupId, index: u64) {
        let mut ready = Vec::new();
        {
            let mut all = self.waiting.lock();
            let Some(waiting) = all.get_mut(&group) else { return };
            let mut at = 0;
            while at < waiting.len() {
                if waiting[at].index <= index {
                    ready.push(waiting.swap_remove(at));
                } else {
                    at += 1;
                }
            }
            if waiting.is_empty() {
                all.remove(&group);
            }
        }
        self.count.fetch_sub(ready.len(), Ordering::Release);
        for one in ready {
            if one.reached.try_send(()).is_ok() {
                // Nothing is ever sent on this channel; this waits for the requester to drop its
                // end.
                let _ = one.taken.recv_timeout(PAUSE_TIMEOUT);
            }
        }
    }
}

impl Capture {
    /// Waits up to `time` for the entry to be applied, and returns whether it was.
    pub(crate) fn wait(&self, time: Duration) -> bool {
        !matches!(self.reached.recv_timeout(time), Err(RecvTimeoutError::Timeout))
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;

    const GROUP: GroupId = GroupId(2);

    #[test]
    fn the_applier_stops_at_the_entry_until_the_snapshot_is_taken() {
        let captures = Arc::new(Captures::default());
        assert_eq!(captures.next(GROUP, 100), None);
        let capture = captures.register(GROUP, 7);
        assert_eq!(captures.next(GROUP, 6), None);
        assert_eq!(captures.next(GROUP, 100), Some(7));
        assert_eq!(captures.next(GroupId(3), 100), None);
        let applier = Arc::clone(&captures);
        let applying = std::thread::spawn(move || applier.reached(GROUP, 7));
        assert!(capture.wait(Duration::from_secs(20)));
        assert!(!applying.is_finished(), "it waits for the snapshot");
        drop(capture);
        applying.join().unwrap();
        assert_eq!(captures.next(GROUP, 100), None);
    }

    #[test]
    fn the_applier_does_not_wait_for_a_dropped_capture() {
        let captures = Captures::default();
        drop(captures.register(GROUP, 7));
        captures.reached(GROUP, 7);
        assert_eq!(captures.next(GROUP, 100), None);
    }
}
