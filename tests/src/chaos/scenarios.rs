//! The table of scenarios that `make chaos` runs.

use std::time::Duration;

use super::FaultKind::{
    Backlog, Bridged, CannotBeCalled, CannotCall, Clock, DeadDomains, Deaf, Deferrals, Distance,
    FilledDisk, FilterDown, FilterHangs, HungDisk, Isolated, Jitter, LostSpool, Muted,
    NearlyFullDisk, NoFamily, Outage, Paused, ProviderDown, Resolver, SlowDisk, SlowNode,
    SmallerDisk, Throttling, Uplink, WrongSealingKey,
};
use super::NodeSelector::{
    Collector, Follower, Granting, Leader, ListenerOwner, Meta, Next, SourceOwner,
};
use super::Step::{
    Begin, Check, Drain, End, FailSync, Gather, Healthy, Inject, Join, Kill, KillAll, NoteLeaders,
    PowerCut, Push, Reboot, Remove, Replace, Restart, SameLeaders, Terminate, Undrain, Wait,
};
use super::fault::ACCOUNTING_FILES;
use super::{Family, FaultKind, Floating, Maintenance, Needs, Scenario, Step};
use crate::dns::Failure;
use crate::network::Loss;
use crate::shim::{DAY_MS, Hang};

/// Injects a fault into each role in turn. The node that has just handed over leads nothing, and so
/// is the follower. The node that leads all partitions also coordinates every limit.
const fn in_each_role(kind: FaultKind) -> [Step; 7] {
    [
        Wait(2_000),
        Inject(kind, Collector),
        Inject(kind, Follower),
        Inject(kind, Meta),
        Gather(Leader),
        Inject(kind, Next(0)),
        Check,
    ]
}

/// Like [`in_each_role`] for a wrong clock, with deferred mail in the queue. In the end, a node
/// also starts with its clock wrong.
const fn wrong_clocks(days: i64) -> [Step; 15] {
    let (clock, defer) = (Clock(days * DAY_MS), Begin(Deferrals, Leader));
    [
        defer,
        Wait(2_000),
        Inject(clock, Collector),
        defer,
        Inject(clock, Follower),
        defer,
        Inject(clock, Meta),
        defer,
        Gather(Leader),
        Begin(clock, Next(0)),
        Check,
        Reboot,
        Check,
        End,
        Check,
    ]
}

