//! Records whether mail leaves from each group of floating addresses. Performs no I/O.
//!
//! Every partition leader sees a part of a group's mail. The nodes exchange their records in the
//! heartbeats and keep the later of two entries, so a node that restarts learns them again.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_config::settings::floating::Floating;
use convoy_proto::floating::{Failure, GroupRecord, Receiver, Sending, Trial, TrialPhase};
use convoy_state::health::SourceResult;

pub(super) const MINUTE_MS: u64 = 60_000;
pub(super) const DAY_MS: u64 = 24 * 60 * MINUTE_MS;
/// A receiver is recent if it has accepted mail at most this long before the group's last success.
const RECENT_MS: u64 = 60 * MINUTE_MS;
/// How long a failure counts. It exceeds the default retry interval.
pub(super) const FAILURE_AGE_MS: u64 = 15 * MINUTE_MS;
/// How long after the first failure of a fault another connection may still report a success.
const OVERLAP_MS: u64 = 2000;
const MAX_RECEIVERS: usize = 16;
/// Keeps a domain with many hosts from displacing all others.
const MAX_HOSTS_PER_DOMAIN: usize = 4;
/// The shortest interval between two summaries.
const SUMMARY_INTERVAL_MS: u64 = 400;
/// The number of requested or changed records in a summary.
pub(super) const MAX_URGENT: usize = 64;
/// The number of other records in a summary, which are chosen round-robin.
const MAX_ROUTINE: usize = 8;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
enum Priority {
    Requested,
    Changed,
    #[default]
    Routine,
}

#[derive(Debug, Default)]
struct Entry {
    record: GroupRecord,
    priority: Priority,
    sent_ms: u64,
}

/// The record of each configured group that has sent mail.
#[derive(Debug, Default)]
pub(super) struct Records {
    /// One reading of the shared clock. Wall clocks may differ too much to order the results.
    clock: Option<(Instant, u64)>,
    entries: BTreeMap<String, Entry>,
    next_summary_ms: u64,
}

impl Records {
    /// The time `at` on the shared clock.
    pub(super) fn time_ms(&self, at: Instant) -> u64 {
        let Some((read_at, reading)) = self.clock else { return 0 };
        let millis =
            |from: Instant, to: Instant| to.saturating_duration_since(from).as_millis() as u64;
        (reading + millis(read_at, at)).saturating_sub(millis(at, read_at))
    }

