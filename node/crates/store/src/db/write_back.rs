//! States of groups that are applied and not written to the database yet.
//!
//! Most rows live for a moment: a message that is sent at once comes and goes within a few hundredths
//! of a second, its accounting rows within a few tenths. They wait here for so long that most of them
//! need not be written at all. Who reads a state sees them ([`super::overlay`]). After a crash they
//! are made again from the log, which is purged only of what is written.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::GroupId;
use convoy_proto::storage as proto;
use parking_lot::{MappedRwLockReadGuard, RwLock, RwLockReadGuard};
use prost::Message as _;

use super::changes::StateChanges;
use super::database::{Database, Family};
use super::{FatalHook, StoreError, keys};

/// Changes wait no longer.
const AGE_MAX: Duration = Duration::from_secs(1);
/// More are written at once. Who reads waits for that.
const BYTES_MAX: usize = 2 << 20;

/// The recent changes of one group's state in one epoch.
pub(crate) struct Recent {
    group: GroupId,
    epoch: u16,
    held: RwLock<Held>,
    fatal: FatalHook,
}

#[derive(Default)]
struct Held {
    changes: StateChanges,
    /// What they were applied up to, when that is not written.
    applied: Option<proto::Applied>,
    /// When the first of them came.
    since: Option<Instant>,
    /// Bodies up to this entry are not in the log any more.
    swept: u64,
}

impl Recent {
    /// Adds changes. To be called by one thread.
    pub(super) fn add(&self, changes: StateChanges, applied: proto::Applied) {
        let mut held = self.held.write();
        held.changes.absorb(changes);
        held.applied = Some(applied);
        held.since.get_or_insert_with(monotonic);
    }

    /// When the changes have to be written; now, when there are many.
    pub(super) fn due(&self) -> Option<Instant> {
        let held = self.held.read();
        let since = held.since?;
        let full = held.changes.size_bytes() >= BYTES_MAX;
        Some(if full { since } else { since + AGE_MAX })
    }

    /// Its epoch.
    pub(super) const fn epoch(&self) -> u16 {
        self.epoch
    }

    /// For reading. Nothing moves to the database meanwhile.
    pub(super) fn read(&self) -> MappedRwLockReadGuard<'_, StateChanges> {
        RwLockReadGuard::map(self.held.read(), |held| &held.changes)
    }

    /// Says up to which entry the log has given up its bodies.
    pub(super) fn set_swept(&self, index: u64) {
        self.held.write().swept = index;
    }

    /// Writes the changes, not synced. Nobody misses one: they leave memory afterwards. When that
    /// fails the node stops, whoever asked for it. Blocks.
    pub(super) fn write_out(&self, database: &Database) -> Result<(), StoreError> {
        let mut held = self.held.write();
        let Some(applied) = &held.applied else { return Ok(()) };
        let mut batch = database.batch_of(held.changes.size_bytes());
        held.changes.write_to(keys::state(self.group, self.epoch), &mut batch);
        // Those whose log record is still there are left to the sweep.
        for part in held.changes.released.iter().filter(|part| part.index <= held.swept) {
            batch.delete(Family::Body, &keys::body(self.group, *part));
        }
        let key = keys::meta(self.group, keys::Meta::Applied(self.epoch));
        batch.put(Family::Meta, &key, &applied.encode_to_vec());
        database.write(batch, false).inspect_err(|error| {
            self.fatal.report(&format!("{}: {error}", self.group));
        })?;
        *held = Held { swept: held.swept, ..Held::default() };
        Ok(())
    }

    /// Forgets the changes: the state is removed.
    pub(super) fn forget(&self) {
        *self.held.write() = Held::default();
    }
}

/// The recent changes of all groups.
#[derive(Default)]
pub(crate) struct Recents(RwLock<HashMap<GroupId, Arc<Recent>>>);

impl Recents {
    /// Begins with a state that is wholly written. That of an earlier epoch is not written any more.
    pub(super) fn begin(
        &self,
        group: GroupId,
        epoch: u16,
        swept: u64,
        fatal: FatalHook,
    ) -> Arc<Recent> {
        let held = RwLock::new(Held { swept, ..Held::default() });
        let recent = Arc::new(Recent { group, epoch, held, fatal });
        let earlier = self.0.write().insert(group, Arc::clone(&recent));
        if let Some(earlier) = earlier {
            earlier.forget();
        }
        recent
    }

    /// Those of a group.
    pub(super) fn of(&self, group: GroupId) -> Option<Arc<Recent>> {
        self.0.read().get(&group).cloned()
    }
}
