//! Tests of entries, states and snapshots in formats that this version cannot read.

use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};

use convoy_proto::storage as proto;
use convoy_state::command::Proposal;
use convoy_state::format::FORMAT;
use convoy_state::machine::{MachineError, Table};
use convoy_state::testing::LastPayloadMachine;
use prost::Message as _;
use tempfile::TempDir;

use crate::db::applier::ApplyEntry;
use crate::db::database::{Database, Family};
use crate::db::entry::{LogEntry, LogId, Payload};
use crate::db::testing::{GROUP, SIZES, TestStore};
use crate::db::{FatalHook, keys};

/// Opens a store, and returns a channel that receives its fatal errors.
fn open(dir: &TempDir) -> (Result<TestStore, MachineError>, Receiver<String>) {
    let (tx, rx) = channel();
    let fatal = FatalHook::new(move |reason| drop(tx.send(reason)));
    (TestStore::open_reporting(dir.path(), Box::new(LastPayloadMachine), 1 << 20, fatal), rx)
}

fn entry(index: u64, format: u32) -> LogEntry {
    let payload = index.to_string().into_bytes().into();
    let proposal = Proposal { format, payload, bodies: Vec::new() };
    LogEntry { id: LogId { term: 1, index }, payload: Payload::Normal(Arc::new(proposal)) }
}

async fn last(store: &TestStore) -> Option<Vec<u8>> {
    let key = [keys::state(GROUP, 0).as_slice(), b"last"].concat();
    store.read(move |db| db.get(Family::Table(Table::State), &key)).await
}

/// Format 0 occurs in logs written before formats were recorded.
#[tokio::test]
async fn an_entry_of_a_newer_format_stops_the_node_and_changes_nothing() {
    let dir = TempDir::new().unwrap();
    let (store, reports) = open(&dir);
    let store = store.unwrap();
    let entries = [entry(1, 0), entry(2, FORMAT), entry(3, FORMAT + 1)];
    store.append(entries.to_vec()).await;
    store.apply(&entries[..2]).await;
    assert_eq!(store.applier.applied().unwrap().format, FORMAT);
    let newer = ApplyEntry { entry: entries[2].clone(), respond: None };
    assert!(store.applier.apply(vec![newer]).await.is_err());
    let report = reports.recv().unwrap();
    let expected = format!("entry 3 of {GROUP} is in format {}, and mtad", FORMAT + 1);
    assert!(report.contains(&expected) && report.contains("install that version"), "{report}");
    assert_eq!(last(&store).await, Some(b"2".to_vec()));
    drop(store);
    // The log records the format, so the next startup finds the same entry.
    let (store, _) = open(&dir);
    let found = store.unwrap().log.read(1..4, None).await.unwrap();
    assert_eq!(found, entries);
}

#[tokio::test]
async fn a_state_of_a_newer_format_is_not_opened() {
    let dir = TempDir::new().unwrap();
    let database = Database::open(dir.path(), &SIZES).unwrap();
    let applied = proto::Applied { format: FORMAT + 1, ..proto::Applied::default() };
    let mut batch = database.batch();
    let key = keys::meta(GROUP, keys::Meta::Applied(0));
    batch.put(Family::Meta, &key, &applied.encode_to_vec());
    database.write(batch, true).unwrap();
    drop(database);
    let error = open(&dir).0.err().unwrap().to_string();
    assert!(error.starts_with(&format!("the state of {GROUP} is in format")), "{error}");
}

#[tokio::test]
async fn a_snapshot_carries_the_format_of_its_state() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (from, to) = (open(&from_dir).0.unwrap(), open(&to_dir).0.unwrap());
    for (store, format) in [(&from, FORMAT), (&to, 0)] {
        store.append(vec![entry(1, format)]).await;
        store.apply(&[entry(1, format)]).await;
        assert_eq!(store.applier.applied().unwrap().format, format);
    }
    let source = from.applier.snapshot(&from.reader).await.unwrap();
    assert_eq!(source.applied.format, FORMAT);
    // Clear the format, because the snapshot metadata that openraft passes back does not include
    // it.
    let applied = proto::Applied { format: 0, ..source.applied.clone() };
    let receiver = to.applier.clone();
    let staged = to.reader.read(move |db| receiver.stage(db, &source)).await.unwrap();
    to.applier.install(applied, staged).await.unwrap();
    assert_eq!(to.applier.applied().unwrap().format, FORMAT);
    drop(to);
    assert_eq!(open(&to_dir).0.unwrap().applier.applied().unwrap().format, FORMAT);
}
