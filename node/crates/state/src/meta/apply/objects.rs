//! Stores tenants, users, API keys and DKIM keys, and keeps the directory in line with their rows.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use convoy_proto::objects::object_change::edit::Action;
use convoy_proto::objects::object_change::{Delete, Edit};
use convoy_proto::objects::stored_object::Object as Any;
use convoy_proto::objects::{
    ApiKey, DkimKey, ObjectChange, ObjectKind, Revision, StoredObject, StoredOptions, Tenant, User,
};
use prost::Message as _;

use super::machine::{EntryInfo, MetaMachine};
use super::rows::{decode, for_each_row, number};
use super::{keys, options, suppression};
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::directory::{Contents, Directory, Entry, Object};
use crate::meta::model::BadRow;

/// Evaluates `$body` with `$value` bound to the object of whichever kind `$any` holds.
macro_rules! with_object {
    ($any:expr, $value:ident => $body:expr) => {
        match $any {
            Any::Tenant($value) => $body,
            Any::User($value) => $body,
            Any::ApiKey($value) => $body,
            Any::DkimKey($value) => $body,
        }
    };
}

/// Replaces the content of the directory with the stored objects.
pub(super) fn open(view: &dyn View, directory: &Directory) -> Result<(), MachineError> {
    let mut contents = Contents::default();
    for_each_row(view, keys::OBJECTS, |_, row| {
        let StoredObject { object, secret } = decode(row)?;
        let object = object.ok_or(BadRow("an object"))?;
        with_object!(object, value => contents.insert(Entry { value, secret }));
        Ok(())
    })?;
    options::open(view, &mut contents)?;
    contents.suppression_lists = suppression::open(view)?;
    contents.webhooks = super::webhooks::open(view)?;
    contents.notifications = super::notifications::open(view)?;
    contents.warm_up_set_at = number(view, keys::WARM_UP_SET_AT)?.unwrap_or(0);
    *directory.contents().write() = contents;
    Ok(())
}

impl MetaMachine {
    /// Applies a change of objects and their options, and records the tenants whose pause it ends.
    /// A deletion counts as such an end, so that circuit breakers forget the tenant's mail.
    pub(super) fn edit_objects(
        &mut self,
        at: EntryInfo,
        change: ObjectChange,
        options: Vec<StoredOptions>,
        changes: &mut dyn Changes,
    ) -> Result<CommandResult, MachineError> {
        self.note_object_command(at, changes);
        let before = self.cluster.directory.held_tenants();
        let deleted: Vec<String> = change.edits.iter().filter_map(deleted_tenant).collect();
        let result = apply(&self.cluster.directory, at, change, options, changes)?;
        if result != CommandResult::Refused
            && Feature::TenantGenerations.is_enabled_at(self.cluster.level)
        {
            for tenant in deleted {
                self.delete_waves(at, &tenant, changes);
                self.note_resumption(at, (Some(tenant), String::new()), changes);
            }
        }
        let after = self.cluster.directory.held_tenants();
        if !Arc::ptr_eq(&before, &after) {
            for tenant in before.difference(&after) {
                self.note_resumption(at, (Some(tenant.clone()), String::new()), changes);
            }
        }
        Ok(result)
    }
}

fn deleted_tenant(edit: &Edit) -> Option<String> {
    let Some(Action::Delete(delete)) = &edit.action else { return None };
    (delete.kind() == ObjectKind::Tenant).then(|| delete.name.clone())
}

/// Applies all edits, or none if one of them is invalid in the state before the first.
fn apply(
    directory: &Directory,
    at: EntryInfo,
    change: ObjectChange,
    options: Vec<StoredOptions>,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let mut contents = directory.contents().write();
    if !are_valid(&contents, at, &change.edits) {
        return Ok(CommandResult::Refused);
    }
    for action in change.edits.into_iter().filter_map(|edit| edit.action) {
        match action {
            Action::Put(StoredObject { object: Some(object), secret }) => {
                // A copy, so that the directory does not keep the whole log entry in memory.
                let secret = Bytes::copy_from_slice(&secret);
                with_object!(object, value => {
                    put(&mut contents, at, Entry { value, secret }, changes);
                });
            }
            Action::Put(_) => {}
            Action::Delete(delete) => match delete.kind() {
                ObjectKind::Tenant => delete_tenant(&mut contents, &delete.name, changes),
                ObjectKind::User => remove::<User>(&mut contents, &delete.name, changes),
                ObjectKind::ApiKey => remove::<ApiKey>(&mut contents, &delete.name, changes),
                ObjectKind::DkimKey => remove::<DkimKey>(&mut contents, &delete.name, changes),
                ObjectKind::Unspecified => {}
            },
        }
    }
    for row in options {
        let exists = match row.kind() {
            ObjectKind::Tenant => touch::<Tenant>(&mut contents, at, &row.name, changes),
            ObjectKind::User => touch::<User>(&mut contents, at, &row.name, changes),
            ObjectKind::ApiKey | ObjectKind::DkimKey | ObjectKind::Unspecified => false,
        };
        if exists {
            options::put(&mut contents, row, changes);
        }
    }
    Ok(CommandResult::Number(at.index))
}

