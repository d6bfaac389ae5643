//! The names of the labels and outcomes by which reports count mail, and functions that compute
//! with the counts in a report.

use std::collections::BTreeMap;

use crate::lookups::{Counts, DelayBucket, LabelFilter, PeriodSum};
use crate::outcomes::Label;

/// All labels, by their numbers.
pub const LABELS: [Label; 16] = [
    Label::Outcome,
    Label::Tenant,
    Label::Provider,
    Label::Source,
    Label::Vmta,
    Label::Pool,
    Label::Job,
    Label::Sender,
    Label::EnvelopeSender,
    Label::Transactional,
    Label::Attempted,
    Label::Category,
    Label::Status,
    Label::Cause,
    Label::Scope,
    Label::Reply,
];

/// A recipient was accepted.
pub const ACCEPTED: &str = "accepted";
/// A recipient was delivered.
pub const DELIVERED: &str = "delivered";
/// An attempt failed, and the mail stayed in the queue.
pub const DEFERRED: &str = "deferred";
/// A recipient was rejected or expired.
pub const BOUNCED: &str = "bounced";
/// A recipient was on a suppression list.
pub const SUPPRESSED: &str = "suppressed";
/// A recipient was deleted or erased from the queue.
pub const DELETED: &str = "deleted";
/// A bounce message came back after the delivery.
pub const REMOTE_BOUNCE: &str = "remote-bounce";
/// A recipient reported the message as spam.
pub const COMPLAINT: &str = "complaint";
/// A recipient unsubscribed.
pub const UNSUBSCRIBE: &str = "unsubscribe";
/// A recipient was deferred for a reason that no receiver gave for this recipient.
pub const POSTPONED: &str = "postponed";
/// The values of [`Label::Outcome`], in the order of the fields of [`Counts`].
pub const OUTCOMES: [&str; 10] = [
    ACCEPTED,
    DELIVERED,
    DEFERRED,
    BOUNCED,
    SUPPRESSED,
    DELETED,
    REMOTE_BOUNCE,
    COMPLAINT,
    UNSUBSCRIBE,
    POSTPONED,
];

/// A value of [`Label::Transactional`] and [`Label::Attempted`].
pub const YES: &str = "yes";
/// The opposite of [`YES`].
pub const NO: &str = "no";
/// The value of [`Label::Attempted`] for a failed attempt that gave no recipient a result.
pub const INCONCLUSIVE: &str = "inconclusive";
/// The cause of a failure without a reply, such as a timeout or a closed connection.
pub const NO_REPLY: &str = "no-reply";

/// The name that users know a label by.
#[must_use]
pub const fn name(label: Label) -> &'static str {
    match label {
        Label::Outcome => "outcome",
        Label::Tenant => "tenant",
        Label::Provider => "provider",
        Label::Source => "source",
        Label::Vmta => "vmta",
        Label::Pool => "pool",
        Label::Job => "job",
        Label::Sender => "sender",
        Label::EnvelopeSender => "envelope-sender",
        Label::Transactional => "transactional",
        Label::Attempted => "attempted",
        Label::Category => "category",
        Label::Status => "status",
        Label::Cause => "cause",
        Label::Scope => "scope",
        Label::Reply => "reply",
    }
}

/// The label with this [`name`], which may have `_` in place of `-`.
#[must_use]
pub fn parse(text: &str) -> Option<Label> {
    let text = text.replace('_', "-");
    LABELS.into_iter().find(|label| name(*label) == text)
}

/// Selects the events whose `label` has one of `values`.
#[must_use]
pub fn filter(label: Label, values: &[&str]) -> LabelFilter {
    LabelFilter { label: label.into(), values: values.iter().copied().map(str::to_owned).collect() }
}

/// The counts in the order of [`OUTCOMES`].
#[must_use]
pub const fn numbers(counts: &Counts) -> [u64; OUTCOMES.len()] {
    [
        counts.accepted,
        counts.delivered,
        counts.deferred,
        counts.bounced,
        counts.suppressed,
        counts.deleted,
        counts.remote_bounces,
        counts.complaints,
        counts.unsubscribes,
        counts.postponed,
    ]
}

/// The inverse of [`numbers`].
#[must_use]
pub const fn counts(numbers: [u64; OUTCOMES.len()]) -> Counts {
    Counts {
        accepted: numbers[0],
        delivered: numbers[1],
        deferred: numbers[2],
        bounced: numbers[3],
        suppressed: numbers[4],
        deleted: numbers[5],
        remote_bounces: numbers[6],
        complaints: numbers[7],
        unsubscribes: numbers[8],
        postponed: numbers[9],
    }
}

/// Adds up periods. The result is period 0, and always has counts.
#[must_use]
pub fn sum(periods: &[PeriodSum]) -> PeriodSum {
    let (mut totals, mut delays) = ([0_u64; OUTCOMES.len()], BTreeMap::new());
    for period in periods {
        for (total, more) in totals.iter_mut().zip(numbers(&period.counts.unwrap_or_default())) {
            *total = total.saturating_add(more);
        }
        for more in &period.delays {
            let bucket = delays.entry(more.upto_ms).or_insert(DelayBucket { count: 0, ..*more });
            bucket.count = bucket.count.saturating_add(more.count);
        }
    }
    PeriodSum { period: 0, counts: Some(counts(totals)), delays: delays.into_values().collect() }
}

/// The middle, in milliseconds, of the bucket that has this percentile. `None` without deliveries.
#[must_use]
pub fn percentile(delays: &[DelayBucket], percent: u64) -> Option<u64> {
    let total: u128 = delays.iter().map(|bucket| u128::from(bucket.count)).sum();
    let rank = (total * u128::from(percent.min(100))).div_ceil(100).max(1);
    let mut seen = 0_u128;
    let bucket = delays.iter().find(|bucket| {
        seen += u128::from(bucket.count);
        seen >= rank
    })?;
    Some(bucket.above_ms.midpoint(bucket.upto_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn labels_are_listed_by_number_and_found_by_name() {
        for (number, label) in LABELS.into_iter().enumerate() {
            assert_eq!((label as usize, parse(name(label))), (number, Some(label)));
        }
        assert_eq!(parse("envelope_sender"), Some(Label::EnvelopeSender));
        assert_eq!(parse("hour"), None);
    }

    #[test]
    fn a_sum_has_the_counts_and_percentiles_of_all_periods() {
        let period = |above_ms: u64, count: u64| PeriodSum {
            period: 3,
            counts: Some(counts([1, 2, 3, 4, 5, 6, 7, 8, 9, 10])),
            delays: vec![DelayBucket { above_ms, upto_ms: above_ms + 10, count }],
        };
        let all = sum(&[period(90, 1), period(0, 20), period(10, 49), period(0, 30)]);
        assert_eq!(numbers(&all.counts.unwrap()), [4, 8, 12, 16, 20, 24, 28, 32, 36, 40]);
        let found = [0, 50, 51, 99, 100].map(|percent| percentile(&all.delays, percent).unwrap());
        assert_eq!(found, [5, 5, 15, 15, 95]);
        assert_eq!(percentile(&[], 50), None);
    }
}
