//! The publisher: sends this node's open transactions to the other nodes. Changes are sent promptly
//! as deltas, at a limited rate under load. A node that missed an update is sent the full state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_proto::indoubt as proto;
use convoy_proto::indoubt::in_doubt_client::InDoubtClient;
use convoy_state::api::{Meta, Peers};
use convoy_state::meta::model::Cluster;
use convoy_state::model::FinalDot;
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::Journal;
use super::journal::Changes;
use super::peers::attempt;

/// How long changes accumulate before they are sent.
const GATHER: Duration = Duration::from_millis(5);
/// Minimum interval between updates. A transaction that begins and ends within it need not be
/// published.
const APART: Duration = Duration::from_millis(50);
/// Response timeout. A node that exceeds it is assumed to have missed the update.
const ANSWER: Duration = Duration::from_millis(500);
/// Retry interval for a node that does not respond.
const AGAIN: Duration = Duration::from_millis(500);

/// The publishing state of one peer.
#[derive(Clone, Copy, Debug, Default)]
struct Listener {
    number: u64,
    state: State,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum State {
    /// The peer has missed an update.
    #[default]
    Behind,
    /// The peer has received all updates so far.
    Current,
    /// An update is in flight. `missed` is whether further changes occurred in the meantime.
    Asked { missed: bool },
}

/// Publishes updates until the task is aborted.
pub(super) async fn run(journal: Arc<Journal>, meta: Arc<dyn Meta>, peers: Arc<dyn Peers>) {
    let cluster = meta.cluster();
    let (me, run) = (meta.me(), rand::random());
    let mut listeners: BTreeMap<NodeId, Listener> = BTreeMap::new();
    let mut calls: JoinSet<(NodeId, bool)> = JoinSet::new();
    let mut next = Instant::now();
    loop {
        tokio::select! {
            () = journal.changed() => {}
            Some(Ok((node, good))) = calls.join_next() => {
                if let Some(listener) = listeners.get_mut(&node) {
                    listener.answered(good);
                }
            }
            () = tokio::time::sleep(AGAIN), if listeners.values().any(Listener::is_behind) => {}
        }
        tokio::time::sleep_until(next.max(Instant::now() + GATHER)).await;
        next = Instant::now() + APART;
        let cluster = Arc::clone(&cluster.borrow());
        listeners.retain(|node, _| cluster.members.contains_key(node));
        for node in cluster.members.keys().filter(|node| **node != me) {
            listeners.entry(*node).or_default();
        }
        let (changes, begun) = journal.take_changes();
        let is_change = !begun.is_empty() || !changes.ended.is_empty() || changes.overflow;
        for (node, listener) in &mut listeners {
            let Some(whole) = listener.next(is_change, changes.overflow) else { continue };
            let dots = if whole { journal.whole() } else { begun.clone() };
            let message = message(&cluster, *node, whole, &dots, &changes);
            let number = listener.number;
            let message = proto::TellRequest { run, number, ..message };
            calls.spawn(tell(Arc::clone(&peers), *node, message));
        }
    }
}

impl Listener {
    const fn is_behind(&self) -> bool {
        matches!(self.state, State::Behind)
    }

    /// Decides what to send now: nothing (`None`), the full state (`Some(true)`) or a delta
    /// (`Some(false)`).
    const fn next(&mut self, is_change: bool, overflow: bool) -> Option<bool> {
        let whole = match self.state {
            State::Asked { missed } => {
                self.state = State::Asked { missed: missed || is_change };
                return None;
            }
            State::Current if !is_change => return None,
            State::Current => overflow,
            State::Behind => true,
        };
        self.state = State::Asked { missed: false };
        self.number += 1;
        Some(whole)
    }

    const fn answered(&mut self, good: bool) {
        let missed = matches!(self.state, State::Asked { missed: true });
        self.state = if good && !missed { State::Current } else { State::Behind };
    }
}

/// Builds the update for a node. New transactions are limited to the groups of which it has a
/// replica.
fn message(
    cluster: &Cluster,
    node: NodeId,
    whole: bool,
    dots: &[(u64, FinalDot)],
    changes: &Changes,
) -> proto::TellRequest {
    let concerns = |dot: &FinalDot| {
        let placed = cluster.placement.get(&dot.locator.group);
        placed.is_none_or(|p| p.voters.contains(&node) || p.learners.contains(&node))
    };
    let begun = dots.iter().filter(|(_, dot)| concerns(dot));
    proto::TellRequest {
        whole,
        begun: begun.map(|(ticket, dot)| attempt(*ticket, dot)).collect(),
        ended: if whole { Vec::new() } else { changes.ended.clone() },
        ..proto::TellRequest::default()
    }
}

/// Sends an update. The returned flag is true if the node applied it and has missed nothing.
async fn tell(peers: Arc<dyn Peers>, node: NodeId, message: proto::TellRequest) -> (NodeId, bool) {
    let Ok(channel) = peers.channel(node) else { return (node, false) };
    let mut client = InDoubtClient::new(channel);
    let good = match tokio::time::timeout(ANSWER, client.tell(message)).await {
        Ok(Ok(reply)) => !reply.into_inner().again,
        Ok(Err(_)) | Err(_) => false,
    };
    (node, good)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_that_missed_an_update_gets_the_full_state() {
        let mut listener = Listener::default();
        assert_eq!(listener.next(false, false), Some(true), "the first update is a full state");
        assert_eq!(listener.next(true, false), None, "the previous update is still in flight");
        listener.answered(true);
        assert_eq!(
            listener.next(false, false),
            Some(true),
            "the peer missed the changes made in the meantime"
        );
        listener.answered(true);
        assert_eq!(listener.next(false, false), None);
        assert_eq!(listener.next(true, false), Some(false));
        listener.answered(false);
        assert!(listener.is_behind());
        assert_eq!((listener.next(true, false), listener.number), (Some(true), 4));
        listener.answered(true);
        assert_eq!(listener.next(true, true), Some(true), "too many changes for a delta");
    }
}
