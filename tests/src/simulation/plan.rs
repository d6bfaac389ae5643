//! Draws a cluster, its load and its faults from a seed.

use std::fmt;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::chaos::draw::{KINDS, can_combine, order};
use crate::chaos::{FaultKind, Floating, Needs, NodeSelector, Scenario, Step};

/// A run: its cluster, and faults that begin one after the other and end together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The number of nodes, each of which replicates every group.
    pub nodes: u8,
    /// The value of `queue-partitions`.
    pub partitions: u8,
    /// The value of `worker-threads`.
    pub threads: u16,
    /// The addresses that float.
    pub floating: Floating,
    /// Whether the mail belongs to a tenant with limits and a sealed DKIM key.
    pub has_tenant: bool,
    /// Messages per second.
    pub rate: u8,
    /// The node to which the operator moves all partitions before the faults.
    pub gathered: Option<u8>,
    /// The faults, in the order in which they begin.
    pub faults: Vec<Fault>,
}

/// A fault of a [`Plan`].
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

fn one_of<T: Copy>(rng: &mut StdRng, all: &[T]) -> T {
    *all.choose(rng).expect("there is a choice")
}

fn draw_faults(rng: &mut StdRng, nodes: u8) -> Vec<Fault> {
    let count = one_of(rng, &[2, 2, 3]);
    loop {
        let mut kinds: Vec<FaultKind> = (0..count).map(|_| one_of(rng, KINDS)).collect();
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

impl Plan {
    /// The plan of a seed.
    #[must_use]
    pub fn draw(seed: u32) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed.into());
        let nodes = one_of(rng, &[3, 3, 3, 3, 5]);
        let faults = draw_faults(rng, nodes);
        let needs_tenant = faults.iter().any(|it| it.kind == FaultKind::WrongSealingKey);
        Self {
            nodes,
            partitions: one_of(rng, &[1, 2, 3, 3, 8]),
            threads: one_of(rng, &[1, 1, 3]),
            floating: one_of(rng, &[Floating::Nothing, Floating::Listener, Floating::Both]),
            has_tenant: needs_tenant || rng.random(),
            rate: rng.random_range(2..=5),
            gathered: rng.random_bool(0.3).then(|| rng.random_range(0..nodes)),
            faults,
        }
    }

    /// The steps for the chaos engine. A process runs one plan, so they are never freed.
    pub(super) fn scenario(&self) -> Scenario {
        let mut steps = vec![Step::Wait(1_000)];
        steps.extend(self.gathered.map(|node| Step::Gather(NodeSelector::Node(node))));
        for fault in &self.faults {
            let begin = Step::Begin(fault.kind, NodeSelector::Node(fault.node));
            steps.extend([Step::Wait(fault.after_ms), begin]);
        }
        steps.extend([Step::Check, Step::End, Step::Check]);
        let delays = |it: &Fault| matches!(it.kind, FaultKind::Distance(_) | FaultKind::Jitter);
        let has_delays = self.faults.iter().any(delays);
        Scenario {
            needs: if has_delays { Needs::Everything } else { Needs::Machines },
            nodes: self.nodes,
            partitions: Some(self.partitions),
            floating: self.floating,
            has_tenant: self.has_tenant,
            load_share: 1.0,
            may_lose_majority: true,
            ..Scenario::of_services("simulation", "faults that a seed has drawn", steps.leak())
        }
    }
}

impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { nodes, partitions, threads, floating, rate, .. } = self;
        write!(f, "{nodes} nodes, {partitions} partition(s), {threads} thread(s), ")?;
        let tenant = if self.has_tenant { " of a tenant" } else { "" };
        write!(f, "floating {floating:?}, {rate} messages/s{tenant}")?;
        if let Some(node) = self.gathered {
            write!(f, ", all led by node {node}")?;
        }
        let mut faults = self.faults.iter();
        faults.try_for_each(|it| write!(f, "; {}. {:?} at node {}", it.number, it.kind, it.node))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::simulation::Job;

    #[test]
    fn the_seed_determines_the_plan_and_every_small_fault_is_drawn() {
        let plans: Vec<Plan> = (0..1_000).map(Plan::draw).collect();
        assert_eq!(plans[7], Plan::draw(7));
        for kind in KINDS {
            let is_drawn = plans.iter().flat_map(|it| &it.faults).any(|it| it.kind == *kind);
            assert_eq!(is_drawn, !is_bulky(*kind), "{kind:?}");
        }
    }

    #[tokio::test]
    async fn a_failing_job_is_reduced_to_the_faults_that_it_needs() {
        let seed = (0..100).find(|seed| Plan::draw(*seed).faults.len() == 3).unwrap();
        for needed in [&[][..], &[2], &[1, 3], &[1, 2, 3]] {
            let fails = async |job: Job| Ok(needed.iter().all(|it| !job.without.contains(it)));
            let reduced = Job { seed, ..Job::default() }.reduce(fails).await.unwrap();
            assert_eq!(Vec::from_iter(reduced.plan().faults.iter().map(|it| it.number)), needed);
        }
    }
}
