//! Body repair: replaces a damaged message body with the copy from another replica.
//!
//! A body is lost only when every other replica of its group has answered that it has no intact
//! copy. Until then its message waits.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::id::{Locator, NodeId};
use convoy_proto::peer::fetch_body_reply::Copy as PeerCopy;
use convoy_proto::peer::peer_client::PeerClient;
use convoy_proto::peer::{FetchBodyReply, FetchBodyRequest};
use convoy_proto::storage as proto;
use convoy_state::api::MESSAGE_BYTES;
use convoy_state::machine::{BodyPart, MachineError};
use convoy_state::model::BodyFault;
use convoy_state::partition::apply::machine::live_bodies;
use futures_util::{StreamExt as _, stream};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::shared::cached_chunks;
use crate::api::reads::Unreadable;
use crate::db::database::{Database, Family};
use crate::db::entry::body_part;
use crate::db::keys;
use crate::db::log::expected_part;
use crate::db::suspects::{BodyLocation, Suspect, Suspects};
use crate::queue::Queue;
use crate::raft::body_copies::is_live;
use crate::raft::group::Group;

/// The delay before retrying bodies whose replicas did not answer.
const RETRY_AFTER: Duration = Duration::from_secs(2);
/// How long a peer may take to send a body, and how long delivery waits for a repair.
const TIMEOUT: Duration = Duration::from_secs(3);
/// The maximum number of bodies fetched concurrently.
const CONCURRENT: usize = 8;

/// A body that is damaged on this node and still needed.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Needed {
    /// The body's expected size and checksum, known while its entry is in the log.
    expected: Option<proto::BodyPart>,
}

/// The result of asking the other replicas for a body.
enum Fetched {
    Intact(Bytes),
    /// The body's message is finished, but this replica has not applied that yet.
    Released,
    Lost,
    /// A replica that may have it did not answer.
    Unavailable,
}

/// Spawns the task that repairs suspect bodies for as long as the queue exists.
pub(crate) fn spawn(queue: &Arc<Queue>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(queue), Arc::clone(&queue.suspects)))
}

async fn run(queue: Weak<Queue>, suspects: Arc<Suspects>) {
    let mut confirmed = BTreeSet::new();
    loop {
        if suspects.count() == 0 {
            suspects.part_added.notified().await;
        }
        let Some(queue) = queue.upgrade() else { return };
        if let Err(error) = queue.repair_bodies(&mut confirmed).await {
            queue.maintenance_failed("repair damaged bodies", &error);
        }
        drop(queue);
        suspects.rounds.send_replace(());
        if suspects.count() > 0 {
            // Retry after either the notification or the timeout.
            let _ = timeout(RETRY_AFTER, suspects.part_added.notified()).await;
        }
    }
}

/// Checks whether a suspect body is really damaged and still needed. This function blocks.
fn confirm(
    database: &Database,
    place: BodyLocation,
    suspect: &Suspect,
) -> Result<Option<Needed>, MachineError> {
    let (group, part) = place;
    let expected = expected_part(database, group, part)?;
    let is_intact = |bytes: Vec<u8>| match expected {
        _ if bytes.is_empty() => true,
        Some(expected) => body_part(&bytes) == expected,
        None => suspect.size_bytes.is_none_or(|size| size == bytes.len() as u64),
    };
    if database.body(group, part)?.is_some_and(is_intact) {
        return Ok(None);
    }
    let is_live = is_live(database, place, live_bodies)?;
    // Look up the log entry again, because it and its bodies may have been purged since the first
    // check.
    let expected = expected_part(database, group, part)?;
    Ok((is_live || expected.is_some()).then_some(Needed { expected }))
}

/// Drops the suspect bodies that need no repair, and reports the blob files of the others. This
/// function blocks.
fn triage(database: &Database) -> Result<BTreeMap<BodyLocation, Needed>, MachineError> {
    database.restore_blob_frames()?;
    let (mut needed, mut unnamed) = (BTreeMap::new(), BTreeMap::new());
    for (place, suspect) in database.suspects.all() {
        let Some(need) = confirm(database, place, &suspect)? else {
            database.suspects.remove(place);
            continue;
        };
        needed.insert(place, need);
        if suspect.file.is_none() {
            unnamed.insert(keys::body(place.0, place.1), place);
        }
    }
    if !unnamed.is_empty() {
        let files = database.locate_damage(&unnamed.keys().copied().collect())?;
        for (file, place) in files.into_values().zip(unnamed.into_values()) {
            let (group, BodyPart { index, part }) = place;
            let problem = format!("body {part} of entry {index} of {group} is unreadable");
            database.report_blob_file(&file, &problem);
            database.suspects.set_file(place, file);
        }
    }
    Ok(needed)
}

