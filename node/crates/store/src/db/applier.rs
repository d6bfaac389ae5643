//! The applier thread, which applies the committed entries of one group to its state machine.
//!
//! Changes, applied index and membership are written in one batch without fsync. That is safe
//! because the log is synced, and its last entries are applied again after a crash. If the state
//! machine allows it, the changes of many entries are briefly held in a write-back cache and
//! written together, after the state machine has synced its own files. The thread also sweeps
//! bodies: it deletes each body whose message is finished and whose log entry is purged.

mod opening;

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::vec::IntoIter;

use convoy_base::clock::monotonic;
use convoy_base::id::GroupId;
use convoy_base::serial::{Mutex, Part, Scope};
use convoy_proto::storage as proto;
use convoy_state::erasure;
use convoy_state::format::formats;
use convoy_state::machine::{
    BodyPart, CommandResult, CommittedEntry, Files, LiveBodies, MachineError, StateMachine, Table,
    View as _,
};
use prost::Message;
use tokio::sync::oneshot;

use super::database::{Database, Family};
use super::entry::{LogEntry, Payload};
use super::log::GroupLog;
use super::overlay::Overlay;
use super::reader::Reader;
use super::snapshot::SnapshotSource;
use super::staging::{Staged, StagingLock, remove_unfinished};
use super::write_back::WriteBackCache;
use super::{FatalHook, PanicGuard, StoreError, keys};
use crate::compression;

/// The number of log entries whose bodies are swept in one batch.
const SWEEP_STEP: u64 = 4096;
/// The number of purged entries whose records are worth a compaction, even without finished mail.
const COMPACT_ENTRIES: u64 = 1000;
/// The size of the changes at which a batch ends. The size of the entries is no bound for it: those
/// of a suppression import are compressed, and each has thousands of rows.
const BATCH_CHANGES_BYTES: usize = 4 << 20;

/// Called on the applier's thread when an entry's changes can be read.
pub(crate) type Respond = Box<dyn FnOnce(Vec<CommandResult>) + Send>;

/// An entry to apply.
pub(crate) struct ApplyEntry {
    pub entry: LogEntry,
    pub respond: Option<Respond>,
}

enum Job {
    Apply(Vec<ApplyEntry>, oneshot::Sender<Result<(), StoreError>>),
    Install(proto::Applied, Box<Staged>, oneshot::Sender<Result<(), StoreError>>),
    Clear(oneshot::Sender<Result<(), StoreError>>),
    /// Flushes the write-back cache.
    Write(oneshot::Sender<Result<(), StoreError>>),
    Sweep,
    Stop,
}

/// A handle for sending work to the applier thread and reading its progress.
#[derive(Clone)]
pub struct Applier {
    tx: Sender<Job>,
    shared: Arc<Shared>,
}

struct Shared {
    group: GroupId,
    applied: Mutex<Option<proto::Applied>>,
    /// The index up to which applied changes are written to the database, not just cached.
    written: AtomicU64,
    epoch: Arc<AtomicU16>,
    live: LiveBodies,
    files: Option<Arc<dyn Files>>,
    staging: StagingLock,
    log: Arc<GroupLog>,
}

