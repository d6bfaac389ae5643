//! A write-back cache for state changes that are applied but not yet written to the database.
//!
//! Most rows are short-lived: a message that is sent immediately lives for a few hundredths of a
//! second, and its accounting rows for a few tenths. Changes are held long enough that most rows
//! never have to be written. Readers see the cached changes through the overlay. After a crash the
//! changes are recreated from the log; an entry is purged from the log only after its changes are
//! written.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_proto::storage as proto;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};

use super::FatalHook;
use super::changes::StateChanges;

/// The maximum time for which changes stay in the cache.
const AGE_MAX: Duration = Duration::from_secs(1);
/// The cache size that triggers an immediate flush. Readers block during a flush.
const BYTES_MAX: usize = 2 << 20;

/// The write-back cache of one group's state in one epoch.
pub(crate) struct WriteBackCache {
    pub(super) group: GroupId,
    pub(super) epoch: u16,
    pub(super) held: RwLock<CachedChanges>,
    pub(super) fatal: FatalHook,
}

#[derive(Default)]
pub(super) struct CachedChanges {
    pub(super) changes: StateChanges,
    /// The applied position of the cached changes; `None` if everything is written.
    pub(super) applied: Option<proto::Applied>,
    /// When the oldest cached change was added.
    pub(super) since: Option<Instant>,
    /// The index up to which the log no longer references any bodies.
    pub(super) swept: u64,
}

impl WriteBackCache {
    /// Adds changes to the cache. Only one thread may call this.
    pub(super) fn add(&self, changes: StateChanges, applied: proto::Applied) {
        let mut held = self.held.write();
        held.changes.absorb(changes);
        held.applied = Some(applied);
        held.since.get_or_insert_with(monotonic);
    }

    /// When the cache must be flushed: immediately if it is full, and `None` if it is empty.
    pub(super) fn due(&self) -> Option<Instant> {
        let held = self.held.read();
        let since = held.since?;
        let full = held.changes.size_bytes() >= BYTES_MAX;
        Some(if full { since } else { since + AGE_MAX })
    }

    /// The epoch of the cached state.
    pub(super) const fn epoch(&self) -> u16 {
        self.epoch
    }

    /// Locks the cache for reading. No flush happens while the guard is held.
    pub(super) fn read(&self) -> MappedRwLockReadGuard<'_, StateChanges> {
        RwLockReadGuard::map(self.held.read(), |held| &held.changes)
    }

    /// Records the index up to which the log no longer references any bodies.
    pub(super) fn set_swept(&self, index: u64) {
        self.held.write().swept = index;
    }

    /// Discards the cached changes, because the state is being removed.
    pub(super) fn forget(&self) {
        *self.held.write() = CachedChanges::default();
    }
}

/// The write-back caches of all groups.
#[derive(Default)]
pub(crate) struct WriteBackCaches(RwLock<HashMap<GroupId, Arc<WriteBackCache>>>);

impl WriteBackCaches {
    /// Creates an empty cache for a fully written state. The group's previous cache is discarded
    /// without being written.
    pub(super) fn begin(
        &self,
        group: GroupId,
        epoch: u16,
        swept: u64,
        fatal: FatalHook,
    ) -> Arc<WriteBackCache> {
        let held = RwLock::new(CachedChanges { swept, ..CachedChanges::default() });
        let recent = Arc::new(WriteBackCache { group, epoch, held, fatal });
        let earlier = self.0.write().insert(group, Arc::clone(&recent));
        if let Some(earlier) = earlier {
            earlier.forget();
        }
        recent
    }

    /// The cache of a group, if the group is open.
    pub(super) fn of(&self, group: GroupId) -> Option<Arc<WriteBackCache>> {
        self.0.read().get(&group).cloned()
    }
}
