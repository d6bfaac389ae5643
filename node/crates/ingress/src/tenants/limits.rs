//! A tenant's rate and queue limits, each compared with the tenant's usage.

use convoy_proto::objects::{Rate, Tenant};
use convoy_smtp::reply::Remedy;
use convoy_state::partition::tenants::{PERIODS, Usage, Volume};

use super::refusal::{Refusal, RefusalKind};

/// The periods of rates, as replies name them and in seconds.
const PERIOD_NAMES: [(&str, u64); 4] =
    [("second", 1), ("minute", 60), ("hour", 3600), ("day", 86_400)];

/// Whether a tenant has any rate or queue limit.
pub(crate) const fn has_limits(tenant: &Tenant) -> bool {
    tenant.max_queued_recipients.is_some()
        || tenant.max_queued_bytes.is_some()
        || !tenant.max_message_rates.is_empty()
        || !tenant.max_recipient_rates.is_empty()
}

/// One limit of a tenant.
pub(super) struct Limit {
    reason: RefusalKind,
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
    (queued(RefusalKind::QueuedRecipients, tenant.max_queued_recipients).into_iter())
        .chain(queued(RefusalKind::QueuedBytes, tenant.max_queued_bytes))
        .chain(rates(RefusalKind::MessageRate, &tenant.max_message_rates))
        .chain(rates(RefusalKind::RecipientRate, &tenant.max_recipient_rates))
}

impl Limit {
    const fn measure(&self, volume: Volume) -> u64 {
        match self.reason {
            RefusalKind::MessageRate => volume.messages,
            RefusalKind::QueuedBytes => volume.bytes,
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
        let period = PERIOD_NAMES.into_iter().find(|(_, seconds)| *seconds == self.period_seconds);
        let (period, seconds) = period.unwrap_or(("day", 86_400));
        // A rate is counted in tenths of its period, so it gains room at that interval.
        let wait = u16::try_from(seconds.div_ceil(10)).ok().filter(|_| self.period_seconds > 0);
        let unit = match self.reason {
            RefusalKind::MessageRate => format!("messages per {period}"),
            RefusalKind::RecipientRate => format!("recipients per {period}"),
            RefusalKind::QueuedBytes => "queued bytes".to_owned(),
            _ => "queued recipients".to_owned(),
        };
        let (name, max) = (&tenant.name, self.max);
        let remedy = if self.measure(wanted) > max { Remedy::Split } else { Remedy::Wait(wait) };
        let text = if remedy == Remedy::Split {
            format!("this submission alone exceeds the limit of {max} {unit} of tenant {name}")
        } else {
            format!("tenant {name} would exceed its limit of {max} {unit}, try again later")
        };
        Refusal { reason: self.reason, text, remedy: Some(remedy) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tenants::refusal::{Refusals, remedy};

    #[test]
    fn the_reply_for_a_limit_tells_how_long_to_wait() {
        let tenant = Tenant { name: "day".into(), ..Tenant::default() };
        for (reason, period_seconds, recipients, expected) in [
            (RefusalKind::MessageRate, 1, 1, Remedy::Wait(Some(1))),
            (RefusalKind::MessageRate, 60, 1, Remedy::Wait(Some(6))),
            (RefusalKind::RecipientRate, 3600, 1, Remedy::Wait(Some(360))),
            (RefusalKind::RecipientRate, 86_400, 1, Remedy::Wait(Some(8640))),
            (RefusalKind::QueuedRecipients, 0, 1, Remedy::Wait(None)),
            (RefusalKind::RecipientRate, 3600, 3, Remedy::Split),
        ] {
            let limit = Limit { reason, max: 2, period_seconds, used: Volume::of_message(2, 1) };
            let refusal = limit.refusal(&tenant, Volume::of_message(recipients, 1));
            assert_eq!(remedy(&Refusals::default().reply(refusal)), Some(expected));
        }
        let suspended =
            Refusal { reason: RefusalKind::Suspended, text: String::new(), remedy: None };
        assert_eq!(remedy(&Refusals::default().reply(suspended)), Some(Remedy::Wait(Some(60))));
    }
}