/// The owner of the applier thread, used to stop it.
pub(crate) struct ApplierThread {
    tx: Sender<Job>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

/// The state owned by the applier thread.
struct Worker {
    group: GroupId,
    database: Arc<Database>,
    machine: Box<dyn StateMachine>,
    log: Arc<GroupLog>,
    shared: Arc<Shared>,
    recent: Arc<WriteBackCache>,
    may_wait: bool,
    epoch: u16,
    swept: u64,
    /// The last entry that may have finished some mail, or erased a person.
    finished: u64,
    fatal: FatalHook,
    failed: bool,
}

impl Applier {
    /// Opens the state and starts the thread. This function blocks.
    pub(crate) fn start(
        group: GroupId,
        database: Arc<Database>,
        mut machine: Box<dyn StateMachine>,
        log: Arc<GroupLog>,
        fatal: FatalHook,
    ) -> Result<(ApplierThread, Self), MachineError> {
        remove_unfinished(&database, group)?;
        let epoch = database.epoch(group)?;
        let key = keys::meta(group, keys::Meta::Applied(epoch));
        let applied: Option<proto::Applied> = database.message(Family::Meta, &key)?;
        let format = applied.as_ref().map_or(0, |applied| applied.format);
        formats().check(format, || format!("the state of {group}"))?;
        let swept = database.number(group, keys::Meta::Swept)?.unwrap_or(0);
        let recent = database.recents.begin(group, epoch, swept, fatal.clone());
        machine.opened(&Overlay::new(&database, group, epoch))?;
        let index = index_of(applied.as_ref());
        log.set_applied(index);
        let shared = Arc::new(Shared {
            group,
            applied: Mutex::new(applied),
            written: AtomicU64::new(index),
            epoch: Arc::new(AtomicU16::new(epoch)),
            live: machine.live_bodies(),
            files: machine.files(),
            staging: StagingLock::default(),
            log: log.clone(),
        });
        let mut worker = Worker {
            group,
            database,
            may_wait: machine.may_wait(),
            machine,
            log,
            shared: shared.clone(),
            recent,
            epoch,
            swept,
            finished: 0,
            fatal,
            failed: false,
        };
        worker.assume_finished(index);
        let (tx, rx) = channel();
        let thread = std::thread::Builder::new()
            .name(format!("applier-{group}"))
            .spawn(move || worker.run(&rx))
            .map_err(|source| MachineError::Io {
                context: "starting an applier thread".to_owned(),
                source,
            })?;
        // A crash may have occurred after the log was purged but before its bodies were swept.
        let _ = tx.send(Job::Sweep);
        let thread = ApplierThread { tx: tx.clone(), thread: Mutex::new(Some(thread)) };
        Ok((thread, Self { tx, shared }))
    }

    /// The position and membership up to which the state is applied.
    pub(crate) fn applied(&self) -> Option<proto::Applied> {
        self.shared.applied.lock().clone()
    }

    /// The epoch of the state, which readers need for their key prefix. It is incremented whenever
    /// a snapshot replaces the state.
    pub(crate) fn epoch(&self) -> Arc<AtomicU16> {
        self.shared.epoch.clone()
    }

