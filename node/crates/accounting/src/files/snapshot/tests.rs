use std::collections::BTreeMap;
use std::path::Path;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::{Record, RecordType};
use convoy_state::codec;
use convoy_state::command::Proposal;
use convoy_state::format::FORMAT;
use convoy_state::machine::{CommittedEntry, Memory};
use convoy_store::db::entry::{LogEntry, LogId, Payload};
use convoy_store::db::testing::TestStore;

use super::*;
use crate::AccountingSetup;
use crate::collector::state_machine::CollectorCore;
use crate::collector::status::SharedState;
use crate::files::checkpoint;
use crate::files::disk::{Mode, SystemDisk};
use crate::files::memory_disk::MemoryDisk;
use crate::files::writer::{FileWriter, IoRetryPolicy};

/// Chunk size in bytes. It is small so that a transfer takes many steps.
const CHUNK_BYTES: usize = 40;
/// Number of entries that the receiver (`OLD`) and the sender (`NEW`) have applied when the
/// snapshot is taken.
const OLD: usize = 5;
const NEW: usize = 14;
const ALL: usize = 20;

/// A retry policy that never retries, because a simulated power failure lasts until the restart.
struct NeverRetry;

impl IoRetryPolicy for NeverRetry {
    fn failed(&mut self, _: &str) -> bool {
        false
    }

    fn recovered(&mut self) {}
}

fn dirs() -> AccountingDirs {
    AccountingDirs { base: "/base".into(), checkpoint: "/state".into() }
}

