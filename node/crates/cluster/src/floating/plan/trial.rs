//! Moves a group of floating addresses to another node as a test when no mail can be sent from
//! them, and moves it back if that does not help.
//!
//! A trial only restricts which nodes may have that one group. It does not count against the health
//! of any node, since the fault may be the receivers'.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::id::NodeId;
use convoy_config::settings::floating::AddressGroup;
use convoy_proto::floating::{GroupRecord, Trial, TrialPhase};
use convoy_state::meta::floating::Assignment;

use super::super::sending::{self, DAY_MS, FAILURE_AGE_MS, MAX_URGENT, MINUTE_MS, Records};
use super::batch::MoveReason;
use super::inputs::{Condition, Inputs};
use super::layout::Restriction;

/// How long the other nodes have to report a success before a trial begins.
const BEGIN_AFTER_MS: u64 = 4000;
/// How long after a failure on the new node a success may still come.
const RETURN_AFTER_MS: u64 = 15_000;
/// The pause after a failed trial. This and the next two times double with each further trial.
const AFTER_FAILURE_MS: u64 = MINUTE_MS;
const AFTER_SUCCESS_MS: u64 = 10_000;
/// How long a group avoids a node on which its mail has failed.
const AVOID_MS: u64 = 60 * MINUTE_MS;
const MAX_DOUBLINGS: u32 = 6;
/// How long such a node is not even the target of another trial.
const EXCLUDE_MS: u64 = 10 * MINUTE_MS;

/// The moves that wait for the other nodes' records: each group's next phase, and when it is due.
#[derive(Debug, Default)]
pub(super) struct Pending(BTreeMap<String, (TrialPhase, u64)>);

impl Pending {
    pub(super) fn groups(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    /// Advances all trials. Returns the groups whose trial begins, each with one of its errors.
    pub(super) fn advance(
        &mut self,
        now_ms: u64,
        inputs: Inputs<'_>,
        records: &mut Records,
    ) -> Vec<(String, String)> {
        let mut earlier = std::mem::take(&mut self.0);
        let (mut changes, mut begun) = (Vec::new(), Vec::new());
        let suspects = suspects(now_ms, records);
        for case in cases(now_ms, inputs, records) {
            let name = &case.record.group;
            let waiting = earlier.remove(name);
            let Some((next, delay_ms)) = case.next(&suspects) else { continue };
            let waiting = waiting.filter(|(phase, _)| *phase == next.phase());
            let due_ms =
                waiting.map_or(now_ms + delay_ms, |(_, at_ms)| at_ms.min(now_ms + delay_ms));
            if due_ms <= now_ms {
                let failure = sending::total_failure(case.record, case.assignment.node, now_ms);
                let failure = failure.filter(|_| next.phase() == TrialPhase::Running);
                begun.extend(failure.map(|it| (name.clone(), it.error.clone())));
                changes.push((name.clone(), next));
            } else if self.0.len() + earlier.len() < MAX_URGENT {
                self.0.insert(name.clone(), (next.phase(), due_ms));
            }
        }
        for (group, trial) in changes {
            records.set_trial(&group, trial);
        }
        begun
    }
}

/// What the trials mean for the placement of their groups.
pub(super) fn restrictions(
    now_ms: u64,
    inputs: Inputs<'_>,
    records: &Records,
) -> BTreeMap<String, Restriction> {
    let cases = cases(now_ms, inputs, records).into_iter();
    cases.filter_map(|case| Some((case.record.group.clone(), case.restriction()?))).collect()
}

/// The nodes that some group is leaving on trial, or has recently left with success.
fn suspects(now_ms: u64, records: &Records) -> BTreeSet<u64> {
    let trials = records.iter().filter_map(|record| record.trial.as_ref());
    let left =
        trials.filter(|it| matches!(it.phase(), TrialPhase::Running | TrialPhase::Succeeded));
    left.filter(|it| now_ms < it.since_ms + AVOID_MS).map(|it| it.origin).collect()
}

fn backed_off(base_ms: u64, trial: &Trial) -> u64 {
    (base_ms << trial.repeats.min(MAX_DOUBLINGS)).min(DAY_MS)
}

/// A movable group that has a failure or a trial.
struct Case<'a> {
    now_ms: u64,
    inputs: Inputs<'a>,
    group: &'a AddressGroup,
    record: &'a GroupRecord,
    assignment: Assignment,
}

fn cases<'a>(now_ms: u64, inputs: Inputs<'a>, records: &'a Records) -> Vec<Case<'a>> {
    let is_case = |record: &&GroupRecord| {
        record.trial.is_some() || record.receivers.iter().any(|one| one.failure.is_some())
    };
    let by_name: BTreeMap<&str, &GroupRecord> =
        records.iter().filter(is_case).map(|it| (it.group.as_str(), it)).collect();
    let cases = inputs.config.groups.iter().filter_map(|group| {
        let record = *by_name.get(&*group.name)?;
        let mut assignments = group.addresses.iter().filter_map(|it| inputs.assignments.get(it));
        let assignment = *assignments.find(|it| !it.is_static)?;
        Some(Case { now_ms, inputs, group, record, assignment })
    });
    cases.collect()
}

