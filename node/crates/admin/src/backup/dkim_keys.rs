//! Which saved DKIM keys a restore may store. It must not let a replaced key sign again, nor stop
//! mail that flows: a node defers the mail of an active key that it cannot open.

use std::collections::{BTreeMap, BTreeSet};

use convoy_proto::objects::stored_object::Object as Any;
use convoy_proto::objects::{DkimKey, DkimKeyState, StoredObject};

use super::{Backup, Kind, objects};

/// Retires the keys in `saved` that the cluster has replaced, and removes those that would stop its
/// mail. `sealing_ids` are the sealing keys that all nodes have. Returns a warning, by name, for
/// each key that does not work after the restore for lack of its sealing key.
pub(super) fn adapt(
    saved: &mut Backup,
    current: &Backup,
    sealing_ids: &[String],
) -> BTreeMap<String, String> {
    let existing = ExistingKeys::new(current, saved.cluster_id == current.cluster_id);
    let is_locked = |key: &DkimKey| {
        key.state() != DkimKeyState::Retired && !sealing_ids.contains(&key.sealed_with)
    };
    let mut warnings = BTreeMap::new();
    saved.objects.retain_mut(|row| {
        let Some(Any::DkimKey(key)) = &mut row.object else { return true };
        if existing.has_replaced(key) {
            key.set_state(DkimKeyState::Retired);
        }
        if !is_locked(key) {
            return true;
        }
        let (needed, effect, is_kept) = match existing.by_name.get(key.name.as_str()) {
            Some(old) if !is_locked(old) => return false,
            Some(old) => (&old.sealed_with, "cannot sign", false),
            None if existing.senders.contains(key.tenant.as_str()) => {
                (&key.sealed_with, "is not restored", false)
            }
            // Without the key, the mail of a restored tenant would be sent unsigned.
            None => (&key.sealed_with, "cannot sign", true),
        };
        let warning = format!("{} {effect}: it needs the sealing key {needed}", key.name);
        warnings.insert(key.name.clone(), warning);
        is_kept
    });
    warnings
}

/// The DKIM keys and senders that the cluster has before the restore.
struct ExistingKeys<'a> {
    by_name: BTreeMap<&'a str, &'a DkimKey>,
    /// When a rotation last retired a key, by tenant, domain and selector.
    replaced_at: BTreeMap<[&'a str; 3], u64>,
    /// The tenants that may be sending. The empty name stands for mail without a tenant.
    senders: BTreeSet<&'a str>,
}

impl<'a> ExistingKeys<'a> {
    fn new(current: &'a Backup, is_same_cluster: bool) -> Self {
        let mut existing = Self {
            by_name: BTreeMap::new(),
            replaced_at: BTreeMap::new(),
            senders: objects::of_kind(&current.objects, Kind::Tenants).into_keys().collect(),
        };
        if is_same_cluster || !current.configurations.is_empty() {
            existing.senders.insert("");
        }
        for key in current.objects.iter().filter_map(dkim_key) {
            existing.by_name.insert(key.name.as_str(), key);
            existing.senders.insert(key.tenant.as_str());
            if let Some(at) = key.verified_at.filter(|_| !key.replaces.is_empty()) {
                let old = [key.tenant.as_str(), key.domain.as_str(), key.replaces.as_str()];
                let latest = existing.replaced_at.entry(old).or_default();
                *latest = at.max(*latest);
            }
        }
        existing
    }

    /// Whether a rotation has replaced `key`, and not an earlier key with the same selector.
    fn has_replaced(&self, key: &DkimKey) -> bool {
        let name = [key.tenant.as_str(), key.domain.as_str(), key.selector.as_str()];
        let created_at = key.revision.unwrap_or_default().created_at;
        self.replaced_at.get(&name).is_some_and(|at| *at >= created_at)
    }
}

fn dkim_key(row: &StoredObject) -> Option<&DkimKey> {
    if let Some(Any::DkimKey(key)) = &row.object { Some(key) } else { None }
}

#[cfg(test)]
mod tests {
    use convoy_proto::objects::Revision;
    use convoy_state::meta::directory::Object as _;

    use super::*;

    fn key(selector: &str, sealed_with: &str) -> DkimKey {
        DkimKey {
            name: format!("a.example/{selector}"),
            revision: Some(Revision { created_at: 10, ..Revision::default() }),
            tenant: "acme".into(),
            domain: "a.example".into(),
            selector: selector.into(),
            state: DkimKeyState::Active.into(),
            sealed_with: sealed_with.into(),
            ..DkimKey::default()
        }
    }

    /// The states of the keys that are left to restore, and the warnings.
    fn adapted(saved: Vec<DkimKey>, current: Vec<DkimKey>) -> (Vec<DkimKeyState>, Vec<String>) {
        let backup = |keys: Vec<DkimKey>| Backup {
            objects: keys.into_iter().map(|key| key.stored("sealed".into())).collect(),
            ..Backup::default()
        };
        let mut saved = backup(saved);
        let warnings = adapt(&mut saved, &backup(current), &["new".to_owned()]);
        let states = saved.objects.iter().filter_map(dkim_key).map(DkimKey::state).collect();
        (states, warnings.into_values().collect())
    }

    #[test]
    fn a_replaced_key_is_restored_as_retired() {
        for (verified_at, expected) in [
            (Some(20), DkimKeyState::Retired),
            (Some(5), DkimKeyState::Active),
            (None, DkimKeyState::Active),
        ] {
            let r3 = DkimKey { replaces: "r2".into(), verified_at, ..key("r3", "new") };
            assert_eq!(adapted(vec![key("r2", "new")], vec![r3]).0, [expected]);
        }
    }

    #[test]
    fn a_key_that_cannot_be_opened_is_restored_only_for_a_new_tenant() {
        let saved = || vec![key("e2", "old")];
        let (states, warnings) = adapted(saved(), vec![key("r3", "new")]);
        assert!(states.is_empty());
        assert_eq!(warnings, ["a.example/e2 is not restored: it needs the sealing key old"]);
        let (states, warnings) = adapted(saved(), Vec::new());
        assert_eq!(states, [DkimKeyState::Active]);
        assert_eq!(warnings, ["a.example/e2 cannot sign: it needs the sealing key old"]);
        // The cluster has sealed the key again since the backup.
        let (states, warnings) = adapted(saved(), vec![key("e2", "new")]);
        assert!(states.is_empty() && warnings.is_empty());
    }
}
