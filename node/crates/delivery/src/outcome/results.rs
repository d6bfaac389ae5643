//! Turns the results of an attempt into `AttemptReport`s, the units in which they are committed to
//! the queue.
//!
//! Every accounting record repeats the logged headers of its message, so the records of one attempt
//! can be thousands of times larger than the message. To bound memory, records and DSNs are built
//! for only one report at a time, which ends at [`SPLIT_BYTES`]. A recipient's outcome, record and
//! DSN are always in the same report.

use std::collections::VecDeque;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::Locator;
use convoy_config::Config;
use convoy_message::dsn::Kind;
use convoy_message::headers::Headers;
use convoy_message::{Class, Outcome, RecordType};
use convoy_proto::admin::{TestOutcome, TestResult};
use convoy_state::codec::entry_size::{SPLIT_BYTES, result_bytes};
use convoy_state::model::{AttemptReport, BatchDelay, Excerpt, OpenRecipient, RecipientResult};

use super::attempt::Attempt;
use super::judge::{Effect, Verdict};
use super::retry::{self, Next, greylisting};
use super::{dsns, record};
use crate::observe::watch;

/// An attempt counts as large if its accounting records contain more than this many bytes of logged
/// headers.
const LARGE_BYTES: usize = 256 << 10;

/// The reports of an attempt: one per kind of DSN, split further where they would be too large.
/// `jitter` is between 0 and 1.
pub(crate) fn reports<'a>(
    attempt: &Attempt<'a>,
    verdicts: impl IntoIterator<Item = (&'a OpenRecipient, Verdict)>,
    jitter: f64,
) -> AttemptResults<'a> {
    let pending = |(waiting, verdict): (_, Verdict)| {
        let pending = match next_attempt(attempt, waiting, &verdict, jitter) {
            Next::Retry(at) => Pending::new(waiting, verdict, at),
            Next::Expired => Pending::new(waiting, verdict.expired(), attempt.now),
        };
        Pending { dsn: dsns::dsn_kind(attempt, &pending.result), ..pending }
    };
    AttemptResults::new(attempt, verdicts.into_iter().map(pending).collect())
}

/// When a deferred recipient is due, or that it has expired. For others, the time means nothing.
fn next_attempt(
    attempt: &Attempt<'_>,
    waiting: &OpenRecipient,
    verdict: &Verdict,
    jitter: f64,
) -> Next {
    let Attempt { settings, stored: Excerpt { envelope, .. }, path, now, .. } = *attempt;
    if verdict.outcome.class != Class::Deferred || verdict.effect == Effect::Interrupted {
        return Next::Retry(now);
    }
    let attempts = waiting.attempts.saturating_add(u32::from(verdict.advances_retries()));
    let mut end = retry::expires_at(settings, envelope);
    if path.is_unconfirmed && end <= now && envelope.schedule.is_none() {
        end = end + retry::UNCONFIRMED_GRACE;
    }
    let limits = (end, envelope.schedule.as_deref());
    let next = retry::recipient(settings, now, limits, (attempts, verdict.early_retry), jitter);
    match (next, verdict.due) {
        (Next::Expired, _) => Next::Expired,
        (Next::Retry(_), Some(due)) => Next::Retry(due.min(end)),
        (Next::Retry(at), None) if path.retries_soon => {
            Next::Retry(at.min(now + retry::ADDRESS_MOVE))
        }
        (Next::Retry(at), None) => {
            Next::Retry(greylisting::retry_time(attempt, waiting, verdict, at).min(end))
        }
    }
}

/// Defers recipients for a fault of this node. That bypasses the retry schedule, so it never
/// expires them. Only the first such deferral of a recipient gets an accounting row and the first
/// of `waits`.
pub(crate) fn after_own_fault<'a>(
    attempt: &Attempt<'a>,
    recipients: impl IntoIterator<Item = &'a OpenRecipient>,
    verdict: &Verdict,
    waits: [Duration; 2],
) -> AttemptResults<'a> {
    let defer = |waiting: &'a OpenRecipient| {
        let is_repeated = waiting.is_last(&verdict.outcome);
        let due = attempt.now + waits[usize::from(is_repeated)];
        let pending = Pending::new(waiting, verdict.clone(), due);
        Pending { row_for: pending.row_for.filter(|_| !is_repeated), ..pending }
    };
    AttemptResults::new(attempt, recipients.into_iter().map(defer).collect())
}

/// Builds delay DSNs for those of `recipients` that requested them. No attempt is counted, and
/// their due times do not change.
pub(crate) fn delay_dsns<'a>(
    attempt: &Attempt<'a>,
    recipients: &[u16],
    outcome: &Outcome,
) -> AttemptResults<'a> {
    let waiting = &attempt.stored.waiting;
    let asks = |waiting: &&OpenRecipient| {
        let number = waiting.recipient;
        recipients.contains(&number) && attempt.stored.recipient(number).notify.delay()
    };
    let result = |waiting: &OpenRecipient| {
        RecipientResult::new(waiting.recipient, outcome.clone(), waiting.due)
    };
    let pending =
        |waiting| Pending { result: result(waiting), row_for: None, dsn: Some(Kind::Delay) };
    let notified =
        dsns::may_send_dsn(attempt).then(|| waiting.iter().filter(asks).map(pending).collect());
    AttemptResults::new(attempt, notified.unwrap_or_default())
}

