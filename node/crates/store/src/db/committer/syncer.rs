//! The second stage of the group commit: syncs what the committer has written, and acknowledges it.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::mpsc::{Receiver, Sender};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::serial::{Part, Scope};

use super::write::Op;
use crate::db::write_timer::WriteTimer;
use crate::db::{FatalHook, StoreError};

/// A batch that the committer has written, or has failed to write.
pub(super) struct Written {
    pub(super) ops: Vec<Op>,
    pub(super) result: Result<(), StoreError>,
    pub(super) took: Duration,
}

/// Stops both stages at the first failure of either. A later sync could succeed although the kernel
/// has dropped the data.
pub(super) struct FailStop {
    fatal: FatalHook,
    has_failed: AtomicBool,
}

impl FailStop {
    pub(super) const fn new(fatal: FatalHook) -> Self {
        Self { fatal, has_failed: AtomicBool::new(false) }
    }

    /// Runs a write or a sync, unless one has failed.
    pub(super) fn run(
        &self,
        access: impl FnOnce() -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        if self.has_failed.load(Ordering::Acquire) {
            return Err(StoreError::Failed);
        }
        access().inspect_err(|error| {
            self.has_failed.store(true, Ordering::Release);
            self.fatal.report(&error.to_string());
        })
    }
}

/// What the committer and the syncer thread share in order to sync and acknowledge batches.
pub(super) struct Syncer<S> {
    timer: Arc<WriteTimer>,
    sync: S,
    /// The number of batches that the thread has been sent and has not acknowledged.
    backlog: AtomicUsize,
}

impl<S: Fn() -> Result<(), StoreError>> Syncer<S> {
    pub(super) const fn new(timer: Arc<WriteTimer>, sync: S) -> Self {
        Self { timer, sync, backlog: AtomicUsize::new(0) }
    }

    /// Syncs a batch on the calling thread, unless it `is_large` or would overtake an earlier one.
    /// It is then sent to the syncer thread. Returns false if that has panicked.
    pub(super) fn submit(&self, batch: Written, is_large: bool, thread: &Sender<Written>) -> bool {
        if !is_large && self.backlog.load(Ordering::Acquire) == 0 {
            self.finish(vec![batch]);
            return true;
        }
        self.backlog.fetch_add(1, Ordering::Relaxed);
        let Err(unsent) = thread.send(batch) else { return true };
        unsent.0.ops.into_iter().for_each(|op| (op.done)(Err(StoreError::Failed)));
        false
    }

    /// Runs the syncer thread. Returns when the committer has stopped and no batch is left.
    pub(super) fn run(&self, written: &Receiver<Written>) {
        let part = Part::thread("syncer", Scope::Node);
        while let (_step, Ok(first)) = (part.step(), written.recv()) {
            let batches: Vec<Written> = std::iter::once(first).chain(written.try_iter()).collect();
            let count = batches.len();
            self.finish(batches);
            self.backlog.fetch_sub(count, Ordering::Release);
        }
    }

    /// Acknowledges batches in order, after a sync that began when all had been written.
    fn finish(&self, batches: Vec<Written>) {
        let began = monotonic();
        let needs_sync = batches.iter().flat_map(|it| &it.ops).any(|op| op.write.needs_sync());
        let synced = if needs_sync { (self.sync)() } else { Ok(()) };
        let sync_took = monotonic().saturating_duration_since(began);
        let write_took = batches.iter().map(|batch| batch.took).max().unwrap_or_default();
        self.timer.end(batches.len() as u64, needs_sync.then_some(write_took + sync_took));
        for Written { ops, result, .. } in batches {
            let result = result.and_then(|()| synced.clone());
            ops.into_iter().for_each(|op| (op.done)(result.clone()));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::RefCell;
    use std::sync::mpsc::channel;

    use super::*;
    use crate::db::committer::write::Write;
    use crate::db::testing::GROUP;

    fn batch(number: u32, events: &Sender<String>) -> Written {
        let events = events.clone();
        let done = move |result: Result<(), StoreError>| {
            events.send(format!("{number} {}", result.map_or("failed", |()| "stored"))).unwrap();
        };
        let op = Op { group: GROUP, write: Write::Append(Vec::new()), done: Box::new(done) };
        Written { ops: vec![op], result: Ok(()), took: Duration::ZERO }
    }

    /// What happens if batches 2 and 3 are written during the sync of batch 1.
    fn events_after(first_sync: Result<(), StoreError>) -> Vec<String> {
        let ((tx, rx), (events, seen)) = (channel(), channel());
        let reports = events.clone();
        let stop = FailStop::new(FatalHook::new(move |_| reports.send("fatal".into()).unwrap()));
        tx.send(batch(1, &events)).unwrap();
        let first = RefCell::new(Some((tx, first_sync)));
        let sync = || {
            events.send("sync".into()).unwrap();
            let Some((tx, result)) = first.take() else { return Ok(()) };
            (2..=3).for_each(|number| tx.send(batch(number, &events)).unwrap());
            result
        };
        let syncer = Syncer::new(Arc::default(), || stop.run(sync));
        syncer.backlog.store(3, Ordering::Relaxed);
        syncer.run(&rx);
        seen.try_iter().collect()
    }

    #[test]
    fn the_batches_that_are_written_during_a_sync_share_the_next_one() {
        assert_eq!(events_after(Ok(())), ["sync", "1 stored", "sync", "2 stored", "3 stored"]);
    }

    #[test]
    fn a_small_batch_is_synced_at_once_unless_an_earlier_one_waits() {
        let ((thread, unsynced), (events, seen)) = (channel(), channel());
        let syncer = Syncer::new(Arc::default(), || {
            events.send("sync".into()).unwrap();
            Ok(())
        });
        let submit = |number, is_large| syncer.submit(batch(number, &events), is_large, &thread);
        assert!(submit(1, false) && submit(2, true) && submit(3, false));
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["sync", "1 stored"]);
        drop(thread);
        syncer.run(&unsynced);
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["sync", "2 stored", "3 stored"]);
        assert!(syncer.submit(batch(4, &events), false, &channel().0));
        assert_eq!(seen.try_iter().collect::<Vec<_>>(), ["sync", "4 stored"]);
    }

    #[test]
    fn nothing_is_synced_or_acknowledged_after_a_failed_sync() {
        let events = events_after(Err(StoreError::Damaged("I/O error".into())));
        assert_eq!(events, ["sync", "fatal", "1 failed", "2 failed", "3 failed"]);
    }
}
