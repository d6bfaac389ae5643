//! Protobuf encoding of pause rules and of changes to them.

use convoy_proto::storage as proto;

use super::{Result, Unreadable};
use crate::meta::pause::{Switch, SwitchChange, Turn};
use crate::model::Switches;

/// Encodes the pause rules.
#[must_use]
pub fn switches(s: &Switches) -> proto::Switches {
    proto::Switches { paused_queues: s.paused_queues.clone(), paused_jobs: s.paused_jobs.clone() }
}

/// Encodes a change to the pause rules.
#[must_use]
pub fn switch_change(change: &SwitchChange) -> proto::SwitchChange {
    use proto::switch_change::Switch as Wire;
    let switch = match change.switch {
        Switch::PausedQueues => Wire::PausedQueues,
        Switch::PausedJobs => Wire::PausedJobs,
    };
    let on = change.turn == Turn::On;
    proto::SwitchChange { switch: switch.into(), on, what: change.what.clone() }
}

/// Decodes a change to the pause rules.
pub fn read_switch_change(change: proto::SwitchChange) -> Result<SwitchChange> {
    use proto::switch_change::Switch as Wire;
    let switch = match change.switch() {
        Wire::PausedQueues => Switch::PausedQueues,
        Wire::PausedJobs => Switch::PausedJobs,
        Wire::Unspecified => return Err(Unreadable("kind of pause rule")),
    };
    let turn = if change.on { Turn::On } else { Turn::Off };
    Ok(SwitchChange { switch, turn, what: change.what })
}

/// Decodes the pause rules.
#[must_use]
pub fn read_switches(s: proto::Switches) -> Switches {
    Switches { paused_queues: s.paused_queues, paused_jobs: s.paused_jobs }
}
