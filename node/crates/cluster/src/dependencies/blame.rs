//! Decides whether this node has lost its uplink, a route or its resolver. Performs no I/O.
//!
//! A *miss* is a failure of this node to reach a receiver to which another node has then delivered.
//! After misses at several receivers with no delivery in between, the node tests those receivers
//! itself. It counts as faulty (is *blamed*) for as long as that test fails.
//!
//! Some faults affect real mail but not such a test. They are left to the holds of
//! `convoy-delivery`, which compare the nodes' failure rates.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_proto::machine::{Dependency, Outage};

use super::evidence::Evidence;
use super::path::Path;

/// How long evidence is kept.
const MEMORY: Duration = Duration::from_secs(10 * 60);
/// How long other leaders may take to report a delivery. Misses at one host within this time count
/// once.
const REPORT_DELAY: Duration = Duration::from_secs(2);
/// How long any blame lasts at most. The checked hosts may have gone for all nodes.
const BLAME_MAX: Duration = Duration::from_secs(60 * 60);
const EVIDENCE_MAX: usize = 64;
const SCOPES_MAX: usize = 16;

/// The interval between the checks of a fault that has lasted for `age`.
pub(super) const fn check_interval(age: Duration) -> Duration {
    Duration::from_secs(if age.as_secs() < 60 { 3 } else { 10 })
}

/// The part of a node that evidence concerns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Scope {
    Lookups,
    Connections(Path),
}

/// The result of the node's own check.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Checked {
    /// The receivers work, or the cause is a fault that is followed separately.
    Passed,
    Failed,
}

#[derive(Clone, Copy, Debug, Default)]
enum State {
    #[default]
    Clear,
    /// Blamed until the check passes.
    Failing { since: Instant, checked: Instant },
}

#[derive(Debug, Default)]
struct Record {
    state: State,
    /// The newest first.
    misses: VecDeque<Evidence>,
    /// The last delivery to each host, the newest first.
    deliveries: VecDeque<Evidence>,
    delivered: Option<Instant>,
    /// When the check last passed, or blame ended.
    ended: Option<Instant>,
}

/// One piece of evidence for each distinct receiver.
fn receivers<'a>(all: impl Iterator<Item = &'a Evidence>) -> Vec<&'a Evidence> {
    let mut distinct: Vec<&Evidence> = Vec::new();
    for one in all {
        if !distinct.iter().any(|known| known.has_receiver_of(one)) {
            distinct.push(one);
        }
    }
    distinct
}

impl Record {
    const fn is_blamed(&self) -> bool {
        matches!(self.state, State::Failing { .. })
    }

    /// The misses since the last delivery and the last blame.
    fn run(&self) -> impl Iterator<Item = &Evidence> {
        self.misses.iter().filter(|miss| Some(miss.at) > self.delivered.max(self.ended))
    }

    fn end(&mut self, now: Instant) {
        (self.state, self.ended) = (State::Clear, Some(now));
    }

    fn add(&mut self, new: Evidence) {
        if new.error.is_none() {
            self.delivered = self.delivered.max(Some(new.at));
            self.deliveries.retain(|known| known.host != new.host);
            self.deliveries.push_front(new);
            if self.deliveries.len() > EVIDENCE_MAX {
                // A delivery that has ended a run of misses stays longest.
                let is_unrelated =
                    |it: &Evidence| !self.misses.iter().any(|miss| miss.has_receiver_of(it));
                let oldest = self.deliveries.iter().rposition(is_unrelated);
                self.deliveries.remove(oldest.unwrap_or(EVIDENCE_MAX));
            }
        } else if !self.misses.iter().any(|it| it.host == new.host && new.at < it.at + REPORT_DELAY)
        {
            self.misses.push_front(new);
            self.misses.truncate(EVIDENCE_MAX);
        }
    }

