//! Judges what each node can do: accept mail, deliver it, and reach its peers. Performs no I/O.
//!
//! The placement of leaders and floating addresses, domain affinity, readiness and the line
//! `Can lose` of `mtactl cluster status` all use this one judgement.
//!
//! Moving work does not help if all nodes have the same fault, so work moves only to a node that is
//! strictly better at it. For the same reason, the outage of a dependency counts against a node
//! only if a comparison has shown it to be that node's own, or has shown the same outage to be
//! another node's own.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::id::{GroupId, NodeId};
use convoy_proto::machine::{Cause, Dependency, Impairment, MachineReport, Outage, RefusalReason};

use super::acceptance;

/// Two nodes, the lower id first.
pub(super) type Pair = (NodeId, NodeId);

fn pair(one: NodeId, other: NodeId) -> Pair {
    (one.min(other), one.max(other))
}

/// How well a node can lead a group, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fitness {
    /// Nothing is known to be wrong.
    Fit,
    /// The node works, but is slow or has a wrong clock.
    Degraded,
    /// It cannot deliver some mail that is about to expire.
    Partial,
    /// It has lost its links to this number of running nodes.
    Cut(usize),
    /// It delivers only through other nodes.
    NoUplink,
    /// Its disk takes no new mail.
    Full,
    /// It cannot resolve, route or sign mail.
    Unable,
    /// It is draining or stopping, or the group is moving away from it.
    Leaving,
    /// Its disk or one of its tasks hangs.
    Stalled,
}

/// What a floating address is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Clients submit mail to it.
    Accept,
    /// Mail leaves from it.
    Send {
        /// Its address family.
        is_ipv6: bool,
    },
}

/// Why a node cannot do a job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hindrance {
    /// Whether it can do none of the job.
    pub is_total: bool,
    /// Whether another node has been seen to do better. Otherwise the others may be about to report
    /// the same.
    pub is_compared: bool,
    /// A predicate for the operator, such as `has a full disk`.
    pub reason: String,
}

impl Hindrance {
    fn total(reason: &str) -> Self {
        Self { is_total: true, is_compared: false, reason: reason.to_owned() }
    }

    fn of(outage: &Outage) -> Self {
        Self { is_total: true, is_compared: true, reason: outage.detail.clone() }
    }
}

/// What one node has heard.
#[derive(Clone, Debug)]
pub(super) struct Reports {
    pub(super) me: NodeId,
    /// This node and those that answer it. One of release 0.2.0 or earlier has no report.
    pub(super) by_node: BTreeMap<NodeId, Option<MachineReport>>,
    /// The members that do not answer this node.
    pub(super) silent: BTreeSet<NodeId>,
}

impl Reports {
    fn reported(&self) -> impl Iterator<Item = (NodeId, &MachineReport)> {
        self.by_node.iter().filter_map(|(node, report)| Some((*node, report.as_ref()?)))
    }

    /// The members that answer this node, or a node that does.
    fn running(&self) -> BTreeSet<NodeId> {
        let links = self.reported().flat_map(|(_, report)| &report.links);
        let linked = links.map(|link| NodeId(link.node)).filter(|node| self.silent.contains(node));
        self.by_node.keys().copied().chain(linked).collect()
    }

    /// The pairs of running nodes in which one does not reach the other.
    pub(super) fn missing_links(&self) -> BTreeSet<Pair> {
        let (running, mut missing) = (self.running(), BTreeSet::new());
        for (node, report) in self.reported() {
            let is_linked = |other: &NodeId| report.links.iter().any(|link| link.node == other.0);
            let others = running.iter().filter(|other| **other != node && !is_linked(other));
            missing.extend(others.map(|other| pair(node, *other)));
        }
        missing
    }
}

/// What each node can do. A node about which nothing is known counts as able.
#[derive(Debug)]
pub struct Judgement {
    reports: Reports,
    running: BTreeSet<NodeId>,
    cuts: BTreeSet<Pair>,
}

