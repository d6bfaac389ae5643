//! The in-doubt journal: this node's open transactions, which have sent the final dot but not yet
//! committed a result.
//!
//! The journal is kept in memory and in a file that is never synced, so it survives a process crash
//! but not a loss of unsynced disk data. It costs one short write per transaction: end records are
//! written together with the next begin record, or when no transaction is open. An end record may
//! therefore be missing after a crash. That is harmless: the transaction's result is already
//! committed, so marking it as in doubt has no effect.
//!
//! A thread of its own writes the file. A session waits for its record before it sends the final
//! dot, but for at most `MAX_WRITE_WAIT`: a late record can only hide a duplicate, which is less
//! harmful than stopping the mail.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{File, OpenOptions};
use std::io::{self, Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;

use convoy_base::id::{GroupId, Locator};
use convoy_base::serial::{Mutex, Part, Scope};
use convoy_state::api::{InDoubtHandle, TrackInDoubt};
use convoy_state::damage::{DamageLog, FileKind};
use convoy_state::model::FinalDot;
use futures_util::future::BoxFuture;
use tokio::sync::{Notify, watch};

use super::record;

/// Maximum number of recipients in open transactions; further transactions are not tracked.
const MAX_OPEN_RECIPIENTS: usize = 1 << 18;
/// Maximum size of the records that wait for a hung write; further transactions are not tracked.
const MAX_UNWRITTEN_BYTES: usize = 32 << 20;
/// Maximum number of unpublished changes. Beyond that, other nodes are sent the full state.
const CHANGES_MAX: usize = 1 << 16;
/// How long a session waits until its record is in the file.
const MAX_WRITE_WAIT: Duration = Duration::from_millis(100);
/// The ticket of a transaction that is not tracked.
const UNTRACKED: InDoubtHandle = InDoubtHandle(0);
/// The file is compacted when it is larger than this and also more than twice as large as the
/// records of the open transactions.
const COMPACT_BYTES: u64 = 1 << 20;

/// The journal of this node's open transactions.
pub struct Journal {
    state: Arc<Mutex<State>>,
    /// `None` only while the journal is dropped.
    writer: Option<JoinHandle<()>>,
    /// The first ticket whose record the writer has not yet written.
    written: watch::Receiver<u64>,
    changed: Notify,
    doubted: Notify,
}

struct State {
    /// Records that have not been written to the file yet.
    unwritten: Vec<u8>,
    /// Tells the writer to exit.
    is_closed: bool,
    next: u64,
    open: BTreeMap<u64, FinalDot>,
    recipients: usize,
    /// Open transactions whose result will never be committed, because this node lost the
    /// leadership required for that.
    in_doubt: BTreeSet<u64>,
    changes: Changes,
    /// For each partition, the Raft term in which this node took it over and marked the
    /// transactions that earlier leaders left open.
    taken_over: BTreeMap<GroupId, u64>,
}

/// The changes since the last update was published to other nodes.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Changes {
    pub(super) begun: BTreeSet<u64>,
    pub(super) ended: Vec<u64>,
    /// Whether there were too many changes to track.
    pub(super) overflow: bool,
}

impl Changes {
    fn begin(&mut self, ticket: u64) {
        self.begun.insert(ticket);
        self.bound();
    }

    fn end(&mut self, ticket: u64) {
        // If the other nodes have not yet been sent the start of this transaction, they need not be
        // sent its end either.
        if !self.begun.remove(&ticket) {
            self.ended.push(ticket);
        }
        self.bound();
    }

    fn bound(&mut self) {
        if self.begun.len() + self.ended.len() > CHANGES_MAX {
            *self = Self { overflow: true, ..Self::default() };
        }
    }
}

impl Journal {
    /// Opens the journal at `path`. Transactions that a previous run left open are in doubt. This
    /// function blocks.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or created.
    pub fn open(path: &Path) -> io::Result<Self> {
        Self::open_reporting(path, &DamageLog::default())
    }