    fn advance_clock(&mut self, now: Instant, time_ms: u64) {
        if self.clock.is_none() || self.time_ms(now) < time_ms {
            self.clock = Some((now, time_ms));
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &GroupRecord> {
        self.entries.values().map(|entry| &entry.record)
    }

    fn entry(&mut self, group: &str) -> &mut Entry {
        self.entries.entry(group.to_owned()).or_insert_with(|| {
            let record = GroupRecord { group: group.to_owned(), ..GroupRecord::default() };
            Entry { record, ..Entry::default() }
        })
    }

    /// Forgets the groups that `config` does not have.
    pub(super) fn retain(&mut self, config: &Floating) {
        let mut old = std::mem::take(&mut self.entries);
        self.entries = config.groups.iter().filter_map(|it| old.remove_entry(&*it.name)).collect();
    }

    /// Takes a result that this node has observed. A failure counts only for a recent receiver.
    pub(super) fn note(&mut self, config: &Floating, result: SourceResult) {
        let Some(group) = config.group_of(result.source) else { return };
        self.advance_clock(result.at, 0);
        let (at_ms, node, host) = (self.time_ms(result.at), result.node.0, result.host.to_string());
        let Entry { record, priority, .. } = self.entry(&group.name);
        let is_known = record.receivers.iter().any(|known| known.host == host);
        let has_moved = record.receivers.first().is_some_and(|last| last.accepted_on != node);
        let domain = result.domain.map_or(0, |name| crc32fast::hash(name.as_bytes()));
        let receiver = Receiver { host, domain, ..Receiver::default() };
        let receiver = match result.error {
            None => Receiver { accepted_ms: at_ms, accepted_on: node, ..receiver },
            Some(_) if !is_known => return,
            Some(error) => Receiver { failure: Some(Failure { at_ms, node, error }), ..receiver },
        };
        if has_moved || receiver.failure.is_some() {
            *priority = Priority::Changed.min(*priority);
        }
        merge_receivers(&mut record.receivers, vec![receiver]);
    }

    pub(super) fn set_trial(&mut self, group: &str, trial: Trial) {
        let entry = self.entry(group);
        (entry.record.trial, entry.priority) = (Some(trial), Priority::Requested);
    }

    /// Takes another node's summary.
    pub(super) fn merge(&mut self, now: Instant, config: &Floating, summary: Sending) {
        self.advance_clock(now, summary.now_ms);
        for GroupRecord { group, receivers, trial } in summary.records {
            if !self.entries.contains_key(&group) && config.find(&group).is_none() {
                continue;
            }
            let record = &mut self.entry(&group).record;
            merge_receivers(&mut record.receivers, receivers);
            if trial.as_ref().map(|it| it.since_ms) > record.trial.as_ref().map(|it| it.since_ms) {
                record.trial = trial;
            }
        }
        for group in &summary.requested {
            if let Some(entry) = self.entries.get_mut(group) {
                entry.priority = Priority::Requested;
            }
        }
    }

    /// The summary for the next heartbeat, if one is due.
    pub(super) fn summary(&mut self, now: Instant, requested: Vec<String>) -> Option<Sending> {
        self.advance_clock(now, 0);
        let now_ms = self.time_ms(now);
        if now_ms < self.next_summary_ms {
            return None;
        }
        self.next_summary_ms = now_ms + SUMMARY_INTERVAL_MS;
        let mut entries: Vec<&mut Entry> = self.entries.values_mut().collect();
        entries.sort_by_key(|entry| (entry.priority, entry.sent_ms));
        let routine =
            entries.split_off(entries.partition_point(|it| it.priority != Priority::Routine));
        entries.truncate(MAX_URGENT);
        let mut records = Vec::new();
        for entry in entries.into_iter().chain(routine.into_iter().take(MAX_ROUTINE)) {
            (entry.priority, entry.sent_ms) = (Priority::Routine, now_ms);
            records.push(entry.record.clone());
        }
        Some(Sending { now_ms, records, requested })
    }

    /// The groups whose trial is running, with the node that each has left.
    pub(super) fn trials(&self) -> BTreeMap<String, NodeId> {
        let all =
            self.entries.iter().filter_map(|(group, it)| Some((group, it.record.trial.as_ref()?)));
        let running = all.filter(|(_, trial)| trial.phase() == TrialPhase::Running);
        running.map(|(group, trial)| (group.clone(), NodeId(trial.origin))).collect()
    }

    /// Whether `group` has recently left `node` on a trial that has not failed.
    pub(super) fn has_left(&self, now: Instant, group: &str, node: NodeId) -> bool {
        self.entries.get(group).and_then(|it| it.record.trial.as_ref()).is_some_and(|trial| {
            matches!(trial.phase(), TrialPhase::Running | TrialPhase::Succeeded)
                && trial.origin == node.0
                && self.time_ms(now) < trial.since_ms + FAILURE_AGE_MS
        })
    }

    /// Whether the mail of `group` fails on `node`, so that its connections are not worth a wait.
    pub(super) fn fails_on(&self, now: Instant, group: &str, node: NodeId) -> bool {
        self.entries.get(group).is_some_and(|Entry { record, .. }| {
            let leaves = |it: &Trial| it.phase() == TrialPhase::Running && it.origin == node.0;
            record.trial.as_ref().is_some_and(leaves)
                || total_failure(record, node, self.time_ms(now)).is_some()
        })
    }
}

fn is_same_receiver(one: &Receiver, other: &Receiver) -> bool {
    one.host == other.host || (one.domain != 0 && one.domain == other.domain)
}

fn merge_receivers(receivers: &mut Vec<Receiver>, news: Vec<Receiver>) {
    let mut all = std::mem::take(receivers);
    for new in news {
        let Some(known) = all.iter_mut().find(|known| known.host == new.host) else {
            all.push(new);
            continue;
        };
        known.domain = known.domain.max(new.domain);
        if new.accepted_ms > known.accepted_ms {
            (known.accepted_ms, known.accepted_on) = (new.accepted_ms, new.accepted_on);
        }
        let latest = known.failure.take().into_iter().chain(new.failure).max_by_key(|it| it.at_ms);
        known.failure = latest.filter(|failure| failure.at_ms >= known.accepted_ms);
    }
    all.sort_by_key(|one| Reverse(one.accepted_ms));
    let last_ms = all.first().map_or(0, |one| one.accepted_ms);
    for one in all.into_iter().filter(|one| one.accepted_ms + RECENT_MS >= last_ms) {
        let hosts = receivers.iter().filter(|kept| is_same_receiver(kept, &one)).count();
        if hosts < MAX_HOSTS_PER_DOMAIN && receivers.len() < MAX_RECEIVERS {
            receivers.push(one);
        }
    }
}

/// One of the failures that show that nothing leaves from a group on `node`: since its last
/// success, two recent receivers have failed, or the only one.
pub(super) fn total_failure(record: &GroupRecord, node: NodeId, now_ms: u64) -> Option<&Failure> {
    let last_ms = record.receivers.first()?.accepted_ms;
    if !(last_ms + OVERLAP_MS..last_ms + DAY_MS).contains(&now_ms) {
        return None;
    }
    let from_ms = last_ms.saturating_sub(OVERLAP_MS).max(now_ms.saturating_sub(FAILURE_AGE_MS));
    let mut failed = record.receivers.iter().filter(|one| has_failed(one, node, from_ms));
    let first = failed.next()?;
    let is_total = failed.any(|other| !is_same_receiver(first, other))
        || record.receivers.iter().all(|other| is_same_receiver(first, other));
    first.failure.as_ref().filter(|_| is_total)
}

/// Whether mail to `receiver` has failed on `node` since `from_ms`, and none was accepted later.
pub(super) fn has_failed(receiver: &Receiver, node: NodeId, from_ms: u64) -> bool {
    receiver.failure.as_ref().is_some_and(|it| it.node == node.0 && it.at_ms >= from_ms)
}
