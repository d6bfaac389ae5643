//! The mail of one tenant that this node has admitted and that other nodes may not have counted.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, Locator};
use convoy_proto::peer::{TenantLedgerReply, UnappliedMessage};
use convoy_state::partition::tenants::{TenantIndexView, Volume};

/// How long a message counts whose commit has an unknown outcome. If it was stored, the counters
/// include it by then.
const DOUBT_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a stored message counts if the counters never reach its entry.
const APPLY_TIMEOUT: Duration = Duration::from_secs(600);
/// The time within which the counters of every node are expected to include admitted mail.
const PROPAGATION_TIME: Duration = Duration::from_secs(1);

/// A message that is stored, or may be.
struct Unapplied {
    /// The log index at which the counters include the message.
    index: u64,
    volume: Volume,
    until: Instant,
}

#[derive(Default)]
pub(super) struct Account {
    /// The mail whose commit has not ended.
    pub(super) reserved: Volume,
    /// The part of `reserved` that waits for the other nodes' replies, by ticket.
    pub(super) unconfirmed: BTreeMap<u64, Volume>,
    /// The Lamport time at which another node last announced that it exceeds its share, until this
    /// node has seen that mail in its counters.
    pub(super) contended_at: Option<u64>,
    /// Whether the tenant did not exist at the last sweep.
    pub(super) was_unknown: bool,
    /// The messages of each partition in log order, and under `None` those that are in doubt.
    unapplied: BTreeMap<Option<GroupId>, VecDeque<Unapplied>>,
    pub(super) unapplied_sum: Volume,
    /// The mail that was recently admitted in a cluster, and when the first of each part was.
    recent: VecDeque<(Instant, Volume)>,
}

impl Account {
    /// Adds a message that is stored at `at`, or is in doubt.
    pub(super) fn add(&mut self, at: Option<Locator>, volume: Volume) {
        let (index, timeout) = at.map_or((u64::MAX, DOUBT_TIMEOUT), |at| (at.index, APPLY_TIMEOUT));
        let messages = self.unapplied.entry(at.map(|at| at.group)).or_default();
        let place = messages.partition_point(|message| message.index <= index);
        messages.insert(place, Unapplied { index, volume, until: monotonic() + timeout });
        self.unapplied_sum = self.unapplied_sum.plus(volume);
    }

    /// Counts admitted mail towards this node's share, for at least [`PROPAGATION_TIME`].
    pub(super) fn add_recent(&mut self, volume: Volume) {
        let now = monotonic();
        match self.recent.back_mut() {
            Some((since, sum)) if now < *since + PROPAGATION_TIME => *sum = sum.plus(volume),
            _ => self.recent.push_back((now, volume)),
        }
    }

    /// The mail that uses this node's share.
    pub(super) fn share_used(&self) -> Volume {
        self.recent.iter().fold(self.reserved, |sum, (_, volume)| sum.plus(*volume))
    }

    /// Removes the messages that the counters include.
    pub(super) fn prune(&mut self, counters: &TenantIndexView<'_>) {
        let now = monotonic();
        self.recent.retain(|(since, _)| now < *since + 2 * PROPAGATION_TIME);
        self.unapplied.retain(|group, messages| {
            let applied = group.map_or(0, |group| counters.applied(group));
            while let Some(first) = messages.front()
                && (first.index <= applied || first.until <= now)
            {
                self.unapplied_sum = self.unapplied_sum.minus(first.volume);
                messages.pop_front();
            }
            !messages.is_empty()
        });
    }

    pub(super) fn is_empty(&self) -> bool {
        self.reserved == Volume::default()
            && self.unapplied.is_empty()
            && self.recent.is_empty()
            && self.contended_at.is_none()
    }

    /// What the reservation with this ticket must count, without the counters.
    pub(super) fn report(&self, ticket: u64) -> TenantLedgerReply {
        let later = self.unconfirmed.range(ticket.saturating_add(1)..);
        let mut reserved = later.fold(self.reserved, |sum, (_, volume)| sum.minus(*volume));
        let mut unapplied = Vec::new();
        for (group, messages) in &self.unapplied {
            for &Unapplied { index, volume, .. } in messages {
                let Some(GroupId(group)) = *group else {
                    reserved = reserved.plus(volume);
                    continue;
                };
                unapplied.push(UnappliedMessage { group, index, volume: Some(volume.into()) });
            }
        }
        TenantLedgerReply { partitions: Vec::new(), unapplied, reserved: Some(reserved.into()) }
    }
}
