//! Answers a peer that needs this replica's copy of a body for a repair.

use std::sync::Arc;

use convoy_base::id::GroupId;
use convoy_proto::peer::fetch_body_reply::Copy as PeerCopy;
use convoy_proto::peer::{FetchBodyReply, FetchBodyRequest};
use convoy_proto::storage as proto;
use convoy_state::machine::{BodyPart, LiveBodies, MachineError};
use convoy_state::partition::apply::machine::live_bodies;
use tonic::Status;

use super::group::Group;
use crate::db::database::Database;
use crate::db::entry::body_part;
use crate::db::overlay::Overlay;
use crate::db::suspects::BodyLocation;

/// Answers a node whose copy of a body is damaged.
pub(crate) async fn serve(
    group: &Group,
    request: FetchBodyRequest,
) -> Result<FetchBodyReply, Status> {
    let part = u16::try_from(request.part).map_err(|_| Status::invalid_argument("no such part"))?;
    let place = (group.id(), BodyPart { index: request.index, part });
    let is_applied = group.applied_index() >= request.index;
    let read = move |database: &Arc<Database>| {
        copy_of(database, place, request.expected, is_applied, live_bodies)
    };
    let read = group.reader().read(read).await;
    let (copy, bytes) = read.map_err(|error| Status::unavailable(error.to_string()))?;
    Ok(FetchBodyReply { copy: copy.into(), bytes: bytes.into() })
}

/// Reads this replica's copy of the body that a peer requested. This function blocks.
pub(crate) fn copy_of(
    database: &Database,
    (group, part): (GroupId, BodyPart),
    expected: Option<proto::BodyPart>,
    is_applied: bool,
    live: LiveBodies,
) -> Result<(PeerCopy, Vec<u8>), MachineError> {
    let copy = match (database.body(group, part)?, expected) {
        (Some(bytes), _) if bytes.is_empty() => PeerCopy::Missing,
        (Some(bytes), Some(expected)) if body_part(&bytes) == expected => {
            return Ok((PeerCopy::Intact, bytes));
        }
        (Some(bytes), None) if is_applied && is_live(database, (group, part), live)? => {
            return Ok((PeerCopy::Intact, bytes));
        }
        (Some(_), Some(_)) => PeerCopy::Missing,
        // The local entry may be uncommitted, and so may differ from the peer's entry at the same
        // index. A snapshot replaces only the live bodies, and leaves the others to the sweep.
        (Some(_), None) => PeerCopy::Undecided,
        (None, _) if database.has_body(group, part) => {
            database.suspects.add((group, part), None);
            PeerCopy::Missing
        }
        (None, _) if is_applied => PeerCopy::Released,
        (None, _) => PeerCopy::Missing,
    };
    Ok((copy, Vec::new()))
}

/// Whether the group's state refers to a body. This function blocks.
pub(crate) fn is_live(
    database: &Database,
    (group, part): BodyLocation,
    live: LiveBodies,
) -> Result<bool, MachineError> {
    let view = Overlay::new(database, group, database.epoch(group)?);
    Ok(live(&view, part.index.saturating_sub(1), part.index)?.contains(&part))
}
