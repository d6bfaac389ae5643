//! What counts towards a tenant's limits at one moment, on one node or in the whole cluster.

use std::collections::BTreeMap;

use convoy_base::clock::Timestamp;
use convoy_proto::objects::Tenant;
use convoy_proto::peer::{TenantLedgerReply, TenantRows};
use convoy_state::partition::tenants::{Usage, Volume};

use super::limits::{self, Limit};

#[derive(Default)]
pub(super) struct Standing {
    /// The replicated counters.
    pub(super) usage: Usage,
    /// The stored mail that the counters do not include.
    pub(super) unapplied: Volume,
    /// The mail that may yet be stored.
    pub(super) reserved: Volume,
}

impl Standing {
    /// Adds up the ledgers of several nodes. Each partition's newest counters are used, and a stored
    /// message is added only if those do not include it.
    pub(super) fn of_ledgers(
        ledgers: &[TenantLedgerReply],
        created_at: u64,
        now: Timestamp,
    ) -> Self {
        let mut newest = BTreeMap::<u32, &TenantRows>::new();
        for partition in ledgers.iter().flat_map(|ledger| &ledger.partitions) {
            let known = newest.entry(partition.group).or_insert(partition);
            if known.applied < partition.applied {
                *known = partition;
            }
        }
        let mut standing = Self::default();
        for row in newest.values().flat_map(|partition| partition.rows.values()) {
            standing.usage.add_since(row, created_at, now);
        }
        for ledger in ledgers {
            standing.reserved = standing.reserved.plus(ledger.reserved.unwrap_or_default().into());
            for message in &ledger.unapplied {
                if newest.get(&message.group).is_none_or(|known| known.applied < message.index) {
                    let volume = message.volume.unwrap_or_default();
                    standing.unapplied = standing.unapplied.plus(volume.into());
                }
            }
        }
        standing
    }

    /// The first limit that has no room for `wanted` in one of `shares` parts of what the stored
    /// mail leaves.
    pub(super) fn exceeded(&self, tenant: &Tenant, wanted: Volume, shares: u64) -> Option<Limit> {
        limits::of(tenant, &self.usage, self.unapplied).find(|limit| !limit.allows(wanted, shares))
    }

    /// Whether `whole`, with its reservations, leaves three quarters of the room that this standing
    /// shows.
    pub(super) fn is_close_to(&self, whole: &Self, tenant: &Tenant) -> bool {
        let actual = limits::of(tenant, &whole.usage, whole.unapplied.plus(whole.reserved));
        let known = limits::of(tenant, &self.usage, self.unapplied);
        known.zip(actual).all(|(known, actual)| actual.room() >= known.room() - known.room() / 4)
    }
}
