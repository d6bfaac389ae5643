//! The properties of an event by which reports count it and searches find it. Both read them here,
//! so that a figure and its messages agree.

use std::net::IpAddr;

use convoy_proto::accounting::{EventDetails, RecipientEvent};
use convoy_proto::admin::HistoryEventKind;
use convoy_proto::events::EventType;
use convoy_proto::lookups::{Dimension, Outcome};

pub(crate) const DAY_MS: u64 = 86_400_000;
/// The domains of the queues in which recipients wait without being sent.
pub(crate) const PSEUDO_QUEUES: [&str; 3] = ["{suppressed:", "{malformed}", "{scheduled}"];
pub(crate) const HOUR_MS: u64 = 3_600_000;

/// An event that reports count.
#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub(crate) outcome: Outcome,
    pub(crate) at_ms: u64,
    /// The time since the acceptance.
    pub(crate) delay_ms: u64,
    /// It may have capital letters.
    pub(crate) provider: &'a str,
    pub(crate) source_ip: &'a str,
    pub(crate) tenant: &'a str,
    pub(crate) job: &'a str,
    pub(crate) category: &'a str,
    pub(crate) status: &'a str,
}

impl<'a> Facts<'a> {
    /// Returns `None` for an event that is not counted, and for all events below format 3.
    pub(crate) fn of(event: &'a RecipientEvent) -> Option<Self> {
        let (details, shown) = (event.details.as_ref()?, event.event.as_ref()?);
        let outcome = match details.r#type() {
            EventType::Delivery => Outcome::Delivered,
            EventType::Delay => Outcome::Deferred,
            EventType::Bounce if shown.kind() != HistoryEventKind::Deleted => Outcome::Bounced,
            EventType::OutOfBand => Outcome::RemoteBounce,
            EventType::SpamComplaint => Outcome::Complaint,
            EventType::Unspecified
            | EventType::Pause
            | EventType::Injection
            | EventType::Bounce
            | EventType::PolicyRejection
            | EventType::ListUnsubscribe => return None,
        };
        // The sender of a complaint chooses the text of its source address.
        let is_junk = outcome == Outcome::Complaint && shown.source_ip.parse::<IpAddr>().is_err();
        Some(Self {
            outcome,
            at_ms: details.at_ms,
            delay_ms: details.at_ms.saturating_sub(details.accepted_ms),
            provider: provider(event, details),
            source_ip: if is_junk { "" } else { shown.source_ip.as_str() },
            tenant: &event.tenant,
            job: &event.job,
            category: &details.bounce_category,
            status: &shown.status,
        })
    }

    /// The event's value in a dimension, which is empty if it has none.
    pub(crate) const fn name(&self, dimension: Dimension) -> &'a str {
        match dimension {
            Dimension::Unspecified => "",
            Dimension::Provider => self.provider,
            Dimension::Source => self.source_ip,
            Dimension::Tenant => self.tenant,
            Dimension::Job => self.job,
        }
    }
}

/// The domain of the event's queue, or else of its recipient.
pub(crate) fn provider<'a>(event: &'a RecipientEvent, details: &'a EventDetails) -> &'a str {
    let is_report = matches!(details.r#type(), EventType::OutOfBand | EventType::SpamComplaint);
    let queue = event.event.as_ref().filter(|_| !is_report).and_then(|it| it.queue.split_once('/'));
    match queue {
        Some((domain, _)) if !PSEUDO_QUEUES.iter().any(|it| domain.starts_with(it)) => domain,
        Some(_) | None => {
            let known = if details.recipient.is_empty() { &event.rcpt } else { &details.recipient };
            known.rsplit_once('@').map_or("", |(_, domain)| domain)
        }
    }
}
