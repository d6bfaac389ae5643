//! Parses the options of a report as a user writes them (range of time, time zone, grouping and
//! filters), and plans the requests to a node that answer it.

use std::iter::successors;

use convoy_proto::labels::{self, INCONCLUSIVE, LABELS, NO, OUTCOMES, YES};
use convoy_proto::lookups::{Dimension, LabelFilter, OutcomesRequest, ReportStep};
use convoy_proto::outcomes::Label;

use super::calendar::{Calendar, MINUTE_MS, Period, Unit};
use crate::report::{self, Rows};

const MAX_PERIODS: usize = 2000;
/// A range that lasts until now is sent with an end this much later, which is still in the future
/// when a node reads it. An end in the past would be rounded, and could lose the newest events.
const OPEN_END_MS: u64 = 60 * MINUTE_MS;

/// The labels that a simple report can have.
const SIMPLE: [Label; 4] = [Label::Provider, Label::Source, Label::Tenant, Label::Job];

/// What a user asks for. An empty text is not given.
#[derive(Clone, Debug, Default)]
pub struct Question {
    /// By default, the range has 24 hours; by minute one hour, and by day or longer 30 days.
    pub since: String,
    /// Now by default. The range includes the hour, day, week or month that this names.
    pub until: String,
    /// An IANA name, an offset or `local`; UTC by default.
    pub time_zone: String,
    /// Any of [`groupings`], with at most one unit of time.
    pub by: Vec<String>,
    pub filters: Vec<LabelFilter>,
    /// Whether to add the counts of the previous period.
    pub compare: bool,
    /// Whether to add the percentiles of the time to delivery.
    pub times: bool,
    /// The most groups; 0 means all.
    pub max_items: u32,
}

/// The requests for a [`Question`].
#[derive(Clone, Debug)]
pub struct Plan {
    pub request: OutcomesRequest,
    /// For a comparison. It has as many periods.
    pub previous: Option<OutcomesRequest>,
    pub(super) calendar: Calendar,
    pub(super) unit: Option<Unit>,
    pub(super) labels: Vec<Label>,
    pub(super) now_ms: u64,
    /// The range begins at an age such as `7d`, which names no exact time.
    pub(super) starts_at_age: bool,
}

/// The words by which a report can be grouped.
pub fn groupings() -> impl Iterator<Item = &'static str> {
    Unit::ALL.map(Unit::name).into_iter().chain(LABELS.map(labels::name))
}

/// Checks the syntax of `since` or `until`.
///
/// # Errors
///
/// Fails with examples of valid times.
pub fn check_time(text: &str) -> Result<(), String> {
    Calendar::utc().period(text, 0).map(|_| ())
}

impl Question {
    /// The same question as a simple report, if it is one. Those have their own keys in CSV and JSON.
    #[must_use]
    pub fn as_simple(&self, now_ms: u64) -> Option<report::Question> {
        if self.compare || self.times || !self.time_zone.is_empty() || self.filters.len() > 1 {
            return None;
        }
        let by = match self.by.join(",").as_str() {
            "" => None,
            "provider" => Some(Rows::Subjects(Dimension::Provider)),
            "source" => Some(Rows::Subjects(Dimension::Source)),
            "tenant" => Some(Rows::Subjects(Dimension::Tenant)),
            "job" => Some(Rows::Subjects(Dimension::Job)),
            "hour" => Some(Rows::Steps(ReportStep::Hour)),
            "day" => Some(Rows::Steps(ReportStep::Day)),
            _ => return None,
        };
        let mut question = report::Question { by, max_items: self.max_items, ..Default::default() };
        if let Some(filter) = self.filters.first() {
            let at = SIMPLE.iter().position(|label| *label == filter.label())?;
            let [name] = &filter.values[..] else { return None };
            question.names[at] = Some(name.clone());
        }
        let utc = Calendar::utc();
        if !self.since.is_empty() {
            question.since_ms = utc.moment(&self.since, now_ms)?.start_ms.max(1);
        }
        if !self.until.is_empty() {
            question.until_ms = utc.end(utc.moment(&self.until, now_ms)?).max(1);
        }
        question.request().is_ok().then_some(question)
    }

