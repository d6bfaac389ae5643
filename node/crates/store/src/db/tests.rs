//! Tests of logs, bodies, snapshots and change sets on a real database.

mod batches;
mod format;
mod staging;

use bytes::Bytes;
use convoy_proto::storage as proto;
use convoy_state::machine::Memory;
use convoy_state::machine::{
    BodyPart, Changes, CommandResult, CommittedEntry, LiveBodies, MachineError, Row, StateMachine,
    Table, View,
};
use futures_util::FutureExt as _;
use proptest::prelude::*;
use tempfile::TempDir;

use super::database::{Database, Family};
use super::entry::{LogEntry, LogId};
use super::log::Extent;
use super::overlay::Overlay;
use super::testing::{GROUP, SIZES, TestStore, entry};
use super::{FatalHook, keys};

/// A test state machine that keeps one message row per body part, until a payload names that part
/// as `index.part`.
#[derive(Clone, Copy, Default)]
struct Keeper {
    may_wait: bool,
}

fn key(part: BodyPart) -> Vec<u8> {
    [part.index.to_be_bytes().as_slice(), &part.part.to_be_bytes()].concat()
}

impl StateMachine for Keeper {
    fn opened(&mut self, _view: &dyn View) -> Result<(), MachineError> {
        Ok(())
    }

    fn apply(
        &mut self,
        entry: &CommittedEntry,
        changes: &mut dyn Changes,
    ) -> Result<Vec<CommandResult>, MachineError> {
        for part in 0..entry.bodies.len() {
            let part = BodyPart { index: entry.index, part: u16::try_from(part).unwrap() };
            changes.insert(Table::Message, key(part), Vec::new());
        }
        let text = std::str::from_utf8(&entry.payload).unwrap();
        for name in text.split_whitespace() {
            let (index, part) = name.split_once('.').unwrap();
            let part = BodyPart { index: index.parse().unwrap(), part: part.parse().unwrap() };
            changes.delete(Table::Message, &key(part));
            changes.release_body(part);
        }
        Ok(Vec::new())
    }

    fn may_wait(&self) -> bool {
        self.may_wait
    }

    fn written(&mut self) -> Result<(), MachineError> {
        Ok(())
    }

    fn live_bodies(&self) -> LiveBodies {
        |view, after, upto| {
            let (from, to) = ((after + 1).to_be_bytes(), (upto + 1).to_be_bytes());
            let rows = view.scan(Table::Message, &from, &to, usize::MAX)?;
            let part = |row: Row| BodyPart {
                index: u64::from_be_bytes(row.key[..8].try_into().unwrap()),
                part: u16::from_be_bytes(row.key[8..].try_into().unwrap()),
            };
            Ok(rows.into_iter().map(part).collect())
        }
    }
}

fn open(dir: &TempDir) -> TestStore {
    TestStore::open(dir.path(), Box::<Keeper>::default(), 1 << 20)
}

async fn texts(store: &TestStore) -> Vec<(u64, u64, Bytes)> {
    let entries = store.log.read(0..u64::MAX, None).await.unwrap();
    entries.into_iter().map(|e| (e.id.term, e.id.index, payload(&e))).collect()
}

fn payload(entry: &LogEntry) -> Bytes {
    match &entry.payload {
        super::entry::Payload::Normal(proposal) => proposal.payload.clone(),
        other => panic!("{other:?}"),
    }
}

/// Lists the body parts in the database.
async fn bodies(store: &TestStore) -> Vec<(u64, u16)> {
    store
        .read(|database| {
            let (from, to) = (keys::log(GROUP, 0), keys::group_end(GROUP));
            database.scan(Family::Body, &from, &to, usize::MAX)
        })
        .await
        .iter()
        .map(|row| {
            let index = u64::from_be_bytes(row.key[4..12].try_into().unwrap());
            (index, u16::from_be_bytes(row.key[12..].try_into().unwrap()))
        })
        .collect()
}

/// Waits until the applier has finished its queued jobs.
async fn settle(store: &TestStore) {
    store.applier.apply(Vec::new()).await.unwrap();
}

