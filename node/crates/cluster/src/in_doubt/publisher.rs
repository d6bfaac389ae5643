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

use super::journal::{Changes, Journal};
use super::peers::attempt;

/// How long changes accumulate before they are sent.
const BATCH_DELAY: Duration = Duration::from_millis(5);
/// Minimum interval between updates. A transaction that begins and ends within it need not be
/// published.
const MIN_INTERVAL: Duration = Duration::from_millis(50);
/// How long the ends of transactions wait for the beginning of another, so as to share its update.
/// Their results are committed, so a node that marks them meanwhile changes nothing.
const ENDS_DELAY: Duration = Duration::from_secs(10);
/// Response timeout. A node that exceeds it is assumed to have missed the update.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(500);
/// Retry interval for a node that does not respond.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);

/// The publishing state of one peer.
#[derive(Clone, Copy, Debug, Default)]
struct Subscriber {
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
    InFlight { missed: bool },
}

/// Publishes updates until the task is aborted.
pub(super) async fn run(journal: Arc<Journal>, meta: Arc<dyn Meta>, peers: Arc<dyn Peers>) {
    let cluster = meta.cluster();
    let (me, run) = (meta.me(), rand::random());
    let mut subscribers: BTreeMap<NodeId, Subscriber> = BTreeMap::new();
    let mut calls: JoinSet<(NodeId, bool)> = JoinSet::new();
    let (mut next, mut ends_due) = (Instant::now(), None::<Instant>);
    loop {
        tokio::select! {
            () = journal.changed() => {}
            Some(Ok((node, in_sync))) = calls.join_next() => {
                if let Some(subscriber) = subscribers.get_mut(&node) {
                    subscriber.answered(in_sync);
                }
            }
            () = tokio::time::sleep(RETRY_INTERVAL),
                if subscribers.values().any(Subscriber::is_behind) => {}
            () = tokio::time::sleep_until(ends_due.unwrap_or(next)), if ends_due.is_some() => {}
        }
        tokio::time::sleep_until(next.max(Instant::now() + BATCH_DELAY)).await;
        if journal.has_only_ends()
            && !subscribers.values().any(Subscriber::is_behind)
            && Instant::now() < *ends_due.get_or_insert(Instant::now() + ENDS_DELAY)
        {
            continue;
        }
        (next, ends_due) = (Instant::now() + MIN_INTERVAL, None);
        let cluster = Arc::clone(&cluster.borrow());
        subscribers.retain(|node, _| cluster.members.contains_key(node));
        for node in cluster.members.keys().filter(|node| **node != me) {
            subscribers.entry(*node).or_default();
        }
        let (changes, begun) = journal.take_changes();
        let is_change = !begun.is_empty() || !changes.ended.is_empty() || changes.overflow;
        for (node, subscriber) in &mut subscribers {
            let Some(whole) = subscriber.next(is_change, changes.overflow) else { continue };
            let dots = if whole { journal.all_open() } else { begun.clone() };
            let message = message(&cluster, *node, whole, &dots, &changes);
            let number = subscriber.number;
            let message = proto::TellRequest { run, number, ..message };
            calls.spawn(send_update(Arc::clone(&peers), *node, message));
        }
    }
}

impl Subscriber {
    const fn is_behind(&self) -> bool {
        matches!(self.state, State::Behind)
    }

    /// Decides what to send now: nothing (`None`), the full state (`Some(true)`) or a delta
    /// (`Some(false)`).
    const fn next(&mut self, is_change: bool, overflow: bool) -> Option<bool> {
        let whole = match self.state {
            State::InFlight { missed } => {
                self.state = State::InFlight { missed: missed || is_change };
                return None;
            }
            State::Current if !is_change => return None,
            State::Current => overflow,
            State::Behind => true,
        };
        self.state = State::InFlight { missed: false };
        self.number += 1;
        Some(whole)
    }

    const fn answered(&mut self, in_sync: bool) {
        let missed = matches!(self.state, State::InFlight { missed: true });
        self.state = if in_sync && !missed { State::Current } else { State::Behind };
    }
}

/// Builds the update for `node`. Newly begun transactions are included only if `node` has a replica
/// of their partition.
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
async fn send_update(
    peers: Arc<dyn Peers>,
    node: NodeId,
    message: proto::TellRequest,
) -> (NodeId, bool) {
    let Ok(channel) = peers.channel(node) else { return (node, false) };
    let mut client = InDoubtClient::new(channel);
    let timeout = peers.call_timeout(RESPONSE_TIMEOUT);
    let in_sync = match tokio::time::timeout(timeout, client.tell(message)).await {
        Ok(Ok(reply)) => !reply.into_inner().again,
        Ok(Err(_)) | Err(_) => false,
    };
    (node, in_sync)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn peer_that_missed_an_update_gets_the_full_state() {
        let mut subscriber = Subscriber::default();
        assert_eq!(subscriber.next(false, false), Some(true), "the first update is a full state");
        assert_eq!(subscriber.next(true, false), None, "the previous update is still in flight");
        subscriber.answered(true);
        assert_eq!(
            subscriber.next(false, false),
            Some(true),
            "the peer missed the changes made in the meantime"
        );
        subscriber.answered(true);
        assert_eq!(subscriber.next(false, false), None);
        assert_eq!(subscriber.next(true, false), Some(false));
        subscriber.answered(false);
        assert!(subscriber.is_behind());
        assert_eq!((subscriber.next(true, false), subscriber.number), (Some(true), 4));
        subscriber.answered(true);
        assert_eq!(subscriber.next(true, true), Some(true), "too many changes for a delta");
    }
}
