//! Shared bodies on a single-node queue: what is stored, what is read, and when a base goes.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::monotonic;
use convoy_base::id::{Locator, NodeId};
use convoy_message::Class;
use convoy_proto::storage as proto;
use convoy_state::api::{AuditPartitions as _, AuditPoint, DeliverySource, Handling, Inbox as _};
use convoy_state::machine::{BodyPart, Changes as _, Table};
use convoy_state::model::{Accepted, BodyFault};
use convoy_state::partition::apply::machine::live_bodies;
use convoy_state::partition::keys as partition_keys;
use convoy_state::sharing::{BodyOwner, MergedBody, Segment, Sharing, first_part};
use convoy_state::testing;
use futures_util::FutureExt as _;
use futures_util::future::join_all;
use prost::Message as _;
use tempfile::TempDir;

use super::{GROUP, open, settle, term};
use crate::Queue;
use crate::db::database::Family;
use crate::db::keys;
use crate::db::overlay::Overlay;
use crate::db::snapshot::{Chunk, SnapshotSource};
use crate::repair::scrub::Checksums;
use crate::salvage::salvage;
use crate::sharing::samples;

const OWNER: BodyOwner = BodyOwner([1; 16]);

pub(super) async fn open_at_newest_level(dir: &TempDir) -> Arc<Queue> {
    let queue = open(dir).await;
    queue.init_level().await.unwrap();
    queue
}

fn text(id: u64) -> Bytes {
    samples::newsletter(1, id, 60_000)
}

async fn submit(queue: &Queue, id: u64, body: Bytes, merge: Option<MergedBody>) -> Accepted {
    let submission = testing::submission(id.into(), &["a@x.example"], body);
    queue
        .enqueue_as(
            submission,
            Handling::Shared { sharing: Sharing { owner: OWNER, merge }, once: true },
        )
        .await
        .unwrap()
}

/// Submits the campaign's messages with these ids concurrently.
async fn campaign(queue: &Queue, ids: std::ops::Range<u64>) -> Vec<Locator> {
    let accepted = join_all(ids.map(|id| submit(queue, id, text(id), None))).await;
    accepted.into_iter().map(|accepted| accepted.locator).collect()
}

pub(super) async fn row(queue: &Queue, at: Locator) -> proto::MessageRow {
    let row =
        queue.read(GROUP, move |state| state.row(Table::Message, &partition_keys::message(at)));
    proto::MessageRow::decode(&*row.await.unwrap()).unwrap()
}

pub(super) async fn base_of(queue: &Queue, at: Locator) -> Option<BodyPart> {
    first_part(&row(queue, at).await.shared?.base)
}

/// Stops the queue, and returns the number of body bytes in a snapshot of its partition.
async fn snapshot_bytes(queue: Arc<Queue>, dir: &TempDir) -> usize {
    queue.shutdown().await;
    drop(queue);
    let queue = open(dir).await;
    let take = |database: &_| SnapshotSource::take(database, GROUP, live_bodies, None);
    let source = queue.reader.read(take).await.unwrap();
    let mut bytes = 0;
    while let Some(chunk) = source.next_chunk() {
        if let Chunk::Bodies(parts) = chunk.unwrap() {
            bytes += parts.iter().map(|(_, part)| part.len()).sum::<usize>();
        }
    }
    queue.shutdown().await;
    bytes
}

pub(super) async fn findings(queue: &Queue) -> Vec<String> {
    let point =
        AuditPoint { group: GROUP, index: None, bodies: true, most: Duration::from_secs(60) };
    queue.audit(point).await.unwrap().findings
}

/// Replaces a stored part, or deletes it, and empties the cache of bases.
async fn overwrite(queue: &Queue, part: BodyPart, bytes: Option<Bytes>) {
    let write = queue.reader.read(move |database| {
        let (mut batch, key) = (database.batch(), keys::body(GROUP, part));
        match bytes {
            Some(bytes) => batch.put(Family::Body, &key, &bytes),
            None => batch.delete(Family::Body, &key),
        }
        database.write(batch, false)
    });
    write.await.unwrap();
    queue.base_cache.expire(monotonic() + Duration::from_secs(3600));
}

