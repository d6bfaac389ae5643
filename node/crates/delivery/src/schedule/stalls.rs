//! Decides when expired mail may bounce without another attempt because its server hangs.
//!
//! A *stall* is an attempt that fails only after a long wait. If every expired message had to wait
//! for a timeout of its own, a long queue would take very long to bounce. Once several messages to
//! a domain have stalled, that domain's expired mail therefore bounces without an attempt.
//!
//! A queue may have mail for many domains, so each is judged separately. The whole queue counts as
//! stalled only if several domains have stalled and nothing was delivered in between.
//!
//! A single stall may be caused by its message. It bounces only the mail that expired while waiting
//! for that attempt, and only if the queue has stopped delivering.

use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::MessageId;
use convoy_message::Outcome;

use crate::outcome::attempt::DeliveryPath;

/// A domain is stalled after this many different messages, and a queue after this many domains.
/// Fewer may be the fault of the messages.
const PROOF: usize = 3;
/// How many stalls are remembered for each queue.
const RECENT_MAX: usize = 64;

/// An attempt that has stalled.
pub(crate) struct Stall {
    pub(crate) at: Instant,
    pub(crate) lasted: Duration,
    pub(crate) domain: String,
    pub(crate) message: MessageId,
    /// The outcome for the mail that expires behind it.
    pub(crate) outcome: Outcome,
    pub(crate) path: Box<DeliveryPath>,
}

/// The expired mail that bounces after a stall.
pub(crate) enum Reach {
    Queue,
    Domains(BTreeSet<String>),
    /// The mail of the stall's domain that has expired since the attempt began.
    Waiting,
}

/// The stalls of one queue.
#[derive(Default)]
pub(crate) struct Stalls {
    /// The messages that have stalled since the last delivery to their domain, oldest first.
    recent: VecDeque<(String, MessageId)>,
    /// Up to `PROOF` domains that have stalled since the queue's last delivery.
    domains: BTreeSet<String>,
    /// The latest stall, until it is taken.
    latest: Option<Box<Stall>>,
    delivered_at: Option<Instant>,
}

impl Stalls {
    pub(super) fn any(&self) -> bool {
        !self.recent.is_empty()
    }

    pub(crate) fn record(&mut self, stall: Stall) {
        self.recent.retain(|(domain, id)| *id != stall.message || *domain != stall.domain);
        if self.recent.len() >= RECENT_MAX {
            self.recent.pop_front();
        }
        self.recent.push_back((stall.domain.clone(), stall.message));
        if self.domains.len() < PROOF {
            self.domains.insert(stall.domain.clone());
        }
        self.latest = Some(Box::new(stall));
    }

    /// Forgets the stalls of the domains to which the queue has just delivered.
    pub(crate) fn delivered(&mut self, domains: impl Iterator<Item = String>) {
        for domain in domains {
            self.recent.retain(|it| it.0 != domain);
            self.domains.clear();
            self.delivered_at = Some(monotonic());
            if self.recent.is_empty() {
                return;
            }
        }
    }

    /// Returns the latest stall once, if it bounces any mail.
    pub(crate) fn take(&mut self) -> Option<(Stall, Reach)> {
        let stall = *self.latest.take()?;
        if self.domains.len() >= PROOF {
            return Some((stall, Reach::Queue));
        }
        let count = |domain: &String| self.recent.iter().filter(|it| it.0 == *domain).count();
        let stalled = self.recent.iter().filter(|it| count(&it.0) >= PROOF);
        let domains: BTreeSet<String> = stalled.map(|it| it.0.clone()).collect();
        // Transactions that were in progress may still have ended early in the stall.
        let is_early = |at: Instant| stall.at.saturating_duration_since(at) > stall.lasted / 2;
        if !domains.contains(&stall.domain) && self.delivered_at.is_none_or(is_early) {
            return Some((stall, Reach::Waiting));
        }
        (!domains.is_empty()).then_some((stall, Reach::Domains(domains)))
    }
}

#[cfg(test)]
mod tests {
    use convoy_message::{Class, Status};

    use super::*;
    use crate::outcome::classify::local_outcome;

    /// The domains that are stalled after `events`, or `*` for all. `a1` is a stall of message 1
    /// for domain `a`, and `a+` is a delivery to that domain during the later stalls. `?` is
    /// the mail that has expired behind the last stall.
    fn stalled(events: &str) -> String {
        let mut table = Stalls::default();
        for event in events.split(' ') {
            let domain = event[..1].to_owned();
            let Ok(message) = event[1..].parse::<u128>().map(MessageId) else {
                table.delivered(std::iter::once(domain));
                continue;
            };
            let (at, outcome) = (monotonic(), local_outcome(Class::Deferred, Status(4, 4, 2), ""));
            let (lasted, path) = (Duration::from_secs(3600), Box::default());
            table.record(Stall { at, lasted, domain, message, outcome, path });
        }
        let found = table.take();
        assert!(table.take().is_none(), "a stall is taken once");
        match found {
            None => String::new(),
            Some((_, Reach::Queue)) => "*".to_owned(),
            Some((_, Reach::Waiting)) => "?".to_owned(),
            Some((_, Reach::Domains(domains))) => domains.into_iter().collect(),
        }
    }

    #[test]
    fn only_different_messages_without_a_delivery_between_them_count() {
        for (events, expected) in [
            ("a1 a2 a3", "a"),
            ("a1", "?"),
            ("a+ a1", ""),
            ("a1 a2 a1 a2", "?"),
            ("a1 a2 a+ a3", ""),
            ("a1 b+ a2 b4 a3", "a"),
            ("a1 a2 a3 a+", ""),
            ("a1 b2 c3", "*"),
            ("a1 b2 d+ c3", ""),
        ] {
            assert_eq!(stalled(events), expected, "{events}");
        }
    }
}
