//! Applying the issue, use and expiry of join tokens.

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_proto::storage as proto;
use prost::Message;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{BadRow, Cluster, JoinTokenInfo};

/// The maximum number of unused join tokens.
const MAX_JOIN_TOKENS: usize = 256;

pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    for_each_row(view, keys::TOKENS, |key, value| {
        let hash = keys::hash_of(key).ok_or(BadRow("a token"))?;
        let row: proto::JoinToken = decode(value)?;
        cluster.tokens.insert(hash, token(&row));
        Ok(())
    })
}

pub(super) fn add(
    cluster: &mut Cluster,
    at: EntryInfo,
    new: &proto::cluster_change::AddToken,
    changes: &mut dyn Changes,
) -> CommandResult {
    let Ok(hash) = <[u8; 32]>::try_from(new.hash.as_ref()) else {
        return CommandResult::Refused;
    };
    let now = Timestamp(at.proposed_at);
    expire(cluster, now, changes);
    let replaced = NodeId(new.replaces);
    let unknown = new.replaces != 0 && !cluster.members.contains_key(&replaced);
    let full = cluster.tokens.len() >= MAX_JOIN_TOKENS;
    if cluster.identity.is_none() || unknown || full || new.expires_at <= now.0 {
        return CommandResult::Refused;
    }
    let row = proto::JoinToken {
        hash: new.hash.clone(),
        expires_at: new.expires_at,
        replaces: new.replaces,
    };
    changes.put(Table::State, &keys::token(&hash), &row.encode_to_vec());
    cluster.tokens.insert(hash, token(&row));
    CommandResult::Done
}

/// Removes a token and returns it, if it exists.
pub(super) fn consume(
    cluster: &mut Cluster,
    hash: &[u8; 32],
    changes: &mut dyn Changes,
) -> Option<JoinTokenInfo> {
    let token = cluster.tokens.remove(hash)?;
    changes.delete(Table::State, &keys::token(hash));
    Some(token)
}

pub(super) fn expire(cluster: &mut Cluster, now: Timestamp, changes: &mut dyn Changes) {
    cluster.tokens.retain(|hash, token| {
        let good = token.expires_at > now;
        if !good {
            changes.delete(Table::State, &keys::token(hash));
        }
        good
    });
}

fn token(row: &proto::JoinToken) -> JoinTokenInfo {
    JoinTokenInfo {
        expires_at: Timestamp(row.expires_at),
        replaces: (row.replaces != 0).then_some(NodeId(row.replaces)),
    }
}
