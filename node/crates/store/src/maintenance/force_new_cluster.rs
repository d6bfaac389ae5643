//! Unsafe recovery (forcing a new cluster): lets one node continue alone after all others are
//! permanently lost.
//!
//! Every group has lost its quorum, without which its membership cannot be changed. So entries that
//! make this node the only member are appended directly to each local log, as if this node had been
//! the leader, and the other members are removed from the cluster. If a removed member returns,
//! this node ignores it, and the returning member's log stays unchanged. Entries that only the
//! others had stored are lost; local entries that were not committed yet become committed at the
//! next startup.

use std::iter::repeat_n;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{GroupId, NodeId};
use convoy_proto::storage as proto;
use convoy_state::command::{self, Draft, Proposal};
use convoy_state::damage::DamageLog;
use convoy_state::format::formats;
use convoy_state::meta::force_new_cluster::without_others;
use convoy_state::meta::model::{Change, Cluster};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::api::meta::addresses;
use crate::db::StoreError;
use crate::db::applier::Applier;
use crate::db::entry::{LogEntry, LogId, Payload};
use crate::db::log::GroupLog;
use crate::open::{QueueError, QueueOptions, open_store};

/// A node that is alive accepts a connection within this time.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
/// The number of blank entries appended first, in order to skip log indexes. The lost nodes may
/// have had this many entries beyond the end of the local log, and accounting may have received
/// their rows. Accounting accepts the rows of each index only once, so it would drop the rows of a
/// new entry that reused such an index.
const SKIPPED_ENTRIES: usize = 10_000;

type Groups = [(GroupId, Arc<GroupLog>, Applier)];

/// Makes this node the only member of its cluster and of every group. The queue must not be open.
///
/// # Errors
///
/// Fails if another member answers at its address, if this node has no replica of some group, or if
/// the store fails. In the first two cases nothing has changed; in the last, call it again.
pub async fn force_new_cluster(options: QueueOptions) -> Result<(), QueueError> {
    let me = options.node;
    let opened = tokio::task::spawn_blocking(move || open_store(options, &DamageLog::default()))
        .await
        .map_err(|error| QueueError::Group(error.to_string()))??;
    let cluster = Arc::clone(&opened.meta.cluster.borrow());
    let done = alone(me, &cluster, &opened.groups).await;
    opened.threads.stop(&opened.reader).await;
    done
}

async fn alone(me: NodeId, cluster: &Cluster, groups: &Groups) -> Result<(), QueueError> {
    if let Some(reason) = blocker(me, cluster, groups).await {
        return Err(QueueError::Group(reason));
    }
    for (group, log, applier) in groups {
        let then = (*group == GroupId::META)
            .then(|| in_one_entry(&without_others(me, cluster), cluster.level));
        force_single_member(me, log, applier, then).await?;
    }
    Ok(())
}

/// Returns the reason why this node cannot or must not continue alone, if any.
async fn blocker(me: NodeId, cluster: &Cluster, groups: &Groups) -> Option<String> {
    if let Some((group, ..)) = groups.iter().find(|(_, log, _)| log.is_rejoining()) {
        return Some(format!("{group} is not rebuilt yet: add --salvage to use the damaged store"));
    }
    if !cluster.members.contains_key(&me) {
        return Some(format!("{me} has not received the membership of its cluster yet"));
    }
    for (node, address) in addresses(cluster) {
        let answers = node != me
            && matches!(timeout(PROBE_TIMEOUT, TcpStream::connect(&address)).await, Ok(Ok(_)));
        if answers {
            return Some(format!(
                "{node} is not lost: something answers at {address}. Two nodes that continue \
                 separately would both send the same mail"
            ));
        }
    }
    // Stale data of a partition that has moved away may still be on this node, and does not count.
    let is_elsewhere = |group: &GroupId| {
        let placement = cluster.placement.get(group);
        placement.is_some_and(|placement| placement.reached && !placement.names(me))
    };
    let is_missing = |(group, log, applier): &&(GroupId, Arc<GroupLog>, Applier)| {
        is_elsewhere(group) || log.extent().last.is_none() && applier.applied().is_none()
    };
    let (missing, ..) = groups.iter().find(is_missing)?;
    Some(format!(
        "{missing} was on other nodes only. To rescue the mail, run `mtad --export-mail FILE` on \
         every remaining node, and `mtactl import-mail` with these files in a new cluster"
    ))
}

fn in_one_entry(changes: &[Change], level: u32) -> Proposal {
    let mut drafts: Vec<Draft> = changes.iter().map(Draft::cluster).collect();
    command::entry(formats().to_write(level), Timestamp::now(), drafts.iter_mut())
}

/// Makes `me` the only member of a group. If `then` is given, it is appended after the membership
/// change, as a proposal for the state machine.
async fn force_single_member(
    me: NodeId,
    log: &GroupLog,
    applier: &Applier,
    then: Option<Proposal>,
) -> Result<(), StoreError> {
    let applied = applier.applied().and_then(|applied| applied.log_id).map(LogId::from);
    // A snapshot installed just before the node stopped may have put the state ahead of the log.
    if let Some(applied) = applied
        && Some(applied.index) > log.extent().last.map(|last| last.index)
    {
        log.purge(applied).await?;
    }
    let last = log.extent().last.unwrap_or_default();
    let voted = log.vote().map_or(0, |vote| vote.term);
    let term = last.term.max(voted).max(log.left().map_or(0, |left| left.term)) + 1;
    log.save_vote(proto::Vote { term, node_id: me.0, committed: true }).await?;
    let members = proto::Membership {
        configs: vec![proto::VoterSet { node_ids: vec![me.0] }],
        nodes: vec![proto::Node { node_id: me.0, address: String::new() }],
    };
    let payloads = repeat_n(Payload::Blank, SKIPPED_ENTRIES)
        .chain([Payload::Membership(Arc::new(members))])
        .chain(then.map(|proposal| Payload::Normal(Arc::new(proposal))));
    let entry = |(index, payload)| LogEntry { id: LogId { term, index }, payload };
    let entries = (last.index + 1..).zip(payloads).map(entry).collect();
    // The result of the write is checked by the `settled` call below.
    log.append(entries, Box::new(|_| ()))?;
    log.settled().await
}