    /// Applies entries and waits until their changes can be read.
    pub(crate) async fn apply(&self, entries: Vec<ApplyEntry>) -> Result<(), StoreError> {
        let (tx, rx) = oneshot::channel();
        self.tx.send(Job::Apply(entries, tx)).map_err(|_| StoreError::Closed)?;
        rx.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Waits until the applied entries up to `index` are written to the database, not just cached.
    /// This must precede their purge from the log.
    pub(crate) async fn written(&self, index: u64) -> Result<(), StoreError> {
        if index <= self.shared.written.load(Ordering::Acquire) {
            return Ok(());
        }
        let (tx, rx) = oneshot::channel();
        self.tx.send(Job::Write(tx)).map_err(|_| StoreError::Closed)?;
        rx.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Stages a whole snapshot: writes it alongside the current state, under the next epoch. This
    /// function blocks.
    pub fn stage(
        &self,
        database: &Database,
        source: &SnapshotSource,
    ) -> Result<Staged, StoreError> {
        let staged = self.begin_staging(database, &source.applied)?;
        staged.write_all(database, source)?;
        Ok(staged)
    }

    /// Starts staging the snapshot at `position`, to be written chunk by chunk. This function
    /// blocks.
    pub(crate) fn begin_staging(
        &self,
        database: &Database,
        position: &proto::Applied,
    ) -> Result<Staged, StoreError> {
        let Shared { group, files, staging, log, .. } = &*self.shared;
        let local = (log.clone(), self.applied_index());
        Staged::begin(database, *group, local, position, staging, files.as_deref())
    }

    /// True while a snapshot is being received. The log must not grow meanwhile.
    pub(crate) fn is_staging(&self) -> bool {
        self.shared.staging.is_held()
    }

    /// The index of the last entry that is applied.
    pub(crate) fn applied_index(&self) -> u64 {
        index_of(self.shared.applied.lock().as_ref())
    }

    /// Replaces the state by a snapshot.
    pub async fn install(&self, applied: proto::Applied, staged: Staged) -> Result<(), StoreError> {
        let (tx, rx) = oneshot::channel();
        let job = Job::Install(applied, Box::new(staged), tx);
        self.tx.send(job).map_err(|_| StoreError::Closed)?;
        rx.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Deletes the group's log, bodies and state. Raft must not be running on them.
    pub async fn clear(&self) -> Result<(), StoreError> {
        let (tx, rx) = oneshot::channel();
        self.tx.send(Job::Clear(tx)).map_err(|_| StoreError::Closed)?;
        rx.await.unwrap_or(Err(StoreError::Closed))
    }

    /// Asks the thread to delete the bodies that neither the log nor the state needs any more.
    pub(crate) fn sweep(&self) {
        // If the thread has stopped, the sweep happens at the next startup.
        let _ = self.tx.send(Job::Sweep);
    }

    /// Waits until all previously queued jobs are done.
    pub(crate) async fn caught_up(&self) -> Result<(), StoreError> {
        self.apply(Vec::new()).await
    }

    /// Takes a snapshot that includes all applied entries.
    pub async fn snapshot(&self, reader: &Reader) -> Result<SnapshotSource, StoreError> {
        self.written(u64::MAX).await?;
        let shared = Arc::clone(&self.shared);
        let take = move |database: &Arc<Database>| {
            SnapshotSource::take(database, shared.group, shared.live, shared.files.clone())
        };
        reader.read(take).await
    }
}

impl ApplierThread {
    /// Stops the thread after its queued jobs, and blocks until it has exited.
    pub(crate) fn stop(&self) {
        let _ = self.tx.send(Job::Stop);
        if let Some(thread) = self.thread.lock().take()
            && thread.join().is_err()
        {
            tracing::error!("an applier thread has panicked");
        }
    }
}

fn index_of(applied: Option<&proto::Applied>) -> u64 {
    applied.and_then(|a| a.log_id.as_ref()).map_or(0, |id| id.index)
}

impl Worker {
    fn run(mut self, rx: &Receiver<Job>) {
        let _guard = PanicGuard { what: "an applier thread", fatal: self.fatal.clone() };
        let part = match self.group {
            GroupId::META => Part::thread("meta applier", Scope::Cluster),
            GroupId::ACCOUNTING => Part::thread("accounting applier", Scope::Cluster),
            _ => Part::thread("applier", Scope::Partition),
        };
        while let (_step, Some(job)) = (part.step(), self.next(rx)) {
            // After a failure the in-memory state is unreliable, so no further job may run.
            let stopped = self.failed;
            match job {
                Job::Stop if stopped => return,
                Job::Stop => {
                    let result = self.write_out();
                    let _ = self.check(result);
                    return;
                }
                Job::Apply(_, done)
                | Job::Install(_, _, done)
                | Job::Clear(done)
                | Job::Write(done)
                    if stopped =>
                {
                    let _ = done.send(Err(StoreError::Failed));
                }
                Job::Sweep if stopped => {}
                Job::Write(done) => {
                    let result = self.write_out();
                    let _ = done.send(self.check(result));
                }
                Job::Apply(entries, done) => {
                    let result = self.apply(entries);
                    let _ = done.send(self.check(result));
                }
                Job::Install(applied, staged, done) => {
                    let result = self.install(applied, *staged);
                    let _ = done.send(self.check(result));
                }
                Job::Clear(done) => {
                    let result = self.clear();
                    let _ = done.send(self.check(result));
                }
                Job::Sweep => {
                    let result = self.sweep();
                    let _ = self.check(result);
                }
            }
        }
    }

    /// Waits for the next job, flushing the write-back cache whenever it is due.
    fn next(&mut self, rx: &Receiver<Job>) -> Option<Job> {
        if let Some(job) = self.continue_opening(rx) {
            return Some(job);
        }
        while !self.failed
            && let Some(due) = self.recent.due()
        {
            match rx.recv_timeout(due.saturating_duration_since(monotonic())) {
                Ok(job) => return Some(job),
                Err(RecvTimeoutError::Disconnected) => return None,
                Err(RecvTimeoutError::Timeout) => {
                    let result = self.write_out();
                    let _ = self.check(result);
                }
            }
        }
        rx.recv().ok()
    }

    fn write_out(&mut self) -> Result<(), MachineError> {
        // Sync the state machine's files first, because the written entries may then be purged from
        // the log.
        self.machine.settle()?;
        self.database.write_back(&self.recent)?;
        let index = index_of(self.shared.applied.lock().as_ref());
        self.shared.written.store(index, Ordering::Release);
        Ok(())
    }

    fn check(&mut self, result: Result<(), MachineError>) -> Result<(), StoreError> {
        result.map_err(|error| {
            let reason = format!("{}: {error}", self.group);
            self.failed = true;
            self.fatal.report(&reason);
            StoreError::Damaged(reason)
        })
    }

    /// Applies entries, pausing after each one at which an audit wants to take a snapshot.
    fn apply(&mut self, mut entries: Vec<ApplyEntry>) -> Result<(), MachineError> {
        while let Some(last) = entries.last().map(|last| last.entry.id.index)
            && let Some(index) = self.database.captures.next(self.group, last)
        {
            let rest = entries.split_off(entries.partition_point(|e| e.entry.id.index <= index));
            self.apply_in_batches(entries)?;
            self.write_out()?;
            self.database.captures.reached(self.group, index);
            entries = rest;
        }
        self.apply_in_batches(entries)
    }

    fn apply_in_batches(&mut self, entries: Vec<ApplyEntry>) -> Result<(), MachineError> {
        let mut entries = entries.into_iter();
        while !entries.as_slice().is_empty() {
            self.apply_batch(&mut entries)?;
        }
        Ok(())
    }

    /// Applies entries until none is left or their changes reach [`BATCH_CHANGES_BYTES`].
    fn apply_batch(&mut self, entries: &mut IntoIter<ApplyEntry>) -> Result<(), MachineError> {
        let mut applied = self.shared.applied.lock().clone().unwrap_or_default();
        let mut overlay = Overlay::new(&self.database, self.group, self.epoch);
        let mut responses = Vec::with_capacity(entries.len());
        for ApplyEntry { entry, respond } in entries {
            let answers = match &entry.payload {
                Payload::Blank => Vec::new(),
                Payload::Membership(membership) => {
                    applied.membership = Some(proto::StoredMembership {
                        log_id: Some(entry.id.into()),
                        membership: Some(membership.as_ref().clone()),
                    });
                    Vec::new()
                }
                Payload::Normal(proposal) | Payload::Incomplete(proposal) => {
                    let what = || format!("entry {} of {}", entry.id.index, self.group);
                    formats().check(proposal.format, what)?;
                    applied.format = applied.format.max(proposal.format);
                    let payload = compression::decompress_payload(&proposal.payload)
                        .map_err(|damaged| MachineError::Inconsistent(damaged.to_string()))?;
                    let committed = CommittedEntry {
                        group: self.group,
                        index: entry.id.index,
                        term: entry.id.term,
                        format: proposal.format,
                        payload,
                        bodies: proposal.bodies.clone(),
                    };
                    self.machine.apply(&committed, &mut overlay)?
                }
            };
            applied.log_id = Some(entry.id.into());
            if let Some(respond) = respond {
                responses.push((respond, answers));
            }
            if overlay.size_bytes() >= BATCH_CHANGES_BYTES {
                break;
            }
        }
        let (changes, index) = (overlay.into_changes(), index_of(Some(&applied)));
        if !changes.released.is_empty() || changes.of(Table::State).get(erasure::MARK).is_some() {
            self.finished = index;
            self.log.note_finished(index);
        }
        self.recent.add(changes, applied.clone());
        *self.shared.applied.lock() = Some(applied);
        if !self.may_wait || self.recent.due().is_some_and(|due| due <= monotonic()) {
            self.write_out()?;
        }
        self.machine.written()?;
        self.log.set_applied(index);
        for (respond, answers) in responses {
            respond(answers);
        }
        Ok(())
    }

    /// Treats the log and the files as holding finished mail or erased data up to `index`, when
    /// that is unknown.
    fn assume_finished(&mut self, index: u64) {
        let mark =
            Overlay::new(&self.database, self.group, self.epoch).get(Table::State, erasure::MARK);
        if (self.group.is_partition() || !matches!(mark, Ok(None))) && index > 0 {
            self.finished = index;
            self.log.note_finished(index);
            self.note_finished_rows();
        }
    }

    fn note_finished_rows(&self) {
        self.database.note_garbage();
        if !self.group.is_partition() {
            self.database.note_erased();
        }
    }

    fn sweep(&mut self) -> Result<(), MachineError> {
        let purged = self.log.removed();
        let has_finished = self.swept < self.finished.min(purged);
        let is_long = !self.group.is_partition() && self.swept + COMPACT_ENTRIES <= purged;
        if self.swept < purged {
            // Flush first, so that the database never holds a message whose body has been deleted.
            self.write_out()?;
        }
        while self.swept < purged {
            let upto = purged.min(self.swept + SWEEP_STEP);
            let view = Overlay::new(&self.database, self.group, self.epoch);
            let live = (self.shared.live)(&view, self.swept, upto)?;
            let mut batch = self.database.batch();
            let mut from = keys::body(self.group, BodyPart { index: self.swept + 1, part: 0 });
            for part in live {
                let key = keys::body(self.group, part);
                batch.delete_range(Family::Body, &from, &key);
                from = keys::body(self.group, next(part));
            }
            let end = keys::body(self.group, BodyPart { index: upto + 1, part: 0 });
            batch.delete_range(Family::Body, &from, &end);
            batch.put_number(self.group, keys::Meta::Swept, upto);
            self.database.write(batch, false)?;
            self.swept = upto;
            self.recent.set_swept(upto);
        }
        if has_finished {
            self.note_finished_rows();
        } else if is_long {
            self.database.note_garbage();
        }
        Ok(())
    }

    /// Deletes the replica atomically, in one synced write. Only the replica's last log position
    /// and its vote are kept.
    fn clear(&mut self) -> Result<(), MachineError> {
        let left = self.log.left().max(self.log.extent().last);
        // Sync the state machine's files first: without the log, data lost in a crash could not be
        // replayed.
        self.machine.settle()?;
        self.recent.forget();
        let mut batch = self.database.batch();
        batch.delete_log(self.group);
        batch.delete_state(self.group, self.epoch);
        batch.put_number(self.group, keys::Meta::Swept, 0);
        if let Some(left) = left {
            let key = keys::meta(self.group, keys::Meta::Left);
            batch.put(Family::Meta, &key, &proto::LogId::from(left).encode_to_vec());
        }
        self.database.write(batch, true)?;
        self.log.clear(left);
        (self.swept, self.finished) = (0, 0);
        *self.shared.applied.lock() = None;
        self.shared.written.store(0, Ordering::Release);
        self.machine.opened(&Overlay::new(&self.database, self.group, self.epoch))?;
        Ok(self.database.reclaim_group(self.group)?)
    }

    fn install(&mut self, applied: proto::Applied, staged: Staged) -> Result<(), MachineError> {
        staged.complete()?;
        self.machine.install_files()?;
        self.recent.forget();
        let (epoch, applied) = staged.install(&self.database, applied)?;
        self.epoch = epoch;
        self.swept = 0;
        let recents = &self.database.recents;
        self.recent = recents.begin(self.group, self.epoch, self.swept, self.fatal.clone());
        self.shared.epoch.store(self.epoch, Ordering::Release);
        let index = index_of(Some(&applied));
        *self.shared.applied.lock() = Some(applied);
        self.shared.written.store(index, Ordering::Release);
        self.machine.opened(&Overlay::new(&self.database, self.group, self.epoch))?;
        self.log.set_applied(index);
        self.assume_finished(index);
        Ok(())
    }
}

/// The part that follows `part`. The number cannot overflow, since an entry holds only a few
/// megabytes.
fn next(part: BodyPart) -> BodyPart {
    BodyPart { index: part.index, part: part.part.saturating_add(1) }
}
