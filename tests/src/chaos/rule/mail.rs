//! How long each recipient of the ordinary load has waited, and what a rate limit adds to that.

use std::collections::HashMap;
use std::time::Duration;

use super::{DELIVERY_TIME, Period};
use crate::history::{At, History, Limit, Recipient, Rule};
use crate::load::Load;

/// An accepted recipient that its receiver does not reject.
#[derive(Clone, Copy, Debug)]
pub(super) struct Queued {
    pub(super) to: Recipient,
    pub(super) receiver: usize,
    pub(super) accepted: At,
    /// When it was first delivered.
    pub(super) left: Option<At>,
    /// When a middlebox's fault first hit its data or its final dot.
    pub(super) hit_in_data: Option<At>,
}

/// The mail to which the rule applies.
#[derive(Debug)]
pub(in crate::chaos) struct Mail {
    pub(super) queued: Vec<Queued>,
    /// Each receiver whose rate limit may hold up a backlog, with the time that one recipient takes.
    pub(super) rates: Vec<(usize, Duration)>,
}

impl Mail {
    pub(in crate::chaos) fn of(history: &History, load: &Load, periods: &[Period]) -> Self {
        let mut left = HashMap::new();
        for transaction in history.transactions.iter().filter(|transaction| transaction.accepted) {
            for to in &transaction.recipients {
                left.entry(*to).or_insert(transaction.dot);
            }
        }
        let mut queued = Vec::new();
        for sent in history.sent.iter().filter(|sent| sent.id < load.total && sent.is_accepted()) {
            let accepted = sent.attempts.last().map_or(At::ZERO, |attempt| attempt.ended);
            let wanted = sent.recipients().filter(|to| !sent.refused.contains(&to.n));
            queued.extend(wanted.map(|to| Queued {
                to,
                receiver: load.domain_of(to),
                accepted,
                left: left.get(&to).copied(),
                hit_in_data: history.hit_in_data.get(&to).copied(),
            }));
        }
        let rate = |limit: &Limit| match limit.rule {
            Rule::Recipients(most, window) => Some((limit.receiver.into(), window / most)),
            Rule::Connections(_) | Rule::Connects(..) => None,
        };
        // The load stays below the limits, so only a longer wait than the usual one leaves a backlog.
        let has_backlog = periods.iter().any(|period| period.limit > DELIVERY_TIME);
        let rates = history.limits.iter().filter(|_| has_backlog).filter_map(rate).collect();
        Self { queued, rates }
    }

    /// The time that a receiver's rate limit adds to a wait that has begun at `began`. What `limit`
    /// has beyond the usual time is spent on timeouts. The backlog after those, which an earlier
    /// period may have left too, must leave at that rate.
    pub(super) fn backlog_time(&self, receiver: usize, began: At, limit: Duration) -> Duration {
        let rate = self.rates.iter().find(|(limited, _)| *limited == receiver);
        let Some((_, each)) = rate else { return Duration::ZERO };
        let end = began + limit.saturating_sub(DELIVERY_TIME);
        let waits = |it: &&Queued| {
            it.receiver == receiver && it.accepted <= end && it.left.is_none_or(|at| at > end)
        };
        self.queued.iter().filter(waits).map(|_| each).sum()
    }

    /// The longest [`Self::backlog_time`] of any receiver.
    pub(in crate::chaos) fn longest_backlog_time(&self, began: At, limit: Duration) -> Duration {
        let times =
            self.rates.iter().map(|(receiver, _)| self.backlog_time(*receiver, began, limit));
        times.max().unwrap_or_default()
    }
}
