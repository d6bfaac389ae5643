//! The limits on inbound connections: `total-max-smtp-in` and those of each `<source-group>`.
//!
//! Reserved connections belong to their groups. All others are shared fairly.

use std::collections::HashMap;
use std::ops::Deref;
use std::sync::Arc;

use convoy_base::descriptors::Lease;
use convoy_base::fair_share::{Newcomer, Party, Slot, Slots};
use convoy_base::serial::Mutex;
use convoy_config::settings::Config;

use crate::metrics::Counters;

/// The open connections of all listeners.
pub(crate) struct Connections {
    counters: Arc<Counters>,
    slots: Slots,
    /// Groups without connections have no entry.
    groups: Arc<Mutex<HashMap<String, GroupCount>>>,
}

#[derive(Clone, Copy, Default)]
struct GroupCount {
    all: u32,
    reserved: u32,
}

/// Counts a connection against its `<source-group>`.
pub(crate) struct Membership {
    groups: Arc<Mutex<HashMap<String, GroupCount>>>,
    group: String,
    is_reserved: bool,
}

impl Drop for Membership {
    fn drop(&mut self) {
        let mut groups = self.groups.lock();
        let Some(count) = groups.get_mut(&self.group) else { return };
        count.all -= 1;
        count.reserved -= u32::from(self.is_reserved);
        if count.all == 0 {
            groups.remove(&self.group);
        }
    }
}

/// Counts a connection as open, and keeps its share of the file descriptor budget.
pub(crate) struct ConnectionPermit {
    counters: Arc<Counters>,
    _descriptor: Lease,
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.counters.close_connection();
    }
}

/// All that an open connection holds. The permit comes last, so that a connection that is no longer
/// counted has freed its slot.
pub(crate) struct ConnectionSlot {
    slot: Slot,
    _membership: Option<Membership>,
    _permit: ConnectionPermit,
}

impl Deref for ConnectionSlot {
    type Target = Slot;

    fn deref(&self) -> &Slot {
        &self.slot
    }
}

impl Connections {
    pub(crate) fn new(counters: Arc<Counters>) -> Self {
        Self { counters, slots: Slots::new(0), groups: Arc::default() }
    }

    /// A permit without a slot, unless `max` connections are open. The SMTP sink shares nothing.
    pub(crate) fn try_permit(&self, max: u32, descriptor: Lease) -> Option<ConnectionPermit> {
        self.counters.open_connection(u64::from(max)).then(|| self.permit(descriptor))
    }

    fn permit(&self, descriptor: Lease) -> ConnectionPermit {
        ConnectionPermit { counters: Arc::clone(&self.counters), _descriptor: descriptor }
    }

    /// Counts a connection against a group, unless the group is full.
    pub(crate) fn join(&self, config: &Config, group: &str) -> Option<Membership> {
        let limits = config.source_groups.get(group);
        let mut groups = self.groups.lock();
        let count = groups.get(group).copied().unwrap_or_default();
        if limits.and_then(|limits| limits.max_smtp_in).is_some_and(|max| count.all >= max) {
            return None;
        }
        // After a reload, other connections may still occupy the reservation.
        let open = self.slots.used() + reserved_in_use(&groups);
        let is_reserved = limits.is_some_and(|limits| count.reserved < limits.reserved_smtp_in)
            && open < u64::from(config.server.total_max_smtp_in);
        let reserved = count.reserved + u32::from(is_reserved);
        groups.insert(group.to_owned(), GroupCount { all: count.all + 1, reserved });
        Some(Membership { groups: Arc::clone(&self.groups), group: group.to_owned(), is_reserved })
    }

    /// The slot of a connection for which its group had a reservation.
    pub(crate) fn reserved_slot(&self, membership: &Membership, party: &Party) -> Option<Slot> {
        membership.is_reserved.then(|| self.slots.exempt(party.clone()))
    }

    /// Whether a slot is free but reserved.
    pub(crate) fn has_unused_reservation(&self, config: &Config) -> bool {
        reservations(config) > reserved_in_use(&self.groups.lock())
    }

    /// Applies the configured limits to the shared slots.
    pub(crate) fn follow(&self, config: &Config) {
        let reserved = reservations(config).max(reserved_in_use(&self.groups.lock()));
        let total = u64::from(config.server.total_max_smtp_in);
        self.slots.set_capacity(total.saturating_sub(reserved));
    }

    /// Requests a shared slot.
    pub(crate) fn arrive(&self, config: &Config, party: Party) -> Newcomer<'_> {
        self.follow(config);
        self.slots.arrive(party)
    }

    /// Counts the connection that has got `slot` as open.
    pub(crate) fn open(
        &self,
        config: &Config,
        slot: Slot,
        membership: Option<Membership>,
        descriptor: Lease,
    ) -> ConnectionSlot {
        self.counters.count_connection(config.server.total_max_smtp_in.into());
        ConnectionSlot { slot, _membership: membership, _permit: self.permit(descriptor) }
    }
}

fn reservations(config: &Config) -> u64 {
    config.source_groups.values().map(|group| u64::from(group.reserved_smtp_in)).sum()
}

fn reserved_in_use(groups: &HashMap<String, GroupCount>) -> u64 {
    groups.values().map(|count| u64::from(count.reserved)).sum()
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;

    use super::*;

    #[test]
    fn a_permit_is_released_when_its_connection_ends() {
        let counters = Arc::new(Counters::default());
        let connections = Connections::new(Arc::clone(&counters));
        let permit = || connections.try_permit(2, Lease::default());
        let (first, _second) = (permit().unwrap(), permit().unwrap());
        assert!(permit().is_none());
        drop(first);
        assert!(permit().is_some());
        let figures = counters.figures();
        assert_eq!((figures.connections, figures.top_connections), (1, 2));
        assert_eq!((figures.accepted_connections, figures.refused_connections), (3, 1));
    }

    #[tokio::test]
    async fn source_groups_have_limits_and_reserved_slots() {
        let text = "total-max-smtp-in 5\n<source-group big>\n max-smtp-in 2\n</source-group>\n\
                    <source-group vip>\n reserved-smtp-in 2\n</source-group>\n";
        let (config, connections) =
            (Config::from_text(text).unwrap(), Connections::new(Arc::default()));
        let enter = |group: &str| {
            let membership = connections.join(&config, group)?;
            let shared = || connections.arrive(&config, Party::Operator).slot().now_or_never();
            let slot = connections.reserved_slot(&membership, &Party::Operator).or_else(shared)?;
            Some(connections.open(&config, slot, Some(membership), Lease::default()))
        };
        let [one, _two] = [enter("big").unwrap(), enter("big").unwrap()];
        assert!(enter("big").is_none(), "the group is full");
        let other = enter("other").unwrap();
        assert!(enter("other").is_none(), "the remaining two slots are reserved");
        assert!(connections.has_unused_reservation(&config));
        let vips = [enter("vip").unwrap(), enter("vip").unwrap()];
        assert!(enter("vip").is_none(), "all slots are in use");
        let tenant = connections.arrive(&config, Party::of(Some("a")));
        assert!(tenant.is_promised() && !vips.iter().any(|vip| vip.is_revoked()));
        drop((tenant, one, other));
        assert!(enter("vip").is_some() && enter("big").is_some());
        assert_eq!(connections.counters.figures().accepted_connections, 7);
    }
}
