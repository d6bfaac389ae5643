//! Draws a cluster, and faults that begin one after the other and end together.

use std::fmt;

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::one_of;
use crate::chaos::draw::{KINDS, can_combine, order};
use crate::chaos::{FaultKind, Floating, Limits, Needs, NodeSelector, Scenario, Step, Work};
use crate::middlebox::fault::{Layer, Misbehaviour, Stage};

/// A cluster and its faults.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Overlap {
    /// The number of nodes, each of which replicates every group.
    pub nodes: u8,
    /// The value of `queue-partitions`.
    pub partitions: u8,
    /// The addresses that float.
    pub floating: Floating,
    /// Whether the mail belongs to a tenant with limits and a sealed DKIM key.
    pub has_tenant: bool,
    /// Whether delivery has the features that `mtad init` turns on.
    pub has_features_of_init: bool,
    /// The limits of two receivers.
    pub limits: Limits,
    /// The node to which the operator moves all partitions before the faults.
    pub gathered: Option<u8>,
    /// The faults, in the order in which they begin.
    pub faults: Vec<Fault>,
    /// An operator's command, and the number of the fault that follows it. Its own number is the
    /// last.
    pub work: Option<(Work, usize)>,
    last_number: usize,
}

/// A fault of an [`Overlap`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fault {
    /// Its place in the whole plan, from 1.
    pub number: usize,
    /// What goes wrong.
    pub kind: FaultKind,
    /// Where.
    pub node: u8,
    /// The time between the previous fault and this one.
    pub after_ms: u64,
}

/// These faults move hundreds of megabytes, which takes minutes of CPU time.
fn is_bulky(kind: FaultKind) -> bool {
    matches!(kind, FaultKind::Backlog | FaultKind::SmallerDisk | FaultKind::Outage)
}

fn can_overlap(faults: &[Fault]) -> bool {
    let fits = |(at, later): (usize, &Fault)| {
        faults[..at].iter().all(|it| can_combine(it.kind, later.kind, it.node == later.node))
    };
    !faults.iter().any(|it| is_bulky(it.kind)) && faults.iter().enumerate().all(fits)
}

fn draw_kind(rng: &mut StdRng) -> FaultKind {
    if rng.random_bool(0.88) {
        return one_of(rng, KINDS);
    }
    let layer = one_of(rng, &[Layer::Dns, Layer::Tcp, Layer::Tls, Layer::Smtp, Layer::Smtp]);
    let stage = one_of(rng, layer.stages());
    let mut possible = stage.misbehaviours(rng.random_range(500..7_000), rng.random_range(1..40));
    // The nodes do not verify the receivers' certificates.
    possible.retain(|it| (stage, *it) != (Stage::Handshake, Misbehaviour::WrongAnswer));
    FaultKind::Middlebox(stage, one_of(rng, &possible))
}

fn draw_faults(rng: &mut StdRng, nodes: u8) -> Vec<Fault> {
    let count = one_of(rng, &[2, 2, 3]);
    loop {
        let mut kinds: Vec<FaultKind> = (0..count).map(|_| draw_kind(rng)).collect();
        kinds.sort_by_key(|kind| order(*kind));
        let first = rng.random_range(0..nodes);
        let fault = |(kind, number)| {
            // Faults on the same node leave a healthy majority, of which the rule demands most.
            let node = if rng.random() { first } else { rng.random_range(0..nodes) };
            // Races need a short pause, and the reactions to the previous fault a long one.
            let longest = one_of(rng, &[100, 2_000, 8_000]);
            Fault { number, kind, node, after_ms: rng.random_range(0..longest) }
        };
        let faults: Vec<Fault> = kinds.into_iter().zip(1..).map(fault).collect();
        if can_overlap(&faults) {
            return faults;
        }
    }
}

fn draw_work(rng: &mut StdRng, nodes: u8, faults: usize) -> Option<(Work, usize)> {
    let transfer =
        Work::Transfer(one_of(rng, &["meta", "accounting", "p0"]), rng.random_range(0..nodes));
    let work = one_of(rng, &[Work::Push, Work::Balance, transfer, Work::ReplaceCa]);
    rng.random_bool(0.3).then(|| (work, rng.random_range(1..=faults)))
}

