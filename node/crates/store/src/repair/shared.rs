//! Recovery of shared bodies: of a damaged base from the cache, and of a body that fails its
//! checksum from the other replicas.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::{GroupId, Locator, NodeId};
use convoy_proto::peer::FetchBodyRequest;
use convoy_proto::peer::fetch_body_reply::Copy as PeerCopy;
use convoy_proto::storage as proto;
use convoy_state::machine::{BodyPart, MachineError, Table, View as _};
use convoy_state::model::BodyFault;
use convoy_state::partition::keys;

use crate::db::database::{Database, decode};
use crate::db::overlay::Overlay;
use crate::db::suspects::BodyLocation;
use crate::queue::Queue;
use crate::sharing::base_cache::BaseCache;

/// The `damaged` parts that are chunks of a cached base. This function blocks.
pub(super) fn cached_chunks(
    database: &Database,
    cache: &BaseCache,
    damaged: &BTreeSet<BodyLocation>,
) -> Result<BTreeMap<BodyLocation, Bytes>, MachineError> {
    let groups: BTreeSet<GroupId> = damaged.iter().map(|(group, _)| *group).collect();
    let mut found = BTreeMap::new();
    for group in groups.into_iter().filter(|group| group.is_partition()) {
        let view = Overlay::new(database, group, database.epoch(group)?);
        for row in view.scan(Table::State, &[keys::BASE], &[keys::BASE + 1], usize::MAX)? {
            let base: proto::BaseRow = decode(&row.value)?;
            let mut start = 0_usize;
            for chunk in &base.chunks {
                let (Ok(part), Ok(size)) = (chunk.part.try_into(), chunk.size_bytes.try_into())
                else {
                    break;
                };
                let place = (group, BodyPart { index: chunk.index, part });
                let end = start.saturating_add(size);
                if damaged.contains(&place)
                    && let Some(text) = cache.get(&base.id).filter(|text| end <= text.len())
                {
                    found.insert(place, text.slice(start..end));
                }
                start = end;
            }
        }
    }
    Ok(found)
}

impl Queue {
    /// Builds a shared body, whose local copy fails its checksum, from the recipe and base of
    /// another replica. The body is lost if every other replica has answered and none can build it.
    pub(super) async fn expand_from_peers(
        &self,
        at: Locator,
        bodies: &proto::MessageBodies,
    ) -> Result<Bytes, BodyFault> {
        let (Some(group), Some(shared)) = (self.groups.get(&at.group), &bodies.shared) else {
            return Err(BodyFault::Unavailable);
        };
        tracing::error!("this node's copy of the shared body of message {at} fails its checksum");
        self.texts.forget_base(&shared.base_id);
        let figures = group.figures();
        // A replica that is still being refilled may not know all members yet.
        let mut is_lost = group.log().is_whole() && !figures.voters.is_empty();
        for node in figures.voters.union(&figures.learners).filter(|node| **node != self.node) {
            match self.expand_from(*node, at.group, &bodies.body, shared).await {
                Ok(body) => return Ok(body),
                Err(fault) => is_lost &= fault == BodyFault::Lost,
            }
        }
        Err(if is_lost { BodyFault::Lost } else { BodyFault::Unavailable })
    }

    async fn expand_from(
        &self,
        node: NodeId,
        group: GroupId,
        recipe: &[proto::BodyRef],
        shared: &proto::SharedBody,
    ) -> Result<Bytes, BodyFault> {
        let recipe = self.fetch_parts(node, group, recipe).await?;
        let base = self.fetch_parts(node, group, &shared.base).await?;
        let (cache, shared) = (Arc::clone(&self.base_cache), shared.clone());
        let expand = move || cache.expand_and_insert(&recipe, base, &shared);
        let body = tokio::task::spawn_blocking(expand).await.map_err(|_| BodyFault::Unavailable)?;
        body.ok_or(BodyFault::Lost)
    }

    /// The parts as one node has them, joined. `Lost` means that this one node has no copy.
    async fn fetch_parts(
        &self,
        node: NodeId,
        group: GroupId,
        parts: &[proto::BodyRef],
    ) -> Result<Bytes, BodyFault> {
        let mut joined = Vec::new();
        for &proto::BodyRef { index, part, .. } in parts {
            let request = FetchBodyRequest { group: group.0, index, part, expected: None };
            let reply = self.fetch_from(node, request).await.unwrap_or_default();
            match reply.copy() {
                PeerCopy::Intact => joined.extend_from_slice(&reply.bytes),
                PeerCopy::Missing => return Err(BodyFault::Lost),
                PeerCopy::Released | PeerCopy::Undecided => return Err(BodyFault::Unavailable),
            }
        }
        Ok(joined.into())
    }
}