/// A node with a slower disk than its peers must not apply a message before its body is written.
/// Reading the missing body would stop the node, and a kill would leave a message without a body
/// (chaos run `kill-collector`, seed 1).
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_waits_until_the_entry_is_on_the_disk() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    let (go, gone) = std::sync::mpsc::channel::<()>();
    // A large entry goes to the syncer thread. Its callback blocks that thread, so the next sync is
    // delayed as on a slow disk.
    let slow = Box::new(move |_| gone.recv().unwrap());
    store.log.append(vec![entry(1, 1, "", &[&"x".repeat(512 << 10)])], slow).unwrap();
    store.log.stored(1).await.unwrap();
    store.log.append(vec![entry(1, 2, "", &["two"])], Box::new(|_| {})).unwrap();
    let mut waiting = std::pin::pin!(store.log.stored(2));
    assert!(waiting.as_mut().now_or_never().is_none());
    let body = |db: &Database| db.get(Family::Body, &keys::body(GROUP, part(2)));
    while store.read(body).await.is_none() {
        tokio::task::yield_now().await;
    }
    assert!(waiting.as_mut().now_or_never().is_none(), "the entry is written, but not synced");
    go.send(()).unwrap();
    waiting.await.unwrap();
    assert_eq!(store.read(body).await, Some(b"two".to_vec()));
    store.log.stored(99).await.unwrap();
}

const fn part(index: u64) -> BodyPart {
    BodyPart { index, part: 0 }
}

#[tokio::test]
async fn entries_are_read_at_once_and_after_a_restart() {
    let dir = TempDir::new().unwrap();
    let entries = [entry(1, 1, "a", &["one", "two"]), entry(2, 2, "b", &[])];
    {
        let store = open(&dir);
        store.log.append(entries.to_vec(), Box::new(|_| {})).unwrap();
        assert_eq!(store.log.read(1..3, None).await.unwrap(), entries);
    }
    let store = open(&dir);
    assert_eq!(store.log.extent().last, Some(LogId { term: 2, index: 2 }));
    assert_eq!(store.log.read(0..9, None).await.unwrap(), entries);
    assert_eq!(store.log.read(2..9, None).await.unwrap(), entries[1..]);
    // A read with a byte limit returns at least one entry.
    assert_eq!(store.log.read(0..9, Some(1)).await.unwrap(), entries[..1]);
}

#[tokio::test]
async fn a_read_joins_evicted_entries_with_those_in_memory() {
    let dir = TempDir::new().unwrap();
    let store = TestStore::open(dir.path(), Box::<Keeper>::default(), 1000);
    let all: Vec<_> = (1..=20).map(|i| entry(1, i, "", &[&"x".repeat(100)])).collect();
    store.append(all.clone()).await;
    store.apply(&all).await;
    for range in [1..21, 1..5, 10..20, 18..21] {
        let expected = &all[range.start as usize - 1..range.end as usize - 1];
        assert_eq!(store.log.read(range.clone(), None).await.unwrap(), expected, "{range:?}");
    }
    let some = store.log.read(1..21, Some(600)).await.unwrap();
    assert!(!some.is_empty() && some.len() < 10);
    assert_eq!(some, all[..some.len()]);
}

#[tokio::test]
async fn a_conflict_replaces_the_end_of_the_log_and_its_bodies() {
    let dir = TempDir::new().unwrap();
    {
        let store = open(&dir);
        let old = (1..=5).map(|i| entry(1, i, "old", &["o", "o"])).collect();
        store.append(old).await;
        store.log.truncate_after(Some(LogId { term: 1, index: 2 })).await.unwrap();
        assert_eq!(store.log.extent().last, Some(LogId { term: 1, index: 2 }));
        store.append(vec![entry(2, 3, "new", &["n"])]).await;
    }
    let store = open(&dir);
    let expected = [(1, 1, "old"), (1, 2, "old"), (2, 3, "new")];
    let found = texts(&store).await;
    assert_eq!(found, expected.map(|(t, i, p)| (t, i, Bytes::from(p))));
    assert_eq!(bodies(&store).await, [(1, 0), (1, 1), (2, 0), (2, 1), (3, 0)]);
}

