//! The table of scenarios that `make chaos` runs.

use super::{Needs, NodeSelector, Scenario, Step};

use Step::{
    Bridge, Clock, Delay, Drain, FailSync, Fill, Free, Gather, Heal, Healthy, Isolate, Join, Kill,
    KillAll, Mute, Pause, PowerCut, Push, Remove, Replace, Restart, Resume, SlowDisk, Terminate,
    Undrain, Wait,
};

/// All scenarios, in the order in which they run.
pub const SCENARIOS: &[Scenario] = &[
    Scenario::new("calm", "load without faults: nothing may be delivered twice", &[Wait(10_000)]),
    Scenario::new(
        "kill-leader",
        "repeated kill -9 of the node that leads the most partitions",
        &[Wait(3_000), Kill(NodeSelector::Leader), Wait(1_500), Restart, Healthy],
    )
    .times(8),
    Scenario::new(
        "kill-busiest",
        "kill -9 of a node that leads every partition and uses the whole of every limit",
        &[
            Wait(1_000),
            Gather(NodeSelector::Leader),
            Wait(4_000),
            Kill(NodeSelector::Leader),
            Wait(1_500),
            Restart,
            Healthy,
        ],
    )
    .times(2),
    Scenario::new(
        "kill-follower",
        "kill -9 of the node that leads the fewest partitions",
        &[Wait(2_000), Kill(NodeSelector::Follower), Wait(3_000), Restart, Healthy],
    )
    .times(2),
    Scenario::new(
        "kill-collector",
        "kill -9 of the node that writes accounting rows",
        &[Wait(2_000), Kill(NodeSelector::Collector), Wait(3_000), Restart, Healthy],
    )
    .times(3),
    Scenario::new(
        "kill-granting",
        "kill -9 of the node that grants shares of limits",
        &[Wait(4_000), Kill(NodeSelector::Granting), Wait(8_000), Restart, Healthy],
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
        &[Wait(3_000), Pause(NodeSelector::Leader), Wait(8_000), Resume, Healthy],
    )
    .times(2),
    Scenario::new(
        "minority",
        "a leader is partitioned from the other nodes",
        &[Wait(3_000), Isolate(NodeSelector::Leader), Wait(8_000), Heal, Healthy],
    )
    .needs(Needs::Namespaces)
    .times(2),
    Scenario::new(
        "bridge",
        "a partial partition: two nodes reach the third but not each other",
        &[Wait(3_000), Bridge(NodeSelector::Leader), Wait(8_000), Heal, Healthy],
    )
    .needs(Needs::Namespaces)
    .times(2),
    Scenario::new(
        "one-way",
        "a one-way partition: a leader receives packets but its own are dropped",
        &[Wait(3_000), Mute(NodeSelector::Leader), Wait(8_000), Heal, Healthy],
    )
    .needs(Needs::Namespaces)
    .times(2),
    Scenario::new(
        "jitter",
        "delay and jitter between the nodes, and a kill",
        &[
            Delay(20, 40),
            Wait(4_000),
            Kill(NodeSelector::Leader),
            Wait(3_000),
            Restart,
            Healthy,
            Delay(0, 0),
        ],
    )
    .needs(Needs::Proxies),
    Scenario::new(
        "drain",
        "drain and undrain under load, then a graceful stop",
        &[
            Wait(3_000),
            Drain(NodeSelector::Leader),
            Wait(3_000),
            Undrain,
            Healthy,
            Terminate(NodeSelector::Leader),
            Wait(1_000),
            Restart,
            Healthy,
        ],
    ),
    Scenario::new(
        "replace",
        "a node and its disk are lost, and a new node replaces it",
        &[Wait(3_000), Replace(NodeSelector::Leader), Healthy, Wait(2_000)],
    ),
    Scenario::new(
        "grow-and-shrink",
        "a fourth node joins and another leaves, with a kill and a config push in between",
        &[
            Wait(2_000),
            Join,
            Push,
            Kill(NodeSelector::Leader),
            Wait(1_000),
            Restart,
            Healthy,
            Remove(NodeSelector::Follower),
            Push,
            Healthy,
        ],
    ),
    Scenario::new(
        "change-paused",
        "a node joins and a configuration is pushed while another node is paused",
        &[
            Wait(2_000),
            Pause(NodeSelector::Leader),
            Wait(2_000),
            Push,
            Join,
            Wait(1_000),
            Resume,
            Healthy,
        ],
    ),
    Scenario::new(
        "change-parted",
        "a node joins and a configuration is pushed while a leader is partitioned",
        &[
            Wait(2_000),
            Isolate(NodeSelector::Leader),
            Wait(2_000),
            Push,
            Join,
            Wait(1_000),
            Heal,
            Healthy,
        ],
    )
    .needs(Needs::Namespaces),
    Scenario::new(
        "change-slow-disk",
        "a node joins and a configuration is pushed while a leader's disk is slow",
        &[
            Wait(2_000),
            SlowDisk(NodeSelector::Leader, 150),
            Push,
            Join,
            Wait(1_000),
            SlowDisk(NodeSelector::Leader, 0),
            Healthy,
        ],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-sync-error",
        "a node joins and a configuration is pushed after a leader exited on an fsync error",
        &[Wait(2_000), FailSync(NodeSelector::Leader), Push, Join, Restart, Healthy],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-disk-full",
        "a node joins and a configuration is pushed while a leader's disk is full",
        &[Wait(2_000), Fill(NodeSelector::Leader), Wait(1_000), Push, Join, Free, Healthy],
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
            Clock(NodeSelector::Leader, 60_000),
            Push,
            Join,
            Clock(NodeSelector::Leader, -60_000),
            Push,
            Wait(1_000),
            Clock(NodeSelector::Leader, 0),
            Healthy,
        ],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "change-replace",
        "a configuration is pushed while a lost node is replaced",
        &[Wait(2_000), Replace(NodeSelector::Collector), Push, Healthy],
    ),
    Scenario::new(
        "push",
        "config push during load and while a node is down",
        &[Wait(2_000), Push, Wait(1_000), Kill(NodeSelector::Meta), Push, Restart, Healthy, Push],
    ),
    Scenario::new(
        "disk-full",
        "a leader's disk fills up, then space is freed",
        &[Wait(3_000), Fill(NodeSelector::Leader), Wait(8_000), Free, Healthy],
    )
    .needs(Needs::SmallDisks),
    Scenario::new(
        "sync-error",
        "a leader's fsync fails: the node exits and the others take over",
        &[Wait(3_000), FailSync(NodeSelector::Leader), Wait(2_000), Restart, Healthy],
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
        &[
            Wait(2_000),
            SlowDisk(NodeSelector::Leader, 150),
            Wait(8_000),
            SlowDisk(NodeSelector::Leader, 0),
            Healthy,
        ],
    )
    .needs(Needs::Shim),
    Scenario::new(
        "clock",
        "wall clocks jump a minute ahead and back",
        &[
            Wait(2_000),
            Clock(NodeSelector::Leader, 60_000),
            Wait(3_000),
            Clock(NodeSelector::Leader, -60_000),
            Wait(3_000),
            Clock(NodeSelector::Leader, 0),
            Wait(1_000),
        ],
    )
    .needs(Needs::Shim),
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
                (last(|step| matches!(step, Pause(_))), last(|step| matches!(step, Resume))),
                (
                    last(|step| matches!(step, Isolate(_) | Bridge(_) | Mute(_))),
                    last(|step| matches!(step, Heal)),
                ),
                (last(|step| matches!(step, Fill(_))), last(|step| matches!(step, Free))),
            ];
            for (broken, mended) in pairs {
                assert!(broken.is_none() || broken < mended, "{name}");
            }
        }
    }
}
