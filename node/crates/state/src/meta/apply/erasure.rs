//! Erases an address from the meta group: suppression lists, action logs and evidence.

use convoy_base::clock::Timestamp;
use convoy_proto::erasure::{EraseRows, Place};
use convoy_proto::objects::Action;
use convoy_proto::text_codec::tenant_of;
use prost::Message as _;

use super::machine::{EntryInfo, MetaMachine};
use super::rows::decode;
use super::{keys, open_cluster, shaping, suppression_count, warm_up};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Row, Table, View};
use crate::meta::actions::tenant_in;
use crate::meta::suppression::row::{Entries, Rules};
use crate::meta::suppression::{TABLE, hashed, key, names_of, stored_entries};
use crate::person::Person;
use crate::person::rows::{Rows, erase_rows};

const SUPPRESSIONS: Rows = Rows { table: TABLE, from: b"s", to: b"t", erase: erase_suppression };
const ACTIONS: Rows =
    Rows { table: Table::State, from: b"actions/", to: b"actions0", erase: erase_action };
const EVIDENCE: Rows =
    Rows { table: Table::State, from: b"cluster/", to: b"cluster0", erase: erase_evidence };
const SETTINGS: Rows =
    Rows { table: Table::State, from: ACTIONS.to, to: &[u8::MAX], erase: count_setting };

/// The rows in which an address can only be part of a quoted reply.
const QUOTING: [&[u8]; 6] = [
    keys::THROTTLES,
    keys::DIVERSIONS,
    keys::WAVES,
    shaping::PREFIX,
    shaping::SCOPED_PREFIX,
    warm_up::HOLDS,
];
/// The time at which no entry has expired. Expired entries are left to their own task.
const EARLIEST: Timestamp = Timestamp(0);

/// The rows of a place, if it is in the meta group.
pub(crate) const fn rows(place: Place) -> Option<Rows> {
    match place {
        Place::Suppressions => Some(SUPPRESSIONS),
        Place::Actions => Some(ACTIONS),
        Place::Evidence => Some(EVIDENCE),
        Place::Settings => Some(SETTINGS),
        Place::Unspecified | Place::Envelopes | Place::History | Place::Delays | Place::Events => {
            None
        }
    }
}

impl MetaMachine {
    pub(super) fn erase(
        &mut self,
        at: EntryInfo,
        command: &EraseRows,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        if !Feature::of_erasure(command.subject.as_ref()).is_enabled_at(self.cluster.level) {
            return Ok(CommandResult::Refused);
        }
        self.note_object_command(at, changes);
        if let Some(subject) = &command.subject {
            let single = subject.addresses.is_empty().then_some(&subject.address);
            // A list is announced by commands without rows, before any of its rows is erased.
            let list = if command.keys.is_empty() { &subject.addresses[..] } else { &[] };
            for address in list.iter().chain(single) {
                if subject.by_tenant {
                    hashed::remember(&hashed::within_tenant(&subject.tenant, address), changes)?;
                } else {
                    hashed::remember(address, changes)?;
                }
            }
        }
        let count = erase_rows(command, rows(command.place()), changes)?;
        if count > 0 && command.place() == Place::Evidence {
            self.cluster = open_cluster(changes, self.formats, self.cluster.directory.clone())?;
            self.cluster.index = at.index;
            self.is_changed = true;
        }
        Ok(CommandResult::Changed(count))
    }
}

/// Moves the person's entries to a hashed name, without their reasons, or masks the reasons of
/// another address.
fn erase_suppression(
    person: &Person,
    row: &Row,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    let (tenant, address) = names_of(row)?;
    // A list is deleted with its tenant, so none of it is too early.
    if !person.covers(tenant, u64::MAX) {
        return Ok(0);
    }
    let mut entries = Entries::decode(&row.value, EARLIEST)?;
    let mut is_masked = false;
    for item in entries.active.iter_mut().chain(&mut entries.covered) {
        is_masked |= person.mask(&mut item.entry.reason);
    }
    let secrets = if person.is(address) { hashed::secrets(changes)? } else { Vec::new() };
    let Some(secret) = secrets.first() else {
        if is_masked {
            changes.put(TABLE, &row.key, &entries.encode());
        }
        return Ok(u64::from(is_masked));
    };
    let new_key = key(tenant, &hashed::name(secret, address));
    for item in entries.active.iter_mut().chain(&mut entries.covered) {
        item.entry.reason.clear();
    }
    if let Some(earlier) = stored_entries(changes, &new_key, EARLIEST)? {
        let rules = Rules {
            keep_stronger: true,
            is_tenant: false,
            protects: true,
            keeps_covered: true,
            ..Rules::default()
        };
        for item in earlier.active {
            entries.add(item, rules, EARLIEST);
        }
    } else {
        suppression_count::adjust(tenant, &new_key, 1, changes)?;
    }
    changes.put(TABLE, &new_key, &entries.encode());
    changes.delete(TABLE, &row.key);
    suppression_count::adjust(tenant, &row.key, -1, changes)?;
    Ok(1)
}

/// The address of a row of the suppression lists, if it is to be erased.
pub(crate) fn recipient(person: &Person, row: &Row) -> Result<Option<String>, MachineError> {
    let (tenant, address) = names_of(row)?;
    Ok(person.listed(address).filter(|_| person.covers(tenant, u64::MAX)))
}

/// Whether a row has the person's entries, and there is no secret with which to hash their name.
pub(crate) fn lacks_secret(
    view: &dyn View,
    person: &Person,
    row: &Row,
) -> Result<bool, MachineError> {
    let (tenant, address) = names_of(row)?;
    Ok(person.covers(tenant, u64::MAX) && person.is(address) && hashed::secrets(view)?.is_empty())
}

/// The author of an action stays, so that an erasure cannot hide who gave a command. A tenant
/// changes only the actions of its own keys.
fn erase_action(
    person: &Person,
    row: &Row,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    // The shorter keys are those of the logs' last numbers.
    if row.key.len() <= ACTIONS.from.len() + size_of::<i32>() {
        return Ok(0);
    }
    let mut action: Action = decode(&row.value)?;
    let tenant = match tenant_in(&row.key) {
        "" if !person.subject().by_tenant => tenant_of(&action),
        author => author,
    };
    if !person.covers(tenant, action.at) {
        return Ok(0);
    }
    let is_masked = person.mask(&mut action.command) | person.mask(&mut action.result);
    if is_masked {
        changes.put(Table::State, &row.key, &action.encode_to_vec());
    }
    Ok(u64::from(is_masked))
}

fn is_evidence(row: &Row) -> bool {
    QUOTING.iter().any(|prefix| row.key.starts_with(prefix))
}

/// Evidence belongs to no tenant.
fn erase_evidence(
    person: &Person,
    row: &Row,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    if person.is_everywhere()
        && is_evidence(row)
        && let Some(value) = person.overwritten(&row.value)
    {
        changes.put(Table::State, &row.key, &value);
        return Ok(1);
    }
    Ok(0)
}

/// Changing a setting would change what the cluster does, so that is left to the operator.
fn count_setting(person: &Person, row: &Row, _: &mut dyn Changes) -> Result<u64, MachineError> {
    let is_setting = person.is_everywhere() && !is_evidence(row);
    Ok(u64::from(is_setting && person.overwritten(&row.value).is_some()))
}