impl Queue {
    /// Reads the body of a message. If it is damaged, waits briefly for its repair; if it stays
    /// unreadable, the reason is recorded in [`Faults`].
    pub(crate) async fn read_body(&self, at: Locator) -> Option<Bytes> {
        let read = || {
            let bases = Arc::clone(&self.base_cache);
            self.read(at.group, move |state| state.body_or_fault(at, &bases))
        };
        let mut rounds = self.suspects.rounds.subscribe();
        let mut body = read().await;
        // Wait for up to two repair rounds, because the current one may have begun before the read.
        for _ in 0..2 {
            if !matches!(body, Some(Err(Unreadable::Part(BodyFault::Unavailable)))) {
                break;
            }
            self.suspects.part_added.notify_one();
            if timeout(TIMEOUT, rounds.changed()).await.is_err() {
                break;
            }
            body = read().await;
        }
        let body = match body {
            Some(Ok(body)) => Some(Ok(body)),
            Some(Err(Unreadable::Part(fault))) => Some(Err(fault)),
            Some(Err(Unreadable::Mismatch(bodies))) => {
                Some(Box::pin(self.expand_from_peers(at, &bodies)).await)
            }
            None => None,
        };
        self.faults.set(at, body.clone().and_then(Result::err));
        body?.ok()
    }

    /// One round of repairs. `confirmed` holds the damaged parts of the previous round.
    async fn repair_bodies(
        &self,
        confirmed: &mut BTreeSet<BodyLocation>,
    ) -> Result<(), MachineError> {
        let needed = self.reader.read(|database| triage(database)).await?;
        if needed.keys().any(|place| !confirmed.contains(place)) {
            self.texts.forget_bases();
        }
        *confirmed = needed.keys().copied().collect();
        let (cache, damaged) = (Arc::clone(&self.base_cache), confirmed.clone());
        let mut cached =
            self.reader.read(move |database| cached_chunks(database, &cache, &damaged)).await?;
        let suspects = self.suspects.all();
        let repairs = needed.into_iter().filter_map(|(place, need)| {
            let suspect = suspects.get(&place)?.clone();
            Some(self.repair_body(place, need, suspect, cached.remove(&place)))
        });
        let repairs: Vec<_> = repairs.collect();
        let results: Vec<_> = stream::iter(repairs).buffer_unordered(CONCURRENT).collect().await;
        results.into_iter().collect()
    }

    async fn repair_body(
        &self,
        place: BodyLocation,
        need: Needed,
        suspect: Suspect,
        cached: Option<Bytes>,
    ) -> Result<(), MachineError> {
        let Some(group) = self.groups.get(&place.0) else { return Ok(()) };
        let is_expected = |bytes: &Bytes| need.expected.is_none_or(|part| body_part(bytes) == part);
        let fetched = match cached.filter(is_expected) {
            Some(bytes) => Fetched::Intact(bytes),
            None => self.fetch(group, place.1, need).await,
        };
        let (bytes, is_lost) = match fetched {
            Fetched::Intact(bytes) => (bytes, false),
            Fetched::Released => (Bytes::new(), false),
            Fetched::Lost => (Bytes::new(), true),
            Fetched::Unavailable => return Ok(()),
        };
        let _pinned = group.log().pin().await;
        let write = move |database: &Arc<Database>| {
            // Write only if nothing has changed; otherwise the log has moved on and the next round
            // checks again.
            if confirm(database, place, &suspect)? == Some(need) {
                let mut batch = database.batch();
                batch.put(Family::Body, &keys::body(place.0, place.1), &bytes);
                database.write(batch, false)?;
                if let Some(file) = suspect.file.filter(|_| is_lost) {
                    database.damage.lost(&file);
                }
                database.suspects.remove(place);
            }
            Ok(())
        };
        self.reader.read(write).await
    }

    async fn fetch(&self, group: &Group, part: BodyPart, need: Needed) -> Fetched {
        let request = FetchBodyRequest {
            group: group.id().0,
            index: part.index,
            part: part.part.into(),
            expected: need.expected,
        };
        let figures = group.figures();
        // A replica that is still being refilled may not know all members yet, so it must not
        // conclude that the body is lost.
        let is_sure = group.log().is_whole() && !figures.voters.is_empty();
        let mut outcome = if is_sure { Fetched::Lost } else { Fetched::Unavailable };
        for node in figures.voters.union(&figures.learners).filter(|node| **node != self.node) {
            let reply = self.fetch_from(*node, request).await.unwrap_or_default();
            match (reply.copy(), &outcome) {
                (PeerCopy::Intact, _) => return Fetched::Intact(reply.bytes),
                (PeerCopy::Released, _) => outcome = Fetched::Released,
                (PeerCopy::Undecided, Fetched::Lost) => outcome = Fetched::Unavailable,
                (PeerCopy::Undecided | PeerCopy::Missing, _) => {}
            }
        }
        outcome
    }

    pub(super) async fn fetch_from(
        &self,
        node: NodeId,
        request: FetchBodyRequest,
    ) -> Option<FetchBodyReply> {
        let channel = self.peers.bulk(node).ok()?;
        let mut client = PeerClient::new(channel).max_decoding_message_size(MESSAGE_BYTES);
        Some(timeout(TIMEOUT, client.fetch_body(request)).await.ok()?.ok()?.into_inner())
    }
}