/// A recipient's result that has not been put in a report yet.
pub(crate) struct Pending<'a> {
    pub(crate) result: RecipientResult,
    /// The recipient and its verdict, if the result still needs its accounting record.
    pub(crate) row_for: Option<(&'a OpenRecipient, Verdict)>,
    /// The kind of DSN that the result triggers.
    pub(crate) dsn: Option<Kind>,
}

impl<'a> Pending<'a> {
    /// The result of a verdict, which triggers no DSN.
    pub(crate) fn new(waiting: &'a OpenRecipient, verdict: Verdict, next_due: Timestamp) -> Self {
        let result = RecipientResult {
            reason: verdict.reason,
            counts_as_attempt: verdict.advances_retries(),
            ..RecipientResult::new(waiting.recipient, verdict.outcome.clone(), next_due)
        };
        Self { result, row_for: Some((waiting, verdict)), dsn: None }
    }
}

/// An iterator over the reports of one attempt at one message.
pub(crate) struct AttemptResults<'a> {
    attempt: Attempt<'a>,
    headers: Option<Headers<'a>>,
    /// Results that cause the same kind of DSN are adjacent.
    pending: VecDeque<Pending<'a>>,
    /// True until a report has included the `bcc-upon-delivery` copy.
    lacks_copy: bool,
}

impl<'a> AttemptResults<'a> {
    pub(crate) fn new(attempt: &Attempt<'a>, mut pending: Vec<Pending<'a>>) -> Self {
        pending.sort_by_key(|one| match one.dsn {
            None => 0,
            Some(Kind::Failure) => 1,
            Some(Kind::Delay) => 2,
            Some(Kind::Success) => 3,
        });
        let headers = record::needs_headers(attempt.config).then(|| Headers::parse(attempt.body));
        Self { attempt: *attempt, headers, pending: pending.into(), lacks_copy: true }
    }

    pub(crate) const fn locator(&self) -> Locator {
        self.attempt.stored.locator
    }

    pub(crate) const fn message(&self) -> &'a Excerpt {
        self.attempt.stored
    }

    /// Whether the results follow from a transaction or from the failure of a host, and are not
    /// decided by Convoy alone. Call this before any is put in a report.
    pub(crate) fn are_tried(&self) -> bool {
        let mut verdicts = self.pending.iter().flat_map(|one| &one.row_for).map(|it| &it.1);
        verdicts.any(|it| {
            it.effect == Effect::Attempt
                || it.effect == Effect::Untried && !it.outcome.mta.is_empty()
        })
    }

    /// The results that have not been put in a report yet, without their accounting records.
    pub(crate) fn remaining(&self) -> impl Iterator<Item = &RecipientResult> {
        self.pending.iter().map(|one| &one.result)
    }

    /// The first remaining result, as it is reported to a watch.
    pub(crate) fn for_watch(&self) -> Option<TestResult> {
        let RecipientResult { outcome, next_due, .. } = self.remaining().next()?;
        let (class, next_attempt_ms) = match outcome.class {
            Class::Delivered => (TestOutcome::Delivered, 0),
            Class::Bounced => (TestOutcome::Bounced, 0),
            Class::Deferred => (TestOutcome::Deferred, next_due.as_millis()),
        };
        Some(TestResult {
            outcome: class.into(),
            detail: watch::describe(outcome),
            mta: outcome.mta.clone(),
            delivery_type: self.attempt.path.dlv_type.to_owned(),
            next_attempt_ms,
            ..TestResult::default()
        })
    }

    pub(crate) fn is_large(&self) -> bool {
        is_large(self.attempt.config, self.attempt.body, self.pending.len())
    }

    /// Takes the next results that trigger `dsn`, with their accounting records, up to the size
    /// limit.
    fn take_run(&mut self, dsn: Option<Kind>) -> Vec<RecipientResult> {
        let (mut run, mut bytes) = (Vec::new(), 0);
        while let Some(next) = self.pending.front_mut().filter(|next| next.dsn == dsn) {
            if let Some((waiting, verdict)) = next.row_for.take() {
                let headers = self.headers.as_ref();
                next.result.record =
                    record::of_recipient(&self.attempt, headers, waiting, &verdict);
            }
            bytes += result_bytes(&next.result);
            if bytes > SPLIT_BYTES && !run.is_empty() {
                break;
            }
            run.extend(self.pending.pop_front().map(|one| one.result));
        }
        run
    }
}

impl Iterator for AttemptResults<'_> {
    type Item = AttemptReport;

    fn next(&mut self) -> Option<AttemptReport> {
        let dsn = self.pending.front()?.dsn;
        let results = self.take_run(dsn);
        let notice = dsn.and_then(|kind| dsns::build_dsn(&self.attempt, kind, &results));
        let copy = self.lacks_copy.then(|| dsns::bcc_copy(&self.attempt, &results)).flatten();
        self.lacks_copy &= copy.is_none();
        Some(AttemptReport { locator: self.locator(), results, notice, copy, wait: BatchDelay::No })
    }
}

/// Whether the logged headers of `message`, repeated for `recipients` recipients, make the
/// accounting records large.
pub(crate) fn is_large(config: &Config, message: &[u8], recipients: usize) -> bool {
    if recipients < 2 || !record::needs_headers(config) {
        return false;
    }
    let headers = Headers::parse(message);
    let kinds = [RecordType::Delivery, RecordType::Bounce, RecordType::Transient];
    kinds.into_iter().any(|kind| {
        let logged = headers.values(config.accounting_headers(kind));
        logged.iter().map(|(_, value)| value.len()).sum::<usize>() * recipients > LARGE_BYTES
    })
}

#[cfg(test)]
mod tests;
