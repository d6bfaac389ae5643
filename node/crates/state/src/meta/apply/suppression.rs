//! Applies changes to the suppression lists. [`crate::meta::suppression`] describes their rows.
//!
//! Only the names of the lists are kept in memory, so startup takes the same time however long the
//! lists are.

use std::collections::BTreeSet;
use std::ops::Range;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::{
    EntryFilter, LearnedFrom, RowPosition, Suppression, SuppressionChange, SuppressionEdit,
    SuppressionKey, Tenant,
};
use prost::Message as _;

use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use super::suppression_count;
use crate::legacy::Feature;
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::directory::Directory;
use crate::meta::model::{BadRow, Cluster};
use crate::meta::suppression::row::{Entries, Item, Rules};
use crate::meta::suppression::{
    TABLE, TenantOutcome, domain, has_expired, hashed, is_expiring_bounce, is_learned, key,
    list_end, normalise, shorten, stored, stored_entries,
};

/// The key prefix of the lists that have had an entry. The value is the tenant's name.
pub(super) const LISTS: &[u8] = b"suppression/list/";
/// The key prefix of the position of each partition's last learned accounting row.
const LEARNED: &[u8] = b"suppression/learned/";
/// The number of sorted entries from which one scan costs less than a lookup for each.
const SCAN_ENTRIES: usize = 32;

fn list_key(tenant: &str) -> Vec<u8> {
    [LISTS, tenant.as_bytes()].concat()
}

/// Reads the tenant's name from a row under [`LISTS`].
pub(super) fn list_name(value: &[u8]) -> Result<String, BadRow> {
    String::from_utf8(value.to_vec()).map_err(|_| BadRow("a suppression list"))
}

/// Reads the names of the lists that may have entries.
pub(super) fn open(view: &dyn View) -> Result<BTreeSet<String>, MachineError> {
    let mut lists = BTreeSet::new();
    for_each_row(view, LISTS, |_, value| {
        lists.insert(list_name(value)?);
        Ok(())
    })?;
    Ok(lists)
}

/// Adds and then removes entries, and returns how many changed. Invalid addresses, expired entries
/// and entries of unknown tenants are skipped.
pub(super) fn apply(
    cluster: &Cluster,
    at: EntryInfo,
    change: SuppressionChange,
    changes: &mut dyn Changes,
) -> Result<CommandResult, MachineError> {
    let SuppressionChange { add, remove, keep_stronger, learned_from } = change;
    let is_from_rows = learned_from.is_some();
    let seen = match learned_from {
        None => 0,
        Some(from) if from.rows.len() == add.len() && from.rows.is_sorted_by_key(position) => {
            advance_mark(&from, changes)?
        }
        Some(_) => return Ok(CommandResult::Refused),
    };
    let mut editor = Editor::new(cluster, at, keep_stronger, &add, changes)?;
    // The bounce of a malformed recipient must not suppress a domain.
    editor.takes_domains &= !is_from_rows;
    editor.run(add.into_iter().skip(seen), &remove).map(CommandResult::Changed)
}

/// Like [`apply`], for an import, a removal by filter, or a tenant's change of its own list.
pub(super) fn apply_edit(
    cluster: &Cluster,
    at: EntryInfo,
    edit: SuppressionEdit,
    changes: &mut dyn Changes,
) -> Result<TenantOutcome, MachineError> {
    let SuppressionEdit { change, import_id, remove_only, by_tenant, confirm } = edit;
    let SuppressionChange { add, remove, keep_stronger, .. } = change.unwrap_or_default();
    // A removal by filter skips protected entries.
    let whole_rows = if remove_only.is_none() { &remove[..] } else { &[] };
    if by_tenant && let Some(refusal) = refusal(cluster, at, &add, whole_rows, changes)? {
        return Ok(refusal);
    }
    let mut editor = Editor::new(cluster, at, keep_stronger, &add, changes)?;
    (editor.import_id, editor.remove_only) = (import_id, remove_only);
    editor.rules.is_tenant = by_tenant;
    for key in confirm.iter().filter(|_| Feature::Holds.is_enabled_at(cluster.level)) {
        editor.confirm(key)?;
    }
    editor.run(add.into_iter(), &remove).map(TenantOutcome::Changed)
}

