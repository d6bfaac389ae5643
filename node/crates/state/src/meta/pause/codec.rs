//! Protobuf encoding of pause rules and of changes to them.

use convoy_proto::objects::Pause;
use convoy_proto::pauses::PauseType;
use convoy_proto::storage as proto;

use super::{PauseAction, PauseChange, PauseKind, PauseRules};
use crate::undecodable::Unreadable;

/// Encodes the pause rules. Replicas of all versions must write the notes in the same order.
#[must_use]
pub fn switches(s: &PauseRules) -> proto::Switches {
    use PauseType::{Job, OwnJob, OwnTransmission, Queue, RevokedUser, TenantJob, User};
    let mut notes: Vec<Pause> = Vec::new();
    for kinds in [&[Queue, Job, TenantJob][..], &[User, RevokedUser], &[OwnJob, OwnTransmission]] {
        let start = notes.len();
        notes.extend(kinds.iter().flat_map(|kind| s.pauses(*kind)).filter(|it| it.note.is_some()));
        notes[start..].sort_by_cached_key(|it| (it.tenant.clone(), it.target, it.name.clone()));
    }
    proto::Switches { paused_queues: s.names(Queue), paused_jobs: s.names(Job), notes }
}

/// Encodes a change to the pause rules.
#[must_use]
pub fn switch_change(change: &PauseChange) -> proto::SwitchChange {
    use proto::switch_change::Switch as Wire;
    let switch = match change.switch {
        PauseKind::PausedQueues => Wire::PausedQueues,
        PauseKind::PausedJobs => Wire::PausedJobs,
    };
    let on = change.turn == PauseAction::On;
    proto::SwitchChange { switch: switch.into(), on, what: change.what.clone() }
}

/// Decodes a change to the pause rules.
pub fn read_switch_change(change: proto::SwitchChange) -> Result<PauseChange, Unreadable> {
    use proto::switch_change::Switch as Wire;
    let switch = match change.switch() {
        Wire::PausedQueues => PauseKind::PausedQueues,
        Wire::PausedJobs => PauseKind::PausedJobs,
        Wire::Unspecified => return Err(Unreadable("kind of pause rule")),
    };
    let turn = if change.on { PauseAction::On } else { PauseAction::Off };
    Ok(PauseChange { switch, turn, what: change.what })
}

/// Decodes the pause rules.
#[must_use]
pub fn read_switches(s: proto::Switches) -> PauseRules {
    let mut rules = PauseRules::of_patterns(s.paused_queues, s.paused_jobs);
    for pause in s.notes.into_iter().filter(|pause| pause.note.is_some()) {
        let Some(kind) = PauseType::of(&pause) else { continue };
        // The note of a pattern that is not listed pauses nothing.
        if PauseKind::of(&pause).is_none() || rules.get(kind, "", &pause.name).is_some() {
            rules.put(kind, pause);
        }
    }
    rules
}

#[cfg(test)]
mod tests {
    use convoy_proto::objects::PauseNote;

    use super::*;

    #[test]
    fn the_row_has_the_order_of_release_0_4_whatever_the_order_of_the_changes() {
        let (low, high) = ("00000000000000000000000009", "0000000000000000000000000A");
        let notes = [
            (1, None, "a/*"),
            (1, None, "z/*"),
            (2, None, "a"),
            (2, None, "z"),
            (2, Some(""), "m"),
            (2, Some("acme"), "a"),
            (2, Some("acme"), "b"),
            (5, None, "bob"),
            (6, None, "ann"),
            (7, Some("acme"), "z"),
            (8, Some("acme"), low),
            (8, Some("acme"), high),
            (7, Some("beta"), "a"),
        ];
        let pause = |(target, tenant, name): (i32, Option<&str>, &str)| Pause {
            target,
            name: name.to_owned(),
            note: Some(PauseNote::default()),
            tenant: tenant.map(str::to_owned),
        };
        let row = proto::Switches {
            paused_queues: ["z/*", "plain/*", "a/*"].map(str::to_owned).into(),
            paused_jobs: ["z", "a", "plain"].map(str::to_owned).into(),
            notes: notes.map(pause).into(),
        };
        for step in 1..notes.len() {
            let shuffled = (0..notes.len()).map(|n| notes[n * step % notes.len()]);
            let ignored =
                [(1, None, "unlisted/*"), (8, Some("acme"), "0000000000000000000000000a")];
            let notes = shuffled.chain(ignored).map(pause).collect();
            assert_eq!(switches(&read_switches(proto::Switches { notes, ..row.clone() })), row);
        }
    }
}
