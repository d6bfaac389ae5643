//! The narrow limits of a queue: the rates that adaptive shaping has set for single sender and
//! recipient domains of its provider.
//!
//! A queue keeps about one period's worth of the throttled mail in memory and postpones the rest.
//! Postponed mail is brought forward when its rate has doubled or its controller is removed.

use std::borrow::Cow;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use convoy_config::settings::Rate;
use convoy_message::sender_domains::SenderDomains;
use convoy_proto::shaping::{Scope, ScopedController};
use convoy_state::meta::shaping::Controllers;

use crate::limits::{LimitKey, LimitSpec};

const HOUR: Duration = Duration::from_secs(3600);
/// One transaction carries at most one in this many of the recipients of a control period.
const BATCH_DIVISOR: usize = 20;
/// Postponed mail comes due at this multiple of its rate, so that the rate can rise. Once the rate
/// has risen by this factor, the mail is brought forward.
pub(crate) const HEADROOM: u32 = 2;
/// No recipient is postponed for more control periods than this at a time.
pub(crate) const MAX_POSTPONED_PERIODS: u32 = 60;

/// The sender or recipient domain that a narrow limit applies to.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Subject {
    pub(crate) scope: Scope,
    pub(crate) domain: String,
    /// The tenant whose use of a sender domain is limited; may be empty.
    pub(crate) tenant: String,
}

impl Subject {
    /// The subject of a controller and its hourly rate, if it has one.
    pub(crate) fn with_rate(row: &ScopedController) -> Option<(Self, u64)> {
        let per_hour = row.per_hour()?;
        let (domain, tenant) = (row.subject.clone(), row.tenant.clone());
        Some((Self { scope: row.scope(), domain, tenant }, per_hour))
    }

    fn key(&self) -> Cow<'_, str> {
        ScopedController::key_of(&self.domain, &self.tenant)
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let row = ScopedController::new("", self.scope, &self.domain).for_tenant(&self.tenant);
        f.write_str(&row.describe_subject())
    }
}

/// A rate of recipients that a controller has set.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ShapedRate {
    pub(crate) per_hour: u64,
    /// The control period.
    pub(crate) interval: Duration,
}

impl ShapedRate {
    /// The recipients that the rate allows in `time`.
    pub(crate) fn recipients_in(self, time: Duration) -> usize {
        let count = u128::from(self.per_hour) * time.as_millis() / HOUR.as_millis();
        usize::try_from(count).unwrap_or(usize::MAX)
    }

    /// The maximum number of recipients in one transaction.
    pub(crate) fn batch_max(self) -> usize {
        (self.recipients_in(self.interval) / BATCH_DIVISOR).max(1)
    }

    /// The time between the due times of two postponed recipients.
    pub(crate) fn spacing(self) -> Duration {
        HOUR / HEADROOM / u32::try_from(self.per_hour).unwrap_or(u32::MAX).max(1)
    }

    /// The longest time for which a recipient is postponed.
    pub(crate) fn max_delay(self) -> Duration {
        self.interval.saturating_mul(MAX_POSTPONED_PERIODS)
    }
}

/// The narrow limits of one provider, as they were at one time.
#[derive(Clone, Debug)]
pub(crate) struct NarrowLimits {
    controllers: Arc<Controllers>,
    provider: String,
    interval: Duration,
}

impl NarrowLimits {
    /// Returns `None` if the provider has no narrow controller.
    pub(crate) fn new(
        controllers: Arc<Controllers>,
        provider: &str,
        interval: Duration,
    ) -> Option<Self> {
        let has_any = controllers.has_scoped(provider, Scope::SenderDomain)
            || controllers.has_scoped(provider, Scope::RecipientDomain);
        has_any.then(|| Self { controllers, provider: provider.to_owned(), interval })
    }

    /// Whether any sender domain has a controller.
    pub(crate) fn has_senders(&self) -> bool {
        self.controllers.has_scoped(&self.provider, Scope::SenderDomain)
    }

    /// Whether one of a message's sender domains has a controller.
    pub(crate) fn throttles(&self, senders: &SenderDomains) -> bool {
        self.controllers.narrow_for(&self.provider, senders, "").next().is_some()
    }

    /// Whether a subject has a limit that it does not have in `old`.
    pub(crate) fn has_more_than(&self, old: &Self) -> bool {
        let is_new = |row: &ScopedController| {
            let before = old.controllers.scoped(&self.provider, row.scope(), &row.key());
            row.per_hour().is_some() && before.and_then(ScopedController::per_hour).is_none()
        };
        !Arc::ptr_eq(&self.controllers, &old.controllers)
            && self.controllers.scoped_of(&self.provider).any(is_new)
    }

    /// The subjects that limit a message's recipients in `domain`, with the slowest last.
    pub(crate) fn subjects(&self, senders: &SenderDomains, domain: &str) -> Vec<Subject> {
        let rows = self.controllers.narrow_for(&self.provider, senders, domain);
        let mut found: Vec<_> = rows.filter_map(Subject::with_rate).collect();
        found.sort_by_key(|(_, per_hour)| std::cmp::Reverse(*per_hour));
        found.into_iter().map(|(subject, _)| subject).collect()
    }

    /// The rate of a subject, which has no bound if its controller has been removed.
    pub(crate) fn rate(&self, subject: &Subject) -> ShapedRate {
        ShapedRate { per_hour: self.per_hour(subject).unwrap_or(u64::MAX), interval: self.interval }
    }

    /// The cluster-wide limit of a subject, over all virtual MTAs.
    pub(crate) fn limit(&self, subject: &Subject) -> Option<LimitSpec> {
        let rate = Rate { events: self.per_hour(subject)?, period: HOUR };
        let kind = if subject.scope == Scope::SenderDomain { "sender" } else { "domain" };
        let key = format!("adaptive-{kind}-rate {}/* {}", self.provider, subject.key());
        Some(LimitSpec::smooth(LimitKey::from_text(&key), rate))
    }

    fn per_hour(&self, subject: &Subject) -> Option<u64> {
        self.controllers.scoped(&self.provider, subject.scope, &subject.key())?.per_hour()
    }
}