/// The impairments in `report` that concern `group`.
pub(super) fn impairments(
    report: &MachineReport,
    group: GroupId,
) -> impl Iterator<Item = &Impairment> {
    let applies = move |one: &&Impairment| one.groups.is_empty() || one.groups.contains(&group.0);
    report.impairments.iter().filter(applies)
}

const fn fitness_with(cause: Cause) -> Fitness {
    match cause {
        Cause::StalledDisk | Cause::StalledRole => Fitness::Stalled,
        Cause::FullDisk => Fitness::Full,
        Cause::WrongClock | Cause::Slow | Cause::Unspecified => Fitness::Degraded,
    }
}

/// The leaders of `meta` and of accounting use the network too, for certificates and webhooks.
const fn fitness_without(dependency: Dependency, group: GroupId) -> Fitness {
    match dependency {
        Dependency::Resolver | Dependency::SealingKey | Dependency::Configuration => {
            Fitness::Unable
        }
        Dependency::Uplink => Fitness::NoUplink,
        Dependency::Held if group.is_partition() => Fitness::NoUplink,
        Dependency::Queue if group.is_partition() => Fitness::Partial,
        // Connections that fail for a route or a host are made through another node.
        Dependency::Route
        | Dependency::Host
        | Dependency::Held
        | Dependency::Queue
        | Dependency::SmartHost
        | Dependency::Filter
        | Dependency::OptionalFilter
        | Dependency::Memory
        | Dependency::Unspecified => Fitness::Fit,
    }
}

fn concerns_delivery(outage: &Outage) -> bool {
    use Dependency::{Held, Host, Resolver, Route, Uplink};
    matches!(outage.dependency(), Uplink | Route | Host | Held | Resolver)
}

impl Judgement {
    /// `cuts` are the missing links that have lasted.
    pub(super) fn new(reports: Reports, cuts: BTreeSet<Pair>) -> Self {
        Self { running: reports.running(), reports, cuts }
    }

    fn report(&self, node: NodeId) -> Option<&MachineReport> {
        self.reports.by_node.get(&node)?.as_ref()
    }

    fn outages(&self, node: NodeId) -> impl Iterator<Item = &Outage> {
        self.report(node).into_iter().flat_map(|it| &it.outages)
    }

    /// The outages that count against `node`. The work of a blamed node must not move to one that
    /// reports the same fault without a comparison.
    fn own_outages(&self, node: NodeId) -> impl Iterator<Item = &Outage> {
        self.outages(node).filter(move |one| one.is_own || self.is_any_blamed_for(one))
    }

    fn is_any_blamed_for(&self, outage: &Outage) -> bool {
        let kind = |it: &Outage| (it.dependency, it.is_ipv6);
        let mut all = self.reports.reported().flat_map(|(_, report)| &report.outages);
        concerns_delivery(outage) && all.any(|it| it.is_own && kind(it) == kind(outage))
    }

    /// This node and those that can look up and connect for it, best first. A node that delivers
    /// some mail keeps sending its own. Among equals, each node prefers the next higher id, so that
    /// two broken nodes do not only try each other.
    #[must_use]
    pub fn senders(&self) -> Vec<NodeId> {
        let me = self.reports.me;
        let serving = self.reports.reported().filter(|(node, report)| {
            *node == me || (report.serves_lookups && !self.cuts.contains(&pair(me, *node)))
        });
        let mut nodes: Vec<NodeId> = serving.map(|(node, _)| node).collect();
        nodes.sort_by_key(|node| {
            use Dependency::{Held, Resolver, Uplink};
            let is_total = |it: &Outage| matches!(it.dependency(), Uplink | Resolver | Held);
            let has_faults = *node != me && self.outages(*node).any(concerns_delivery);
            (self.own_outages(*node).any(is_total), has_faults, node.0.wrapping_sub(me.0))
        });
        nodes
    }