    /// Without a grouping, shows a single name over time, and anything else by provider.
    #[must_use]
    pub fn with_usual_rows(mut self, now_ms: u64) -> Self {
        let is_name = |it: &LabelFilter| it.values.len() == 1 && SIMPLE.contains(&it.label());
        let is_over_time =
            matches!(&self.filters[..], [only] if is_name(only)) && !self.compare && !self.times;
        let since = Calendar::new(&self.time_zone).and_then(|it| it.period(&self.since, now_ms));
        let is_old = since.is_ok_and(|it| it.start_ms + Unit::Day.length_ms() + MINUTE_MS < now_ms);
        let unit = if is_old { Unit::Day } else { Unit::Hour };
        if self.by.is_empty() {
            self.by.push(if is_over_time { unit.name() } else { "provider" }.to_owned());
        }
        self
    }

    /// The requests that answer the question.
    ///
    /// # Errors
    ///
    /// Fails if a word is unknown, or the range is empty or has too many periods.
    pub fn plan(&self, now_ms: u64) -> Result<Plan, String> {
        self.filters.iter().try_for_each(check_values)?;
        let calendar = Calendar::new(&self.time_zone)?;
        let (unit, labels) = self.grouping()?;
        let (since, until_ms) = self.range(&calendar, unit, now_ms)?;
        let starts = successors(Some(since.start_ms), |at_ms| Some(calendar.next(unit?, *at_ms)));
        let mut bounds_ms: Vec<u64> =
            starts.take_while(|at_ms| *at_ms < until_ms).take(MAX_PERIODS + 1).collect();
        if bounds_ms.len() > MAX_PERIODS {
            return Err(format!(
                "a report has at most {MAX_PERIODS} periods: shorten the range, or group it by a \
                 longer unit of time"
            ));
        }
        bounds_ms.push(until_ms);
        let mut request = OutcomesRequest {
            bounds_ms,
            filters: self.filters.clone(),
            by: labels.iter().map(|label| i32::from(*label)).collect(),
            max_items: self.max_items,
            with_delays: self.times,
            ..OutcomesRequest::default()
        };
        let shift = since.unit.max(unit).unwrap_or(Unit::Minute);
        let previous = self.compare.then(|| OutcomesRequest {
            bounds_ms: earlier(&calendar, shift, &request.bounds_ms),
            max_items: 0,
            ..request.clone()
        });
        if let Some(end_ms) = request.bounds_ms.last_mut().filter(|_| until_ms >= now_ms) {
            *end_ms = until_ms.max(now_ms + OPEN_END_MS);
        }
        let later = calendar.moment(&self.since, now_ms + MINUTE_MS);
        let starts_at_age =
            later.is_some_and(|it| it.unit.is_none() && it.start_ms != since.start_ms);
        Ok(Plan { request, previous, calendar, unit, labels, now_ms, starts_at_age })
    }

    fn grouping(&self) -> Result<(Option<Unit>, Vec<Label>), String> {
        let (mut unit, mut by) = (None, Vec::new());
        for word in &self.by {
            match (Unit::parse(word), labels::parse(word)) {
                (Some(_), _) if unit.is_some() => {
                    return Err("a report is grouped by at most one unit of time".to_owned());
                }
                (Some(found), _) => unit = Some(found),
                (None, Some(label)) if by.contains(&label) => {}
                (None, Some(label)) => by.push(label),
                (None, None) => {
                    let known = Vec::from_iter(groupings()).join(", ");
                    return Err(format!("cannot group by {word:?}: choose from {known}"));
                }
            }
        }
        // Several tenants can have a job of the same name.
        if by.contains(&Label::Job) && !by.contains(&Label::Tenant) {
            by.push(Label::Tenant);
        }
        Ok((unit, by))
    }