impl Overlap {
    pub(super) fn draw(rng: &mut StdRng) -> Self {
        let nodes = if rng.random_bool(0.1) { 5 } else { 3 };
        let faults = draw_faults(rng, nodes);
        let needs_tenant = faults.iter().any(|it| it.kind == FaultKind::WrongSealingKey);
        Self {
            nodes,
            partitions: one_of(rng, &[1, 2, 3, 3, 8]),
            floating: one_of(rng, &[Floating::Nothing, Floating::Listener, Floating::Both]),
            has_tenant: needs_tenant || rng.random(),
            has_features_of_init: rng.random_bool(0.7),
            limits: Limits {
                connections: one_of(rng, &[5, 8, 20]),
                per_minute: one_of(rng, &[600, 900, 6_000]),
            },
            gathered: rng.random_bool(0.3).then(|| rng.random_range(0..nodes)),
            work: draw_work(rng, nodes, faults.len()),
            last_number: faults.len() + 1,
            faults,
        }
    }

    pub(super) fn numbers(&self) -> Vec<usize> {
        self.faults.iter().map(|it| it.number).chain(self.work.map(|_| self.last_number)).collect()
    }

    pub(super) fn leave_out(&mut self, number: usize) {
        self.faults.retain(|it| it.number != number);
        self.work.take_if(|_| number == self.last_number);
    }

    /// The steps for the chaos engine. A process runs one plan, so they are never freed.
    pub(crate) fn scenario(&self) -> Scenario {
        let mut steps = vec![Step::Wait(1_000)];
        steps.extend(self.gathered.map(|node| Step::Gather(NodeSelector::Node(node))));
        let mut work = self.work;
        for fault in &self.faults {
            steps.extend(work.take_if(|it| it.1 <= fault.number).map(|it| Step::Try(it.0)));
            let begin = Step::Begin(fault.kind, NodeSelector::Node(fault.node));
            steps.extend([Step::Wait(fault.after_ms), begin]);
        }
        steps.extend(work.map(|it| Step::Try(it.0)));
        steps.extend([Step::Check, Step::End, Step::Check]);
        let delays = |it: &Fault| matches!(it.kind, FaultKind::Distance(_) | FaultKind::Jitter);
        let has_delays = self.faults.iter().any(delays);
        Scenario {
            needs: if has_delays { Needs::Everything } else { Needs::Machines },
            nodes: self.nodes,
            partitions: Some(self.partitions),
            floating: self.floating,
            has_tenant: self.has_tenant,
            has_features_of_init: self.has_features_of_init,
            limits: self.limits,
            may_lose_majority: true,
            ..Scenario::of_services("simulation", "faults that a seed has drawn", steps.leak())
        }
    }
}

impl fmt::Display for Overlap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, partitions, floating, limits, .. } = self;
        write!(f, "{nodes} nodes, {partitions} partition(s), floating {floating:?}, ")?;
        write!(f, "limits {} and {}/min", limits.connections, limits.per_minute)?;
        f.write_str(if self.has_tenant { ", a tenant" } else { "" })?;
        f.write_str(if self.has_features_of_init { ", features of init" } else { "" })?;
        if let Some(node) = self.gathered {
            write!(f, ", all led by node {node}")?;
        }
        for it in &self.faults {
            write!(f, "; {}. {:?} at node {}", it.number, it.kind, it.node)?;
        }
        let Some((work, before)) = self.work else { return Ok(()) };
        write!(f, "; {}. {work:?} before fault {before}", self.last_number)
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;

    use super::*;

    #[test]
    fn a_long_timeout_is_drawn_with_the_lowest_rate_limit() {
        let rng = &mut StdRng::seed_from_u64(1);
        let hangs = |it: &Fault| it.kind == FaultKind::Middlebox(Stage::Mail, Misbehaviour::Hang);
        let is_it = |it: Overlap| it.limits.per_minute == 600 && it.faults.iter().any(hangs);
        assert!((0..20_000).map(|_| Overlap::draw(rng)).any(is_it));
    }

    #[test]
    fn every_small_fault_and_every_stage_of_the_middlebox_is_drawn() {
        let rng = &mut StdRng::seed_from_u64(1);
        let drawn: Vec<_> =
            (0..1_000).flat_map(|_| Overlap::draw(rng).faults).map(|it| it.kind).collect();
        for kind in KINDS {
            assert_eq!(drawn.contains(kind), !is_bulky(*kind), "{kind:?}");
        }
        for stage in Layer::ALL.into_iter().flat_map(Layer::stages) {
            let has_it =
                |kind: &FaultKind| matches!(kind, FaultKind::Middlebox(it, _) if it == stage);
            assert!(drawn.iter().any(has_it), "{stage:?}");
        }
    }
}