    /// The node and the subject of each outage of connections or lookups.
    #[must_use]
    pub fn delivery_faults(&self) -> BTreeSet<(NodeId, String)> {
        let mut faults = BTreeSet::new();
        for (node, report) in self.reports.reported() {
            let outages = report.outages.iter().filter(|it| concerns_delivery(it));
            faults.extend(outages.map(|it| (node, it.subject.clone())));
        }
        faults
    }

    /// Whether a comparison has shown that a node's connections or lookups fail.
    #[must_use]
    pub fn has_outage(&self, node: NodeId) -> bool {
        use Dependency::{Resolver, Route, Uplink};
        self.own_outages(node).any(|it| matches!(it.dependency(), Uplink | Route | Resolver))
    }

    /// Whether a node has an impairment with this cause, for any group.
    #[must_use]
    pub fn has(&self, node: NodeId, cause: Cause) -> bool {
        self.report(node).is_some_and(|it| it.impairments.iter().any(|one| one.cause() == cause))
    }

    /// The nodes that run, as far as this node knows.
    #[must_use]
    pub const fn running(&self) -> &BTreeSet<NodeId> {
        &self.running
    }

    /// The running nodes that `node` does not reach, or that do not reach it.
    pub fn cut_from(&self, node: NodeId) -> impl Iterator<Item = NodeId> {
        self.running.iter().copied().filter(move |other| self.cuts.contains(&pair(node, *other)))
    }

    /// Whether this node can call `node`.
    #[must_use]
    pub fn reaches(&self, node: NodeId) -> bool {
        !self.reports.silent.contains(&node)
    }

    /// How well `node` can lead `group`.
    #[must_use]
    pub fn fitness(&self, node: NodeId, group: GroupId) -> Fitness {
        self.worst(node, group).map_or(Fitness::Fit, |(fitness, _)| fitness)
    }

    /// Why `node` is not fit to lead `group`.
    #[must_use]
    pub fn unfitness(&self, node: NodeId, group: GroupId) -> Option<&str> {
        self.worst(node, group).map(|(_, reason)| reason)
    }

    fn worst(&self, node: NodeId, group: GroupId) -> Option<(Fitness, &str)> {
        let impaired = self.report(node).into_iter().flat_map(|it| impairments(it, group));
        let impaired = impaired.map(|one| (fitness_with(one.cause()), one.detail.as_str()));
        let lacking = self.own_outages(node);
        let lacking = lacking.map(|one| (fitness_without(one.dependency(), group), &*one.detail));
        let cuts = self.cut_from(node).count();
        let cut = (cuts > 0).then_some((Fitness::Cut(cuts), "has lost its link to another node"));
        impaired.chain(lacking).chain(cut).filter(|(fitness, _)| *fitness > Fitness::Fit).max()
    }

    /// Whether `node` should give `group` up: a running node that it reaches is fitter.
    #[must_use]
    pub fn gives_up(&self, node: NodeId, group: GroupId) -> bool {
        let own = self.fitness(node, group);
        let is_linked = |other: &&NodeId| !self.cuts.contains(&pair(node, **other));
        self.running.iter().filter(is_linked).any(|other| self.fitness(*other, group) < own)
    }

    /// Why `node` cannot do `job`.
    #[must_use]
    pub fn hindrance(&self, node: NodeId, job: Job) -> Option<Hindrance> {
        if !self.reaches(node) && !self.running.contains(&node) {
            return Some(Hindrance::total("cannot be reached by the other nodes"));
        }
        match job {
            Job::Accept => self.refusal(node).or_else(|| self.lost_leader(node)),
            Job::Send { is_ipv6 } => {
                let outages = self.send_outages(node, is_ipv6).map(Hindrance::of);
                outages.chain(self.lost_leader(node)).max_by_key(|one| one.is_total)
            }
        }
    }

    /// Why this node does not accept mail, given the reason `of_runtime`. Readiness, the status and
    /// the node's report all give this answer. A filter that no node can use does not count, so
    /// that the mail which does not need it still arrives.
    #[must_use]
    pub fn own_refusal(&self, of_runtime: Option<RefusalReason>) -> Option<RefusalReason> {
        let measured = self.report(self.reports.me).and_then(acceptance::measured);
        of_runtime.or_else(|| measured.filter(|_| self.refuses_alone()).map(|(reason, _)| reason))
    }