    fn advance(&mut self, now: Instant) {
        if !self.is_blamed() {
            self.misses.retain(|miss| now < miss.at + MEMORY);
        }
        let is_broad = receivers(self.run()).len() > 1;
        if let State::Failing { since, .. } = self.state
            && (!is_broad || since + BLAME_MAX <= now)
        {
            self.end(now);
        }
    }

    fn needs_check(&self, now: Instant) -> bool {
        match self.state {
            State::Clear => {
                receivers(self.run().filter(|it| it.at + REPORT_DELAY <= now)).len() > 1
            }
            State::Failing { since, checked } => checked + check_interval(now - since) <= now,
        }
    }

    /// Two receivers that were missed, and one that was not.
    fn to_check(&self) -> Vec<Evidence> {
        let mut others = self.deliveries.iter();
        let other = others.find(|it| !self.run().any(|miss| miss.has_receiver_of(it)));
        receivers(self.run()).into_iter().take(2).chain(other).cloned().collect()
    }

    fn works(&self, now: Instant) -> bool {
        self.delivered.is_some_and(|at| now < at + MEMORY) && self.run().next().is_none()
    }
}

/// The evidence about this node.
#[derive(Debug, Default)]
pub(super) struct Blame(HashMap<Scope, Record>);

impl Blame {
    pub(super) fn add(&mut self, evidence: Evidence) {
        let path = Path::to(evidence.host);
        let scope = if evidence.is_lookup { Scope::Lookups } else { Scope::Connections(path) };
        if self.0.len() < SCOPES_MAX || evidence.is_lookup || self.0.contains_key(&scope) {
            self.0.entry(scope).or_default().add(evidence);
        }
    }

    /// Applies the time and the new evidence. Returns the receivers that are due for a check.
    pub(super) fn advance(&mut self, now: Instant) -> Vec<(Scope, Vec<Evidence>)> {
        self.0.values_mut().for_each(|record| record.advance(now));
        let due = self.0.iter().filter(|(_, record)| record.needs_check(now));
        due.map(|(scope, record)| (*scope, record.to_check())).collect()
    }

    /// Records the result of a check that [`Self::advance`] has asked for.
    pub(super) fn checked(&mut self, scope: Scope, result: Checked, now: Instant) {
        let Some(record) = self.0.get_mut(&scope).filter(|it| it.needs_check(now)) else { return };
        let since =
            if let State::Failing { since, .. } = record.state { Some(since) } else { None };
        match result {
            Checked::Passed => record.end(now),
            Checked::Failed => {
                record.state = State::Failing { since: since.unwrap_or(now), checked: now };
            }
        }
    }

    /// The outages that follow from the evidence.
    pub(super) fn outages(&self, now: Instant) -> Vec<Outage> {
        self.0.iter().filter_map(|(scope, record)| self.outage(*scope, record, now)).collect()
    }

    fn outage(&self, scope: Scope, record: &Record, now: Instant) -> Option<Outage> {
        let Evidence { domain, source, error, .. } =
            record.misses.front().filter(|_| record.is_blamed())?;
        let has_other_path = self.0.iter().any(|(at, it)| *at != Scope::Lookups && it.works(now));
        let dependency = match scope {
            Scope::Lookups => Dependency::Resolver,
            // Many nodes lack IPv6 and deliver nearly all mail.
            Scope::Connections(path) if path.is_ipv6 || has_other_path => Dependency::Route,
            Scope::Connections(_) => Dependency::Uplink,
        };
        let (verb, subject, is_ipv6) = match scope {
            Scope::Lookups => ("resolve", "names of mail domains".to_owned(), false),
            Scope::Connections(path) => {
                ("connect to", format!("mail servers on {path}"), path.is_ipv6)
            }
        };
        let source = source.filter(|_| scope != Scope::Lookups);
        let from = source.map(|source| format!(" from {source}")).unwrap_or_default();
        let error = error.as_deref()?;
        let detail = format!("cannot {verb} {subject}, such as for {domain}{from}: {error}");
        Some(Outage { dependency: dependency.into(), subject, detail, is_own: true, is_ipv6 })
    }
}

#[cfg(test)]
mod tests;
