//! Turns the results of an attempt into reports, one at a time.
//!
//! Every accounting record repeats the logged headers of its message, so the records of one attempt
//! can be thousands of times larger than the message. Records and DSNs are therefore built only for
//! the next report, which ends at [`SPLIT_BYTES`]. A recipient's outcome, record and DSN are always
//! in the same report.

use std::collections::VecDeque;

use convoy_base::id::{Locator, QueueName};
use convoy_config::Config;
use convoy_message::dsn::Kind;
use convoy_message::headers::Headers;
use convoy_message::{Class, Outcomes, RecordType};
use convoy_proto::admin::{TestOutcome, TestResult};
use convoy_state::codec::entry_size::{SPLIT_BYTES, result_bytes};
use convoy_state::excerpt::Excerpt;
use convoy_state::model::{AttemptReport, OpenRecipient, RecipientResult};

use super::record::{self, Attempt};
use super::records_and_dsns;
use crate::observe::rates::SharedDomain;
use crate::observe::watch;

/// An attempt counts as large if its accounting records contain more than this many bytes of logged
/// headers.
const LARGE_BYTES: usize = 256 << 10;

/// A recipient's result that has not been put in a report yet.
pub(crate) struct Pending<'a> {
    pub(crate) result: RecipientResult,
    /// The recipient, if the result needs an accounting record that has not been built yet.
    pub(crate) row_for: Option<&'a OpenRecipient>,
    /// The kind of DSN that the result triggers.
    pub(crate) dsn: Option<Kind>,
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
        let headers =
            records_and_dsns::needs_headers(attempt.config).then(|| Headers::parse(attempt.body));
        Self { attempt: *attempt, headers, pending: pending.into(), lacks_copy: true }
    }

    pub(crate) const fn locator(&self) -> Locator {
        self.attempt.stored.locator
    }

    pub(crate) const fn message(&self) -> &'a Excerpt {
        self.attempt.stored
    }

    /// The source address of the attempt, as in its accounting records.
    pub(crate) fn source_ip(&self) -> &'a str {
        &self.attempt.path.source_ip
    }

    /// The results that have not been put in a report yet, without their accounting records.
    pub(crate) fn remaining(&self) -> impl Iterator<Item = &RecipientResult> {
        self.pending.iter().map(|one| &one.result)
    }

    /// The remaining outcomes of those recipients whose domain is not the name of `queue`.
    pub(crate) fn of_other_domains(&self, queue: &QueueName) -> Vec<(SharedDomain, Outcomes)> {
        let of_other = |result: &RecipientResult| {
            let address = &self.attempt.stored.recipient(result.recipient).address;
            let is_own = address.domain().eq_ignore_ascii_case(&queue.domain);
            (!is_own && result.outcomes() != Outcomes::default())
                .then(|| ((queue.clone(), address.domain_key()), result.outcomes()))
        };
        self.remaining().filter_map(of_other).collect()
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
            if let Some(waiting) = next.row_for.take() {
                let (headers, outcome) = (self.headers.as_ref(), &next.result.outcome);
                next.result.record = record::of_recipient(&self.attempt, headers, waiting, outcome);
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
        let notice =
            dsn.and_then(|kind| records_and_dsns::build_dsn(&self.attempt, kind, &results));
        let copy =
            self.lacks_copy.then(|| records_and_dsns::bcc_copy(&self.attempt, &results)).flatten();
        self.lacks_copy &= copy.is_none();
        Some(AttemptReport { locator: self.locator(), results, notice, copy })
    }
}

/// Whether the logged headers of `message`, repeated for `recipients` recipients, make the
/// accounting records large.
pub(crate) fn is_large(config: &Config, message: &[u8], recipients: usize) -> bool {
    if recipients < 2 || !records_and_dsns::needs_headers(config) {
        return false;
    }
    let headers = Headers::parse(message);
    let kinds = [RecordType::Delivery, RecordType::Bounce, RecordType::Transient];
    kinds.into_iter().any(|kind| {
        let logged = headers.values(config.accounting_headers(kind));
        logged.iter().map(|(_, value)| value.len()).sum::<usize>() * recipients > LARGE_BYTES
    })
}
