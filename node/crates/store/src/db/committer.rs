//! Group commit: the two threads that write and sync the Raft logs and votes of all groups.
//!
//! The committer writes all waiting changes as one batch, in the order in which they were sent, and
//! syncs it. Each of the two steps takes about half of the CPU time, and one thread for both would
//! limit a large machine. Large batches therefore go to the [`syncer`] thread, which calls fsync
//! once for all that were written during its previous call. After a failure the contents of the
//! disk are unknown, so nothing more is written.

mod syncer;
pub(super) mod write;

use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::JoinHandle;

use convoy_base::clock::monotonic;
use convoy_base::id::GroupId;
use convoy_base::serial::{Mutex, Part, Scope};
use convoy_proto::storage as proto;
use convoy_state::machine::BodyPart;
use prost::Message;
use tokio::sync::Notify;

use self::syncer::{FailStop, Syncer, Written};
use self::write::{Done, Op, Write};
use super::database::{Batch, Database, Family};
use super::{FatalHook, PanicGuard, StoreError, keys};

/// The size limit of one batch; a single write may exceed it.
const BATCH_BYTES: usize = 4 << 20;
/// The maximum number of writes in one batch.
const BATCH_WRITES: usize = 1024;
/// A smaller batch is written in less time than it takes to wake the syncer thread.
const LARGE_BATCH_BYTES: usize = 256 << 10;

/// A check of the log sizes is triggered after this many bytes are written. Prompt purging saves
/// disk writes: a body that is deleted before its write buffer fills up is written only to the
/// write-ahead log, never to a blob file.
const GROWN_BYTES: usize = 16 << 20;

enum CommitterMessage {
    Op(Op),
    Stop,
}

/// A handle for sending writes to the committer thread. The channel is unbounded; its length is
/// limited only by the number of writes that the groups have in flight.
#[derive(Clone)]
pub struct Committer {
    tx: Sender<CommitterMessage>,
}

impl Committer {
    /// Queues a write.
    pub(crate) fn send(&self, group: GroupId, write: Write, done: Done) {
        let op = Op { group, write, done };
        if let Err(unsent) = self.tx.send(CommitterMessage::Op(op))
            && let CommitterMessage::Op(op) = unsent.0
        {
            (op.done)(Err(StoreError::Closed));
        }
    }

    /// Queues a write and waits until it is on stable storage, or written if it needs no sync.
    pub(crate) async fn write(&self, group: GroupId, write: Write) -> Result<(), StoreError> {
        let (tx, rx) = tokio::sync::oneshot::channel();
        let done = move |result| {
            // The send fails if the caller has stopped waiting.
            let _ = tx.send(result);
        };
        self.send(group, write, Box::new(done));
        rx.await.unwrap_or(Err(StoreError::Closed))
    }
}

/// The owner of the committer and syncer threads, used to stop them.
pub(crate) struct CommitterThread {
    tx: Sender<CommitterMessage>,
    threads: Mutex<Vec<JoinHandle<()>>>,
    grown: Arc<Notify>,
}

impl CommitterThread {
    /// Starts the threads.
    pub(crate) fn start(
        database: Arc<Database>,
        fatal: FatalHook,
    ) -> std::io::Result<(Self, Committer)> {
        let (tx, rx) = channel();
        let grown = Arc::new(Notify::new());
        let notify = Arc::clone(&grown);
        let (written, unsynced) = channel();
        let stop = Arc::new(FailStop::new(fatal.clone()));
        let (synced, sync_stop) = (Arc::clone(&database), Arc::clone(&stop));
        let sync = move || sync_stop.run(|| synced.sync());
        let shared = (Arc::new(Syncer::new(Arc::clone(&database.write_timer), sync)), fatal);
        let (syncer, fatal) = shared.clone();
        let second = std::thread::Builder::new().name("syncer".to_owned()).spawn(move || {
            let _guard = PanicGuard { what: "the syncer thread", fatal };
            syncer.run(&unsynced);
        })?;
        let (syncer, fatal) = shared;
        let thread = std::thread::Builder::new().name("committer".to_owned()).spawn(move || {
            let _guard = PanicGuard { what: "the committer thread", fatal };
            let mut unseen_bytes = 0;
            let finish = |batch, is_large| syncer.submit(batch, is_large, &written);
            run(&database, &rx, finish, |batch| {
                unseen_bytes += batch.size_bytes();
                if unseen_bytes >= GROWN_BYTES {
                    unseen_bytes = 0;
                    notify.notify_one();
                }
                stop.run(|| database.write(batch, false))
            });
        })?;
        let committer = Committer { tx: tx.clone() };
        Ok((Self { tx, threads: Mutex::new(vec![thread, second]), grown }, committer))
    }