#[tokio::test]
async fn writes_reach_the_disk_in_the_order_in_which_they_were_sent() {
    let dir = TempDir::new().unwrap();
    {
        let store = open(&dir);
        let mut done = Vec::new();
        for term in 1..=30 {
            let write = super::committer::write::Write::Vote(proto::Vote {
                term,
                node_id: 1,
                committed: false,
            });
            let (tx, rx) = std::sync::mpsc::channel();
            store.committer.send(GROUP, write, Box::new(move |r| tx.send(r.is_ok()).unwrap()));
            done.push(rx);
            store.log.append(vec![entry(term, term, "", &[])], Box::new(|_| {})).unwrap();
            if term % 10 == 0 {
                store
                    .log
                    .truncate_after(Some(LogId { term: term - 1, index: term - 1 }))
                    .await
                    .unwrap();
                store.log.append(vec![entry(term, term, "again", &[])], Box::new(|_| {})).unwrap();
            }
        }
        drop(store);
        assert!(done.into_iter().all(|rx| rx.recv().unwrap()));
    }
    let store = open(&dir);
    assert_eq!(store.log.vote().unwrap().term, 30);
    assert_eq!(texts(&store).await.len(), 30);
    assert_eq!(texts(&store).await[29].2, "again");
}

#[tokio::test]
async fn a_body_is_deleted_when_its_message_is_finished_and_its_record_is_purged() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    let mut all: Vec<_> = (1..=6).map(|i| entry(1, i, "", &["a", "b"])).collect();
    all.push(entry(1, 7, "1.0 1.1 2.1 4.0 4.1 6.0", &[]));
    store.append(all.clone()).await;
    store.apply(&all).await;
    settle(&store).await;
    assert_eq!(bodies(&store).await.len(), 12, "the log needs all of them");
    store.log.purge(LogId { term: 1, index: 5 }).await.unwrap();
    store.applier.sweep();
    settle(&store).await;
    let left = [(2, 0), (3, 0), (3, 1), (5, 0), (5, 1), (6, 0), (6, 1)];
    assert_eq!(bodies(&store).await, left);
    // A body whose record is already purged is deleted as soon as its message is finished.
    let more = entry(1, 8, "2.0 6.1", &[]);
    store.append(vec![more.clone()]).await;
    store.apply(&[more]).await;
    assert_eq!(bodies(&store).await, left[1..]);
    assert_eq!(store.log.read(0..9, None).await.unwrap()[0].bodies().len(), 2);
}

/// If a body were deleted before its log record, a node that is killed in between could not start
/// again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_body_stays_until_its_record_is_gone_from_the_disk() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    let all = [entry(1, 1, "", &["a"]), entry(1, 2, "1.0", &[])];
    store.append(all.to_vec()).await;
    store.apply(&all).await;
    let (go, gone) = std::sync::mpsc::channel::<()>();
    // This callback blocks the syncer, so the sync of the purge is delayed as on a slow disk.
    let slow = Box::new(move |_| gone.recv().unwrap());
    store.log.append(vec![entry(1, 3, "", &[])], slow).unwrap();
    store.log.stored(3).await.unwrap();
    let mut purging = std::pin::pin!(store.log.purge(LogId { term: 1, index: 2 }));
    assert!(purging.as_mut().now_or_never().is_none());
    // Simulate a sweep requested by an earlier purge.
    store.applier.sweep();
    settle(&store).await;
    assert_eq!(
        bodies(&store).await,
        [(1, 0)],
        "after a crash the record would still need its body"
    );
    go.send(()).unwrap();
    purging.await.unwrap();
    store.applier.sweep();
    settle(&store).await;
    assert!(bodies(&store).await.is_empty());
}

#[tokio::test]
async fn a_sweep_that_a_crash_prevented_is_done_at_start() {
    let dir = TempDir::new().unwrap();
    {
        let store = open(&dir);
        let all = [entry(1, 1, "", &["a", "b"]), entry(1, 2, "1.0", &[])];
        store.append(all.to_vec()).await;
        store.apply(&all).await;
        store.log.purge(LogId { term: 1, index: 2 }).await.unwrap();
    }
    let store = open(&dir);
    settle(&store).await;
    assert_eq!(bodies(&store).await, [(1, 1)]);
    let at = Some(LogId { term: 1, index: 2 });
    assert_eq!(store.log.extent(), Extent { purged: at, last: at });
}