    /// Like [`Self::open`], but also reports damaged records to `damage`.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be read or created.
    pub fn open_reporting(path: &Path, damage: &DamageLog) -> io::Result<Self> {
        let mut bytes = Vec::new();
        match File::open(path) {
            Ok(mut file) => drop(file.read_to_end(&mut bytes)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
        let damaged = record::count_damaged(&bytes);
        if damaged > 0 {
            let problem = format!("{damaged} unreadable record(s); `list --unknown` may miss some");
            damage.found(FileKind::Accounting, path, &problem);
            damage.lost(path);
        }
        let open = record::read_open(&bytes);
        let doubtful = open.keys().copied().collect();
        let writer = Writer::create(path, &open)?;
        let state = State {
            unwritten: Vec::new(),
            is_closed: false,
            next: open.keys().next_back().map_or(1, |last| last + 1),
            recipients: open.values().map(|dot| dot.recipients.len()).sum(),
            open,
            in_doubt: doubtful,
            changes: Changes::default(),
            taken_over: BTreeMap::new(),
        };
        let (state, (sender, written)) = (Arc::new(Mutex::new(state)), watch::channel(0));
        let writer = Some(writer.start(Arc::clone(&state), sender)?);
        Ok(Self { state, writer, written, changed: Notify::new(), doubted: Notify::new() })
    }

    /// Has the unwritten records written, without waiting for that.
    fn write(&self) {
        self.writer.iter().for_each(|writer| writer.thread().unpark());
    }

    /// Ends a transaction without touching the disk; its end record goes with the next write.
    /// Returns true if it was the last open one.
    pub(super) fn close(&self, ticket: InDoubtHandle) -> bool {
        let mut state = self.state.lock();
        let Some(dot) = state.open.remove(&ticket.0) else { return false };
        state.recipients -= dot.recipients.len();
        state.in_doubt.remove(&ticket.0);
        state.changes.end(ticket.0);
        record::end(&mut state.unwritten, ticket.0);
        self.changed.notify_one();
        state.open.is_empty()
    }

    /// The transactions whose result will never be committed.
    pub(super) fn in_doubt(&self) -> Vec<(InDoubtHandle, FinalDot)> {
        let state = self.state.lock();
        let dot = |ticket: &u64| Some((InDoubtHandle(*ticket), state.open.get(ticket)?.clone()));
        state.in_doubt.iter().filter_map(dot).collect()
    }

    /// Records that the transactions left open by earlier leaders of `group` have been marked.
    pub(super) fn took_over(&self, group: GroupId, term: u64) {
        self.state.lock().taken_over.insert(group, term);
    }

    /// Waits until there may be new in-doubt transactions.
    pub(super) async fn doubted(&self) {
        self.doubted.notified().await;
    }

    /// All open transactions.
    pub(super) fn all_open(&self) -> Vec<(u64, FinalDot)> {
        let state = self.state.lock();
        state.open.iter().map(|(ticket, dot)| (*ticket, dot.clone())).collect()
    }

    /// Whether transactions have ended since the last update, and none has begun.
    pub(super) fn has_only_ends(&self) -> bool {
        let state = self.state.lock();
        state.changes.begun.is_empty() && !state.changes.ended.is_empty() && !state.changes.overflow
    }

    /// Takes the changes since the last call, together with the transactions that have begun.
    pub(super) fn take_changes(&self) -> (Changes, Vec<(u64, FinalDot)>) {
        let mut state = self.state.lock();
        let changes = std::mem::take(&mut state.changes);
        let dot = |ticket: &u64| Some((*ticket, state.open.get(ticket)?.clone()));
        let begun = changes.begun.iter().filter_map(dot).collect();
        (changes, begun)
    }

    /// Waits until something has changed.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }
}

impl TrackInDoubt for Journal {
    fn begin(&self, dot: FinalDot) -> InDoubtHandle {
        let mut state = self.state.lock();
        if state.recipients + dot.recipients.len() > MAX_OPEN_RECIPIENTS
            || state.unwritten.len() > MAX_UNWRITTEN_BYTES
        {
            return UNTRACKED;
        }
        let ticket = state.next;
        state.next += 1;
        record::begin(&mut state.unwritten, ticket, &dot);
        state.recipients += dot.recipients.len();
        state.open.insert(ticket, dot);
        state.changes.begin(ticket);
        drop(state);
        self.write();
        self.changed.notify_one();
        InDoubtHandle(ticket)
    }

    fn recorded(&self, ticket: InDoubtHandle) -> BoxFuture<'static, ()> {
        let mut written = self.written.clone();
        Box::pin(async move {
            let is_written = written.wait_for(|next| *next > ticket.0);
            let _is_late = tokio::time::timeout(MAX_WRITE_WAIT, is_written).await;
        })
    }

    fn end(&self, ticket: InDoubtHandle, known: bool) {
        if ticket == UNTRACKED {
            return;
        }
        if known {
            if self.close(ticket) {
                self.write();
            }
            return;
        }
        let mut state = self.state.lock();
        if state.open.contains_key(&ticket.0) {
            state.in_doubt.insert(ticket.0);
        }
        drop(state);
        self.doubted.notify_one();
    }

    fn awaits_mark(&self, message: Locator, term: u64) -> bool {
        let state = self.state.lock();
        let is_of_message =
            |ticket| state.open.get(ticket).is_some_and(|dot| dot.locator == message);
        state.taken_over.get(&message.group).is_none_or(|marked| *marked < term)
            || state.in_doubt.iter().any(is_of_message)
    }
}

impl Drop for Journal {
    fn drop(&mut self) {
        self.state.lock().is_closed = true;
        self.write();
        let _panicked = self.writer.take().map(JoinHandle::join);
    }
}

/// Appends the journal's unwritten records to its file, on a thread of its own. No other thread
/// uses the file after startup, so a hung disk blocks only this one.
struct Writer {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// The records of the current write.
    buffer: Vec<u8>,
    /// Whether the last write failed, so that a failure is logged only once.
    failed: bool,
}

impl Writer {
    /// Replaces the file at `path` with one that has only the `open` transactions.
    fn create(path: &Path, open: &BTreeMap<u64, FinalDot>) -> io::Result<Self> {
        let (file, bytes) = rewrite(path, open)?;
        Ok(Self { path: path.to_owned(), file, bytes, buffer: Vec::new(), failed: false })
    }

