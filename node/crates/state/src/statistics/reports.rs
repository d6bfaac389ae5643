//! The operator's reports: the outcomes of all mail, and of each provider, source address, tenant
//! and job, by hour and by day.
//!
//! A key consists of [`PREFIX`], the step (1 byte), its number since 1970 (4) and the dimension
//! (1). That row is the sum of the subjects that have no row of their own. The key of such a row
//! continues with [`NAMED`], the tenant of a job, a zero byte and the name. With [`QUOTA`] and a
//! tenant, a row counts the subjects that this tenant's mail has added.

#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::ops::Range;

use convoy_base::clock::Timestamp;
use convoy_message::{Status, status};
use convoy_schema::accounting::RecipientEvent;
use convoy_schema::lookups::{
    Dimension, Figures, Outcome, ReportReply, ReportRequest, ReportRow, ReportSpan, ReportStep,
    StoredFigures, Subject,
};
use prost::Message as _;

use super::facts::{DAY_MS, Facts, HOUR_MS};
use super::sums::{
    DELAY_BOUNDS_S, MAX_NAME_BYTES, MAX_NAMES, STORED_CAUSES, add_event, add_figures, add_row,
};
use crate::machine::{Changes, MachineError, Table, View};
use crate::undecodable::{decode_or_log, get_or_log};

const PREFIX: &[u8] = b"reports/";
const NAMED: u8 = 1;
const QUOTA: u8 = 2;
/// The key of the hour at which old rows were last removed.
const SWEPT_KEY: &[u8] = b"reports-swept";

/// The most subjects of one dimension that have their own rows in a step. One tenant's mail adds at
/// most [`MAX_NAMES`] of them, so that it cannot displace those of the others.
const MAX_SUBJECTS: u32 = 2000;
/// The most causes that a reply lists separately.
pub(crate) const SHOWN_CAUSES: usize = 200;

pub(crate) const DIMENSIONS: [Dimension; 5] = [
    Dimension::Unspecified,
    Dimension::Provider,
    Dimension::Source,
    Dimension::Tenant,
    Dimension::Job,
];

/// A length of time by which events are summed.
#[derive(Clone, Copy)]
pub(crate) struct Step {
    code: u8,
    pub(crate) length_ms: u64,
    /// How many are kept, including the current one.
    kept: u32,
}

pub(crate) const HOUR: Step = Step { code: b'h', length_ms: HOUR_MS, kept: 24 };
pub(crate) const DAY: Step = Step { code: b'd', length_ms: DAY_MS, kept: 30 };

impl Step {
    pub(crate) fn number(self, time_ms: u64) -> u32 {
        u32::try_from(time_ms / self.length_ms).unwrap_or(u32::MAX)
    }

    /// The first of the last `count` steps.
    fn first_of(self, count: u32, now: Timestamp) -> u32 {
        self.number(now.0).saturating_sub(count - 1)
    }

