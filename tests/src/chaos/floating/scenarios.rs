//! The table of the scenarios with moving addresses that `make chaos` runs.

use super::Fault::{Freeze, Kill, Partition};
use super::Role::{Follower, Leader};
use super::Step::{
    CloudTrouble, Conflict, Drain, Fail, Flap, ForbiddenAddress, HungDisks, Keepalived, Migrate,
    Move, NonlocalBind, OutsideMove, Stop, Undisturbed,
};
use super::{Many, Scenario, Setup};

/// All scenarios, in the order in which they start.
pub const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "floating-kill",
        about: "kill -9 of the owner of floating addresses, also while it leads meta",
        setup: Setup::FLOATING,
        steps: &[Fail(Kill, Follower), Fail(Kill, Leader)],
    },
    Scenario {
        name: "floating-freeze",
        about: "SIGSTOP of the owner, also while it leads meta",
        setup: Setup::FLOATING,
        steps: &[Fail(Freeze, Follower), Fail(Freeze, Leader)],
    },
    Scenario {
        name: "floating-partition",
        about: "the owner is partitioned from the other nodes, also while it leads meta",
        setup: Setup::FLOATING,
        steps: &[Fail(Partition, Follower), Fail(Partition, Leader)],
    },
    Scenario {
        name: "floating-flap",
        about: "a preferred node fails and returns again and again",
        setup: Setup::FLOATING,
        steps: &[Fail(Kill, Follower), Flap(5)],
    },
    Scenario {
        name: "floating-disks",
        about: "the disks of all nodes hang, which must not cost a lease",
        setup: Setup { has_command: true, ..Setup::FLOATING },
        steps: &[HungDisks, HungDisks],
    },
    Scenario {
        name: "floating-many-ipv4",
        about: "each fault of the owner of a group of 1,000 IPv4 addresses",
        setup: Setup { many: Some(Many::Ipv4), ..Setup::FLOATING },
        steps: &[Fail(Kill, Leader), Fail(Freeze, Follower), Fail(Partition, Follower)],
    },
    Scenario {
        name: "floating-many-ipv6",
        about: "kill -9 of a node while 1,000 IPv6 addresses are spread over the cluster",
        setup: Setup { many: Some(Many::Ipv6), ..Setup::FLOATING },
        steps: &[Fail(Kill, Leader)],
    },
    Scenario {
        name: "floating-many-ungrouped",
        about: "kill -9 of the owner of 1,000 addresses without a group",
        setup: Setup { many: Some(Many::Ungrouped), ..Setup::FLOATING },
        steps: &[Fail(Kill, Leader)],
    },
    Scenario {
        name: "floating-planned",
        about: "addresses move for mtactl, a drain and a stop, without a duplicate or a deferral",
        setup: Setup::FLOATING,
        steps: &[Move, Drain, Stop, Conflict, Move, Drain, Stop, Undisturbed],
    },
    Scenario {
        name: "floating-command",
        about: "a command moves the addresses in a cloud that is slow or fails",
        setup: Setup { has_command: true, ..Setup::FLOATING },
        steps: &[CloudTrouble, Stop, Undisturbed, Fail(Kill, Follower)],
    },
    Scenario {
        name: "floating-unprivileged",
        about: "mtad has no capabilities, and the address service changes the addresses",
        setup: Setup { is_unprivileged: true, ..Setup::FLOATING },
        steps: &[ForbiddenAddress, Stop, Undisturbed, Fail(Kill, Leader), Fail(Freeze, Follower)],
    },
    Scenario {
        name: "floating-migration",
        about: "static addresses become floating ones under load, as the how-to describes",
        setup: Setup::STATIC,
        steps: &[Migrate, Undisturbed, Fail(Kill, Follower)],
    },
    Scenario {
        name: "floating-outside",
        about: "ip_nonlocal_bind is set, and ip and keepalived move static addresses",
        setup: Setup::STATIC,
        steps: &[NonlocalBind, OutsideMove, Keepalived],
    },
];