/// Stops the queue, and salvages its store after the loss of a file that holds no data.
async fn salvaged(queue: Arc<Queue>, dir: &TempDir) -> Arc<Queue> {
    queue.shutdown().await;
    drop(queue);
    std::fs::remove_file(dir.path().join("CURRENT")).unwrap();
    let damaged = salvage(dir.path(), NodeId(1), 1).unwrap().unwrap().install().unwrap();
    std::fs::remove_dir_all(damaged).unwrap();
    open(dir).await
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_sessions_store_one_base_and_a_snapshot_has_it_once() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let places = campaign(&queue, 0..50).await;
    settle(&queue).await;
    for (id, at) in (0..).zip(&places) {
        let from_memory = queue.load_whole(*at, u64::MAX).now_or_never().unwrap();
        assert_eq!(from_memory.unwrap().body.unwrap(), text(id));
        assert_eq!(queue.body(*at).await.unwrap(), text(id));
    }
    let again = submit(&queue, 49, text(49), None).await;
    assert_eq!(again, Accepted { locator: places[49], repeated: true });
    assert_eq!(findings(&queue).await, [""; 0]);
    // Two whole bodies, the base, and 48 recipes.
    let (bytes, size) = (snapshot_bytes(queue, &dir).await, text(0).len());
    assert!((3 * size..3 * size + 48 * 2500).contains(&bytes), "{bytes}");
    let queue = open(&dir).await;
    assert_eq!(queue.load_whole(places[9], u64::MAX).await.unwrap().body.unwrap(), text(9));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_small_merge_keeps_its_template_once_and_wrong_segments_do_no_harm() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let template = samples::noise(1, 2000);
    for (id, own, is_shared) in [(1, 4, false), (2, 4, true), (3, 5, false), (4, 4, true)] {
        let name = format!("{id:04}");
        let body = Bytes::from([&template[..900], name.as_bytes(), &template[910..]].concat());
        let segments =
            vec![Segment::Template(0..900), Segment::Own(own), Segment::Template(910..2000)];
        let merge = MergedBody { template: template.clone(), segments };
        let at = submit(&queue, id, body.clone(), Some(merge)).await.locator;
        assert_eq!(row(&queue, at).await.body[0].size_bytes < 30, is_shared, "{id}");
        assert_eq!(queue.body(at).await.unwrap(), body);
    }
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_base_may_have_several_chunks() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let attachment = samples::noise(1, 2 << 20);
    for id in 0..4 {
        let body = Bytes::from([text(id), attachment.clone()].concat());
        let at = submit(&queue, id, body.clone(), None).await.locator;
        assert_eq!(row(&queue, at).await.shared.map(|s| s.base.len()), (id >= 2).then_some(3));
        queue.base_cache.expire(monotonic() + Duration::from_secs(3600));
        assert!(queue.load_whole(at, u64::MAX).await.unwrap().body.unwrap() == body);
    }
    assert_eq!(findings(&queue).await, [""; 0]);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_message_whose_base_is_gone_is_stored_whole() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let last = campaign(&queue, 0..3).await[2];
    let base = base_of(&queue, last).await.unwrap();
    // End the lease at once. An audit writes the buffered state to the database.
    assert_eq!(findings(&queue).await, [""; 0]);
    let end_lease = queue.reader.read(move |database| {
        let mut state = Overlay::new(database, GROUP, 0);
        state.delete(Table::State, &partition_keys::chunk(partition_keys::LEASE, base));
        state.write()
    });
    end_lease.await.unwrap();
    let report = testing::report(last, vec![testing::result(0, Class::Delivered)]);
    queue.commit_report(term(&queue), &report).await.unwrap();

    let (mut bases, mut places) = (Vec::new(), Vec::new());
    for id in 3..6 {
        let at = campaign(&queue, id..id + 1).await[0];
        assert_eq!(queue.body(at).await.unwrap(), text(id));
        bases.push(base_of(&queue, at).await);
        places.push(at);
    }
    assert!(matches!(bases[..], [None, None, Some(new)] if new != base), "{bases:?}");
    assert_eq!(findings(&queue).await, [""; 0]);

    // A salvage that replays the log must not store the refused submission beside the whole one.
    let lose_messages = queue.reader.read(move |database| {
        let mut state = Overlay::new(database, GROUP, 0);
        for table in [Table::Message, Table::Recipient] {
            state.delete_range(table, &[], &[u8::MAX; 16]);
        }
        state.write()
    });
    lose_messages.await.unwrap();
    let queue = salvaged(queue, &dir).await;
    for (id, at) in (3..).zip(places) {
        assert_eq!(queue.body(at).await, Some(text(id)), "message {id}");
    }
    assert_eq!(queue.read(GROUP, |state| state.page(None, 99)).await.len(), 5);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_finds_a_lost_base_and_new_mail_stops_using_it() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let at = campaign(&queue, 0..3).await[2];
    let base = base_of(&queue, at).await.unwrap();
    let (bytes, last) = queue.read(GROUP, |state| state.verify_bases(&[])).await;
    assert_eq!(bytes, text(0).len());
    assert_eq!(queue.read(GROUP, |state| state.verify_bases(&last.unwrap())).await, (0, None));
    overwrite(&queue, base, None).await;
    queue.scrub(&mut Checksums::new()).await.unwrap();
    assert_eq!((queue.body(at).await, queue.body_fault(at)), (None, Some(BodyFault::Lost)));
    let new = campaign(&queue, 3..6).await[2];
    assert_ne!(base_of(&queue, new).await.unwrap(), base);
    assert_eq!(queue.body(new).await.unwrap(), text(5));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_body_that_does_not_match_its_checksum_is_lost_without_another_replica() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let at = campaign(&queue, 0..3).await[2];
    let wrong = text(0).to_ascii_uppercase();
    overwrite(&queue, base_of(&queue, at).await.unwrap(), Some(wrong.into())).await;
    assert!(queue.load_whole(at, u64::MAX).await.unwrap().body.is_none());
    assert_eq!(queue.body_fault(at), Some(BodyFault::Lost));
    let new = campaign(&queue, 3..6).await[2];
    assert_ne!(base_of(&queue, new).await, base_of(&queue, at).await);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_base_is_rewritten_from_the_cache() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let at = campaign(&queue, 0..3).await[2];
    let shared = row(&queue, at).await.shared.unwrap();
    let base = queue.base_cache.get(&shared.base_id).unwrap();
    overwrite(&queue, first_part(&shared.base).unwrap(), None).await;
    queue.base_cache.insert(&shared.base_id, base);
    queue.scrub(&mut Checksums::new()).await.unwrap();
    let mut rounds = queue.suspects.rounds.subscribe();
    while queue.suspects.count() > 0 {
        rounds.changed().await.unwrap();
    }
    queue.base_cache.expire(monotonic() + Duration::from_secs(3600));
    assert_eq!(queue.body(at).await, Some(text(2)));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_drops_the_stale_row_of_a_finished_message_whose_base_is_gone() {
    let dir = TempDir::new().unwrap();
    let queue = open_at_newest_level(&dir).await;
    let at = campaign(&queue, 0..3).await[2];
    let (mut stale, key) = (row(&queue, at).await, partition_keys::message(at));
    stale.shared.as_mut().unwrap().base[0].part = 99;
    let report = testing::report(at, vec![testing::result(0, Class::Delivered)]);
    queue.commit_report(term(&queue), &report).await.unwrap();
    settle(&queue).await;
    assert_eq!(findings(&queue).await, [""; 0]);
    let restore = queue.reader.read(move |database| {
        let mut state = Overlay::new(database, GROUP, 0);
        state.put(Table::Message, &key, &stale.encode_to_vec());
        // Without the log, no replay can finish the message again.
        let mut batch = database.batch();
        batch.delete_range(Family::Log, &keys::log(GROUP, 0), &keys::group_end(GROUP));
        database.write(batch, false)?;
        state.write()
    });
    restore.await.unwrap();
    let queue = salvaged(queue, &dir).await;
    assert!(queue.load_message(at).await.is_none());
    assert_eq!(queue.read(GROUP, |state| state.page(None, 99)).await.len(), 2);
    queue.shutdown().await;
}