    fn range(
        &self,
        calendar: &Calendar,
        unit: Option<Unit>,
        now_ms: u64,
    ) -> Result<(Period, u64), String> {
        let until_ms = match self.until.as_str() {
            "" => now_ms,
            text => calendar.end(calendar.period(text, now_ms)?),
        };
        let since = if self.since.is_empty() {
            let (unit, count) = match unit {
                Some(Unit::Minute) => (Unit::Minute, 60),
                Some(Unit::Hour) | None => (Unit::Hour, 24),
                Some(Unit::Day | Unit::Week | Unit::Month) => (Unit::Day, 30),
            };
            let last_ms = calendar.floor(unit, until_ms.saturating_sub(1));
            Period { start_ms: calendar.back(unit, count - 1, last_ms), unit: Some(unit) }
        } else {
            calendar.period(&self.since, now_ms)?
        };
        if since.start_ms > now_ms {
            return Err(report::IN_FUTURE.to_owned());
        }
        if since.start_ms >= until_ms {
            return Err("the range must begin before it ends".to_owned());
        }
        Ok((since, until_ms))
    }
}

/// Refuses a value that a label cannot have.
fn check_values(filter: &LabelFilter) -> Result<(), String> {
    let words: &[&str] = match filter.label() {
        Label::Outcome => &OUTCOMES,
        Label::Transactional => &[YES, NO],
        Label::Attempted => &[YES, NO, INCONCLUSIVE],
        _ => return Ok(()),
    };
    let name = labels::name(filter.label());
    match filter.values.iter().find(|value| !words.contains(&value.as_str())) {
        Some(value) => Err(format!("{name} cannot be {value:?}: choose from {}", words.join(", "))),
        None => Ok(()),
    }
}

/// Moves bounds back by the fewest whole units with which the two ranges do not overlap.
fn earlier(calendar: &Calendar, unit: Unit, bounds_ms: &[u64]) -> Vec<u64> {
    let [since_ms, .., until_ms] = *bounds_ms else { return Vec::new() };
    let mut count = ((until_ms - since_ms) / unit.length_ms()).max(1);
    // An age is rounded to a second, which must not add a unit.
    while calendar.back(unit, count, until_ms) >= since_ms + 1000 {
        count += 1;
    }
    // Bounds must ascend, also where the earlier range lacks a day or an hour.
    let mut least_ms = 0;
    let back = |at_ms: &u64| {
        let then_ms = calendar.back(unit, count, *at_ms).max(least_ms);
        least_ms = then_ms + 1;
        then_ms
    };
    bounds_ms.iter().map(back).collect()
}

impl Plan {
    /// Also asks which names in the filters match nothing, and for similar ones.
    #[must_use]
    pub fn with_checked_names(mut self) -> Self {
        let fixed = [Label::Outcome, Label::Transactional, Label::Attempted];
        let named = self.request.filters.iter().filter(|it| !fixed.contains(&it.label()));
        self.request.checked = named.map(|filter| filter.label).collect();
        self
    }

    /// Also asks for the queued recipients, if each line has all mail of a tenant up to now.
    #[must_use]
    pub fn with_queued(mut self) -> Self {
        self.request.with_queued = self.labels == [Label::Tenant]
            && self.unit.is_none()
            && self.request.bounds_ms.last() > Some(&self.now_ms)
            && self.request.filters.iter().all(|filter| filter.label() == Label::Tenant);
        self
    }

    /// Also asks for the causes of failures, and for the queued recipients of providers.
    #[must_use]
    pub const fn with_supplement(mut self) -> Self {
        self.request.with_supplement = true;
        self
    }

    /// Formats a time in the question's zone, with a format of `strftime`.
    #[must_use]
    pub fn time(&self, at_ms: u64, form: &str) -> String {
        self.calendar.at(at_ms).strftime(form).to_string()
    }
}