    /// Starts the thread, which writes whenever it is unparked. After each write, even a failed
    /// one, it sets `written` to the first ticket that the write did not cover.
    fn start(
        mut self,
        state: Arc<Mutex<State>>,
        written: watch::Sender<u64>,
    ) -> io::Result<JoinHandle<()>> {
        thread::Builder::new().name("in-doubt".to_owned()).spawn(move || {
            loop {
                written.send_replace(self.write(&state));
                if state.lock().is_closed {
                    break;
                }
                thread::park();
            }
            self.write(&state);
            if state.lock().open.is_empty() {
                // Empty the file. Otherwise, if its obsolete records were damaged, the next startup
                // would report lost data.
                let _emptied = self.file.set_len(0);
            }
        })
    }

    /// Writes the unwritten records, and compacts the file if it has grown too large. Returns the
    /// next ticket.
    fn write(&mut self, state: &Mutex<State>) -> u64 {
        let _step = Part::thread("in-doubt journal", Scope::Node).frequent().step();
        let mut state = state.lock();
        std::mem::swap(&mut state.unwritten, &mut self.buffer);
        let live = (state.recipients + state.open.len()) as u64 * record::RECORD_BYTES as u64;
        let is_too_large = self.bytes + self.buffer.len() as u64 > COMPACT_BYTES.max(2 * live);
        let (compact_to, next) = (is_too_large.then(|| state.open.clone()), state.next);
        drop(state);
        let written = self.append(compact_to.as_ref());
        self.buffer.clear();
        if let (Err(error), false) = (&written, self.failed) {
            let path = self.path.display();
            tracing::warn!(
                "cannot write {path}: {error}; after a crash, messages that are sent twice \
                 will not be listed as unknown"
            );
        }
        self.failed = written.is_err();
        next
    }

    /// Appends the buffer, and then rewrites the file with only `compact_to`, if that is given.
    fn append(&mut self, compact_to: Option<&BTreeMap<u64, FinalDot>>) -> io::Result<()> {
        self.file.write_all(&self.buffer)?;
        self.bytes += self.buffer.len() as u64;
        if let Some(open) = compact_to {
            (self.file, self.bytes) = rewrite(&self.path, open)?;
        }
        Ok(())
    }
}

/// Writes a new journal file with only the open transactions, and renames it over the old one.
fn rewrite(path: &Path, open: &BTreeMap<u64, FinalDot>) -> io::Result<(File, u64)> {
    let mut bytes = Vec::new();
    for (ticket, dot) in open {
        record::begin(&mut bytes, *ticket, dot);
    }
    let beside = path.with_extension("new");
    let mut file = OpenOptions::new().create(true).write(true).truncate(true).open(&beside)?;
    file.write_all(&bytes)?;
    std::fs::rename(&beside, path)?;
    Ok((file, bytes.len() as u64))
}

#[cfg(test)]
mod tests {
    use super::COMPACT_BYTES;
    use super::*;
    use crate::in_doubt::record::dot;

    fn open_now(journal: &Journal) -> Vec<u64> {
        journal.all_open().into_iter().map(|(ticket, _)| ticket).collect()
    }

    /// Waits for the writer without a time limit.
    async fn written(journal: &Journal, ticket: InDoubtHandle) {
        journal.written.clone().wait_for(|next| *next > ticket.0).await.unwrap();
    }

