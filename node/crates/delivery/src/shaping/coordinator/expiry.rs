//! Ends the overrides that have expired, and removes the controllers that are no longer needed.

use std::net::IpAddr;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_proto::shaping::{self as proto, Scope, ScopedController, ScopedUpdate, Update};
use convoy_state::meta::shaping::{Controllers, is_preset, note_adjustment};

use super::context::Decisions;
use super::narrow;

/// The controller of an address is removed when it has had no mail for this long.
pub(super) const RETENTION: Duration = Duration::from_secs(7 * 24 * 3600);
/// The controller of a domain stays at least this long after its fixed limits have expired.
const AFTER_OVERRIDE: Duration = Duration::from_secs(3600);
const OVERRIDE_EXPIRED: &str = "the fixed limits expired";

/// The changes that are due at `time`.
pub(crate) fn expired(stored: &Controllers, time: Timestamp) -> Decisions {
    Decisions {
        addresses: stored.all().filter_map(|(_, row)| address(row, time)).collect(),
        scoped: stored.all_scoped().filter_map(|row| scoped(row, stored, time)).collect(),
    }
}

fn address(row: &proto::Controller, time: Timestamp) -> Option<Update> {
    let (remove, verb, evidence) = match row.fixed_until {
        0 if time.since(Timestamp(row.updated_at)) >= RETENTION => {
            (true, "forget", "no mail for seven days")
        }
        until if until <= time.0 && is_preset(row) => (true, "forget", OVERRIDE_EXPIRED),
        until if (1..=time.0).contains(&until) => (false, "adapt", OVERRIDE_EXPIRED),
        _ => return None,
    };
    let mut row = proto::Controller { fixed_until: 0, ..row.clone() };
    note_adjustment(&mut row, time.0, evidence.to_owned());
    let action = format!("{verb} {} from {}", row.provider, row.source);
    Some(Update { controller: Some(row), remove, action, evidence: evidence.into(), node: 0 })
}

fn scoped(row: &ScopedController, stored: &Controllers, time: Timestamp) -> Option<ScopedUpdate> {
    if row.scope() == Scope::Suspects {
        let source = row.subject.parse::<IpAddr>().ok();
        let is_stale = source.and_then(|it| stored.suspects(&row.state().provider, it)).is_none();
        let removal =
            || ScopedUpdate { scoped: Some(row.clone()), remove: true, ..Default::default() };
        return is_stale.then(removal);
    }
    let (remove, verb, evidence) = match row.state().fixed_until {
        0 if time.0 < row.expires_at => return None,
        0 if row.scope() == Scope::Connection => (true, "forget", "the limit is tested again"),
        0 => (true, "forget", "the limit has not been needed"),
        until if until <= time.0 && is_preset(row.state()) => (true, "forget", OVERRIDE_EXPIRED),
        until if until <= time.0 => (false, "adapt", OVERRIDE_EXPIRED),
        _ => return None,
    };
    let mut row = ScopedController { expires_at: (time + AFTER_OVERRIDE).0, ..row.clone() };
    row.state_mut().fixed_until = 0;
    note_adjustment(row.state_mut(), time.0, evidence.to_owned());
    let action = format!("{verb} {}", narrow::name(&row));
    Some(ScopedUpdate { scoped: Some(row), remove, action, evidence: evidence.into(), node: 0 })
}
