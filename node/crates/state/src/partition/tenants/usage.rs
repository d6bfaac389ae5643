//! A tenant's queued and recently submitted mail, which counts towards its limits.

use convoy_base::clock::Timestamp;
use convoy_proto::peer::MailVolume;
use convoy_proto::storage::{SubmissionSlot, TenantRow};

/// The periods, in seconds, over which submissions are counted.
pub const PERIODS: [u32; 4] = [1, 60, 3600, 86_400];
/// The number of slots into which a period is divided. A message counts until one period after the
/// last message of its slot, so a steady sender loses at most one slot's share of its rate.
pub(super) const SLOTS: u64 = 10;

/// A quantity of mail. A message's bytes count once for each of its recipients.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Volume {
    pub messages: u64,
    pub recipients: u64,
    pub bytes: u64,
}

impl Volume {
    /// The volume of one message.
    #[must_use]
    pub const fn of_message(recipients: usize, size_bytes: u64) -> Self {
        let recipients = recipients as u64;
        Self { messages: 1, recipients, bytes: size_bytes.saturating_mul(recipients) }
    }

    #[must_use]
    pub const fn plus(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_add(other.messages),
            recipients: self.recipients.saturating_add(other.recipients),
            bytes: self.bytes.saturating_add(other.bytes),
        }
    }

    /// The difference, in which no part is below zero.
    #[must_use]
    pub const fn minus(self, other: Self) -> Self {
        Self {
            messages: self.messages.saturating_sub(other.messages),
            recipients: self.recipients.saturating_sub(other.recipients),
            bytes: self.bytes.saturating_sub(other.bytes),
        }
    }
}

impl From<MailVolume> for Volume {
    fn from(MailVolume { messages, recipients, bytes }: MailVolume) -> Self {
        Self { messages, recipients, bytes }
    }
}

/// What counts towards a tenant's limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// The recipients ever accepted under the name, including those of deleted tenants.
    pub accepted: u64,
    /// The open recipients and their bytes.
    pub queued: Volume,
    /// The messages and recipients submitted within each of [`PERIODS`].
    pub recent: [Volume; PERIODS.len()],
}

impl Usage {
    /// Adds the counters of one partition.
    pub fn add(&mut self, row: &TenantRow, now: Timestamp) {
        self.add_since(row, 0, now);
    }

    /// Adds the counters of one partition, without the submissions before the tenant's creation.
    pub fn add_since(&mut self, row: &TenantRow, created_at: u64, now: Timestamp) {
        self.accepted += row.accepted;
        self.queued.recipients += row.open_recipients;
        self.queued.bytes += row.open_bytes;
        let own = row.recent.iter().filter(|slot| slot.last_at >= created_at);
        for slot in own.filter(|slot| is_current(slot, now.0)) {
            if let Some(at) = PERIODS.iter().position(|period| *period == slot.period_seconds) {
                self.recent[at].messages += slot.messages;
                self.recent[at].recipients += slot.recipients;
            }
        }
    }
}

/// Whether a slot is within its period. One that is further in the future comes from a wrong clock,
/// and must not block the tenant until that time.
fn is_current(slot: &SubmissionSlot, now: u64) -> bool {
    slot.last_at.abs_diff(now) < u64::from(slot.period_seconds) * 1000
}

/// Counts a submitted message in every period, and drops the slots that have expired.
pub(crate) fn count_submission(row: &mut TenantRow, at: u64, recipients: u64) {
    row.recent.retain(|slot| is_current(slot, at));
    for period_seconds in PERIODS {
        let width = u64::from(period_seconds) * 1000 / SLOTS;
        let is_same = |slot: &&mut SubmissionSlot| {
            slot.period_seconds == period_seconds && slot.last_at / width == at / width
        };
        if let Some(slot) = row.recent.iter_mut().rfind(is_same) {
            slot.last_at = slot.last_at.max(at);
            slot.messages += 1;
            slot.recipients += recipients;
        } else {
            let slot = SubmissionSlot { period_seconds, last_at: at, messages: 1, recipients };
            row.recent.push(slot);
        }
    }
}
