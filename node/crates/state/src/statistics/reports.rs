//! The operator's reports: the outcomes of all mail, and of each provider, source address, tenant
//! and job, by hour and by day.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use convoy_base::clock::Timestamp;
use convoy_message::{Status, status};
use convoy_proto::lookups::{
    Dimension, Figures, Outcome, ReportReply, ReportRequest, ReportRow, ReportSpan, ReportStep,
    StoredFigures, Subject,
};

use super::facts::{DAY_MS, HOUR_MS};
use super::sums::DELAY_BOUNDS_S;

/// Begins the part of a key that names a subject.
pub(crate) const NAMED: u8 = 1;

/// The most causes that a reply lists separately.
pub(crate) const SHOWN_CAUSES: usize = 200;

/// A length of time by which events are summed.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    pub(crate) code: u8,
    pub(crate) length_ms: u64,
    /// How many are kept, including the current one.
    pub(crate) kept: u32,
}

pub(crate) const HOUR: Step = Step { code: b'h', length_ms: HOUR_MS, kept: 24 };
pub(crate) const DAY: Step = Step { code: b'd', length_ms: DAY_MS, kept: 30 };

impl Step {
    pub(crate) fn number(self, time_ms: u64) -> u32 {
        u32::try_from(time_ms / self.length_ms).unwrap_or(u32::MAX)
    }

    /// The first of the last `count` steps.
    pub(crate) fn first_of(self, count: u32, now: Timestamp) -> u32 {
        self.number(now.0).saturating_sub(count - 1)
    }
}

pub(crate) fn subject_key(
    rest_key: &[u8],
    dimension: Dimension,
    tenant: &str,
    name: &str,
) -> Vec<u8> {
    let tenant = if dimension == Dimension::Job { tenant } else { "" };
    let mut key = [rest_key, &[NAMED], tenant.as_bytes(), &[0], name.as_bytes()].concat();
    if dimension == Dimension::Provider {
        key[rest_key.len()..].make_ascii_lowercase();
    }
    key
}

/// The steps of a report.
pub(crate) struct Steps {
    pub(crate) step: Step,
    pub(crate) numbers: Range<u32>,
    /// Earlier ones were asked for, but are no longer kept.
    starts_late: bool,
}

/// Chooses the steps of a report. `oldest` returns the number of the first one that is kept.
pub(crate) fn range(
    request: &ReportRequest,
    now: Timestamp,
    oldest: impl Fn(Step) -> u32,
) -> Steps {
    let (usual, count) = match request.span() {
        ReportSpan::Day => (HOUR, HOUR.kept),
        ReportSpan::Week => (DAY, 7),
        ReportSpan::Month => (DAY, DAY.kept),
    };
    let since_ms = match (request.since_ms, request.until_ms) {
        (0, 0) => u64::from(usual.first_of(count, now)) * usual.length_ms,
        (0, until_ms) => until_ms.saturating_sub(u64::from(count) * usual.length_ms),
        (since_ms, _) => since_ms,
    };
    // "24 hours ago" is just before the oldest hour. Two whole days would be a worse answer.
    let grace_ms = if since_ms.is_multiple_of(DAY_MS) { 0 } else { HOUR_MS };
    let has_hours = HOUR.number(since_ms.saturating_add(grace_ms)) >= HOUR.first_of(HOUR.kept, now);
    let step = match request.step() {
        ReportStep::Hour => HOUR,
        ReportStep::Unspecified if has_hours => HOUR,
        ReportStep::Unspecified | ReportStep::Day => DAY,
    };
    let last_ms = request.until_ms.checked_sub(1).map_or(now.0, |ms| ms.min(now.0));
    let (first, oldest) = (step.number(since_ms), oldest(step));
    let numbers = first.max(oldest)..step.number(last_ms).saturating_add(1);
    Steps { step, numbers, starts_late: first < oldest }
}

/// The figures of a report, before they are sorted.
#[derive(Default)]
pub(crate) struct Found {
    pub(crate) total: StoredFigures,
    pub(crate) steps: Vec<Figures>,
    /// By the part of the key that names the subject, which is empty for all others.
    pub(crate) rows: BTreeMap<Vec<u8>, Figures>,
    pub(crate) may_lack_events: bool,
}

impl Found {
    pub(crate) fn into_reply(
        self,
        request: &ReportRequest,
        range: &Steps,
        now: Timestamp,
    ) -> ReportReply {
        let (mut causes, step_ms) = (self.total.causes, range.step.length_ms);
        causes.sort_by_key(|cause| Reverse(cause.count));
        for cause in &mut causes {
            description(&cause.status).unwrap_or_default().clone_into(&mut cause.description);
        }
        ReportReply {
            start_ms: u64::from(range.numbers.start) * step_ms,
            end_ms: (u64::from(range.numbers.end) * step_ms).min(now.0),
            starts_late: range.starts_late,
            may_lack_events: self.may_lack_events,
            step_ms,
            steps: self.steps,
            total: Some(self.total.figures.unwrap_or_default()),
            causes,
            total_rows: self.rows.len() as u64,
            rows: rows(self.rows, request),
            delay_bounds_ms: DELAY_BOUNDS_S.map(|bound| bound * 1000).into(),
            ..ReportReply::default()
        }
    }
}

fn rows(sums: BTreeMap<Vec<u8>, Figures>, request: &ReportRequest) -> Vec<ReportRow> {
    let weight = |it: &Figures| match request.sort() {
        Outcome::Delivered => it.delivered,
        Outcome::Deferred => it.deferred,
        Outcome::Bounced => it.bounced,
        Outcome::RemoteBounce => it.remote_bounces,
        Outcome::Complaint => it.complaints,
        Outcome::Unspecified => {
            it.delivered + it.deferred + it.bounced + it.remote_bounces + it.complaints
        }
    };
    let mut sums: Vec<_> = sums.into_iter().collect();
    sums.sort_by_key(|(_, figures)| Reverse(weight(figures)));
    if request.max_items > 0 {
        sums.truncate(request.max_items as usize);
    }
    let row = |(key, figures): (Vec<u8>, Figures)| ReportRow {
        subject: subject_of(key.strip_suffix(&[FORMER]).unwrap_or(&key)),
        is_former_tenant: key.ends_with(&[FORMER]),
        figures: Some(figures),
        queued: None,
    };
    sums.into_iter().map(row).collect()
}

/// Follows the key of a former tenant's subject in [`Found`]. UTF-8 never has this byte.
pub(crate) const FORMER: u8 = 0xff;

pub(crate) fn subject_of(key: &[u8]) -> Option<Subject> {
    let text = String::from_utf8_lossy(key.strip_prefix(&[NAMED])?);
    let (tenant, name) = text.split_once('\0')?;
    Some(Subject { name: name.to_owned(), tenant: tenant.to_owned() })
}

/// The meaning of an enhanced status code.
#[must_use]
pub fn description(code: &str) -> Option<&'static str> {
    let (class, rest) = code.split_once('.')?;
    let (subject, detail) = rest.split_once('.')?;
    Some(status::text(Status(class.parse().ok()?, subject.parse().ok()?, detail.parse().ok()?)))
}
