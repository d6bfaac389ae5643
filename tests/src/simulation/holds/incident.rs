//! Draws what fails, at which stage, with which reply, and under how much traffic.

use std::fmt;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::NODES;
use super::replies::Reply;
use crate::middlebox::fault::Stage;
use crate::simulation::plan::one_of;

/// The mail that fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Group {
    /// Mail from one node's address, at all receivers.
    Node,
    /// The same, at every second receiver.
    NodeAtHalf,
    /// The same as `Node`, for two nodes.
    TwoNodes,
    /// Mail from one address of a pool, at all receivers.
    PoolAddress,
    /// Mail to a server that hosts several domains.
    Server,
    /// Mail to one domain of such a server.
    Domain,
    /// Mail through a relay that `smtp-hosts` names.
    Route,
    /// One sender domain's mail, at all receivers.
    Sender,
    /// One recipient in 25, who has never existed.
    DeadAddresses,
    /// One sender domain's mail to new addresses, of which two in five do not exist.
    BoughtList,
    /// Mail to one domain of a shared server, whose mailboxes are permanently closed.
    ClosedCompany,
    /// A part of one sender domain's mail, which all receivers take for spam.
    RejectedCampaign,
    /// Mail to every second receiver, which refuses a quarter of all connections.
    FlakyReceivers,
    /// Mail to one domain of a shared server, which defers it for longer than its first retry.
    DeferringDomain,
    /// The same, but the domain greylists the mail, or its mailboxes are full.
    SlowDomain,
}

const NODE_FAULTS: &[Group] = &[Group::Node, Group::NodeAtHalf];
const OTHER_FAULTS: &[Group] = &[Group::Server, Group::Domain, Group::Route, Group::Sender];
const HARMLESS: &[Group] = &[
    Group::DeadAddresses,
    Group::BoughtList,
    Group::ClosedCompany,
    Group::RejectedCampaign,
    Group::FlakyReceivers,
];

impl Group {
    pub(super) fn is_node(self) -> bool {
        NODE_FAULTS.contains(&self) || self == Self::TwoNodes
    }

    /// Whether the mail fails because of where it comes from.
    pub(super) fn is_origin(self) -> bool {
        self.is_node() || self == Self::PoolAddress
    }

    /// Whether nothing is wrong, so that there is nothing to repair.
    pub(super) fn is_harmless(self) -> bool {
        HARMLESS.contains(&self)
    }

    /// Whether the mail is deferred, so that it waits without a hold.
    pub(super) const fn is_deferred(self) -> bool {
        matches!(self, Self::DeferringDomain | Self::SlowDomain)
    }
}

/// What a seed of the scenario draws.
#[derive(Clone, Debug)]
pub struct Incident {
    pub(super) seed: u32,
    pub(super) group: Group,
    /// The node that fails, if one does.
    pub(super) node: u8,
    pub(super) stage: Stage,
    pub(super) reply: Reply,
    /// Messages per second, with those of the bystanders.
    pub(super) rate: u64,
    pub(super) duration: Duration,
    /// How long the fault lasts after the last submission.
    pub(super) aftermath: Duration,
    /// What only an incident has that is run with holds and without.
    pub(super) comparison: Option<Comparison>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Comparison {
    /// Whether this is the run without holds.
    pub(super) is_baseline: bool,
    /// Whether the faults are repaired and return, twice.
    pub(super) flaps: bool,
    pub(super) has_jobs: bool,
    /// The reply to `RCPT` of a second receiver that fails.
    pub(super) second: Option<Reply>,
}

impl Incident {
    /// The incident of a seed.
    #[must_use]
    pub fn draw(seed: u32) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed.into());
        let row = one_of(rng, &[NODE_FAULTS, OTHER_FAULTS, HARMLESS]);
        Self::among(seed, row, rng)
    }

    /// The incident of a seed in which mail is deferred. Three of four need attention.
    #[must_use]
    pub fn draw_deferrals(seed: u32) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed.into());
        let group = if seed.is_multiple_of(4) { Group::SlowDomain } else { Group::DeferringDomain };
        let aftermath = Duration::from_secs(rng.random_range(500..900));
        Self { aftermath, ..Self::among(seed, &[group], rng) }
    }

    /// The incident of a seed with any reply, which is compared with a run without holds.
    #[must_use]
    pub fn draw_any(seed: u32, is_baseline: bool) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed.into());
        let more = &[Group::TwoNodes, Group::PoolAddress];
        let row = one_of(rng, &[NODE_FAULTS, more, OTHER_FAULTS]);
        let incident = Self::among(seed, row, rng);
        let (reply, second) = (Reply::any(rng), rng.random_bool(0.3).then(|| Reply::any(rng)));
        let (flaps, has_jobs) = (rng.random_bool(0.3), rng.random_bool(0.5));
        let comparison = Some(Comparison { is_baseline, flaps, has_jobs, second });
        Self { reply, comparison, rate: incident.rate.min(4), ..incident }
    }

    fn among(seed: u32, row: &[Group], rng: &mut StdRng) -> Self {
        let (group, node) = (one_of(rng, row), rng.random_range(0..NODES));
        let (rate, seconds) = match (rng.random_bool(0.5), group.is_node()) {
            // The mail of a failing node must be due to leave before the repair.
            (true, true) => (10, 90),
            (true, false) => (10, 60),
            (false, _) => (1, rng.random_range(120..=180)),
        };
        let stages: &[Stage] = match group {
            Group::Node | Group::NodeAtHalf | Group::TwoNodes | Group::PoolAddress => {
                &[Stage::Greeting, Stage::Mail, Stage::Rcpt, Stage::Dot]
            }
            Group::Server | Group::Route | Group::Sender => &[Stage::Mail, Stage::Rcpt, Stage::Dot],
            // At MAIL, a shared server does not know the domain yet.
            Group::Domain | Group::DeferringDomain | Group::SlowDomain => {
                &[Stage::Rcpt, Stage::Dot]
            }
            Group::DeadAddresses | Group::BoughtList | Group::ClosedCompany => &[Stage::Rcpt],
            Group::RejectedCampaign => &[Stage::Dot],
            Group::FlakyReceivers => &[Stage::Greeting],
        };
        // The reply comes last, so that a new example changes nothing else.
        let (stage, reply) = (one_of(rng, stages), Reply::draw(rng, group));
        let (duration, aftermath) = (Duration::from_secs(seconds), Duration::ZERO);
        Self { seed, group, node, stage, reply, rate, duration, aftermath, comparison: None }
    }

    /// Whether the incident can concern the receiver with this number.
    pub(super) fn reaches(&self, receiver: u8) -> bool {
        !matches!(self.group, Group::NodeAtHalf | Group::FlakyReceivers)
            || receiver.is_multiple_of(2)
    }
}

impl fmt::Display for Incident {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { group, node, stage, reply, rate, duration, .. } = self;
        write!(f, "{rate} messages/s, {group:?}")?;
        if let Some(Comparison { flaps, has_jobs, second, .. }) = self.comparison {
            let second = second.map(|it| it.text);
            write!(f, " (flaps: {flaps}, jobs: {has_jobs}, second fault: {second:?})")?;
        }
        if group.is_origin() {
            write!(f, " (node {node})")?;
        }
        write!(f, " for {duration:?} at {stage:?}: {} [{}]", reply.text, reply.reading)
    }
}
