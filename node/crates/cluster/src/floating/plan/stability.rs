//! Tracks how long each node has been healthy, and how often it has failed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Instant;
use convoy_base::id::NodeId;
use convoy_config::settings::floating::Floating;

use super::inputs::{Condition, Inputs, Node};
use super::layout::Policy;

/// How long planning waits for a node's report about a new configuration.
const REPORT_WAIT: Duration = Duration::from_secs(2);
/// How long a hindered node keeps its groups, if it is not yet known that another node does better.
const HINDRANCE_WAIT: Duration = Duration::from_millis(2500);
/// How long a node must be healthy before it gets groups from healthy nodes. Each recent failure
/// after the first doubles this time.
const STABLE_AFTER: Duration = Duration::from_secs(10 * 60);
/// How long a failure is recent.
const FAILURE_MEMORY: Duration = Duration::from_secs(24 * 60 * 60);
/// The number of failures that count, which limits the wait to 320 minutes.
const MAX_FAILURES: usize = 6;

/// The past of each member.
#[derive(Debug, Default)]
pub(super) struct Stability(BTreeMap<NodeId, History>);

#[derive(Debug, Default)]
struct History {
    /// Since when the node has been healthy and a candidate for the same addresses.
    healthy_since: Option<Instant>,
    /// Since when the node has been answering without a report for the current configuration.
    outdated_since: Option<Instant>,
    /// Since when the node has been hindered, and whether it may still keep its groups.
    hindered: Option<(Instant, bool)>,
    /// The recent failures, oldest first.
    failures: VecDeque<Instant>,
    candidate_for: Arc<BTreeSet<IpAddr>>,
}

impl Stability {
    pub(super) fn observe(&mut self, now: Instant, inputs: Inputs<'_>) {
        self.0.retain(|id, _| inputs.nodes.contains_key(id));
        for (id, node) in inputs.nodes {
            self.0.entry(*id).or_default().observe(now, node, inputs.config);
        }
    }

    pub(super) fn expects_report(&self, now: Instant) -> bool {
        self.0.values().any(|history| history.expects_report(now))
    }

    pub(super) fn policy(&self, now: Instant) -> Policy {
        let (stable, others): (Vec<_>, Vec<_>) =
            self.0.iter().partition(|(_, history)| history.is_stable(now));
        let flapping = others.into_iter().filter(|(_, history)| history.failures.len() > 1);
        let excused = self.0.iter().filter(|(_, it)| it.hindered.is_some_and(|(_, keeps)| keeps));
        Policy {
            excused: excused.map(|(id, _)| *id).collect(),
            stable: stable.into_iter().map(|(id, _)| *id).collect(),
            flapping: flapping.map(|(id, _)| *id).collect(),
            keeps_manual: true,
            avoided: BTreeMap::new(),
        }
    }
}

impl History {
    fn observe(&mut self, now: Instant, node: &Node, config: &Floating) {
        self.failures.retain(|at| now.saturating_duration_since(*at) < FAILURE_MEMORY);
        let is_outdated = !node.is_current && node.condition != Condition::Silent;
        self.outdated_since = is_outdated.then(|| self.outdated_since.unwrap_or(now));
        self.hindered = (!node.hindered.is_empty()).then(|| {
            let since = self.hindered.map_or(now, |(since, _)| since);
            let is_compared = node.hindered.values().any(|one| one.is_compared);
            (since, !is_compared && now < since + HINDRANCE_WAIT)
        });
        match node.condition {
            Condition::Healthy if self.hindered.is_some_and(|(_, keeps)| !keeps) => self.fail(now),
            Condition::Healthy if node.is_current => {
                self.observe_candidacy(now, node, config);
                self.healthy_since.get_or_insert(now);
            }
            Condition::Healthy if self.expects_report(now) => {}
            Condition::Silent => self.fail(now),
            Condition::Healthy | Condition::Drained | Condition::Stopping | Condition::Removing => {
                self.healthy_since = None;
            }
        }
    }

    /// A link can flap while the node keeps answering, so a lost candidacy is a failure too.
    fn observe_candidacy(&mut self, now: Instant, node: &Node, config: &Floating) {
        if self.candidate_for == node.candidate_for {
            return;
        }
        let earlier = std::mem::replace(&mut self.candidate_for, Arc::clone(&node.candidate_for));
        if earlier.difference(&node.candidate_for).any(|lost| config.group_of(*lost).is_some()) {
            self.fail(now);
        }
        self.healthy_since = None;
    }

    /// Counts a failure, unless the node was already down or had announced that it would stop.
    fn fail(&mut self, now: Instant) {
        if self.healthy_since.take().is_some() {
            self.failures.push_back(now);
        }
        if self.failures.len() > MAX_FAILURES {
            self.failures.pop_front();
        }
    }

    fn expects_report(&self, now: Instant) -> bool {
        self.outdated_since.is_some_and(|since| now.saturating_duration_since(since) < REPORT_WAIT)
    }

    fn is_stable(&self, now: Instant) -> bool {
        let wait = STABLE_AFTER * (1_u32 << self.failures.len().saturating_sub(1));
        self.healthy_since.is_some_and(|since| now.saturating_duration_since(since) >= wait)
    }
}