fn file(path: &str, kinds: &str, max_size_bytes: u64, move_to: &str) -> wire::AcctFile {
    let names = || ["type", "rcpt"].map(str::to_owned).to_vec();
    let records = kinds.split(',').map(|k| wire::Columns { r#type: k.to_owned(), names: names() });
    wire::AcctFile {
        path: path.into(),
        records: records.collect(),
        max_size_bytes,
        move_to: move_to.into(),
        ..wire::AcctFile::default()
    }
}

/// A log in which files reach their maximum size; some are then moved and others stay in place.
fn log() -> Vec<wire::Entry> {
    let layout = wire::Layout {
        files: vec![
            file("logs/all.csv", "d,b", 150, "done"),
            file("/other/bounces.csv", "b", 80, ""),
            file("slow.csv", "d", 10_000, ""),
            wire::AcctFile { post_interval_s: Some(60), ..file("hook.csv", "d,b", 100, "") },
        ],
        ..Default::default()
    };
    (0..ALL as u64)
        .map(|n| {
            let row = |kind, n: u64| {
                let mut record = Record::new(kind, Timestamp(0));
                record.rcpt = format!("recipient-{n}@example.com");
                let position = Some(wire::Position { index: n + 1, n: 0 });
                wire::Row { position, record: codec::record(&record) }
            };
            let rows = vec![row(RecordType::Delivery, 2 * n), row(RecordType::Bounce, 2 * n + 1)];
            wire::Entry {
                now_ms: 1_464_477_051_000 + n,
                founding: 99,
                layout: (n == 0).then(|| layout.clone()),
                batches: vec![wire::Batch { partition: 2, previous: None, rows }],
                posted: (n == 11 || n == 17).then(|| posted(n / 4)).into_iter().collect(),
                ..wire::Entry::default()
            }
        })
        .collect()
}

/// The path of the webhook batch with this number.
fn batch(number: u64) -> PathBuf {
    PathBuf::from(format!("/base/hook-2016-05-28-{number:04}.csv"))
}

fn posted(number: u64) -> wire::Posted {
    let name = batch(number).file_name().map(|name| name.to_string_lossy().into_owned());
    wire::Posted { path: "hook.csv".to_owned(), name: name.expect("a name") }
}

struct Replica {
    disk: MemoryDisk,
    machine: CollectorCore<MemoryDisk>,
    state: Memory,
    applied: usize,
}

fn machine(disk: &MemoryDisk) -> CollectorCore<MemoryDisk> {
    CollectorCore::new(
        FileWriter::new(disk.clone(), dirs(), Box::new(NeverRetry)),
        SharedState::new(7, Default::default()),
    )
}

impl Replica {
    fn on(disk: MemoryDisk, state: Memory, applied: usize) -> Self {
        let mut machine = machine(&disk);
        machine.opened(&state).unwrap();
        Self { disk, machine, state, applied }
    }

    fn applied_to(log: &[wire::Entry]) -> Self {
        let mut replica = Self::on(MemoryDisk::new(1), Memory::default(), 0);
        replica.catch_up(log);
        replica
    }

    fn catch_up(&mut self, log: &[wire::Entry]) {
        while self.applied < log.len() {
            let committed = CommittedEntry {
                group: GroupId::ACCOUNTING,
                index: 10 + self.applied as u64,
                term: 1,
                format: 1,
                payload: log[self.applied].encode_to_vec().into(),
                bodies: Vec::new(),
            };
            self.machine.apply(&committed, &mut self.state).unwrap();
            self.machine.written();
            self.applied += 1;
        }
        // The test keeps the state across crashes, so the files must be synced as well.
        self.machine.sync().unwrap();
    }

    /// Receives and installs a snapshot from `sender`.
    fn receive(&mut self, sender: &Self) -> Result<(), MachineError> {
        let mut held = sender.machine.files().hold()?;
        let mut received = self.machine.files().receive()?;
        while let Some(part) = held.next_part(CHUNK_BYTES)? {
            received.write(&part)?;
        }
        received.complete()?;
        self.machine.install_files()?;
        drop(received);
        self.state = sender.state.clone();
        self.applied = sender.applied;
        self.machine.opened(&self.state)
    }

    fn ledger(&self) -> wire::Ledger {
        let slots = checkpoint::CheckpointSlots::load(&self.disk, "/state".into());
        slots.unwrap().1
    }

    /// The accounting files, without the checkpoint.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let mut files = self.disk.files();
        files.retain(|path, _| !path.starts_with("/state"));
        files
    }

    /// Asserts that every file in the checkpoint exists and, up to its recorded length, equals the
    /// file in `other`.
    fn agrees_with(&self, other: &BTreeMap<PathBuf, Vec<u8>>, context: &str) {
        let files = self.files();
        let posted = |item: &ListedFile| item.may_be_gone && !other.contains_key(&item.path);
        for item in
            listed_files(&self.ledger(), Path::new("/base")).into_iter().filter(|i| !posted(i))
        {
            // A finished file may already have been moved.
            let moved = Path::new("/base/done").join(&item.name);
            let of = |files: &BTreeMap<PathBuf, Vec<u8>>| {
                let bytes = files.get(&item.path).or_else(|| files.get(&moved)).cloned();
                let mut bytes = bytes.unwrap_or_else(|| panic!("{context}: {item:?} is missing"));
                bytes.truncate(item.length_bytes as usize);
                bytes
            };
            assert_eq!(of(&files), of(other), "{context}: {item:?}");
            assert_eq!(of(&files).len() as u64, item.length_bytes, "{context}: {item:?}");
        }
    }
}

#[test]
fn crash_at_any_step_leaves_either_the_old_or_the_new_files() {
    let log = log();
    let mut sender = Replica::applied_to(&log[..NEW]);
    let (mut crashes, mut old, mut new) = (0, 0, 0);
    for step in 0.. {
        let template = Replica::applied_to(&log[..OLD]);
        let before = template.files();
        let disk = template.disk.copy(step);
        let mut receiver = Replica::on(disk.clone(), template.state, OLD);
        disk.fail_after(step);
        let done = receiver.receive(&sender).is_ok();
        let failed = disk.restart();
        if failed {
            crashes += 1;
            let context = format!("step {step}");
            let Replica { state, applied, .. } = receiver;
            receiver = Replica::on(disk, state, applied);
            receiver.agrees_with(&sender.files(), &context);
            let mut files = receiver.files();
            assert!(!files.keys().any(|p| p.extension().is_some_and(|e| e == "incoming")));
            if receiver.ledger().applied == 10 + OLD as u64 - 1 {
                // Some files may already contain further rows, which will be replayed.
                for (path, bytes) in &mut files {
                    bytes.truncate(before.get(path).map_or(usize::MAX, Vec::len));
                }
                assert_eq!(files, before, "{context}");
                old += 1;
            } else {
                assert_eq!(receiver.ledger().applied, 10 + NEW as u64 - 1, "{context}");
                new += 1;
            }
            if step % 2 == 0 {
                // Catch up from the log instead of a second snapshot.
                receiver.catch_up(&log[..NEW]);
            } else {
                receiver.receive(&sender).unwrap();
            }
        }
        receiver.catch_up(&log);
        let mut sender_later = Replica::on(sender.disk.copy(0), sender.state.clone(), NEW);
        sender_later.catch_up(&log);
        receiver.agrees_with(&sender_later.files(), &format!("after step {step}"));
        assert_eq!(receiver.state, sender_later.state);
        if !failed {
            assert!(done);
            break;
        }
    }
    assert!(crashes > 40 && old > 20 && new > 1, "{crashes} crashes, {old} old, {new} new");
    sender.catch_up(&log);
}

#[test]
fn snapshot_contains_all_batches_except_those_posted_meanwhile() {
    let mut log = log();
    let mut sender = Replica::applied_to(&log[..NEW]);
    let mut receiver = Replica::applied_to(&log[..OLD]);
    let batches = |replica: &Replica| {
        let mut files = replica.files();
        files
            .retain(|path, _| path.starts_with("/base") && path.to_string_lossy().contains("hook"));
        files
    };
    let (early, late) = (batch(2), batch(5));
    assert!(
        batches(&receiver).contains_key(&early),
        "the receiver still has the batch that was posted while it was away"
    );
    assert!(batches(&sender).len() > 8 && !batches(&sender).contains_key(&early));

    let mut held = sender.machine.files().hold().unwrap();
    log[NEW].posted = vec![posted(5)];
    sender.catch_up(&log[..=NEW]);
    let mut received = receiver.machine.files().receive().unwrap();
    while let Some(part) = held.next_part(CHUNK_BYTES).unwrap() {
        received.write(&part).unwrap();
    }
    received.complete().unwrap();
    receiver.machine.install_files().unwrap();
    drop(received);
    assert!(!batches(&receiver).contains_key(&early));
    receiver.state = Replica::applied_to(&log[..NEW]).state;
    receiver.applied = NEW;
    receiver.machine.opened(&receiver.state).unwrap();
    receiver.catch_up(&log);
    sender.catch_up(&log);
    assert!(!batches(&sender).contains_key(&late));
    assert_eq!(batches(&receiver), batches(&sender));
}

#[test]
fn incomplete_file_missing_from_the_snapshot_is_renamed_to_partial() {
    let log = log();
    let sender = Replica::applied_to(&log[..NEW]);
    let mut receiver = Replica::applied_to(&log[..OLD]);
    let open = |replica: &Replica| {
        let ledger = replica.ledger();
        let one = ledger.series.iter().find(|s| s.path == "logs/all.csv");
        one.and_then(|s| s.open.as_ref()).expect("a file is being written").name.clone()
    };
    let stale = open(&receiver);
    assert_ne!(stale, open(&sender));
    receiver.receive(&sender).unwrap();
    receiver.catch_up(&log);
    let files = receiver.files();
    let partial = Path::new("/base/logs").join(format!("{stale}.partial"));
    assert!(files.contains_key(&partial), "{:?}", files.keys());
    let mut whole = Replica::applied_to(&log);
    whole.catch_up(&log);
    for (path, bytes) in files.iter().filter(|(path, _)| **path != partial) {
        assert_eq!(whole.files().get(path), Some(bytes), "{}", path.display());
    }
    // The receiver has every file that was not moved earlier, including rotated files that stay in
    // place.
    let kept = whole.files().into_keys().filter(|path| path.starts_with("/other")).count();
    assert!(kept > 3);
    assert_eq!(files.keys().filter(|path| path.starts_with("/other")).count(), kept);
}

#[test]
fn install_replaces_own_earlier_files_and_renames_foreign_ones() {
    let log = log();
    let sender = Replica::applied_to(&log[..NEW]);
    let disk = MemoryDisk::new(1);
    let mut writing = disk.clone();
    let slow = Path::new("/base/slow-2016-05-28-0000.csv");
    let beginning = sender.files()[slow][..50].to_vec();
    writing.create(slow, &beginning, Mode::Group).unwrap();
    let other = sender.ledger().series.iter().find_map(|s| {
        (s.path == "/other/bounces.csv").then(|| s.open.as_ref().map(|o| o.name.clone()))?
    });
    let other = Path::new("/other").join(other.unwrap());
    writing.create(&other, b"somebody else's", Mode::Group).unwrap();
    let mut receiver = Replica::on(disk, Memory::default(), 0);
    receiver.receive(&sender).unwrap();
    let files = receiver.files();
    assert_eq!(files[slow], sender.files()[slow]);
    assert_eq!(files[&other], sender.files()[&other]);
    let aside = PathBuf::from(format!("{}.other-1", other.display()));
    assert_eq!(files[&aside], b"somebody else's");
    receiver.catch_up(&log);
    receiver.agrees_with(&Replica::applied_to(&log).files(), "later");
}

#[test]
fn inconsistent_snapshot_chunks_are_rejected() {
    let sender = Replica::applied_to(&log()[..NEW]);
    let parts = || {
        let mut held = sender.machine.files().hold().unwrap();
        std::iter::from_fn(move || held.next_part(CHUNK_BYTES).unwrap()).collect::<Vec<_>>()
    };
    let check = |what: &str, change: &dyn Fn(&mut Vec<FilePart>)| {
        let mut receiver = Replica::applied_to(&log()[..OLD]);
        let before = receiver.files();
        let mut parts = parts();
        change(&mut parts);
        let mut received = receiver.machine.files().receive().unwrap();
        let result = parts.iter().try_for_each(|part| received.write(part));
        let result = result.and_then(|()| received.complete());
        assert!(matches!(result, Err(MachineError::Inconsistent(_))), "{what}: {result:?}");
        drop(received);
        receiver.machine.install_files().unwrap();
        assert_eq!(receiver.files(), before, "{what}");
    };
    check("a chunk is missing", &|parts| drop(parts.remove(parts.len() / 2)));
    check("the end is missing", &|parts| drop(parts.pop()));
    check("the checkpoint is missing", &|parts| parts.retain(|part| part.name != CHECKPOINT_KEY));
    check("a file that the checkpoint does not list", &|parts| {
        parts.last_mut().unwrap().name = "9/x".into()
    });
    check("a file name with path traversal", &|parts| {
        let mut bytes = Vec::new();
        for part in parts.iter().filter(|part| part.name == CHECKPOINT_KEY) {
            bytes.extend_from_slice(&part.bytes);
        }
        let mut ledger = wire::Ledger::decode(bytes.as_slice()).unwrap();
        let open = ledger.series.iter_mut().find_map(|s| s.open.as_mut());
        open.unwrap().name = "../../etc/passwd".into();
        let bytes = ledger.encode_to_vec().into();
        *parts = vec![FilePart { name: CHECKPOINT_KEY.into(), offset: 0, bytes }];
    });
}

fn store(directory: &Path) -> (TestStore, AccountingSetup) {
    let setup = AccountingSetup::new(directory.into(), directory.join("state"));
    let machine = Box::new(setup.machine());
    std::fs::create_dir_all(directory.join("store")).unwrap();
    (TestStore::open(&directory.join("store"), machine, 1 << 20), setup)
}

fn entries(log: &[wire::Entry], from: usize) -> Vec<LogEntry> {
    let entry = |(n, entry): (usize, &wire::Entry)| {
        let payload = entry.encode_to_vec().into();
        let proposal = Proposal { format: FORMAT, payload, bodies: Vec::new() };
        let id = LogId { term: 1, index: 10 + (from + n) as u64 };
        LogEntry { id, payload: Payload::Normal(Arc::new(proposal)) }
    };
    log[from..].iter().enumerate().map(entry).collect()
}

/// All files below `directory`, except those of the store.
fn tree(directory: &Path) -> BTreeMap<String, Vec<u8>> {
    let mut found = BTreeMap::new();
    for under in ["", "logs", "done"] {
        let Ok(entries) = std::fs::read_dir(directory.join(under)) else { continue };
        for path in entries.map(|e| e.unwrap().path()).filter(|path| path.is_file()) {
            let name = path.strip_prefix(directory).unwrap().display().to_string();
            found.insert(name, std::fs::read(&path).unwrap());
        }
    }
    found
}

#[tokio::test]
async fn snapshot_transfers_the_files_to_another_store_while_rows_are_written() {
    let (from_dir, to_dir) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let ((from, _of_sender), (to, _of_receiver)) = (store(from_dir.path()), store(to_dir.path()));
    let mut log = log();
    let layout = wire::Layout {
        files: vec![
            file("logs/all.csv", "d,b", 1 << 30, "done"),
            file("slow.csv", "d", 10_000_000, ""),
        ],
        ..Default::default()
    };
    log[0].layout = Some(layout);
    // Make the file larger than one chunk.
    for (n, entry) in log.iter_mut().enumerate() {
        let mut record = Record::new(RecordType::Bounce, Timestamp(0));
        record.rcpt = format!("{n}{}@example.com", "x".repeat(200_000));
        let position = Some(wire::Position { index: 2 * n as u64 + 2, n: 1 });
        entry.batches[0].rows.push(wire::Row { position, record: codec::record(&record) });
    }
    log[NEW].rotate = Some(wire::Rotate::default());
    from.apply(&entries(&log[..NEW], 0)).await;
    to.apply(&entries(&log[..OLD], 0)).await;
    let source = from.applier.snapshot(&from.reader).await.unwrap();
    // In the meantime, the file being sent is rotated, moved and removed.
    from.apply(&entries(&log[..NEW + 2], NEW)).await;
    let done = from_dir.path().join("done");
    let moved: Vec<_> = std::fs::read_dir(&done).unwrap().map(|e| e.unwrap().path()).collect();
    assert_eq!(moved.len(), 1);
    let kept = from_dir.path().join("kept");
    std::fs::rename(&moved[0], &kept).unwrap();

    let receiver = to.applier.clone();
    let applied = source.applied.clone();
    let staged = to.reader.read(move |db| receiver.stage(db, &source)).await.unwrap();
    let before = tree(to_dir.path());
    assert!(before.keys().any(|name| name.ends_with(".incoming")), "{:?}", before.keys());
    to.applier.install(applied, staged).await.unwrap();
    std::fs::rename(&kept, &moved[0]).unwrap();
    to.apply(&entries(&log, NEW)).await;
    from.apply(&entries(&log, NEW + 2)).await;
    let (sent, received) = (tree(from_dir.path()), tree(to_dir.path()));
    assert_eq!(sent.keys().collect::<Vec<_>>(), received.keys().collect::<Vec<_>>());
    assert!(sent == received && sent.values().map(Vec::len).sum::<usize>() > 3 << 20);
}

#[tokio::test]
async fn files_are_synced_before_the_state_is_written() {
    let directory = tempfile::tempdir().unwrap();
    let (store, _foundation) = store(directory.path());
    let mut log = log();
    let layout =
        wire::Layout { files: vec![file("slow.csv", "d", 10_000_000, "")], ..Default::default() };
    log[0].layout = Some(layout);
    let settled = || {
        let slots = checkpoint::CheckpointSlots::load(&SystemDisk, directory.path().join("state"));
        slots.unwrap().1.applied
    };
    for n in 0..NEW {
        store.apply(&entries(&log[..=n], n)).await;
        let source = store.applier.snapshot(&store.reader).await.unwrap();
        let written = source.applied.log_id.map(|id| id.index);
        assert_eq!((written, settled()), (Some(10 + n as u64), 10 + n as u64));
    }
    // Removing the replica discards its log, so the files must be synced first.
    store.apply(&entries(&log, NEW)).await;
    store.applier.clear().await.unwrap();
    assert_eq!(settled(), 10 + ALL as u64 - 1);
}

#[test]
fn open_file_stays_readable_after_rename_and_removal() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().join("file");
    let mut disk = SystemDisk;
    disk.create(&path, b"0123456789", Mode::Group).unwrap();
    let held = disk.open_for_reading(&path).unwrap().unwrap();
    disk.write_at(&path, 10, b"more").unwrap();
    disk.rename(&path, &directory.path().join("other")).unwrap();
    disk.remove(&directory.path().join("other")).unwrap();
    assert_eq!(held.read_at(2, 5).unwrap(), b"23456");
    assert_eq!(held.length().unwrap(), 14);
    assert!(held.read_at(10, 5).is_err());
    assert!(disk.open_for_reading(&path).unwrap().is_none());
}
