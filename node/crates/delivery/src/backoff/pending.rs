//! Pending mode changes: those that this node has made and that are not yet in the cluster state.
//! This module does no I/O.
//!
//! A node applies its own changes immediately; the Raft log then orders the changes of all nodes.
//! If a queue changes several times before the next batch is proposed, only its last change is
//! proposed, and nothing is proposed if that change matches the known state. A flood of replies
//! therefore produces few log entries.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_state::meta::model::ThrottleProposal;
use convoy_state::meta::throttle::{ThrottleSetting, ThrottleTarget, Throttles};

/// Maximum number of pending changes. Further changes are dropped.
const PENDING_MAX: usize = 20_000;
/// Maximum number of changes in one proposal.
const BATCH: usize = 64;
/// How long to wait for a committed change to appear in this node's copy of the cluster state.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// The replication progress of a pending change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Progress {
    /// The change will be proposed in the next batch.
    Waiting,
    /// An earlier change to the same queue or source address has already been proposed. This change
    /// waits until that one appears in the cluster state, but no longer than the given time.
    Behind(Timestamp),
    /// The proposal is in flight.
    Proposed,
    /// At the given time, the Raft log had committed either this change or a competing one. The
    /// committed change should appear in the cluster state soon.
    Decided(Timestamp),
}

#[derive(Clone, Debug)]
struct PendingChange {
    queue: QueueName,
    word: ThrottleSetting,
    /// The log index of the latest replicated change that this node knew of when it made this
    /// pending change.
    after: u64,
    step: Progress,
}

#[derive(Debug, Default)]
pub(super) struct PendingChanges {
    own: BTreeMap<ThrottleTarget, PendingChange>,
}

impl PendingChanges {
    /// The latest change for a queue or one of its source addresses. A pending change takes
    /// precedence over the cluster state.
    pub(super) fn latest<'a>(
        &'a self,
        replicated: &'a Throttles,
        queue: &QueueName,
        source: Option<IpAddr>,
    ) -> Option<&'a ThrottleSetting> {
        if !self.own.is_empty()
            && let Some(own) = self.own.get(&ThrottleTarget::of(queue, source))
        {
            return Some(&own.word);
        }
        replicated.last_word(queue, source)
    }

    pub(super) fn record(
        &mut self,
        replicated: &Throttles,
        queue: &QueueName,
        source: Option<IpAddr>,
        word: ThrottleSetting,
    ) {
        let subject = ThrottleTarget::of(queue, source);
        let (after, step) = match self.own.get(&subject) {
            Some(PendingChange {
                after,
                step: step @ (Progress::Waiting | Progress::Behind(_)),
                ..
            }) => (*after, *step),
            Some(PendingChange {
                after, step: Progress::Proposed | Progress::Decided(_), ..
            }) => (*after, Progress::Behind(word.since + APPLY_TIMEOUT)),
            None if self.own.len() >= PENDING_MAX => return,
            None => (index(replicated, queue, source), Progress::Waiting),
        };
        self.own.insert(subject, PendingChange { queue: queue.clone(), word, after, step });
    }

    /// Whether any pending change concerns a source address.
    pub(super) fn has_source_changes(&self) -> bool {
        self.own.keys().next_back().is_some_and(|subject| subject.source.is_some())
    }

    /// Whether any change is ready to be proposed.
    pub(super) fn is_waiting(&self) -> bool {
        self.own.values().any(|own| own.step == Progress::Waiting)
    }

    /// Returns the next batch of changes and marks them as proposed.
    pub(super) fn batch(&mut self) -> Vec<ThrottleProposal> {
        let waiting = self.own.iter_mut().filter(|(_, own)| own.step == Progress::Waiting);
        let said = waiting.take(BATCH).map(|(subject, own)| {
            own.step = Progress::Proposed;
            let (subject, word) = (subject.clone(), own.word.clone());
            ThrottleProposal { subject, word, instead_of: Some(own.after) }
        });
        said.collect()
    }

    /// Records the result of a proposal. If it was not committed, its changes are proposed again.
    pub(super) fn proposal_done(
        &mut self,
        batch: &[ThrottleProposal],
        decided: bool,
        now: Timestamp,
    ) {
        for said in batch {
            if let Some(own) =
                self.own.get_mut(&said.subject).filter(|o| o.step == Progress::Proposed)
            {
                own.step = if decided { Progress::Decided(now) } else { Progress::Waiting };
            }
        }
    }

    /// Updates the pending changes from a new copy of the cluster state. A replicated change
    /// supersedes any pending change that this node made without knowing of it.
    pub(super) fn reconcile(&mut self, replicated: &Throttles, now: Timestamp) {
        self.own.retain(|subject, own| {
            let last = replicated.last_word(&own.queue, subject.source);
            let news = last.filter(|last| last.index > own.after);
            match (own.step, news) {
                (Progress::Proposed, _) => true,
                (Progress::Waiting | Progress::Decided(_), Some(_)) => false,
                (Progress::Waiting, None) => true,
                (Progress::Decided(since), None) => since + APPLY_TIMEOUT > now,
                (Progress::Behind(_), Some(news)) => {
                    (own.after, own.step) = (news.index, Progress::Waiting);
                    news.holds != own.word.holds
                }
                (Progress::Behind(until), None) => {
                    if until <= now {
                        own.step = Progress::Waiting;
                    }
                    true
                }
            }
        });
    }
}

