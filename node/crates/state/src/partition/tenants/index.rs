//! This node's copy of the tenant counters of all partitions.
//!
//! Its replicas update the copy as they apply entries, and the store fetches the rest from other
//! nodes. The newer of two rows always wins, so the sources need no coordination.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::peer::TenantRows;
use convoy_proto::storage::TenantRow;
use parking_lot::{RwLock, RwLockReadGuard};

use super::usage::Usage;

#[derive(Default)]
struct Partition {
    /// The log index up to which the rows are current.
    applied: u64,
    rows: HashMap<Arc<str>, TenantRow>,
    /// The log index of each row's last change, and its tenant.
    by_change: BTreeSet<(u64, Arc<str>)>,
}

impl Partition {
    fn merge(&mut self, tenant: &str, row: TenantRow) {
        let name = match self.rows.get_key_value(tenant) {
            Some((_, known)) if known.changed_at >= row.changed_at => return,
            Some((name, known)) => {
                self.by_change.remove(&(known.changed_at, Arc::clone(name)));
                Arc::clone(name)
            }
            None => tenant.into(),
        };
        self.by_change.insert((row.changed_at, Arc::clone(&name)));
        self.rows.insert(name, row);
    }
}

/// The counters of all tenants in all partitions.
#[derive(Default)]
pub struct TenantIndex(RwLock<BTreeMap<GroupId, Partition>>);

impl TenantIndex {
    /// Adds the rows that have changed in a partition up to the entry `applied`.
    pub fn merge(
        &self,
        group: GroupId,
        applied: u64,
        rows: impl IntoIterator<Item = (String, TenantRow)>,
    ) {
        let mut partitions = self.0.write();
        let partition = partitions.entry(group).or_default();
        partition.applied = partition.applied.max(applied);
        for (tenant, row) in rows {
            partition.merge(&tenant, row);
        }
    }

    /// A consistent view. It blocks the appliers, so it must be dropped soon.
    pub fn view(&self) -> TenantIndexView<'_> {
        TenantIndexView(self.0.read())
    }
}

/// The content of a [`TenantIndex`] at one moment.
pub struct TenantIndexView<'a>(RwLockReadGuard<'a, BTreeMap<GroupId, Partition>>);

impl TenantIndexView<'_> {
    /// The log index of the last entry of a partition that the view includes.
    #[must_use]
    pub fn applied(&self, group: GroupId) -> u64 {
        self.0.get(&group).map_or(0, |partition| partition.applied)
    }

    /// A tenant's counters in one partition.
    #[must_use]
    pub fn row(&self, group: GroupId, tenant: &str) -> Option<&TenantRow> {
        self.0.get(&group)?.rows.get(tenant)
    }

    /// The open recipients in one partition of each tenant that has any.
    pub fn open_recipients(&self, group: GroupId) -> impl Iterator<Item = (&Arc<str>, u64)> {
        let rows = self.0.get(&group).into_iter().flat_map(|partition| &partition.rows);
        rows.map(|(tenant, row)| (tenant, row.open_recipients)).filter(|(_, open)| *open > 0)
    }

    /// A tenant's counters in every partition.
    #[must_use]
    pub fn rows(&self, tenant: &str) -> Vec<TenantRows> {
        let rows_of = |(group, partition): (&GroupId, &Partition)| {
            let row = partition.rows.get(tenant).map(|row| (tenant.to_owned(), row.clone()));
            let rows = row.into_iter().collect();
            TenantRows { group: group.0, applied: partition.applied, rows }
        };
        self.0.iter().map(rows_of).collect()
    }

    /// A tenant's usage, summed over all partitions.
    #[must_use]
    pub fn usage(&self, tenant: &str, now: Timestamp) -> Usage {
        self.usage_since(tenant, 0, now)
    }

    /// Like [`Self::usage`], without the submissions before the tenant's creation.
    #[must_use]
    pub fn usage_since(&self, tenant: &str, created_at: u64, now: Timestamp) -> Usage {
        let mut usage = Usage::default();
        for row in self.0.values().filter_map(|partition| partition.rows.get(tenant)) {
            usage.add_since(row, created_at, now);
        }
        usage
    }

    /// The rows of a partition that changed after entry `after`, and the index from which to
    /// continue. The list ends with the entry at which it reaches `limit` rows.
    #[must_use]
    pub fn changes(
        &self,
        group: GroupId,
        after: u64,
        limit: usize,
    ) -> (Vec<(String, TenantRow)>, u64) {
        let Some(partition) = self.0.get(&group) else { return (Vec::new(), 0) };
        let (mut rows, mut last) = (Vec::new(), after);
        for (index, name) in partition.by_change.range((after.saturating_add(1), Arc::from(""))..) {
            if rows.len() >= limit && *index > last {
                return (rows, last);
            }
            rows.extend(partition.rows.get(name).map(|row| (name.to_string(), row.clone())));
            last = *index;
        }
        (rows, partition.applied)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const GROUP: GroupId = GroupId::partition(0);

    fn row(tenant: &str, changed_at: u64, open_recipients: u64) -> (String, TenantRow) {
        (tenant.to_owned(), TenantRow { changed_at, open_recipients, ..TenantRow::default() })
    }

    #[test]
    fn the_newer_row_wins_and_partitions_add_up() {
        let index = TenantIndex::default();
        index.merge(GROUP, 9, [row("a", 9, 5)]);
        index.merge(GROUP, 4, [row("a", 4, 100)]);
        index.merge(GroupId::partition(1), 2, [row("a", 2, 1), row("b", 2, 7)]);
        assert_eq!(index.view().usage("a", Timestamp(0)).queued.recipients, 6);
        assert_eq!(index.view().applied(GROUP), 9);
    }

    #[test]
    fn changes_are_listed_once_in_pages_of_whole_entries() {
        let index = TenantIndex::default();
        index.merge(GROUP, 3, [row("a", 1, 1), row("b", 2, 1), row("c", 2, 1), row("d", 3, 1)]);
        index.merge(GROUP, 8, [row("a", 5, 2)]);
        let view = index.view();
        assert_eq!(view.changes(GROUP, 0, 1), (vec![row("b", 2, 1), row("c", 2, 1)], 2));
        assert_eq!(view.changes(GROUP, 2, 9), (vec![row("d", 3, 1), row("a", 5, 2)], 8));
        assert_eq!(view.changes(GROUP, 8, 9), (vec![], 8));
    }
}