    /// Whether other nodes may forward mail to `node`.
    #[must_use]
    pub fn accepts_forwarded(&self, node: NodeId) -> bool {
        !self.report(node).and_then(acceptance::reason).is_some_and(RefusalReason::is_fault)
    }

    /// Why `node` should have no floating listener. A measured reason does not come and go with the
    /// load, so it need not have lasted.
    fn refusal(&self, node: NodeId) -> Option<Hindrance> {
        let report = self.report(node)?;
        if let Some((reason, detail)) = acceptance::measured(report) {
            let is_compared = reason == RefusalReason::FilterDown;
            return Some(Hindrance { is_compared, ..Hindrance::total(detail) });
        }
        let reason = report.refusal.filter(|it| it.has_lasted)?.reason();
        let detail = format!("accepts no mail: {reason}");
        Some(Hindrance { is_compared: true, ..Hindrance::total(&detail) })
    }

    fn send_outages(&self, node: NodeId, is_ipv6: bool) -> impl Iterator<Item = &Outage> {
        self.own_outages(node).filter(move |one| match one.dependency() {
            Dependency::Route => one.is_ipv6 == is_ipv6,
            other => matches!(other, Dependency::Uplink | Dependency::Held),
        })
    }

    /// The partitions end up on the fittest nodes, which must reach the owner of a floating address.
    #[must_use]
    pub fn lost_leader(&self, node: NodeId) -> Option<Hindrance> {
        let fitness = |node: NodeId| self.fitness(node, GroupId::partition(0));
        let best = self.running.iter().copied().map(fitness).min()?;
        let other = self.cut_from(node).find(|other| fitness(*other) == best)?;
        Some(Hindrance { is_total: false, ..Hindrance::total(&format!("is cut off from {other}")) })
    }

    /// Whether mail from the addresses of `node` in one family fails, and would not on other nodes.
    #[must_use]
    pub fn is_cut_off(&self, node: NodeId, is_ipv6: bool) -> bool {
        self.send_outages(node, is_ipv6).next().is_some()
    }

    /// Whether this node refuses mail that another accepts, so that clients should go elsewhere.
    #[must_use]
    pub fn refuses_alone(&self) -> bool {
        let mut others = self.reports.by_node.keys();
        self.refusal(self.reports.me).is_some() && others.any(|node| self.refusal(*node).is_none())
    }

    /// Whether the cluster keeps each ability that it has now, if only the nodes for which `stays`
    /// holds are left. `has_quorum` says whether a leader could commit with a set of nodes.
    pub fn survives(
        &self,
        stays: impl Fn(NodeId) -> bool,
        has_quorum: impl Fn(&dyn Fn(NodeId) -> bool) -> bool,
    ) -> bool {
        let lacks = |node, fitness| {
            let group = GroupId::partition(0);
            self.own_outages(node).any(|one| fitness_without(one.dependency(), group) == fitness)
        };
        let abilities: [&dyn Fn(NodeId) -> bool; 3] = [
            &|node| self.refusal(node).is_none(),
            &|node| !lacks(node, Fitness::NoUplink),
            &|node| !lacks(node, Fitness::Unable),
        ];
        let is_connected = |node: NodeId| {
            stays(node)
                && has_quorum(&|other| stays(other) && !self.cuts.contains(&pair(node, other)))
        };
        if self.cuts.is_empty() && self.running.iter().all(|n| abilities.iter().all(|it| it(*n))) {
            return has_quorum(&stays);
        }
        has_quorum(&stays)
            && abilities.into_iter().all(|is_able| {
                let mut able = self.running.iter().copied().filter(|it| is_able(*it)).peekable();
                able.peek().is_none() || able.any(is_connected)
            })
    }
}

#[cfg(test)]
mod tests;