    /// Notified whenever the logs have grown substantially.
    pub(crate) fn grown(&self) -> Arc<Notify> {
        Arc::clone(&self.grown)
    }

    /// Stops the threads after the queued writes, and blocks until they have exited.
    pub(crate) fn stop(&self) {
        // The send fails only if the thread has already exited.
        let _ = self.tx.send(CommitterMessage::Stop);
        for thread in self.threads.lock().drain(..) {
            if thread.join().is_err() {
                tracing::error!("the committer or syncer thread has panicked");
            }
        }
    }
}

fn run<'a>(
    database: &'a Database,
    rx: &Receiver<CommitterMessage>,
    finish: impl Fn(Written, bool) -> bool,
    mut write: impl FnMut(Batch<'a>) -> Result<(), StoreError>,
) {
    let mut stopping = false;
    while !stopping {
        let _step = Part::thread("committer", Scope::Node).step();
        let Ok(first) = rx.recv() else { return };
        let (mut ops, mut size) = (Vec::new(), 0);
        let mut next = Some(first);
        while let Some(message) = next.take() {
            match message {
                CommitterMessage::Stop => stopping = true,
                CommitterMessage::Op(op) => {
                    size += op.write.size_bytes();
                    ops.push(op);
                    if ops.len() < BATCH_WRITES && size < BATCH_BYTES {
                        next = rx.try_recv().ok();
                    }
                }
            }
        }
        let mut batch = database.batch_of(size);
        ops.iter().for_each(|op| stage(&mut batch, op.group, &op.write));
        let began = database.write_timer.begin();
        let result = write(batch);
        let took = monotonic().saturating_duration_since(began);
        stopping |= !finish(Written { ops, result, took }, size >= LARGE_BATCH_BYTES);
    }
}