fn index(replicated: &Throttles, queue: &QueueName, source: Option<IpAddr>) -> u64 {
    replicated.last_word(queue, source).map_or(0, |last| last.index)
}

#[cfg(test)]
mod tests {
    use convoy_state::meta::throttle::ThrottleExpiry;

    use super::*;

    fn queue() -> QueueName {
        "a.com/v".parse().unwrap()
    }

    fn word(holds: bool, at: u64) -> ThrottleSetting {
        ThrottleSetting {
            holds,
            since: Timestamp(at),
            end: ThrottleExpiry::Never,
            reason: String::new(),
            index: 0,
        }
    }

    /// The cluster state after these changes have been applied.
    fn shown(words: &[(u64, bool)]) -> Throttles {
        let mut all = Throttles::default();
        for (index, holds) in words {
            let word = ThrottleSetting { index: *index, ..word(*holds, 0) };
            all.apply(ThrottleTarget::of(&queue(), None), word, None).unwrap();
        }
        all
    }

    fn holds(memory: &PendingChanges, replicated: &Throttles) -> Option<bool> {
        memory.latest(replicated, &queue(), None).map(|word| word.holds)
    }

    #[test]
    fn a_change_applies_locally_at_once_and_is_proposed_once() {
        let (mut memory, nothing) = (PendingChanges::default(), shown(&[]));
        for at in 0..1000 {
            memory.record(&nothing, &queue(), None, word(at % 2 == 0, at));
        }
        assert_eq!(holds(&memory, &nothing), Some(false));
        let batch = memory.batch();
        assert_eq!(
            (batch.len(), batch[0].instead_of),
            (1, Some(0)),
            "only the last of a thousand changes is proposed"
        );
        assert!(memory.batch().is_empty() && !memory.is_waiting());
        memory.proposal_done(&batch, false, Timestamp(0));
        let batch = memory.batch();
        assert_eq!(batch.len(), 1, "a failed batch is proposed again");
        memory.proposal_done(&batch, true, Timestamp(0));
        assert_eq!(
            holds(&memory, &nothing),
            Some(false),
            "the change applies before it appears in the cluster state"
        );
        let known = shown(&[(7, false)]);
        memory.reconcile(&known, Timestamp(1));
        assert!(memory.own.is_empty());
    }

    #[test]
    fn an_earlier_change_from_another_node_wins() {
        let (mut memory, nothing) = (PendingChanges::default(), shown(&[]));
        memory.record(&nothing, &queue(), None, word(true, 1));
        let known = shown(&[(7, true), (8, false)]);
        memory.reconcile(&known, Timestamp(1));
        assert!(memory.batch().is_empty());
        assert_eq!(holds(&memory, &known), Some(false));
    }

    #[test]
    fn a_second_change_waits_until_the_first_is_in_the_cluster_state() {
        let (mut memory, nothing) = (PendingChanges::default(), shown(&[]));
        memory.record(&nothing, &queue(), None, word(true, 1));
        let batch = memory.batch();
        memory.record(&nothing, &queue(), None, word(false, 2));
        assert_eq!(holds(&memory, &nothing), Some(false));
        memory.proposal_done(&batch, true, Timestamp(2));
        assert!(memory.batch().is_empty());
        memory.reconcile(&shown(&[(7, true)]), Timestamp(3));
        let batch = memory.batch();
        assert_eq!((batch[0].word.holds, batch[0].instead_of), (false, Some(7)));
    }

    #[test]
    fn waiting_for_the_cluster_state_times_out() {
        let (mut memory, nothing) = (PendingChanges::default(), shown(&[]));
        memory.record(&nothing, &queue(), None, word(true, 1));
        let batch = memory.batch();
        memory.record(&nothing, &queue(), None, word(false, 2));
        memory.reconcile(&nothing, Timestamp(2) + APPLY_TIMEOUT);
        assert_eq!(memory.batch().len(), 1);
        memory.proposal_done(&batch, true, Timestamp(10));
        memory.reconcile(&nothing, Timestamp(10) + APPLY_TIMEOUT);
        assert!(memory.own.is_empty());
    }
}