/// Refuses a tenant's change if it would exceed the tenant's quota or remove a protected entry.
fn refusal(
    cluster: &Cluster,
    at: EntryInfo,
    add: &[Suppression],
    remove: &[SuppressionKey],
    changes: &mut dyn Changes,
) -> Result<Option<TenantOutcome>, MachineError> {
    let (directory, now) = (&cluster.directory, Timestamp(at.proposed_at));
    for (position, SuppressionKey { tenant, address }) in (0..).zip(remove) {
        if directory.tenant_options(tenant).protect_learned_entries
            && let Ok(address) = normalise(address)
        {
            for name in hashed::names(hash_secrets(cluster), &address) {
                if stored(changes, &key(tenant, &name), now)?.iter().flatten().any(is_learned) {
                    return Ok(Some(TenantOutcome::Protected(position)));
                }
            }
        }
    }
    if let Some(Suppression { tenant, .. }) = add.first()
        && let Some(quota) = directory.tenant_options(tenant).max_suppressions
    {
        let Some(room) = suppression_count::room(tenant, quota, changes)? else {
            return Ok(Some(TenantOutcome::Counting));
        };
        if add.len() as u64 > room && count_unlisted(cluster, changes, add)? > room {
            return Ok(Some(TenantOutcome::OverQuota));
        }
    }
    Ok(None)
}

/// The secrets under which a removal looks for the entries of an erased address.
fn hash_secrets(cluster: &Cluster) -> &[[u8; 32]] {
    if Feature::Erasure.is_enabled_at(cluster.level) { &cluster.recipient_secrets.0 } else { &[] }
}

/// The name of the row for an address or, if that is allowed, for a whole domain.
fn row_name(address: &str, takes_domains: bool) -> Option<String> {
    if takes_domains { domain::row_name(address).ok() } else { normalise(address).ok() }
}

/// The number of different addresses in `entries` that have no row.
fn count_unlisted(
    cluster: &Cluster,
    view: &dyn View,
    entries: &[Suppression],
) -> Result<u64, MachineError> {
    let takes_domains = Feature::SuppressionDomains.is_enabled_at(cluster.level);
    let row_key = |it: &Suppression| Some(key(&it.tenant, &row_name(&it.address, takes_domains)?));
    let mut count = 0;
    for row in entries.iter().filter_map(row_key).collect::<BTreeSet<_>>() {
        count += u64::from(view.get(TABLE, &row)?.is_none());
    }
    Ok(count)
}

/// A range of keys without rows that starts at the first of many sorted entries, as an import sends
/// them. The range is empty for other entries.
fn vacant_keys(view: &dyn View, entries: &[Suppression]) -> Result<Range<Vec<u8>>, MachineError> {
    let in_order =
        |a: &Suppression, b: &Suppression| a.tenant == b.tenant && a.address <= b.address;
    let [first, .., last] = entries else { return Ok(Range::default()) };
    if entries.len() < SCAN_ENTRIES || !entries.is_sorted_by(in_order) {
        return Ok(Range::default());
    }
    let (start, end) = (key(&first.tenant, &first.address), key(&last.tenant, &last.address));
    let next_row = view.scan(TABLE, &start, &end, 1)?.pop();
    Ok(start..next_row.map_or(end, |row| row.key))
}

/// Deletes a tenant's list.
pub(super) fn delete_list(lists: &mut BTreeSet<String>, tenant: &str, changes: &mut dyn Changes) {
    if lists.remove(tenant) {
        changes.delete(Table::State, &list_key(tenant));
        changes.delete_range(TABLE, &key(tenant, ""), &list_end(tenant));
    }
}

const fn position(row: &RowPosition) -> (u64, u32) {
    (row.index, row.n)
}

/// Raises a partition's high-water mark to the last row, and returns the number of rows that were
/// at or below it already.
fn advance_mark(from: &LearnedFrom, changes: &mut dyn Changes) -> Result<usize, MachineError> {
    let key = [LEARNED, &from.partition.to_be_bytes()].concat();
    let mark = changes.get(Table::State, &key)?.map(|row| decode(&row)).transpose()?;
    let seen = from.rows.partition_point(|row| Some(position(row)) <= mark.as_ref().map(position));
    if let Some(last) = from.rows[seen..].last() {
        changes.put(Table::State, &key, &last.encode_to_vec());
    }
    Ok(seen)
}