fn stage(batch: &mut Batch<'_>, group: GroupId, write: &Write) {
    match write {
        Write::Append(entries) => {
            for entry in entries {
                let record = entry.to_record().encode_to_vec();
                batch.put(Family::Log, &keys::log(group, entry.id.index), &record);
                for (part, bytes) in (0..).zip(entry.bodies()) {
                    let part = BodyPart { index: entry.id.index, part };
                    batch.put(Family::Body, &keys::body(group, part), bytes);
                }
            }
        }
        Write::Vote(vote) => {
            let key = keys::meta(group, keys::Meta::Vote);
            batch.put(Family::Meta, &key, &vote.encode_to_vec());
        }
        Write::Floor(floor, vote) => {
            let floor = proto::LogId::from(*floor).encode_to_vec();
            batch.put(Family::Meta, &keys::meta(group, keys::Meta::Left), &floor);
            if let Some(vote) = vote {
                stage(batch, group, &Write::Vote(*vote));
            }
        }
        Write::Truncate { from, bodies } => {
            let body = |index| keys::body(group, BodyPart { index, part: 0 });
            batch.delete_range(Family::Log, &keys::log(group, *from), &keys::group_end(group));
            batch.delete_range(Family::Body, &body(bodies.start), &body(bodies.end));
        }
        Write::Purge(upto) => {
            let (from, to) = (keys::log(group, 0), keys::log(group, upto.index + 1));
            batch.delete_range(Family::Log, &from, &to);
            let purged = proto::LogId::from(*upto).encode_to_vec();
            batch.put(Family::Meta, &keys::meta(group, keys::Meta::Purged), &purged);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc::channel;

    use futures_util::FutureExt as _;
    use tempfile::TempDir;

    use super::*;
    use crate::db::testing::{GROUP, SIZES, entry};

    #[tokio::test]
    async fn growth_is_signalled_after_many_bytes_are_written() {
        let dir = TempDir::new().unwrap();
        let database = Arc::new(Database::open(dir.path(), &SIZES).unwrap());
        let fatal = FatalHook::new(|reason| panic!("the store failed: {reason}"));
        let (thread, committer) = CommitterThread::start(database, fatal).unwrap();
        let (grown, much) = (thread.grown(), "x".repeat(GROWN_BYTES));
        for (index, text, expected) in [(1, "a", false), (2, much.as_str(), true), (3, "a", false)]
        {
            let write = Write::Append(vec![entry(1, index, "", &[text])]);
            committer.write(GROUP, write).await.unwrap();
            assert_eq!(grown.notified().now_or_never().is_some(), expected, "{index}");
        }
        thread.stop();
    }

    #[test]
    fn the_size_estimate_of_a_write_covers_its_batch() {
        let dir = TempDir::new().unwrap();
        let database = Database::open(dir.path(), &SIZES).unwrap();
        for count in [0, 1, 3, 64] {
            let write = Write::Append(vec![entry(1, 1, "payload", &vec!["body"; count])]);
            let mut batch = database.batch_of(write.size_bytes());
            stage(&mut batch, GROUP, &write);
            assert!(batch.size_bytes() <= write.size_bytes(), "{count} bodies");
        }
    }

    #[test]
    fn a_failed_write_stops_all_writes_and_is_reported_once() {
        let dir = TempDir::new().unwrap();
        let database = Database::open(dir.path(), &SIZES).unwrap();
        let (tx, rx) = channel();
        let (done_tx, done_rx) = channel();
        let send = |index| {
            let done_tx = done_tx.clone();
            let done: Done = Box::new(move |result| done_tx.send((index, result)).unwrap());
            let write = Write::Append(vec![entry(1, index, "", &[])]);
            tx.send(CommitterMessage::Op(Op { group: GROUP, write, done })).unwrap();
        };
        let (fatal_tx, fatal_rx) = channel();
        let fatal = FatalHook::new(move |reason| fatal_tx.send(reason).unwrap());
        let mut writes = 0;
        send(1);
        let mut write = |batch| {
            writes += 1;
            match writes {
                // Each write queues the next one, so that they end up in separate batches.
                1 => {
                    send(2);
                    database.write(batch, true)
                }
                2 => {
                    send(3);
                    tx.send(CommitterMessage::Stop).unwrap();
                    Err(StoreError::Damaged("no space".to_owned()))
                }
                _ => panic!("written after a failure"),
            }
        };
        let (stop, syncer) = (FailStop::new(fatal), Syncer::new(Arc::default(), || Ok(())));
        let finish = |batch, is_large| syncer.submit(batch, is_large, &channel().0);
        run(&database, &rx, finish, |batch| stop.run(|| write(batch)));
        let results: Vec<_> = done_rx.try_iter().map(|(i, r)| (i, r.is_ok())).collect();
        assert_eq!(results, [(1, true), (2, false), (3, false)]);
        assert_eq!(fatal_rx.try_iter().count(), 1);
        let key = |index| keys::log(GROUP, index);
        assert!(database.get(Family::Log, &key(1)).unwrap().is_some());
        assert!(database.get(Family::Log, &key(3)).unwrap().is_none());
    }
}
