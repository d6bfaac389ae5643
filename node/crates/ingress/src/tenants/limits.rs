//! A tenant's rate and queue limits, each compared with the tenant's usage.

use convoy_proto::objects::{Rate, Tenant};
use convoy_state::partition::tenants::{PERIODS, Usage, Volume};

use super::refusal::{OVERSIZED, Reason, Refusal};

/// Whether a tenant has any rate or queue limit.
pub(crate) const fn has_limits(tenant: &Tenant) -> bool {
    tenant.max_queued_recipients.is_some()
        || tenant.max_queued_bytes.is_some()
        || !tenant.max_message_rates.is_empty()
        || !tenant.max_recipient_rates.is_empty()
}

/// One limit of a tenant.
pub(super) struct Limit {
    reason: Reason,
    max: u64,
    /// The period of a rate.
    period_seconds: u64,
    /// The mail that counts towards the limit.
    used: Volume,
}

/// All limits of a tenant. `unapplied` is stored mail that `usage` does not include.
pub(super) fn of<'a>(
    tenant: &'a Tenant,
    usage: &'a Usage,
    unapplied: Volume,
) -> impl Iterator<Item = Limit> + 'a {
    let queued = move |reason, max: Option<u64>| {
        max.map(|max| Limit { reason, max, period_seconds: 0, used: usage.queued.plus(unapplied) })
    };
    let rates = move |reason, rates: &'a [Rate]| {
        rates.iter().map(move |&Rate { count, period_seconds }| {
            let at = PERIODS.iter().position(|period| u64::from(*period) >= period_seconds);
            let used = usage.recent[at.unwrap_or(PERIODS.len() - 1)].plus(unapplied);
            Limit { reason, max: count, period_seconds, used }
        })
    };
    (queued(Reason::QueuedRecipients, tenant.max_queued_recipients).into_iter())
        .chain(queued(Reason::QueuedBytes, tenant.max_queued_bytes))
        .chain(rates(Reason::MessageRate, &tenant.max_message_rates))
        .chain(rates(Reason::RecipientRate, &tenant.max_recipient_rates))
}

impl Limit {
    const fn measure(&self, volume: Volume) -> u64 {
        match self.reason {
            Reason::MessageRate => volume.messages,
            Reason::QueuedBytes => volume.bytes,
            _ => volume.recipients,
        }
    }

    /// What the limit has left.
    pub(super) const fn room(&self) -> u64 {
        self.max.saturating_sub(self.measure(self.used))
    }

    /// Whether `wanted` fits into one of `shares` equal parts of what the limit has left.
    pub(super) const fn allows(&self, wanted: Volume, shares: u64) -> bool {
        self.measure(wanted) <= self.room() / shares
    }

    pub(super) fn refusal(&self, tenant: &Tenant, wanted: Volume) -> Refusal {
        let period = match self.period_seconds {
            1 => "second",
            60 => "minute",
            3600 => "hour",
            _ => "day",
        };
        let unit = match self.reason {
            Reason::MessageRate => format!("messages per {period}"),
            Reason::RecipientRate => format!("recipients per {period}"),
            Reason::QueuedBytes => "queued bytes".to_owned(),
            _ => "queued recipients".to_owned(),
        };
        let (name, max) = (&tenant.name, self.max);
        let text = if self.measure(wanted) > max {
            format!("{OVERSIZED} of {max} {unit} of tenant {name}")
        } else {
            format!("tenant {name} would exceed its limit of {max} {unit}, try again later")
        };
        Refusal { reason: self.reason, text }
    }
}