/// Counts the messages as the state machine sees them, and as they are in the database.
async fn messages(store: &TestStore) -> (usize, usize) {
    let seen = |db: &Database| {
        let view = Overlay::new(db, GROUP, 0);
        Ok(view.scan(Table::Message, &[0], &[9], 100).unwrap().len())
    };
    let written = |db: &Database| {
        let (from, to) = (keys::state(GROUP, 0), keys::state(GROUP, 1));
        Ok(db.scan(Family::Table(Table::Message), &from, &to, 100)?.len())
    };
    (store.read(seen).await, store.read(written).await)
}

#[tokio::test]
async fn cached_changes_are_visible_and_are_written_before_the_log_is_purged() {
    let dir = TempDir::new().unwrap();
    let open = || TestStore::open(dir.path(), Box::new(Keeper { may_wait: true }), 1 << 20);
    let all = [entry(1, 1, "", &["a"]), entry(1, 2, "", &["b", "c"]), entry(1, 3, "1.0 2.1", &[])];
    {
        let store = open();
        store.append(all.to_vec()).await;
        store.apply(&all[..2]).await;
        assert_eq!(messages(&store).await, (3, 0));
        store.apply(&all[2..]).await;
        assert_eq!(messages(&store).await, (1, 0), "short-lived rows are never written");
        assert_eq!(bodies(&store).await.len(), 3);
        store.applier.written(3).await.unwrap();
        assert_eq!(messages(&store).await, (1, 1));
        let more = [entry(1, 4, "", &["d"]), entry(1, 5, "2.0", &[])];
        store.append(more.to_vec()).await;
        store.apply(&more).await;
        let source = store.applier.snapshot(&store.reader).await.unwrap();
        assert_eq!(
            source.applied.log_id.map(|id| id.index),
            Some(5),
            "a snapshot includes cached changes"
        );
        store.apply(&[entry(1, 6, "4.0", &[])]).await;
    }
    let store = open();
    assert_eq!(store.applier.applied().unwrap().log_id.map(|id| id.index), Some(6));
    assert_eq!(messages(&store).await, (0, 0), "a clean shutdown writes everything");
}

#[tokio::test]
async fn a_snapshot_carries_the_state_and_live_bodies_to_another_store() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (from, to) = (open(&from_dir), open(&to_dir));
    let long = "l".repeat(3 << 20);
    let mut all: Vec<_> = (1..=3).map(|i| entry(1, i, "", &[&long, "b"])).collect();
    all.push(entry(1, 4, "2.0 2.1 3.0", &[]));
    from.append(all.clone()).await;
    from.apply(&all).await;
    let source = from.applier.snapshot(&from.reader).await.unwrap();
    let applied = source.applied.clone();
    assert_eq!(applied.log_id.map(LogId::from), Some(LogId { term: 1, index: 4 }));
    // Entries applied after the snapshot was taken are not in it.
    let later = entry(1, 5, "1.0 1.1 3.1", &["new"]);
    from.append(vec![later.clone()]).await;
    from.apply(&[later]).await;

    // The receiver has its own state and entries, which are replaced.
    let own: Vec<_> = (1..=2).map(|i| entry(1, i, "", &["own", "own", "own"])).collect();
    to.append(own.clone()).await;
    to.apply(&own).await;
    let receiver = to.applier.clone();
    let staged = to.reader.read(move |db| receiver.stage(db, &source)).await.unwrap();
    to.applier.install(applied.clone(), staged).await.unwrap();
    assert_eq!(to.applier.applied(), Some(applied.clone()));
    to.log.purge(LogId { term: 1, index: 4 }).await.unwrap();
    to.applier.sweep();
    settle(&to).await;
    assert_eq!(bodies(&to).await, [(1, 0), (1, 1), (3, 1)]);
    let body = to
        .read(|db| db.get(Family::Body, &keys::body(GROUP, BodyPart { index: 1, part: 0 })))
        .await;
    assert_eq!(body.unwrap(), long.as_bytes());
    drop(to);
    let to = open(&to_dir);
    assert_eq!(to.applier.applied(), Some(applied));
    let rows = to
        .read(|db| {
            let (from, to) = (keys::state(GROUP, 0), keys::state_end(GROUP, 1));
            db.scan(Family::Table(Table::Message), &from, &to, 100)
        })
        .await;
    assert_eq!(rows.len(), 3, "the old epoch is gone");
}

