//! Domain affinity: the mail of a small domain is stored in a partition that one particular node
//! leads, so that only that node opens connections to the domain.
//!
//! Affinity is a preference. Any partition can store any message, so nodes need not agree on it.

pub(super) mod overload;
mod policy;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_state::api::{Departure, Departures};
use convoy_state::health::Fitness;
use convoy_state::model::Submission;

use super::partition_choice::find_round_robin;
use crate::proposer::{ProposalFailure, ProposalReceipt};
use crate::queue::node_health::NodeHealth;
use crate::queue::recent_rates::RecentRates;
use crate::queue::{Affinity, Queue};

/// A leader that has been silent for this long may be about to be replaced, and is sent no mail.
const SILENCE: Duration = Duration::from_millis(400);

/// An attempt to store a message on the node that sends its domain's mail. The attempt counts as
/// unanswered until this value is dropped.
pub(crate) struct Forwarding<'a> {
    /// The partition, which that node leads.
    pub(crate) group: GroupId,
    node: NodeId,
    began: Instant,
    is_stored: bool,
    health: &'a Mutex<NodeHealth>,
}

impl Forwarding<'_> {
    /// Records the result. Returns true if the node has refused the message, which can therefore be
    /// stored in another partition without the risk of a duplicate.
    pub(crate) fn finish(mut self, result: &Result<ProposalReceipt, ProposalFailure>) -> bool {
        self.is_stored = result.is_ok();
        matches!(result, Err(ProposalFailure::Busy | ProposalFailure::NotLeader))
    }
}

impl Drop for Forwarding<'_> {
    fn drop(&mut self) {
        self.health.lock().end(self.node, self.began, monotonic(), self.is_stored);
    }
}

impl Queue {
    /// Turns domain affinity on. Only the first call has an effect.
    pub fn enable_affinity(&self, departures: Arc<dyn Departures>) {
        self.affinity.get_or_init(|| Affinity {
            departures,
            rates: Mutex::new(RecentRates::new(monotonic())),
            health: Mutex::default(),
            is_low_on_memory: OnceLock::new(),
        });
    }

    /// Begins to forward a new message, if another node should send it and is answering promptly.
    pub(crate) fn forwarding(&self, submission: &Submission) -> Option<Forwarding<'_>> {
        let affinity = self.affinity.get()?;
        if self.meta.cluster.borrow().members.len() < 2 {
            return None;
        }
        let (queue, now) = (policy::queue_of(submission)?, monotonic());
        if affinity.rates.lock().count_and_is_large(queue, now) {
            return None;
        }
        let Departure::Direct { sources, host } = affinity.departures.of(queue) else {
            return None;
        };
        // Domains with the same next hop share connections, so they can be large together.
        let of_host = host.as_ref().map(|host| ("host", host, &queue.vmta));
        if of_host.is_some_and(|key| affinity.rates.lock().count_and_is_large(&key, now)) {
            return None;
        }
        let led = |group| Some((group, self.leader_of(group)?));
        let mut leaders: Vec<(GroupId, NodeId)> = self.partitions().filter_map(led).collect();
        // An unfit leader is about to be replaced.
        let judgement = self.health.judgement(self.node);
        leaders.retain(|(group, leader)| judgement.fitness(*leader, *group) == Fitness::Fit);
        let cluster = Arc::clone(&self.meta.cluster.borrow());
        let key = policy::key(&queue.domain, host.as_deref());
        let node = policy::sender(key, &sources, &cluster, &leaders)?;
        if node == self.node || self.peers.is_lost(node) || !judgement.accepts_forwarded(node) {
            return None;
        }
        // Use the partition that the node uses for its own mail, so that both share log entries.
        leaders.retain(|(_, leader)| *leader == node);
        let turn = self.turn(submission.envelope.id);
        let is_heard =
            |(group, _): &(GroupId, NodeId)| self.has_fresh_leader(*group, node, SILENCE);
        let (group, _) = *find_round_robin(&leaders, turn, is_heard)?;
        let health = &affinity.health;
        if !health.lock().begin(node, now) {
            return None;
        }
        Some(Forwarding { group, node, began: now, is_stored: false, health })
    }
}