    pub(crate) fn key(self, number: u32, dimension: Dimension) -> Vec<u8> {
        [PREFIX, &[self.code], &number.to_be_bytes(), &[dimension as u8]].concat()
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

fn get(view: &dyn View, key: &[u8]) -> Result<Option<StoredFigures>, MachineError> {
    get_or_log(view, Table::State, key)
}

/// What events add, by hour, dimension, tenant and name.
pub(super) type Sums<'a> = BTreeMap<(u32, Dimension, &'a str, &'a str), StoredFigures>;

/// Sums each event in the hour in which it happened.
pub(super) fn sums(events: &[RecipientEvent], now: Timestamp) -> Sums<'_> {
    let mut sums = Sums::new();
    for facts in events.iter().filter_map(Facts::of) {
        let hour = HOUR.number(facts.at_ms.min(now.0));
        for dimension in DIMENSIONS {
            let key = (hour, dimension, facts.tenant, facts.name(dimension));
            add_event(sums.entry(key).or_default(), &facts);
        }
    }
    sums
}

/// Adds the sums to the rows of their hours and days, and removes old rows.
pub(super) fn add(
    sums: Sums<'_>,
    now: Timestamp,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    for ((hour, dimension, tenant, name), sum) in sums {
        for step in [HOUR, DAY] {
            let number = step.number(u64::from(hour) * HOUR_MS);
            if number >= step.first_of(step.kept, now) {
                let rest_key = step.key(number, dimension);
                let key = subject_key(&rest_key, dimension, tenant, name);
                let owner = (name.len() <= MAX_NAME_BYTES).then_some(tenant);
                store(&key, (&rest_key, owner), &sum, changes)?;
            }
        }
    }
    sweep(now, changes)
}

/// Adds to the row `key`. If that is new, it counts towards the limit of the tenant `owner`, and
/// without an owner or beyond a limit, `more` goes to the row `rest_key`.
fn store(
    key: &[u8],
    (rest_key, owner): (&[u8], Option<&str>),
    more: &StoredFigures,
    changes: &mut dyn Changes,
) -> Result<(), MachineError> {
    if let Some(mut row) = get(changes, key)? {
        add_row(&mut row, more, STORED_CAUSES);
        changes.put(Table::State, key, &row.encode_to_vec());
        return Ok(());
    }
    let mut rest = get(changes, rest_key)?.unwrap_or_default();
    if let Some(owner) = owner
        && rest.subjects < MAX_SUBJECTS
        && (owner.is_empty()
            || take_quota(&[rest_key, &[QUOTA], owner.as_bytes()].concat(), changes)?)
    {
        rest.subjects += 1;
        changes.put(Table::State, key, &more.encode_to_vec());
    } else {
        add_row(&mut rest, more, 0);
    }
    changes.put(Table::State, rest_key, &rest.encode_to_vec());
    Ok(())
}

/// Counts one more subject in the row `key`, unless that has reached its limit.
fn take_quota(key: &[u8], changes: &mut dyn Changes) -> Result<bool, MachineError> {
    let mut quota = get(changes, key)?.unwrap_or_default();
    let has_room = quota.subjects < MAX_NAMES;
    if has_room {
        quota.subjects += 1;
        changes.put(Table::State, key, &quota.encode_to_vec());
    }
    Ok(has_room)
}

fn sweep(now: Timestamp, changes: &mut dyn Changes) -> Result<(), MachineError> {
    let hour = HOUR.number(now.0).to_be_bytes();
    if changes.get(Table::State, SWEPT_KEY)?.is_none_or(|old| old != hour) {
        for step in [HOUR, DAY] {
            let [from, to] =
                [0, step.first_of(step.kept, now)].map(|it| step.key(it, Dimension::Unspecified));
            changes.delete_range(Table::State, &from, &to);
        }
        changes.put(Table::State, SWEPT_KEY, &hour);
    }
    Ok(())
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

/// Builds a report. It reads at most [`MAX_SUBJECTS`] rows for each step.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn read(
    view: &dyn View,
    request: &ReportRequest,
    now: Timestamp,
) -> Result<ReportReply, MachineError> {
    let range = range(request, now, |step| step.first_of(step.kept, now));
    let (step, all, mut may_lack_events) = (range.step, Subject::default(), false);
    let (dimension, subject) = match &request.subject {
        Some(subject) => (request.by(), subject),
        None => (Dimension::Unspecified, &all),
    };
    let (mut total, mut steps, mut sums) = (StoredFigures::default(), Vec::new(), BTreeMap::new());
    for number in range.numbers.clone() {
        let rest_key = step.key(number, request.by());
        let row = if request.names.is_empty() {
            if dimension != request.by() {
                add_subjects(view, &rest_key, &mut sums)?;
            }
            let start = step.key(number, dimension);
            get(view, &subject_key(&start, dimension, &subject.tenant, &subject.name))?
                .unwrap_or_default()
        } else {
            may_lack_events |= get(view, &rest_key)?.is_some_and(|rest| rest.figures.is_some());
            add_named(view, &rest_key, request, &mut sums)?
        };
        add_row(&mut total, &row, SHOWN_CAUSES);
        steps.push(row.figures.unwrap_or_default());
    }
    Ok(Found { total, steps, rows: sums, may_lack_events }.into_reply(request, &range, now))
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

/// Adds the rows of one step and dimension to `sums`, by the rest of their keys.
fn add_subjects(
    view: &dyn View,
    rest_key: &[u8],
    sums: &mut BTreeMap<Vec<u8>, Figures>,
) -> Result<(), MachineError> {
    let end = [rest_key, &[QUOTA]].concat();
    for row in view.scan(Table::State, rest_key, &end, MAX_SUBJECTS as usize + 1)? {
        let stored = decode_or_log::<StoredFigures>(row.value.as_slice()).unwrap_or_default();
        if let Some(figures) = &stored.figures {
            add_figures(sums.entry(row.key[rest_key.len()..].to_vec()).or_default(), figures);
        }
    }
    Ok(())
}

/// Like [`add_subjects`], for the subjects that have one of the request's names. Returns their sum.
fn add_named(
    view: &dyn View,
    rest_key: &[u8],
    request: &ReportRequest,
    sums: &mut BTreeMap<Vec<u8>, Figures>,
) -> Result<StoredFigures, MachineError> {
    let (end, mut sum) = ([rest_key, &[QUOTA]].concat(), StoredFigures::default());
    let is_named = |subject: Subject| match request.by() {
        Dimension::Job => request.names.contains(&subject.name),
        _ => request.names.iter().any(|name| name.eq_ignore_ascii_case(&subject.name)),
    };
    for row in view.scan(Table::State, rest_key, &end, MAX_SUBJECTS as usize + 1)? {
        let key = &row.key[rest_key.len()..];
        if subject_of(key).is_some_and(is_named) {
            let stored = decode_or_log::<StoredFigures>(row.value.as_slice()).unwrap_or_default();
            add_row(&mut sum, &stored, SHOWN_CAUSES);
            add_figures(sums.entry(key.to_vec()).or_default(), &stored.figures.unwrap_or_default());
        }
    }
    Ok(sum)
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