/// Gives an object the version of this entry. Returns false if it does not exist.
fn touch<T: Object>(
    contents: &mut Contents,
    at: EntryInfo,
    name: &str,
    changes: &mut dyn Changes,
) -> bool {
    let Some(entry) = contents.get::<T>(name) else { return false };
    if entry.value.revision().version != at.index {
        let entry = Entry::clone(entry);
        put(contents, at, entry, changes);
    }
    true
}

fn are_valid(contents: &Contents, at: EntryInfo, edits: &[Edit]) -> bool {
    let mut check = Check { contents, at, created: Vec::new(), deleted_tenants: BTreeSet::new() };
    edits.iter().all(|edit| match &edit.action {
        Some(Action::Put(StoredObject { object: Some(object), .. })) => {
            with_object!(object, value => check.put(value, edit.expected_version))
        }
        Some(Action::Delete(delete)) => check.delete(delete, edit.expected_version),
        Some(Action::Put(_)) | None => false,
    })
}

/// The validation of the edits of one command.
struct Check<'a> {
    contents: &'a Contents,
    at: EntryInfo,
    /// The kinds of the objects that earlier edits create.
    created: Vec<ObjectKind>,
    /// The tenants that earlier edits delete.
    deleted_tenants: BTreeSet<&'a str>,
}

impl<'a> Check<'a> {
    /// Whether the object has the expected version. Commands in one log entry get the same version,
    /// so an object that this entry has changed cannot be changed again.
    fn has_version<T: Object>(&self, name: &str, expected: Option<u64>) -> bool {
        let version = self.contents.get::<T>(name).map_or(0, |old| old.value.revision().version);
        version != self.at.index && expected.is_none_or(|expected| expected == version)
    }

    fn put<T: Object>(&mut self, value: &T, expected: Option<u64>) -> bool {
        let tenant = value.tenant();
        let has_tenant = tenant.is_empty()
            || self.contents.get::<Tenant>(tenant).is_some()
                && !self.deleted_tenants.contains(tenant);
        !value.name().is_empty()
            && has_tenant
            && self.has_version::<T>(value.name(), expected)
            && (self.contents.get::<T>(value.name()).is_some() || self.reserve::<T>())
    }

    /// Counts a new object, and returns whether it is within the limit of its kind.
    fn reserve<T: Object>(&mut self) -> bool {
        self.created.push(T::KIND);
        let stored = self.contents.count::<T>();
        stored + self.created.len() <= T::MAX_COUNT
            || stored + self.created.iter().filter(|kind| **kind == T::KIND).count() <= T::MAX_COUNT
    }

    fn delete(&mut self, delete: &'a Delete, expected: Option<u64>) -> bool {
        let name = delete.name.as_str();
        match delete.kind() {
            ObjectKind::Tenant => {
                self.deleted_tenants.insert(name);
                self.exists::<Tenant>(name, expected)
            }
            ObjectKind::User => self.exists::<User>(name, expected),
            ObjectKind::ApiKey => self.exists::<ApiKey>(name, expected),
            ObjectKind::DkimKey => self.exists::<DkimKey>(name, expected),
            ObjectKind::Unspecified => false,
        }
    }

    fn exists<T: Object>(&self, name: &str, expected: Option<u64>) -> bool {
        self.contents.get::<T>(name).is_some() && self.has_version::<T>(name, expected)
    }
}

/// Stores an object. A new object keeps a creation time that it brings, as from a backup.
fn put<T: Object>(
    contents: &mut Contents,
    at: EntryInfo,
    mut entry: Entry<T>,
    changes: &mut dyn Changes,
) {
    let old = contents.get::<T>(entry.value.name()).map_or(&entry.value, |old| &old.value);
    let created_at = Some(old.revision().created_at).filter(|time| *time > 0);
    entry.value.set_revision(Revision {
        version: at.index,
        created_at: created_at.unwrap_or(at.proposed_at),
        updated_at: at.proposed_at,
    });
    let row = entry.value.clone().stored(entry.secret.clone()).encode_to_vec();
    changes.put(Table::State, &keys::object(T::KIND, entry.value.name()), &row);
    contents.insert(entry);
}

fn remove<T: Object>(contents: &mut Contents, name: &str, changes: &mut dyn Changes) {
    changes.delete(Table::State, &keys::object(T::KIND, name));
    contents.remove::<T>(name);
    options::remove(contents, T::KIND, name, changes);
}

/// Deletes a tenant with all that it has, so that a later tenant of that name inherits nothing.
fn delete_tenant(contents: &mut Contents, tenant: &str, changes: &mut dyn Changes) {
    remove_all::<User>(contents, tenant, changes);
    remove_all::<ApiKey>(contents, tenant, changes);
    remove_all::<DkimKey>(contents, tenant, changes);
    super::webhooks::delete_all(&mut contents.webhooks, tenant, changes);
    remove::<Tenant>(contents, tenant, changes);
    suppression::delete_list(&mut contents.suppression_lists, tenant, changes);
}

fn remove_all<T: Object>(contents: &mut Contents, tenant: &str, changes: &mut dyn Changes) {
    let names: Vec<String> = contents.names_of::<T>(tenant, "").map(str::to_owned).collect();
    for name in names {
        remove::<T>(contents, &name, changes);
    }
}