/// All scenarios, in the order in which they start.
pub const SCENARIOS: &[Scenario] = &[
    Scenario::of_services(
        "two-faults",
        "pairs of faults of all kinds, drawn from the seed",
        &[Wait(2_000)],
    )
    .needs(Needs::Everything)
    .floating(Floating::Listener)
    .draws_for(Duration::from_secs(20 * 60)),
    Scenario::new("calm", "load without faults: nothing may be delivered twice", &[Wait(10_000)]),
    Scenario::new(
        "kill-leader",
        "repeated kill -9 of the node that leads the most partitions",
        &[Wait(3_000), Kill(Leader), Wait(1_500), Restart, Healthy],
    )
    .times(8),
    Scenario::new(
        "kill-busiest",
        "kill -9 of a node that leads every partition and uses the whole of every limit",
        &[Wait(1_000), Gather(Leader), Wait(4_000), Kill(Leader), Wait(1_500), Restart, Healthy],
    )
    .times(2),
    Scenario::new(
        "kill-follower",
        "kill -9 of the node that leads the fewest partitions",
        &[Wait(2_000), Kill(Follower), Wait(3_000), Restart, Healthy],
    )
    .times(2),
    Scenario::new(
        "kill-collector",
        "kill -9 of the node that writes accounting rows",
        &[Wait(2_000), Kill(Collector), Wait(3_000), Restart, Healthy],
    )
    .times(3),
    Scenario::new(
        "kill-granting",
        "kill -9 of the node that grants shares of limits",
        &[Wait(4_000), Kill(Granting), Wait(8_000), Restart, Healthy],
    )
    .times(2),
    Scenario::new(
        "kill-all",
        "kill -9 of all nodes at once",
        &[Wait(3_000), KillAll, Wait(500), Restart, Healthy],
    )
    .times(2),
    Scenario::new(
        "pause",
        "SIGSTOP of a leader for longer than its lease, then SIGCONT",
        &[Wait(3_000), Begin(Paused, Leader), Wait(8_000), End],
    )
    .times(2),
    Scenario::new(
        "minority",
        "a leader is partitioned from the other nodes",
        &[Wait(3_000), Begin(Isolated, Leader), Wait(8_000), End],
    )
    .needs(Needs::Namespaces)
    .times(2),
    Scenario::new(
        "bridge",
        "a partial partition: two nodes reach the third but not each other",
        &[Wait(3_000), Begin(Bridged, Leader), Wait(8_000), End],
    )
    .needs(Needs::Namespaces)
    .times(2),
    Scenario::new(
        "one-way",
        "a one-way partition: a leader receives packets but its own are dropped",
        &[Wait(3_000), Begin(Muted, Leader), Wait(8_000), End],
    )
    .needs(Needs::Namespaces)
    .times(2),
    Scenario::new(
        "jitter",
        "delay and jitter between the nodes, and a kill",
        &[Begin(Jitter, Leader), Wait(4_000), Kill(Leader), Wait(3_000), Restart, Healthy, End],
    )
    .needs(Needs::Proxies),
    Scenario::new(
        "drain",
        "drain and undrain under load, then a graceful stop",
        &[
            Wait(3_000),
            Drain(Leader),
            Wait(3_000),
            Undrain,
            Healthy,
            Terminate(Leader),
            Wait(1_000),
            Restart,
            Healthy,
        ],
    ),
    Scenario::new(
        "replace",
        "a node and its disk are lost, and a new node replaces it",
        &[Wait(3_000), Replace(Leader), Healthy, Wait(2_000)],
    ),
    Scenario::new(
        "grow-and-shrink",
        "a fourth node joins and another leaves, with a kill and a config push in between",
        &[
            Wait(2_000),
            Join,
            Push,
            Kill(Leader),
            Wait(1_000),
            Restart,
            Healthy,
            Remove(Follower),
            Push,
            Healthy,
        ],
    ),
    Scenario::new(
        "change-paused",
        "a node joins and a configuration is pushed while another node is paused",
        &[Wait(2_000), Begin(Paused, Leader), Wait(2_000), Push, Join, Wait(1_000), End],
    ),
    Scenario::new(
        "change-parted",
        "a node joins and a configuration is pushed while a leader is partitioned",
        &[Wait(2_000), Begin(Isolated, Leader), Wait(2_000), Push, Join, Wait(1_000), End],
    )
    .needs(Needs::Namespaces),
    Scenario::new(
        "change-slow-disk",
        "a node joins and a configuration is pushed while a leader's disk is slow",
        &[Wait(2_000), Begin(SlowDisk, Leader), Push, Join, Wait(1_000), End],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-sync-error",
        "a node joins and a configuration is pushed after a leader exited on an fsync error",
        &[Wait(2_000), FailSync(Leader), Push, Join, Restart, Healthy],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-disk-full",
        "a node joins and a configuration is pushed while a leader's disk is full",
        &[Wait(2_000), Begin(FilledDisk, Leader), Wait(1_000), Push, Join, End],
    )
    .needs(Needs::SmallDisks),
    Scenario::new(
        "change-power-cut",
        "all nodes lose power right after a node joined and a configuration was pushed",
        &[Wait(2_000), Join, Push, PowerCut, Restart, Healthy],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-clock",
        "a node joins and a configuration is pushed while a leader's clock is skewed",
        &[
            Wait(2_000),
            Begin(Clock(60_000), Leader),
            Push,
            Join,
            Begin(Clock(-60_000), Next(0)),
            Push,
            Wait(1_000),
            End,
        ],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-replace",
        "a configuration is pushed while a lost node is replaced",
        &[Wait(2_000), Replace(Collector), Push, Healthy],
    ),
    Scenario::new(
        "push",
        "config push during load and while a node is down",
        &[Wait(2_000), Push, Wait(1_000), Kill(Meta), Push, Restart, Healthy, Push],
    ),
    Scenario::new(
        "sync-error",
        "a leader's fsync fails: the node exits and the others take over",
        &[Wait(3_000), FailSync(Leader), Wait(2_000), Restart, Healthy],
    )
    .needs(Needs::Shim)
    .times(2),
    Scenario::new(
        "power-cut",
        "all nodes lose their unsynced data",
        &[Wait(4_000), PowerCut, Restart, Healthy],
    )
    .needs(Needs::Shim)
    .times(2),
    Scenario::new(
        "slow-disk",
        "every fsync of a leader takes 150 ms longer",
        &[Wait(2_000), Begin(SlowDisk, Leader), Wait(8_000), End],
    )
    .needs(Needs::Shim),
    Scenario::of_machines(
        "clock-ahead",
        "the clock is nine days ahead, in each role and at a node's start",
        Needs::Shim,
        &wrong_clocks(9),
    ),
    Scenario::of_machines(
        "clock-behind",
        "the clock is six days behind, in each role and at a node's start",
        Needs::Shim,
        &wrong_clocks(-6),
    ),
    Scenario::of_machines(
        "disk-full",
        "another program fills the disk, in each role and at a node's start",
        Needs::SmallDisks,
        &[
            Wait(2_000),
            Inject(FilledDisk, Collector),
            Inject(FilledDisk, Follower),
            Inject(FilledDisk, Meta),
            Gather(Leader),
            Begin(FilledDisk, Next(0)),
            Check,
            Reboot,
            Check,
            End,
            Check,
        ],
    ),
    Scenario::of_machines(
        "disk-backlog",
        "a backlog fills all disks, a node restarts, and the mail is delivered",
        Needs::SmallDisks,
        &[Begin(Backlog, Collector), Check, Wait(5_000), Reboot, Wait(3_000), End, Check],
    ),
    Scenario::of_machines(
        "disk-smaller",
        "a backlog grows while the disk of the collector, then of a follower, is smaller",
        Needs::SmallDisks,
        &[Inject(SmallerDisk, Collector), Check, Inject(SmallerDisk, Follower), Check],
    ),
    Scenario::of_machines(
        "disk-outage",
        "the space of mail that was delivered while a node was down returns",
        Needs::SmallDisks,
        &[Wait(2_000), Inject(Outage, Collector), Check],
    ),
    Scenario::of_machines(
        "hung-sync",
        "fsync never returns, in each role",
        Needs::Shim,
        &in_each_role(HungDisk(Hang::Syncs, "")),
    ),
    Scenario::of_machines(
        "hung-write",
        "writes hang on the collector's accounting files, then on the spool of the meta leader",
        Needs::Shim,
        &[
            Wait(2_000),
            Inject(HungDisk(Hang::SyncsAndWrites, ACCOUNTING_FILES), Collector),
            Inject(HungDisk(Hang::SyncsAndWrites, "spool"), Meta),
            Check,
        ],
    ),
    Scenario::of_machines(
        "distance",
        "round trips of 100 and 150 ms between all nodes, and a kill at 150 ms",
        Needs::Proxies,
        &[
            Inject(Distance(100), Leader),
            Begin(Distance(150), Leader),
            Check,
            Inject(FaultKind::Crash, Collector),
            Check,
        ],
    ),
    Scenario::of_machines(
        "throttled",
        "all nodes run for only 50 ms in every 200",
        Needs::Nothing,
        &[Wait(2_000), Begin(Throttling, Leader), Wait(8_000), Check, End],
    ),
    Scenario::of_machines(
        "slow-node",
        "one node runs for only 50 ms in every 450, in each role",
        Needs::Nothing,
        &in_each_role(SlowNode),
    ),
    Scenario::of_machines(
        "lost-spool",
        "a node starts with an empty spool, refuses mail and rejoins, in each role",
        Needs::Nothing,
        &[
            Wait(2_000),
            Gather(Collector),
            Inject(LostSpool, Next(0)),
            Inject(LostSpool, Follower),
            // The shares of the limits that the replaced nodes had become free meanwhile.
            Wait(15_000),
            Inject(LostSpool, Meta),
            Check,
        ],
    ),
    Scenario::of_services(
        "broken-uplink",
        "a leader reaches no receiver: packets are dropped, then reset, then have no route",
        &[
            Wait(2_000),
            Inject(Uplink(Loss::Dropped), Leader),
            Inject(Uplink(Loss::Reset), Leader),
            Inject(Uplink(Loss::NoRoute), Leader),
        ],
    ),
    Scenario::of_services(
        "broken-witness",
        "a leader without an uplink sends through other nodes, and then loses its link to one of them",
        &[
            Wait(2_000),
            Gather(Leader),
            Begin(Uplink(Loss::NoRoute), Leader),
            Wait(1_000),
            Begin(Bridged, Next(0)),
            Check,
            End,
        ],
    )
    .times(4),
    Scenario::of_services(
        "broken-family",
        "a leader reaches no receiver over IPv6, then none over IPv4",
        &[Wait(2_000), Inject(NoFamily(Family::V6), Leader), Inject(NoFamily(Family::V4), Leader)],
    ),
    Scenario::of_services(
        "broken-resolver",
        "the name server does not reply to a leader, then replies SERVFAIL",
        &[
            Wait(2_000),
            Inject(Resolver(Failure::Silent), Leader),
            Inject(Resolver(Failure::ServFail), Leader),
        ],
    ),
    Scenario::of_services(
        "broken-filter",
        "the content filter of the node with the floating listener is down, then hangs",
        &[Wait(2_000), Inject(FilterDown, ListenerOwner), Inject(FilterHangs, ListenerOwner)],
    )
    .floating(Floating::Listener),
    Scenario::of_services(
        "broken-keys",
        "a leader cannot open the tenant's DKIM key",
        &[Wait(2_000), Inject(WrongSealingKey, Leader)],
    ),
    Scenario::of_services(
        "broken-link",
        "the owner of the floating source address loses links, in each direction and in both",
        &[
            Wait(2_000),
            Inject(CannotBeCalled, SourceOwner),
            Inject(CannotCall, SourceOwner),
            Inject(Bridged, SourceOwner),
            Inject(Deaf, SourceOwner),
        ],
    )
    .floating(Floating::Both),
    Scenario::of_services(
        "broken-owner",
        "the source address's owner loses its uplink; the listener's disk fills or hangs",
        &[
            Wait(2_000),
            Inject(Uplink(Loss::Dropped), SourceOwner),
            Inject(NearlyFullDisk, ListenerOwner),
            Begin(HungDisk(Hang::SyncsAndWrites, "spool"), ListenerOwner),
            Wait(12_000),
            Check,
            End,
        ],
    )
    .needs(Needs::Everything)
    .floating(Floating::Both),
    Scenario::of_services(
        "broken-elsewhere",
        "a provider is down and a tenant has dead domains, then all resolvers fail: nothing moves",
        &[
            Wait(5_000),
            NoteLeaders,
            Begin(ProviderDown, Leader),
            Begin(DeadDomains, Leader),
            Wait(25_000),
            Check,
            End,
            Check,
            SameLeaders,
            Begin(Resolver(Failure::ServFail), Leader),
            Begin(Resolver(Failure::ServFail), Next(1)),
            Begin(Resolver(Failure::ServFail), Next(1)),
            Wait(20_000),
            SameLeaders,
            End,
            Check,
        ],
    ),
    Scenario::of_maintenance(
        "maintenance",
        "restarts, a push, growing, shrinking, a replacement and a new CA, while peers are slow",
        Maintenance::WEEK,
    ),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn scenario_names_are_unique_and_every_fault_is_undone() {
        let mut names: Vec<_> = SCENARIOS.iter().map(|scenario| scenario.name).collect();
        names.sort_unstable();
        names.dedup();
        assert_eq!(names.len(), SCENARIOS.len());
        for Scenario { name, steps, .. } in SCENARIOS {
            let last = |wanted: fn(&Step) -> bool| steps.iter().rposition(wanted);
            let kills = |step: &Step| {
                matches!(step, Kill(_) | KillAll | PowerCut | FailSync(_) | Terminate(_))
            };
            let pairs = [
                (last(kills), last(|step| matches!(step, Restart))),
                (
                    last(|step| matches!(step, Begin(..))),
                    last(|step| matches!(step, End | Inject(..))),
                ),
            ];
            for (broken, mended) in pairs {
                assert!(broken.is_none() || broken < mended, "{name}");
            }
        }
    }
}