/// The application of one command's entries.
struct Editor<'a> {
    directory: &'a Directory,
    secrets: &'a [[u8; 32]],
    changes: &'a mut dyn Changes,
    now: Timestamp,
    /// The rules, without those that depend on the list.
    rules: Rules,
    /// Whether the command may name whole domains.
    takes_domains: bool,
    /// The import of the added entries; empty if they have none.
    import_id: String,
    /// The entries to remove, if not all of an address.
    remove_only: Option<EntryFilter>,
    /// Keys that are known to have no row.
    vacant: Range<Vec<u8>>,
}

impl<'a> Editor<'a> {
    fn new(
        cluster: &'a Cluster,
        at: EntryInfo,
        keep_stronger: bool,
        add: &[Suppression],
        changes: &'a mut dyn Changes,
    ) -> Result<Self, MachineError> {
        let keeps_covered = Feature::SuppressionUndo.is_enabled_at(cluster.level);
        let vacant = vacant_keys(changes, add)?;
        Ok(Self {
            directory: &cluster.directory,
            secrets: hash_secrets(cluster),
            changes,
            now: Timestamp(at.proposed_at),
            rules: Rules {
                keep_stronger,
                keeps_covered,
                keeps_opt_outs: cluster.level >= 7,
                ..Rules::default()
            },
            takes_domains: Feature::SuppressionDomains.is_enabled_at(cluster.level),
            import_id: String::new(),
            remove_only: None,
            vacant,
        })
    }

    /// Adds and then removes entries, and returns how many changed.
    fn run(
        mut self,
        add: impl Iterator<Item = Suppression>,
        remove: &[SuppressionKey],
    ) -> Result<u64, MachineError> {
        let mut changed = 0;
        for entry in add {
            changed += u64::from(self.add(entry)?);
        }
        for entry in remove {
            changed += self.remove(entry)?;
        }
        Ok(changed)
    }

    /// Stores an entry, and returns whether that changed the active entries.
    fn add(&mut self, mut new: Suppression) -> Result<bool, MachineError> {
        let tenant = std::mem::take(&mut new.tenant);
        let Some(address) = row_name(&std::mem::take(&mut new.address), self.takes_domains) else {
            return Ok(false);
        };
        if has_expired(&new, self.now) || !self.ensure_list(&tenant) {
            return Ok(false);
        }
        shorten(&mut new);
        let key = key(&tenant, &address);
        let old = self.read_for_update(&key)?;
        let mut row = old.clone().unwrap_or_default();
        let new = Item { entry: new, import_id: self.import_id.clone() };
        let is_changed = row.add(new, self.rules_of(&tenant), self.now);
        if old.as_ref() != Some(&row) {
            self.changes.put(TABLE, &key, &row.encode());
        }
        if old.is_none() {
            self.count(&tenant, &key, 1)?;
        }
        Ok(is_changed)
    }

    /// Makes the expiring entry of a bounce permanent, if the address still has one.
    fn confirm(&mut self, of: &SuppressionKey) -> Result<(), MachineError> {
        let Some(address) = row_name(&of.address, false) else { return Ok(()) };
        let row = stored_entries(self.changes, &key(&of.tenant, &address), self.now)?;
        let mut all = row.into_iter().flat_map(|it| it.active.into_iter().chain(it.covered));
        let is_learned = |it: &Item| it.import_id.is_empty() && is_expiring_bounce(&it.entry);
        let Some(Item { entry, .. }) = all.find(is_learned) else { return Ok(()) };
        self.add(Suppression { tenant: of.tenant.clone(), address, expires_at: None, ..entry })?;
        Ok(())
    }

    fn rules_of(&self, tenant: &str) -> Rules {
        let protects = self.directory.tenant_options(tenant).protect_learned_entries;
        Rules { protects, ..self.rules }
    }

    /// Records that a row was created or deleted, if its list has a quota.
    fn count(&mut self, tenant: &str, key: &[u8], by: i64) -> Result<(), MachineError> {
        if self.directory.tenant_options(tenant).max_suppressions.is_none() {
            return Ok(());
        }
        suppression_count::adjust(tenant, key, by, self.changes)
    }

    /// The unexpired entries of a row that the caller may write; `None` if there is no row.
    fn read_for_update(&mut self, key: &[u8]) -> Result<Option<Entries>, MachineError> {
        if key < self.vacant.start.as_slice() || key >= self.vacant.end.as_slice() {
            return stored_entries(self.changes, key, self.now);
        }
        // The row may exist from now on, and a list can name an address twice.
        key.clone_into(&mut self.vacant.start);
        self.vacant.start.push(0);
        Ok(None)
    }

