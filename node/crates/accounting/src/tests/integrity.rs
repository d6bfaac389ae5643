//! Tests of damaged accounting files and checkpoints, and of stores that are older than their
//! files.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::{Record, RecordType};
use convoy_state::codec;
use convoy_state::damage::{DamageLog, Repair};
use convoy_state::machine::Memory;
use convoy_state::machine::{CommittedEntry, MachineError, StateMachine as _};
use prost::Message as _;
use tokio::sync::watch;
use tokio_stream::StreamExt as _;
use tonic::Request;

use crate::files::checkpoint::CheckpointSlots;
use crate::files::disk::SystemDisk;
use crate::files::scrub::Verifier;
use crate::wire::accounting_files_server::AccountingFiles as _;
use crate::{AccountingSetup, CollectorMachine, FileService, wire};

const NOON: u64 = 1_464_523_200_000; // 2016-05-29 12:00:00 UTC
const FIRST: &str = "acct-2016-05-29-0000.csv";

/// A replica with one accounting file, on the real file system.
struct Replica {
    directory: tempfile::TempDir,
    is_member: bool,
    setup: AccountingSetup,
    machine: CollectorMachine,
    state: Memory,
    index: u64,
    damage: DamageLog,
}

fn definition() -> wire::AcctFile {
    let names = vec!["type".to_owned(), "rcpt".to_owned()];
    wire::AcctFile {
        path: "acct.csv".into(),
        records: vec![wire::Columns { r#type: "d".into(), names }],
        max_size_bytes: 1 << 20,
        ..wire::AcctFile::default()
    }
}

/// Builds an entry created `second` seconds after noon. Each row is given as its position, second
/// and recipient.
fn entry(second: u64, rows: &[(u64, u64, &str)]) -> wire::Entry {
    let rows = rows.iter().map(|(index, second, rcpt)| {
        let record = Record::new(RecordType::Delivery, Timestamp(NOON + 1000 * second));
        let record = codec::record(&Record { rcpt: (*rcpt).to_owned(), ..record });
        wire::Row { position: Some(wire::Position { index: *index, n: 0 }), record }
    });
    let batch = wire::Batch { partition: 2, previous: None, rows: rows.collect() };
    let now_ms = NOON + 1000 * second;
    wire::Entry { now_ms, founding: 9, batches: vec![batch], ..wire::Entry::default() }
}

/// Entries with the rows `a` to `d`.
fn log(file: wire::AcctFile) -> Vec<wire::Entry> {
    let rows = (1..).zip(["a", "b", "c", "d"]);
    let mut log: Vec<_> = rows.map(|(n, rcpt)| entry(n, &[(n, n, rcpt)])).collect();
    log[0].layout = Some(wire::Layout { files: vec![file], ..Default::default() });
    log
}

fn rotation() -> wire::Entry {
    wire::Entry { rotate: Some(wire::Rotate::default()), ..entry(5, &[]) }
}

impl Replica {
    fn new(is_member: bool, log: &[wire::Entry]) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let setup = AccountingSetup::new(PathBuf::new(), PathBuf::new());
        let (machine, state, damage) = (setup.machine(), Memory::default(), DamageLog::default());
        let mut replica = Self { directory, is_member, setup, machine, state, index: 0, damage };
        replica.restart();
        replica.apply(log);
        replica
    }

    fn restart(&mut self) {
        self.damage = DamageLog::default();
        let setup = AccountingSetup::new(self.directory.path().to_owned(), self.path("state"));
        self.setup = setup.reporting_to(self.damage.clone(), self.is_member);
        self.machine = self.setup.machine();
        self.machine.opened(&self.state).unwrap();
    }

    /// Restarts with the state rolled back to just after these entries, leaving the files
    /// unchanged.
    fn restart_after(&mut self, log: &[wire::Entry]) {
        let earlier = Self::new(false, log);
        (self.state, self.index) = (earlier.state, earlier.index);
        self.restart();
    }

    fn apply(&mut self, log: &[wire::Entry]) {
        for entry in log {
            self.index += 1;
            let (group, payload) = (GroupId::ACCOUNTING, entry.encode_to_vec().into());
            let entry = CommittedEntry {
                group,
                index: self.index,
                term: 1,
                format: 1,
                payload,
                bodies: Vec::new(),
            };
            self.machine.apply(&entry, &mut self.state).unwrap();
        }
        self.machine.settle().unwrap();
        self.machine.written().unwrap();
    }

    fn receive_snapshot(&mut self, sender: &Self) -> Result<(), MachineError> {
        let mut held = sender.machine.files().unwrap().hold()?;
        let mut received = self.machine.files().unwrap().receive()?;
        while let Some(part) = held.next_part(7)? {
            received.write(&part)?;
        }
        received.complete()?;
        self.machine.install_files()?;
        (self.state, self.index) = (sender.state.clone(), sender.index);
        self.machine.opened(&self.state)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// Runs one scrub pass and returns all damage reported since startup.
    fn scrub(&self) -> Vec<(PathBuf, Repair)> {
        let integrity = Arc::clone(&self.setup.shared.integrity);
        Verifier { integrity, stopping: watch::channel(false).1 }.pass();
        self.damage.records().into_iter().map(|one| (one.path, one.repair)).collect()
    }

    /// The recipients in each file.
    fn rows(&self) -> Vec<String> {
        let entries = fs::read_dir(self.directory.path()).unwrap().map(|one| one.unwrap().path());
        let mut paths: Vec<PathBuf> = entries.filter(|path| path.is_file()).collect();
        paths.sort();
        let text = |path| fs::read_to_string(path).unwrap();
        let rows = |text: String| text.lines().filter_map(|row| row.strip_prefix("d,")).collect();
        paths.iter().map(text).map(rows).collect()
    }
}

fn edit(path: &Path, change: impl FnOnce(&mut Vec<u8>)) {
    let mut bytes = fs::read(path).unwrap();
    change(&mut bytes);
    fs::write(path, bytes).unwrap();
}

fn flip(path: &Path) {
    edit(path, |bytes| bytes[13] ^= 4);
}

const FAULTS: [fn(&Path); 4] = [
    flip,
    |path| edit(path, |bytes| bytes.fill(0)),
    |path| edit(path, |bytes| bytes.truncate(bytes.len() / 2)),
    |path| fs::remove_file(path).unwrap(),
];

#[test]
fn single_node_reports_a_damaged_file_as_lost_and_continues() {
    for (fault, restarts) in FAULTS.into_iter().flat_map(|fault| [(fault, false), (fault, true)]) {
        let mut replica = Replica::new(false, &log(definition()));
        assert_eq!(replica.scrub(), []);
        fault(&replica.path(FIRST));
        if restarts {
            replica.restart();
        }
        assert_eq!(replica.scrub(), [(replica.path(FIRST), Repair::Impossible)]);
        replica.apply(&[entry(6, &[(5, 6, "e")])]);
        let text = fs::read(replica.setup.shared.applied_state().files[0].current.clone().unwrap());
        assert!(text.unwrap().ends_with(b"d,e\r\n"));
    }
}

#[test]
fn a_member_keeps_writing_a_damaged_file_at_the_same_offsets() {
    let mut log = log(definition());
    log.push(entry(6, &[(5, 6, "e")]));
    let good = fs::read(Replica::new(true, &log).path(FIRST)).unwrap();
    for fault in FAULTS {
        let mut replica = Replica::new(true, &log[..4]);
        fault(&replica.path(FIRST));
        replica.restart();
        replica.apply(&log[4..]);
        assert_eq!(replica.scrub(), [(replica.path(FIRST), Repair::Pending)]);
        let bytes = fs::read(replica.path(FIRST)).unwrap();
        assert!(bytes.len() == good.len() && bytes.ends_with(b"d,e\r\n"));
    }
}

#[test]
fn removing_a_finished_file_is_not_damage_but_changing_it_is() {
    let mut replica = Replica::new(false, &log(definition()));
    replica.apply(&[rotation()]);
    fs::rename(replica.path(FIRST), replica.path("taken")).unwrap();
    replica.restart();
    assert_eq!(replica.scrub(), []);
    fs::copy(replica.path("taken"), replica.path(FIRST)).unwrap();
    flip(&replica.path(FIRST));
    assert_eq!(replica.scrub(), [(replica.path(FIRST), Repair::Impossible)]);
    fs::copy(replica.path("taken"), replica.path(FIRST)).unwrap();
    assert_eq!(replica.scrub(), [], "the operator has restored the file");
}

#[test]
fn a_damaged_file_is_not_moved_before_its_repair() {
    let mut replica =
        Replica::new(true, &log(wire::AcctFile { move_to: "done".into(), ..definition() }));
    flip(&replica.path(FIRST));
    replica.apply(&[rotation()]);
    assert!(replica.path(FIRST).exists());
    flip(&replica.path(FIRST));
    replica.damage.repaired(&replica.path(FIRST));
    replica.apply(&[entry(6, &[])]);
    assert!(replica.path("done").join(FIRST).exists());
}

#[test]
fn batches_are_verified_beyond_the_newest_eight() {
    let file = wire::AcctFile { post_interval_s: Some(1), ..definition() };
    let mut replica = Replica::new(false, &log(file));
    replica.apply(&(5..20).map(|n| entry(n, &[(n, n, "x")])).collect::<Vec<_>>());
    flip(&replica.path(FIRST));
    assert_eq!(replica.scrub(), [(replica.path(FIRST), Repair::Impossible)]);
}

#[test]
fn a_snapshot_does_not_spread_damage() {
    for finished in [false, true] {
        let mut sender = Replica::new(true, &log(definition()));
        sender.apply(finished.then(rotation).as_slice());
        flip(&sender.path(FIRST));
        let mut receiver = Replica::new(true, &[]);
        let refusal = receiver.receive_snapshot(&sender).unwrap_err();
        assert!(sender.setup.shared.integrity.is_damaged(&sender.path(FIRST)), "{refusal}");
        receiver.receive_snapshot(&sender).unwrap();
        assert_eq!(receiver.rows(), [""; 0]);
        let wanted = (!finished).then(|| (receiver.path(FIRST), Repair::Pending));
        assert_eq!(receiver.scrub(), wanted.as_slice());
    }
}

#[tokio::test]
async fn only_good_copies_of_accounting_files_are_served() {
    let replica = Replica::new(true, &log(definition()));
    let good = fs::read(replica.path(FIRST)).unwrap();
    fs::write(replica.path("other.csv"), &good).unwrap();
    let service = FileService { shared: Arc::clone(&replica.setup.shared) };
    let fetch = async |name: &str, applied| {
        let request = wire::FetchRequest {
            path: "acct.csv".to_owned(),
            name: name.to_owned(),
            length_bytes: 16,
            checksum: crc32fast::hash(&good[..16]),
            applied,
        };
        let mut chunks = service.fetch(Request::new(request)).await.unwrap().into_inner();
        chunks.next().await.unwrap().map(|chunk| chunk.bytes.to_vec()).map_err(|e| e.code())
    };
    assert_eq!(fetch(FIRST, 4).await, Ok(good[..16].to_vec()));
    assert_eq!(fetch("other.csv", 4).await, Err(tonic::Code::NotFound));
    flip(&replica.path(FIRST));
    assert_eq!(fetch(FIRST, 4).await, Err(tonic::Code::NotFound));
    assert_eq!(fetch(FIRST, 5).await, Err(tonic::Code::Unavailable));
}

#[test]
fn either_checkpoint_slot_restores_the_other() {
    for slot in ["state/ledger.0", "state/ledger.1"] {
        for fault in FAULTS {
            let mut replica = Replica::new(false, &log(definition()));
            let good = fs::read(replica.path(slot)).unwrap();
            fault(&replica.path(slot));
            replica.restart();
            assert_eq!(replica.scrub(), [(replica.path(slot), Repair::Done)]);
            assert_eq!(fs::read(replica.path(slot)).unwrap(), good);
            replica.apply(&[entry(6, &[(5, 6, "e")])]);
            assert_eq!(replica.rows(), ["abcde"]);
        }
    }
}

#[test]
fn lost_or_outdated_checkpoint_loses_no_rows_or_batches() {
    for is_outdated in [false, true] {
        let log = log(wire::AcctFile { post_interval_s: Some(60), ..definition() });
        let mut replica = Replica::new(false, &log[..2]);
        let earlier = fs::read(replica.path("state/ledger.0")).unwrap();
        replica.apply(&log[2..]);
        fs::remove_dir_all(replica.path("state")).unwrap();
        if is_outdated {
            fs::create_dir(replica.path("state")).unwrap();
            fs::write(replica.path("state/ledger.0"), earlier).unwrap();
        }
        replica.restart();
        assert!(replica.scrub().contains(&(replica.path("state"), Repair::Impossible)));
        replica.apply(&[entry(6, &[(5, 6, "e")])]);
        assert_eq!(replica.rows(), ["abcd", "e"]);
        let staged = replica.setup.shared.applied_state().files.remove(0).pending_batches.unwrap();
        assert_eq!(staged.list(&SystemDisk).unwrap(), [FIRST]);
        replica.restart();
        assert_eq!(replica.scrub(), []);
    }
}

#[test]
fn an_open_file_of_an_older_release_gets_a_checksum() {
    let mut replica = Replica::new(false, &log(definition()));
    let (mut slots, mut ledger) =
        CheckpointSlots::load(&SystemDisk, replica.path("state")).unwrap();
    ledger.series[0].open.as_mut().unwrap().checksum = None;
    slots.store(&mut SystemDisk, &ledger).unwrap();
    replica.restart();
    assert_eq!(replica.scrub(), []);
    flip(&replica.path(FIRST));
    replica.restart();
    assert_eq!(replica.scrub(), [(replica.path(FIRST), Repair::Impossible)]);
}

#[test]
fn an_emptied_store_is_refilled_without_writing_a_row_twice() {
    let mut log = log(definition());
    log.extend([rotation(), entry(6, &[(5, 6, "e")]), entry(7, &[(6, 7, "f")])]);
    log.push(entry(8, &[(7, 8, "g")]));
    // Refill from the log alone, and from a snapshot that is older than, equal to or newer than the
    // files.
    for snapshot in [0, 2, 6, 7] {
        let mut replica = Replica::new(true, &log[..6]);
        replica.restart_after(&[]);
        if snapshot > 0 {
            replica.receive_snapshot(&Replica::new(true, &log[..snapshot])).unwrap();
        }
        replica.apply(&log[snapshot..]);
        assert_eq!(replica.rows(), ["abcd", "efg"], "snapshot of {snapshot} entries");
        assert_eq!(replica.scrub(), []);
    }
}

#[test]
fn a_salvaged_store_neither_repeats_nor_loses_rows() {
    let log = log(definition());
    // The partition resends `c`. It has lost `d` and reuses that position for a new row.
    let later = [entry(60, &[(3, 3, "c")]), entry(61, &[(4, 61, "x")]), entry(62, &[(5, 62, "y")])];
    // Raft's internal entries may push the indexes of the new entries past the last index in the
    // files.
    for (skipped, restarts) in [(0, false), (0, true), (5, false), (5, true)] {
        let mut replica = Replica::new(false, &log);
        replica.restart_after(&log[..1]);
        replica.apply(&log[1..2]);
        replica.index += skipped;
        for entry in &later {
            replica.apply(std::slice::from_ref(entry));
            if restarts {
                replica.restart();
            }
        }
        assert_eq!(replica.rows(), ["abcdxy"], "{skipped} {restarts}");
        assert_eq!(replica.scrub(), []);
    }
}
