//! Tests of snapshots that arrive at a replica with entries which it has not applied.

use std::time::Duration;

use convoy_proto::peer::fetch_body_reply::Copy as PeerCopy;
use convoy_proto::storage as proto;
use convoy_state::machine::{BodyPart, StateMachine as _};
use tempfile::TempDir;

use super::{Keeper, bodies, open};
use crate::db::StoreError;
use crate::db::entry::LogEntry;
use crate::db::reserve::Usage;
use crate::db::staging::Staged;
use crate::db::testing::{GROUP, TestStore, entry};
use crate::raft::body_copies::copy_of;

const MIB: usize = 1 << 20;

/// A store that has applied these entries.
async fn leader(dir: &TempDir, entries: &[LogEntry]) -> TestStore {
    let store = open(dir);
    store.append(entries.to_vec()).await;
    store.apply(entries).await;
    store
}

async fn stage(from: &TestStore, to: &TestStore) -> Result<(proto::Applied, Staged), StoreError> {
    let source = from.applier.snapshot(&from.reader).await.unwrap();
    let (applied, receiver) = (source.applied.clone(), to.applier.clone());
    Ok((applied, to.reader.read(move |db| receiver.stage(db, &source)).await?))
}

/// Entries 1 to `last` of a term, each with a mebibyte of `letter`.
fn large(term: u64, last: u64, letter: &str) -> Vec<LogEntry> {
    (1..=last).map(|index| entry(term, index, "", &[&letter.repeat(MIB)])).collect()
}

async fn written_mib(store: &TestStore) -> u64 {
    store.read(|db| Ok(db.written_bytes())).await >> 20
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_that_the_log_has_are_not_written_again_and_outlast_its_truncation() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (from, to) = (leader(&from_dir, &large(2, 3, "a")).await, open(&to_dir));
    to.append(large(1, 5, "a")).await;

    let (applied, staged) = stage(&from, &to).await.unwrap();
    to.log.truncate_after(None).await.unwrap();
    to.applier.install(applied, staged).await.unwrap();
    assert_eq!(written_mib(&to).await, 5);
    assert_eq!(bodies(&to).await, [(1, 0), (2, 0), (3, 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_truncation_after_an_abandoned_snapshot_spares_no_body() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (from, to) = (leader(&from_dir, &large(2, 2, "a")).await, open(&to_dir));
    to.append(large(1, 2, "a")).await;

    drop(stage(&from, &to).await.unwrap());
    to.log.truncate_after(None).await.unwrap();
    assert_eq!(bodies(&to).await, []);
}

#[tokio::test(flavor = "multi_thread")]
async fn bodies_at_truncated_indexes_are_written_once() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (from, to) = (leader(&from_dir, &large(2, 3, "a")).await, open(&to_dir));
    to.append(large(1, 3, "b")).await;
    to.log.truncate_after(None).await.unwrap();

    let (applied, staged) = stage(&from, &to).await.unwrap();
    to.applier.install(applied, staged).await.unwrap();
    assert_eq!(written_mib(&to).await, 3 + 3);
    assert_eq!(bodies(&to).await, [(1, 0), (2, 0), (3, 0)]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_waits_for_a_garbage_collection_that_holds_its_room() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let (from, to) = (leader(&from_dir, &large(2, 3, "a")).await, open(&to_dir));
    let headroom = to.read(|db| Ok(db.headroom.clone())).await;
    headroom.measured(Usage { free: 16 << 20, ..Usage::default() }, None, false);
    let (began, has_begun) = tokio::sync::oneshot::channel();
    let collection = std::thread::spawn(move || {
        headroom.while_copying(16 << 20, || {
            began.send(()).unwrap();
            // Longer than a chunk waits for room otherwise.
            std::thread::sleep(Duration::from_secs(4));
        });
    });
    has_begun.await.unwrap();
    assert!(stage(&from, &to).await.is_ok());
    collection.join().unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_refused_without_room_for_the_bodies_that_its_installation_moves() {
    let from_dir = TempDir::new().unwrap();
    let from = leader(&from_dir, &large(2, 3, "a")).await;
    // Of the free space, 9 MiB are kept from snapshots, and each write takes twice its size.
    for (own_entries, free_mib, fits) in [(0, 16, true), (3, 16, false), (3, 22, true)] {
        let to_dir = TempDir::new().unwrap();
        let to = open(&to_dir);
        to.append(large(1, own_entries, "b")).await;
        let usage = Usage { free: free_mib << 20, ..Usage::default() };
        let headroom = to.read(|db| Ok(db.headroom.clone())).await;
        headroom.measured(usage, None, false);
        assert_eq!(stage(&from, &to).await.is_ok(), fits, "{own_entries} {free_mib}");
    }
}

/// The receiver is a former leader whose log has different bodies at the snapshot's indexes.
///
/// A snapshot's bodies must not overwrite those of uncommitted entries, and truncating these
/// entries must not delete the snapshot's bodies. Otherwise a node that stops in between cannot
/// start again (chaos run `snapshot-former-leader`).
#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_and_uncommitted_entries_never_mix_their_bodies() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let committed: Vec<_> = (1..=4).map(|i| entry(2, i, "", &["committed"])).collect();
    let (from, to) = (leader(&from_dir, &committed).await, open(&to_dir));
    let own: Vec<_> = (1..=2).map(|i| entry(1, i, "", &["never committed"])).collect();
    to.append(own.clone()).await;

    // The node stops before the snapshot is installed.
    drop(stage(&from, &to).await.unwrap());
    drop(to);
    let to = open(&to_dir);
    assert_eq!(to.log.read(1..3, None).await.unwrap(), own);

    // Raft truncates the log between the arrival of a snapshot and its installation.
    let (applied, staged) = stage(&from, &to).await.unwrap();
    to.log.truncate_after(None).await.unwrap();
    to.applier.install(applied, staged).await.unwrap();
    for index in 1..=4 {
        let body = to.read(move |db| db.body(GROUP, BodyPart { index, part: 0 })).await;
        assert_eq!(body.as_deref(), Some(&b"committed"[..]), "entry {index}");
    }
    assert_eq!(bodies(&to).await.len(), 4);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_snapshot_is_refused_if_the_log_has_grown_since_it_began() {
    let dir = TempDir::new().unwrap();
    let store = open(&dir);
    let receiver = store.applier.clone();
    let staged = store.read(move |db| receiver.begin_staging(db, &proto::Applied::default())).await;
    staged.complete().unwrap();
    store.append(vec![entry(1, 1, "", &["body"])]).await;
    assert!(staged.complete().is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_uncommitted_body_that_a_snapshot_leaves_behind_repairs_no_peer() {
    let (from_dir, to_dir) = (TempDir::new().unwrap(), TempDir::new().unwrap());
    let committed = [entry(2, 1, "", &["finished"]), entry(2, 2, "1.0", &["queued"])];
    let (from, to) = (leader(&from_dir, &committed).await, open(&to_dir));
    to.append((1..=2).map(|i| entry(1, i, "", &["never committed"])).collect()).await;
    let (applied, staged) = stage(&from, &to).await.unwrap();
    to.applier.install(applied, staged).await.unwrap();

    let live = Keeper::default().live_bodies();
    for (index, copy, text) in [(1, PeerCopy::Undecided, ""), (2, PeerCopy::Intact, "queued")] {
        let place = (GROUP, BodyPart { index, part: 0 });
        let served = to.reader.read(move |db| copy_of(db, place, None, true, live)).await;
        assert_eq!(served.unwrap(), (copy, text.as_bytes().to_vec()), "entry {index}");
    }
}
