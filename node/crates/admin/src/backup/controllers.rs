//! The controllers of adaptive shaping in a backup: their validation, and which of them a restore
//! has to store.
//!
//! What the cluster has learned since is newer evidence than a backup, so a restore replaces a
//! controller only to bring back limits that an operator has fixed.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::backup::Backup;
use convoy_proto::shaping::controller::Phase;
use convoy_proto::shaping::{Controller, Scope, ScopedController, ScopedUpdate, Update};

use super::rows::by_key;

/// The cluster removes the controller of an address that has not changed for this long.
const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);

fn has_valid_state(state: &Controller) -> bool {
    let limits = state.limits.unwrap_or_default();
    !state.provider.is_empty() && limits.per_hour != Some(0) && limits.connections != Some(0)
}

pub(super) fn is_valid(row: &Controller) -> bool {
    has_valid_state(row) && row.source.parse::<IpAddr>().is_ok()
}

pub(super) fn is_valid_scoped(row: &ScopedController) -> bool {
    has_valid_state(row.state())
        && match row.scope() {
            Scope::SenderDomain | Scope::RecipientDomain => !row.subject.is_empty(),
            Scope::Connection => row.messages_per_connection > 0,
            Scope::Suspects | Scope::Unspecified => false,
        }
}

/// The state to store in place of `current`, if any. `has_lapsed` tells whether the cluster would
/// have removed the saved controller by now, unless it is fixed.
fn restored(
    saved: &Controller,
    current: Option<&Controller>,
    has_lapsed: bool,
    now: Timestamp,
) -> Option<Controller> {
    let is_fixed = saved.fixed_until > now.0;
    let is_wanted = current.map_or(is_fixed || !has_lapsed, |it| is_fixed && it.fixed_until == 0);
    is_wanted.then(|| {
        let revision = current.map_or(0, |current| current.revision);
        // The rate after a block is an average that would include the age of the backup.
        let is_blocked = matches!(saved.phase, Some(Phase::BlockedSince(_)));
        let cycle_passed = if is_blocked { 0 } else { saved.cycle_passed };
        Controller { revision, cycle_passed, ..saved.clone() }
    })
}

pub(super) fn address_updates(saved: &Backup, current: &Backup, now: Timestamp) -> Vec<Update> {
    let key = |row: &Controller| (row.provider.clone(), row.source.clone());
    let has = by_key(&current.controllers, key);
    let update = |row: &Controller| {
        let has_lapsed = now.since(Timestamp(row.updated_at)) >= RETENTION;
        let controller = Some(restored(row, has.get(&key(row)).copied(), has_lapsed, now)?);
        Some(Update { controller, ..Update::default() })
    };
    saved.controllers.iter().filter_map(update).collect()
}

pub(super) fn scoped_updates(
    saved: &Backup,
    current: &Backup,
    now: Timestamp,
) -> Vec<ScopedUpdate> {
    let key =
        |row: &ScopedController| (row.state().provider.clone(), row.scope, row.key().into_owned());
    let has = by_key(&current.scoped_controllers, key);
    let update = |row: &ScopedController| {
        let current = has.get(&key(row)).map(|row| row.state());
        let controller = Some(restored(row.state(), current, row.expires_at <= now.0, now)?);
        let scoped = Some(ScopedController { controller, ..row.clone() });
        Some(ScopedUpdate { scoped, ..ScopedUpdate::default() })
    };
    saved.scoped_controllers.iter().filter_map(update).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_controller_is_restored_if_it_is_missing_or_was_fixed() {
        let state =
            |fixed_until, revision| Controller { fixed_until, revision, ..Default::default() };
        // When the saved and the current limits cease to be fixed, and the revision to expect.
        for (saved, current, has_lapsed, expected) in [
            (0, None, false, Some(0)),
            (0, None, true, None),
            (101, None, true, Some(0)),
            (99, None, true, None),
            (0, Some(0), false, None),
            (101, Some(0), false, Some(7)),
            (99, Some(0), false, None),
            (101, Some(500), false, None),
        ] {
            let current = current.map(|fixed_until| state(fixed_until, 7));
            let got = restored(&state(saved, 3), current.as_ref(), has_lapsed, Timestamp(100));
            assert_eq!(got.map(|it| it.revision), expected, "{saved} {current:?} {has_lapsed}");
        }
    }

    #[test]
    fn a_restored_block_has_no_average_rate() {
        for (phase, expected) in [(Phase::BlockedSince(1), 0), (Phase::Probes(1), 500)] {
            let saved = Controller { phase: Some(phase), cycle_passed: 500, ..Default::default() };
            let got = restored(&saved, None, false, Timestamp(100)).unwrap();
            assert_eq!((got.phase, got.cycle_passed), (Some(phase), expected));
        }
    }
}
