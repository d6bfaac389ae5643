//! Tenants, users, API keys and DKIM keys in a backup: their validation, and which of them a
//! restore has to store.

use std::collections::{BTreeMap, BTreeSet};

use convoy_base::clock::Timestamp;
use convoy_proto::backup::Backup;
use convoy_proto::objects::object_change::Edit;
use convoy_proto::objects::object_change::edit::Action;
use convoy_proto::objects::stored_object::Object as Any;
use convoy_proto::objects::{DkimKeyState, ObjectChange, StoredObject};
use convoy_proto::storage::cluster_change::Kind as Command;

use super::kind::Kind;
use crate::objects::names;

/// The kinds of object, in the order in which they are restored: the others refer to tenants.
pub(super) const KINDS: [Kind; 4] = [Kind::Tenants, Kind::Users, Kind::ApiKeys, Kind::DkimKeys];
pub(super) const DKIM_KEY: &str = "DKIM key";
/// The number of tenants that an error names.
const MAX_NAMES: usize = 20;

/// The kind and the name of an object.
pub(super) fn identity(row: &StoredObject) -> Option<(Kind, &str)> {
    Some(match row.object.as_ref()? {
        Any::Tenant(tenant) => (Kind::Tenants, &tenant.name),
        Any::User(user) => (Kind::Users, &user.name),
        Any::ApiKey(key) => (Kind::ApiKeys, &key.name),
        Any::DkimKey(key) => (Kind::DkimKeys, &key.name),
    })
}

pub(super) fn is_valid(row: &StoredObject) -> bool {
    identity(row).is_some_and(|(kind, name)| match kind {
        Kind::Tenants => names::check("tenant", name).is_ok(),
        _ => !name.is_empty(),
    })
}

/// The objects of one kind, by name.
pub(super) fn of_kind(rows: &[StoredObject], wanted: Kind) -> BTreeMap<&str, &StoredObject> {
    let named = rows.iter().filter_map(|row| Some((identity(row)?, row)));
    named.filter(|((kind, _), _)| *kind == wanted).map(|((_, name), row)| (name, row)).collect()
}

/// The edits that store the saved objects of one kind which are missing or different.
pub(super) fn edits(saved: &[StoredObject], current: &[StoredObject], kind: Kind) -> Vec<Edit> {
    let current = of_kind(current, kind);
    let edit = |(name, saved): (&str, &StoredObject)| {
        let (row, version) = match current.get(name) {
            Some(current) => replacement(saved, current)?,
            None => (saved.clone(), 0),
        };
        Some(Edit { expected_version: Some(version), action: Some(Action::Put(row)) })
    };
    of_kind(saved, kind).into_iter().filter_map(edit).collect()
}

/// Refuses a backup of this cluster that has an earlier or later tenant under the name of a current
/// one, if that tenant has an API key or a webhook. These would read the current tenant's mail.
///
/// In another cluster, a different creation time proves nothing: the operator may have created the
/// same customer there by hand.
pub(super) fn check_same_tenants(saved: &Backup, current: &Backup) -> Result<(), String> {
    let created_at = |row: &StoredObject| match &row.object {
        Some(Any::Tenant(tenant)) => tenant.revision.map(|revision| revision.created_at),
        _ => None,
    };
    let keys = saved.objects.iter().filter_map(|row| match &row.object {
        Some(Any::ApiKey(key)) => Some(key.tenant.as_str()),
        _ => None,
    });
    let webhooks =
        saved.webhooks.iter().filter_map(|it| Some(it.webhook.as_ref()?.tenant.as_str()));
    let readers: BTreeSet<&str> = keys.chain(webhooks).collect();
    let known = of_kind(&current.objects, Kind::Tenants);
    let mut names = Vec::new();
    for (name, row) in of_kind(&saved.objects, Kind::Tenants) {
        let times = created_at(row).zip(known.get(name).copied().and_then(created_at));
        if readers.contains(name) && times.is_some_and(|(saved, current)| saved != current) {
            names.push(name);
        }
    }
    if names.is_empty() || saved.cluster_id != current.cluster_id {
        return Ok(());
    }
    let more = names.len().saturating_sub(MAX_NAMES);
    let more = if more == 0 { String::new() } else { format!(" and {more} more") };
    names.truncate(MAX_NAMES);
    Err(format!(
        "nothing was changed: these tenants of the backup were deleted, and other tenants now have \
         their names: {}{more}. Their former API keys or webhooks would read the new tenants' \
         mail. Use a newer backup. To get a saved tenant back instead, run `mtactl tenant delete \
         NAME --with-credentials` and repeat the restore",
        names.join(", ")
    ))
}

/// The users and keys with a secret that does not work now and would work after a restore, such as
/// `API key shop`. The cluster keeps no record of deleted objects or replaced passwords, so only
/// the operator can tell whether one of them had leaked.
pub(super) fn enabled(
    saved: &[StoredObject],
    current: &[StoredObject],
    now: Timestamp,
) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    for kind in KINDS {
        let current = of_kind(current, kind);
        for (name, row) in of_kind(saved, kind) {
            let is_new = current
                .get(name)
                .is_none_or(|old| old.secret != row.secret && replacement(row, old).is_some());
            let noun = usable_noun(row, now).filter(|_| is_new);
            names.extend(noun.map(|noun| format!("{noun} {name}")));
        }
    }
    names
}

/// The noun for an object that can log in or sign.
fn usable_noun(row: &StoredObject, now: Timestamp) -> Option<&'static str> {
    match row.object.as_ref()? {
        Any::Tenant(_) => None,
        Any::User(user) => (!user.revoked).then_some("user"),
        Any::ApiKey(key) => {
            (!key.revoked && key.expires_at.is_none_or(|end| now.0 < end)).then_some("API key")
        }
        Any::DkimKey(key) => (key.state() != DkimKeyState::Retired).then_some(DKIM_KEY),
    }
}

pub(super) const fn command(edits: Vec<Edit>) -> Command {
    Command::Objects(ObjectChange { edits })
}

/// The object that replaces `current`, if it differs, and the version of `current`. A restore does
/// not undo a suspension, a pause, a revocation, or the activation or retirement of a DKIM key.
fn replacement(saved: &StoredObject, current: &StoredObject) -> Option<(StoredObject, u64)> {
    let mut row = saved.clone();
    let (revision, current_revision) = match (row.object.as_mut()?, current.object.as_ref()?) {
        (Any::Tenant(new), Any::Tenant(old)) => {
            new.suspended |= old.suspended;
            new.paused |= old.paused;
            (&mut new.revision, old.revision)
        }
        (Any::User(new), Any::User(old)) if !old.revoked => (&mut new.revision, old.revision),
        (Any::ApiKey(new), Any::ApiKey(old)) if !old.revoked => (&mut new.revision, old.revision),
        (Any::DkimKey(new), Any::DkimKey(old)) if old.state() == DkimKeyState::Pending => {
            (&mut new.revision, old.revision)
        }
        _ => return None,
    };
    *revision = current_revision;
    (row != *current).then(|| (row, current_revision.unwrap_or_default().version))
}
