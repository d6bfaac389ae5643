//! How much of the history each tenant holds, and who gives way when it is full.
//!
//! A tenant loses its oldest events first, so what it keeps has no gaps. Events without a tenant
//! count as those of one tenant. The counts change only when a segment is closed or loses events.

use std::collections::BTreeMap;

use convoy_proto::accounting::{HistoryBounds, HistoryShare, HistoryShares, TenantBytes};
use prost::Message as _;

use super::keys;
use crate::machine::{Changes, MachineError, Table, View};
use crate::undecodable::get_or_log;

/// The shares, by tenant.
pub(super) struct Shares(BTreeMap<String, HistoryShare>);

impl Shares {
    pub(super) fn read(view: &dyn View) -> Result<Self, MachineError> {
        let row: HistoryShares = get_or_log(view, Table::State, keys::SHARES)?.unwrap_or_default();
        Ok(Self(row.shares.into_iter().map(|share| (share.tenant.clone(), share)).collect()))
    }

    /// Stores the shares that still say something about the segments from `first` on.
    pub(super) fn write(self, first: u64, changes: &mut dyn Changes) {
        let shares = self.0.into_values().filter(|it| it.bytes > 0 || it.kept_from > first);
        let row = HistoryShares { shares: shares.collect() };
        changes.put(Table::State, keys::SHARES, &row.encode_to_vec());
    }

    /// Adds the events of a segment that has been closed.
    pub(super) fn add(&mut self, segment: u64, parts: &[TenantBytes]) {
        for TenantBytes { tenant, bytes } in parts {
            let new = || HistoryShare { tenant: tenant.clone(), ..HistoryShare::default() };
            let share = self.0.entry(tenant.clone()).or_insert_with(new);
            if share.bytes == 0 {
                share.oldest = segment;
            }
            share.bytes += bytes;
        }
    }

    /// Subtracts events that have been removed from a segment.
    pub(super) fn remove(&mut self, segment: u64, parts: &[TenantBytes]) {
        for TenantBytes { tenant, bytes } in parts {
            if let Some(share) = self.0.get_mut(tenant) {
                share.bytes = share.bytes.saturating_sub(*bytes);
                share.kept_from = segment + 1;
            }
        }
    }

    /// Whether several tenants have events.
    pub(super) fn is_contested(&self) -> bool {
        self.0.values().filter(|share| share.bytes > 0).nth(1).is_some()
    }

    /// The next segment in which to make room, and the tenants, in order, that must give up their
    /// events in it. These hold an equal share or more, and at least half as much as the largest.
    pub(super) fn next_to_yield(&mut self, bounds: &HistoryBounds) -> Option<(u64, Vec<String>)> {
        let sizes = || self.0.values().map(|share| share.bytes).filter(|bytes| *bytes > 0);
        let largest = sizes().max()?;
        let least = (sizes().sum::<u64>() / sizes().count() as u64).max(largest / 2);
        let mut large: Vec<_> = self.0.values_mut().filter(|it| it.bytes >= least).collect();
        let segment = large.iter().map(|share| share.oldest).min()?.max(bounds.first);
        large.retain(|share| share.oldest <= segment);
        for share in &mut large {
            share.oldest = segment + 1;
            // A salvaged store may lack the rows from which the rest would be subtracted.
            if share.oldest >= bounds.open {
                share.bytes = 0;
            }
        }
        let tenants = large.iter().map(|share| share.tenant.clone()).collect();
        (segment < bounds.open).then_some((segment, tenants))
    }
}

/// Whether a reader of `tenant`'s events has lost some in `segment` or later, and if so, the first
/// segment from which it has all. Without a tenant, the reader needs the events of all.
pub(super) fn lost_until(
    view: &dyn View,
    bounds: &HistoryBounds,
    tenant: &str,
    segment: u64,
) -> Result<Option<u64>, MachineError> {
    let kept_from = if tenant.is_empty() || segment >= bounds.whole_from {
        bounds.whole_from
    } else {
        Shares::read(view)?.0.get(tenant).map_or(0, |share| share.kept_from)
    };
    Ok(Some(kept_from.max(bounds.first)).filter(|first| segment < *first))
}