    /// Deletes entries of an address. With a filter, returns their number, and otherwise 1 if any
    /// was in effect.
    fn remove(&mut self, entry: &SuppressionKey) -> Result<u64, MachineError> {
        let Some(address) = row_name(&entry.address, self.takes_domains) else { return Ok(0) };
        let mut removed = 0;
        for name in hashed::names(self.secrets, &address) {
            removed += self.remove_row(&entry.tenant, &name)?;
        }
        Ok(if self.remove_only.is_some() { removed } else { removed.min(1) })
    }

    fn remove_row(&mut self, tenant: &str, name: &str) -> Result<u64, MachineError> {
        let key = key(tenant, name);
        let Some(mut row) = stored_entries(self.changes, &key, self.now)? else { return Ok(0) };
        let removed = match &self.remove_only {
            Some(filter) => row.remove(filter, self.rules_of(tenant), self.now),
            None if self.rules.keep_stronger => 0,
            None => u64::from(!std::mem::take(&mut row.active).is_empty()),
        };
        if row.active.is_empty() {
            self.changes.delete(TABLE, &key);
            self.count(tenant, &key, -1)?;
        } else if removed > 0 {
            self.changes.put(TABLE, &key, &row.encode());
        }
        Ok(removed)
    }

    /// Records that a list has entries. Returns false if its tenant does not exist.
    fn ensure_list(&mut self, tenant: &str) -> bool {
        if self.directory.has_suppression_list(tenant) {
            return true;
        }
        if !tenant.is_empty() && self.directory.get::<Tenant>(tenant).is_none() {
            return false;
        }
        self.changes.put(Table::State, &list_key(tenant), tenant.as_bytes());
        self.directory.contents().write().suppression_lists.insert(tenant.to_owned());
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::api::SuppressionQuery;
    use crate::machine::Memory;
    use crate::meta::suppression::{expired, find, has_expired_bounce, page};

    const ADDRESS: &str = "b@x.example";

    fn entry(source: &str, expires_at: Option<u64>) -> Suppression {
        Suppression {
            address: ADDRESS.to_owned(),
            source: source.to_owned(),
            expires_at,
            allows_transactional: source == "unsubscribe",
            ..Suppression::default()
        }
    }

    fn imported(add: Vec<Suppression>) -> Memory {
        let mut state = Memory::default();
        let change = SuppressionChange { add, keep_stronger: true, ..Default::default() };
        let at = EntryInfo { index: 1, proposed_at: 1 };
        apply(&Cluster::default(), at, change, &mut state).unwrap();
        state
    }

    /// The sources of the entries that stop transactional mail and other mail.
    fn stopped_by(state: &Memory, now: u64) -> [String; 2] {
        [true, false].map(|transactional| {
            let addresses = vec![ADDRESS.to_owned()];
            let query = SuppressionQuery { tenant: String::new(), transactional, addresses };
            find(state, &query, Timestamp(now)).unwrap().remove(0).unwrap_or_default().source
        })
    }

    #[test]
    fn only_the_unexpired_entry_of_a_bounce_is_confirmed() {
        let key = SuppressionKey { tenant: String::new(), address: ADDRESS.to_owned() };
        for (source, level, proposed_at, expected) in [
            ("bounce", 6, 5, "bounce"),
            ("bounce", 6, 20, ""),
            ("bounce", 5, 5, ""),
            ("api", 6, 5, ""),
        ] {
            let mut state = imported(vec![entry(source, Some(10))]);
            let edit = SuppressionEdit { confirm: vec![key.clone()], ..Default::default() };
            let cluster = Cluster { level, ..Cluster::default() };
            apply_edit(&cluster, EntryInfo { index: 2, proposed_at }, edit, &mut state).unwrap();
            assert_eq!(stopped_by(&state, 100), [expected; 2], "{source} {level} {proposed_at}");
        }
    }

    #[test]
    fn the_expired_entry_of_a_bounce_is_remembered_for_a_while() {
        let state = imported(vec![entry("bounce", Some(10))]);
        let key = SuppressionKey { tenant: String::new(), address: ADDRESS.to_uppercase() };
        let seen = |now| {
            let is_swept = !expired(&state, &[], 10, Timestamp(now)).unwrap().keys.is_empty();
            (has_expired_bounce(&state, &key, Timestamp(now)).unwrap(), is_swept)
        };
        assert_eq!([5, 100, 1 << 40].map(seen), [(false, false), (true, false), (false, true)]);
    }

    #[test]
    fn a_whole_domain_needs_its_format_and_is_never_learned() {
        for (address, level, is_from_row, expected) in [
            ("@X.example", 5, false, "any"),
            ("@x.example", 4, false, ""),
            ("@x.example", 5, true, ""),
            ("*@x.example", 5, true, ""),
            ("@example", 5, false, ""),
        ] {
            let add = vec![Suppression { address: address.to_owned(), ..entry("any", None) }];
            let rows = vec![RowPosition { index: 1, n: 0 }];
            let learned_from = is_from_row.then_some(LearnedFrom { partition: 1, rows });
            let change = SuppressionChange { add, learned_from, ..Default::default() };
            let (mut state, at) = (Memory::default(), EntryInfo { index: 1, proposed_at: 1 });
            apply(&Cluster { level, ..Cluster::default() }, at, change, &mut state).unwrap();
            assert_eq!(stopped_by(&state, 2), [expected; 2], "{address} at level {level}");
        }
    }

    #[test]
    fn a_sorted_import_keeps_the_entries_that_it_meets() {
        let of = |n: usize, source| Suppression {
            address: format!("a{n:03}@x.example"),
            ..entry(source, None)
        };
        for known in [0, 20, SCAN_ENTRIES] {
            let mut state = imported(vec![of(known, "bounce")]);
            // Each address comes twice, and the second entry is the weaker one.
            let twice = |n| [of(n, "import"), of(n, "unsubscribe")];
            let add = (0..=SCAN_ENTRIES).flat_map(twice).collect();
            let change = SuppressionChange { add, keep_stronger: true, ..Default::default() };
            let at = EntryInfo { index: 2, proposed_at: 1 };
            let result = apply(&Cluster::default(), at, change, &mut state).unwrap();
            assert_eq!(result, CommandResult::Changed(SCAN_ENTRIES as u64), "{known}");
            for n in 0..=SCAN_ENTRIES {
                let row = stored(&state, &key("", &of(n, "").address), Timestamp(1)).unwrap();
                let sources: Vec<_> = row.unwrap().into_iter().map(|it| it.source).collect();
                assert_eq!(sources, [if n == known { "bounce" } else { "import" }], "{known} {n}");
            }
        }
    }

    #[test]
    fn each_entry_of_an_address_lasts_until_its_own_expiry() {
        let (bounce, unsubscribe) = (entry("bounce", Some(10)), entry("unsubscribe", Some(20)));
        for add in [vec![bounce.clone(), unsubscribe.clone()], vec![unsubscribe, bounce]] {
            let state = imported(add);
            for (now, sources, deleted) in [
                (9, ["bounce", "bounce"], 0),
                (10, ["", "unsubscribe"], 0),
                (20, ["", ""], 0),
                (1 << 40, ["", ""], 1),
            ] {
                assert_eq!(stopped_by(&state, now), sources, "at {now}");
                assert_eq!(expired(&state, &[], 9, Timestamp(now)).unwrap().keys.len(), deleted);
            }
        }
    }

    #[test]
    fn an_entry_replaces_those_that_it_covers() {
        let (unsubscribe, complaint) = (entry("unsubscribe", None), entry("complaint", None));
        let state = imported(vec![unsubscribe, entry("bounce", Some(10)), complaint.clone()]);
        assert_eq!(state, imported(vec![complaint]));
    }

    #[test]
    fn both_entries_of_an_address_are_on_one_page_and_can_be_imported_again() {
        let other = Suppression { address: "a@x.example".to_owned(), ..entry("bounce", None) };
        let state = imported(vec![other, entry("unsubscribe", None), entry("bounce", Some(10))]);
        for limit in [1, 2] {
            let first = page(&state, "", "", limit, Timestamp(2)).unwrap();
            let last = page(&state, "", &first.next_page_token, limit, Timestamp(2)).unwrap();
            assert_eq!((first.entries.len(), last.entries.len()), (1, 2));
            assert_eq!(last.next_page_token, "");
            assert_eq!(imported([first.entries, last.entries].concat()), state);
        }
    }
}