    #[tokio::test]
    async fn open_transactions_survive_a_process_crash() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("in-doubt");
        let journal = Journal::open(&path).unwrap();
        let alone = journal.begin(dot(2, 1, &[(0, 0)]));
        journal.end(alone, true);
        let done = journal.begin(dot(2, 2, &[(0, 0)]));
        let open = journal.begin(dot(2, 3, &[(0, 4), (1, 0)]));
        journal.end(done, true);
        let last = journal.begin(dot(2, 4, &[(0, 0)]));
        assert_eq!(journal.in_doubt(), []);
        written(&journal, last).await;
        // Simulate a kill, in which no destructor runs, by reopening the file as it is now.
        let again = Journal::open(&path).unwrap();
        let expected = [(open, dot(2, 3, &[(0, 4), (1, 0)])), (last, dot(2, 4, &[(0, 0)]))];
        assert_eq!(again.in_doubt(), expected);
        again.end(last, true);
        let next = again.begin(dot(2, 3, &[(0, 0)]));
        assert!(next > open, "tickets are not reused");
        again.end(open, true);
        again.end(next, true);
        drop(again);
        assert_eq!(Journal::open(&path).unwrap().in_doubt(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_that_hangs_delays_a_session_briefly_and_loses_no_record() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("in-doubt");
        let mut journal = Journal::open(&path).unwrap();
        let (_silent, never) = watch::channel(0);
        let working = std::mem::replace(&mut journal.written, never);
        let (ticket, began) = (journal.begin(dot(2, 1, &[(0, 0)])), tokio::time::Instant::now());
        journal.recorded(ticket).await;
        assert_eq!(began.elapsed(), MAX_WRITE_WAIT);
        journal.written = working;
        written(&journal, ticket).await;
        journal.recorded(ticket).await;
        assert_eq!(began.elapsed(), MAX_WRITE_WAIT, "a written record causes no wait");
        assert_eq!(open_now(&Journal::open(&path).unwrap()), [ticket.0]);
    }

    #[test]
    fn uncommitted_result_is_in_doubt_until_it_is_marked() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(&directory.path().join("in-doubt")).unwrap();
        let ticket = journal.begin(dot(2, 1, &[(0, 0)]));
        journal.end(ticket, false);
        assert_eq!(journal.in_doubt().len(), 1);
        journal.end(ticket, true);
        assert_eq!((journal.in_doubt(), open_now(&journal)), (vec![], vec![]));
    }

    #[test]
    fn a_result_waits_for_the_takeover_and_for_marks_on_its_own_message() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(&directory.path().join("in-doubt")).unwrap();
        let (one, other) = (dot(2, 1, &[(0, 0)]), dot(2, 2, &[(0, 0)]).locator);
        let at = one.locator;
        assert!(journal.awaits_mark(at, 8));
        journal.took_over(at.group, 8);
        assert!(!journal.awaits_mark(at, 8) && journal.awaits_mark(at, 9));
        let ticket = journal.begin(one);
        assert!(
            !journal.awaits_mark(at, 8),
            "an open transaction that is not in doubt causes no wait"
        );
        journal.end(ticket, false);
        assert!(journal.awaits_mark(at, 8) && !journal.awaits_mark(other, 8));
        journal.end(ticket, true);
        assert!(!journal.awaits_mark(at, 8));
    }

    #[tokio::test]
    async fn compaction_keeps_the_file_small() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("in-doubt");
        let journal = Journal::open(&path).unwrap();
        let kept = journal.begin(dot(2, 9, &[(0, 0)]));
        for index in 0..20_000 {
            let ticket = journal.begin(dot(2, index, &[(0, 0)]));
            journal.end(ticket, true);
        }
        written(&journal, journal.begin(dot(2, 10, &[(0, 0)]))).await;
        let length = std::fs::metadata(&path).unwrap().len();
        assert!(length <= COMPACT_BYTES + 3 * record::RECORD_BYTES as u64, "{length}");
        let again = Journal::open(&path).unwrap();
        assert_eq!(again.in_doubt().first().map(|(ticket, _)| *ticket), Some(kept));
    }

    #[test]
    fn transactions_that_begin_and_end_between_updates_are_not_published() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(&directory.path().join("in-doubt")).unwrap();
        let stays = journal.begin(dot(2, 1, &[(0, 0)]));
        let goes = journal.begin(dot(2, 2, &[(0, 0)]));
        journal.end(goes, true);
        let (changes, begun) = journal.take_changes();
        assert_eq!((begun.len(), begun[0].0, changes.ended), (1, stays.0, vec![]));
        journal.end(stays, true);
        let (changes, begun) = journal.take_changes();
        assert_eq!((begun, changes.ended), (vec![], vec![stays.0]));
    }

    #[test]
    fn transactions_beyond_the_limit_are_not_tracked() {
        let directory = tempfile::tempdir().unwrap();
        let journal = Journal::open(&directory.path().join("in-doubt")).unwrap();
        let many: Vec<(u16, u32)> = (0..=u16::MAX).map(|n| (n, 0)).collect();
        for index in 0..4 {
            assert_ne!(journal.begin(dot(2, index, &many)), UNTRACKED);
        }
        assert_eq!(journal.begin(dot(2, 9, &[(0, 0)])), UNTRACKED);
        journal.end(UNTRACKED, true);
    }
}
