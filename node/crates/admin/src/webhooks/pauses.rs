//! The `pause` events of tenants. They come from the pauses in force, not from the history.

use std::cmp::Reverse;
use std::collections::HashMap;

use convoy_proto::events::{EventType, MessageEvent, PauseDetails};
use convoy_proto::format::is_by_breaker;
use convoy_proto::objects::{Pause, User};
use convoy_proto::pauses::PauseType;
use convoy_state::meta::directory::Directory;
use sha2::{Digest as _, Sha256};

use crate::objects::commit::directory;
use crate::ports::Ports;

/// Only so many of a tenant's pauses have events: the latest ones.
const MAX_PER_TENANT: usize = 100;

/// The events by tenant.
pub(super) type PauseEvents = HashMap<String, Vec<MessageEvent>>;

pub(super) fn current(ports: &Ports) -> PauseEvents {
    let (directory, mut all) = (directory(ports), PauseEvents::new());
    let pauses = directory.pauses_of_senders(&ports.queue.pause_rules());
    for event in pauses.iter().filter_map(|pause| event(&directory, pause)) {
        all.entry(event.tenant.clone()).or_default().push(event);
    }
    for events in all.values_mut() {
        events.sort_by_key(|event| Reverse(event.at_ms));
        events.truncate(MAX_PER_TENANT);
    }
    all
}

/// The event of a pause that is confined to the mail of one tenant.
fn event(directory: &Directory, pause: &Pause) -> Option<MessageEvent> {
    let (name, note) = (&pause.name, pause.note.as_ref()?);
    let (scope, tenant) = match PauseType::of(pause)? {
        PauseType::Tenant => ("tenant", name.clone()),
        PauseType::SuspendedTenant => ("suspension", name.clone()),
        PauseType::TenantJob => ("job", pause.tenant.clone()?),
        PauseType::User => ("user", directory.get::<User>(name)?.value.tenant.clone()),
        _ => return None,
    };
    let hash = Sha256::digest(format!("{scope}/{tenant}/{name}"));
    let hash = u32::from_be_bytes([hash[0], hash[1], hash[2], hash[3]]);
    let details = PauseDetails {
        scope: scope.to_owned(),
        name: name.clone(),
        // An operator's note is not written for the customer.
        breaker_reason: if is_by_breaker(pause) { note.reason.clone() } else { String::new() },
        until_ms: note.until,
    };
    (!tenant.is_empty()).then(|| MessageEvent {
        id: format!("{}{hash:010}", note.since),
        r#type: EventType::Pause.into(),
        at_ms: note.since,
        tenant,
        pause: Some(details),
        ..MessageEvent::default()
    })
}