impl Case<'_> {
    /// The trial's next state, and for how long the reasons for it must last.
    fn next(&self, suspects: &BTreeSet<u64>) -> Option<(Trial, u64)> {
        let Some(trial) = &self.record.trial else { return self.begin(suspects) };
        let pause_ms = match trial.phase() {
            TrialPhase::Running => return self.conclude(trial),
            TrialPhase::Returning => {
                let is_over =
                    self.assignment.node.0 != trial.target || !self.can_take(NodeId(trial.origin));
                return is_over.then(|| (self.enter(TrialPhase::Ended, trial.clone()), 0));
            }
            TrialPhase::Succeeded => AFTER_SUCCESS_MS,
            TrialPhase::Ended => AFTER_FAILURE_MS,
        };
        if self.now_ms < trial.since_ms + backed_off(pause_ms, trial) {
            return None;
        }
        self.begin(suspects)
    }

    fn enter(&self, phase: TrialPhase, trial: Trial) -> Trial {
        let assignment = self.assignment.since.0;
        Trial { phase: phase.into(), since_ms: self.now_ms, assignment, ..trial }
    }

    /// Whether nothing is known against `node`, as a sender or for the group's listeners.
    fn can_take(&self, node: NodeId) -> bool {
        let addresses = &self.group.addresses;
        self.inputs.nodes.get(&node).is_some_and(|node| {
            node.condition == Condition::Healthy
                && node.is_candidate_for(addresses)
                && node.hindrance(addresses).is_none()
        })
    }

    fn begin(&self, suspects: &BTreeSet<u64>) -> Option<(Trial, u64)> {
        let Assignment { node: origin, manual: was_manual, .. } = self.assignment;
        sending::total_failure(self.record, origin, self.now_ms)?;
        let last = self.record.trial.as_ref().filter(|it| self.now_ms < it.since_ms + DAY_MS);
        let mut left_ms = last.map(|it| it.left_ms.clone()).unwrap_or_default();
        left_ms.retain(|node, _| self.inputs.nodes.contains_key(&NodeId(*node)));
        let others = self.inputs.nodes.iter().filter(|(id, _)| {
            let is_excluded = left_ms.get(&id.0).is_some_and(|at| self.now_ms < at + EXCLUDE_MS);
            **id != origin && !is_excluded && self.can_take(**id)
        });
        let (target, _) = others.min_by_key(|(id, node)| {
            let preference = self.group.preference(**id, &node.name).unwrap_or(usize::MAX);
            (left_ms.get(&id.0).copied(), suspects.contains(&id.0), preference)
        })?;
        let (origin, target, repeats) = (origin.0, target.0, last.map_or(0, |it| it.repeats + 1));
        let trial = Trial { origin, target, was_manual, repeats, left_ms, ..Trial::default() };
        Some((self.enter(TrialPhase::Running, trial), BEGIN_AFTER_MS))
    }

    fn conclude(&self, trial: &Trial) -> Option<(Trial, u64)> {
        let (target, receivers) = (NodeId(trial.target), &self.record.receivers);
        let Assignment { node, since, manual, .. } = self.assignment;
        let mut next = trial.clone();
        if receivers.iter().any(|it| it.accepted_on == target.0 && it.accepted_ms >= trial.since_ms)
        {
            next.left_ms.remove(&trial.target);
            next.left_ms.insert(trial.origin, self.now_ms);
            return Some((self.enter(TrialPhase::Succeeded, next), 0));
        }
        let is_overruled = if node == target { manual } else { since.0 != trial.assignment };
        if is_overruled {
            return Some((self.enter(TrialPhase::Ended, next), 0));
        }
        if self.now_ms >= trial.since_ms + FAILURE_AGE_MS {
            return Some((self.enter(TrialPhase::Returning, next), 0));
        }
        next.left_ms.insert(trial.target, self.now_ms);
        let has_failed = !self.can_take(target)
            || receivers.iter().any(|one| sending::has_failed(one, target, trial.since_ms));
        has_failed.then(|| (self.enter(TrialPhase::Returning, next), RETURN_AFTER_MS))
    }

    fn restriction(&self) -> Option<Restriction> {
        let trial = self.record.trial.as_ref()?;
        let (origin, target) = (NodeId(trial.origin), NodeId(trial.target));
        let is_avoided = |(node, at_ms): &(&u64, &u64)| {
            **node != self.assignment.node.0 && self.now_ms < **at_ms + backed_off(AVOID_MS, trial)
        };
        let left = trial.left_ms.iter().filter(is_avoided).map(|(node, _)| NodeId(*node));
        Some(match trial.phase() {
            TrialPhase::Running if !self.can_take(target) => Restriction::Avoid(vec![origin]),
            TrialPhase::Running => {
                Restriction::Only { node: target, manual: false, reason: MoveReason::Trial(origin) }
            }
            TrialPhase::Returning => {
                let reason = MoveReason::FailedTrial(target);
                Restriction::Only { node: origin, manual: trial.was_manual, reason }
            }
            TrialPhase::Succeeded | TrialPhase::Ended => Restriction::Avoid(left.collect()),
        })
    }
}