#[derive(Clone, Debug)]
enum Step {
    Insert(u8, u8),
    Put(u8, u8),
    Delete(u8),
    DeleteRange(u8, u8),
    /// Ends a batch of entries, moving its changes to the write-back cache.
    End,
    /// Flushes the write-back cache.
    Write,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => (0..16u8, any::<u8>()).prop_map(|(k, v)| Step::Insert(k, v)),
        2 => (0..16u8, any::<u8>()).prop_map(|(k, v)| Step::Put(k, v)),
        2 => (0..16u8).prop_map(Step::Delete),
        1 => (0..17u8, 0..17u8).prop_map(|(a, b)| Step::DeleteRange(a, b)),
        2 => Just(Step::End),
        1 => Just(Step::Write),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// An overlay on the database reads the same as an in-memory model, before and after a flush.
    #[test]
    fn an_overlay_matches_the_in_memory_model(steps in prop::collection::vec(step(), 1..60)) {
        let dir = TempDir::new().unwrap();
        let database = Database::open(dir.path(), &SIZES).unwrap();
        let recent = database.recents.begin(GROUP, 3, 0, FatalHook::new(|reason| panic!("{reason}")));
        let mut memory = Memory::default();
        let mut overlay = Overlay::new(&database, GROUP, 3);
        let table = Table::Due;
        for step in steps {
            match step {
                Step::Insert(key, value) => {
                    if memory.get(table, &[key]).unwrap().is_none() {
                        memory.insert(table, vec![key], vec![value]);
                        overlay.insert(table, vec![key], vec![value]);
                    }
                }
                Step::Put(key, value) => {
                    memory.put(table, &[key], &[value]);
                    overlay.put(table, &[key], &[value]);
                }
                Step::Delete(key) => {
                    memory.delete(table, &[key]);
                    overlay.delete(table, &[key]);
                }
                Step::DeleteRange(from, to) => {
                    memory.delete_range(table, &[from], &[to]);
                    overlay.delete_range(table, &[from], &[to]);
                }
                Step::End => {
                    recent.add(overlay.into_changes(), proto::Applied::default());
                    overlay = Overlay::new(&database, GROUP, 3);
                }
                Step::Write => database.write_back(&recent).unwrap(),
            }
            for key in 0..16 {
                prop_assert_eq!(
                    overlay.get(table, &[key]).unwrap(),
                    memory.get(table, &[key]).unwrap()
                );
            }
            for (from, to, limit) in [(0, 16, 100), (3, 12, 100), (0, 16, 3), (5, 5, 1)] {
                prop_assert_eq!(
                    overlay.scan(table, &[from], &[to], limit).unwrap(),
                    memory.scan(table, &[from], &[to], limit).unwrap()
                );
            }
        }
    }
}

#[test]
fn a_reused_write_ahead_log_is_read_back_after_a_crash() {
    let (directory, crashed) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let database = Database::open(directory.path(), &SIZES).unwrap();
    let key = |round: u64, row: u64| [round.to_be_bytes(), row.to_be_bytes()].concat();
    let rows = |round: u64| 0..100 - 10 * round;
    for round in 0..8 {
        // After a flush the WAL is no longer needed. Each round is shorter than the last, so a
        // reused WAL file would end with stale records.
        assert!(database.empty_wal().unwrap());
        for row in rows(round) {
            let mut batch = database.batch();
            batch.put(Family::Body, &key(round, row), &[b'x'; 1000]);
            database.write(batch, true).unwrap();
        }
    }
    for file in std::fs::read_dir(directory.path()).unwrap() {
        let file = file.unwrap();
        std::fs::copy(file.path(), crashed.path().join(file.file_name())).unwrap();
    }
    let again = Database::open(crashed.path(), &SIZES).unwrap();
    let found = again.scan(Family::Body, &key(0, 0), &key(9, 0), usize::MAX).unwrap();
    let expected = (0..8).flat_map(|round| rows(round).map(move |row| key(round, row)));
    assert_eq!(
        found.into_iter().map(|row| row.key).collect::<Vec<_>>(),
        expected.collect::<Vec<_>>()
    );
}
