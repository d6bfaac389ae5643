//! The faults that a search has found, each as the steps that led to it.

use crate::chaos::FaultKind::*;
use crate::chaos::NodeSelector::*;
use crate::chaos::Step::{Begin, Check, End, Gather, Wait};
use crate::chaos::{Family, Floating, Maintenance, Needs, Scenario, Slowness, Step, Task};
use crate::dns::Failure;
use crate::middlebox::fault::{Misbehaviour, Refusal, Stage};
use crate::network::Loss;
use crate::shim::DAY_MS;

const fn found(name: &'static str, about: &'static str, steps: &'static [Step]) -> Scenario {
    let plain = Scenario::of_services(name, about, steps).needs(Needs::Machines);
    Scenario { partitions: Some(3), may_lose_majority: true, ..plain }
}

/// Only a simulation runs these.
pub const FOUND: &[Scenario] = &[
    found(
        "healed-path",
        "a path heals while one connection still hangs; another must survive its final dot",
        &[Wait(1_000), Gather(Leader), Begin(NoFamily(Family::V4), Next(0)), Check, End, Check],
    ),
    found(
        "leader-cut-from-listener",
        "the node with the floating listener loses its link to the only leader, and all are slow",
        &[
            Wait(1_000),
            Gather(Node(2)),
            Begin(Throttling, Next(0)),
            Begin(Bridged, Next(0)),
            Check,
            End,
        ],
    )
    .floating(Floating::Both),
    found(
        "blocked-at-final-dot",
        "a middlebox refuses the floating source address after the data; nothing may bounce",
        &[
            Begin(Middlebox(Stage::Dot, Misbehaviour::Reply(Refusal::NoReverseDns)), SourceOwner),
            Check,
            End,
            Check,
        ],
    )
    .floating(Floating::Both),
    found(
        "deferred-on-one-node",
        "one node's recipients are deferred and sent from another; the report must count both",
        &[
            Wait(1_000),
            Gather(Leader),
            Begin(Middlebox(Stage::Rcpt, Misbehaviour::Reply(Refusal::LocalError)), Next(0)),
            Check,
            End,
        ],
    ),
    found(
        "healed-during-comparison",
        "a refused path heals while a witness tries it; no queue may wait for its retry interval",
        &[
            Wait(1_000),
            Begin(Uplink(Loss::Reset), Node(2)),
            Begin(Bridged, Node(0)),
            Check,
            End,
            Check,
        ],
    )
    .floating(Floating::Both),
    found(
        "healed-before-trial-move",
        "EHLO fails for a floating address that cannot move; no queue may wait for its retry interval",
        &[
            Wait(1_000),
            Begin(CannotCall, SourceOwner),
            Wait(4_500),
            Begin(Middlebox(Stage::Ehlo, Misbehaviour::Truncate(9)), SourceOwner),
            Wait(3_000),
            End,
            Check,
        ],
    )
    .floating(Floating::Both),
    found(
        "scheduled-on-former-leader",
        "a queue is scheduled while a node leads nothing; its delay must not return with the work",
        &[
            Wait(1_000),
            Gather(Leader),
            Begin(ProviderDown, Next(0)),
            Wait(3_000),
            Begin(Clock(DAY_MS), Next(0)),
            Check,
            End,
            Wait(10_000),
            Check,
        ],
    ),
    found(
        "listener-cut-from-leaders",
        "the only node with all links loses its resolver; it must take the floating listener",
        &[
            Begin(Bridged, Node(1)),
            Wait(4_000),
            Begin(Resolver(Failure::ServFail), Node(2)),
            Check,
            End,
        ],
    )
    .floating(Floating::Both),
    Scenario::of_maintenance(
        "removed-owner",
        "a voter of meta is removed while it has the floating source address",
        Maintenance {
            tasks: &[Task::RestartListenerOwner, Task::Add(1), Task::Remove(2)],
            slowness: Slowness::OneOfEach,
        },
    ),
];
