//! The report as `mtactl`, the REST API and the console present it: the request for a question, the
//! rows of the answer, and the notes on what it covers.

use convoy_proto::csv_cell;
use convoy_proto::lookups::{
    CauseCount, Dimension, Figures, ReportReply, ReportRequest, ReportRow, ReportSpan, ReportStep,
    Subject,
};
use jiff::Timestamp;
use jiff::tz::TimeZone;

const DAY_MS: u64 = 86_400_000;
pub(crate) const IN_FUTURE: &str = "the range begins in the future";
pub(crate) const LACKS_QUEUES: &str = "The queued recipients of some nodes are missing.";
const CSV_COLUMNS: &str =
    "name,tenant,since,until,delivered,deferred,bounced,remote_bounces,complaints,queued,postponed";

/// What the rows of a report stand for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rows {
    /// Providers, source addresses, tenants or jobs.
    Subjects(Dimension),
    /// Hours or days.
    Steps(ReportStep),
}

/// What an operator asks for. A time of 0 is not given.
#[derive(Debug, Default)]
pub struct Question {
    pub since_ms: u64,
    pub until_ms: u64,
    /// By default, providers; with a name, steps.
    pub by: Option<Rows>,
    /// The provider, source address, tenant and job to select, of which at most one may be given.
    pub names: [Option<String>; 4],
    /// The most subjects; 0 means all.
    pub max_items: u32,
}

/// The figures of a subject or a step.
pub struct Line {
    /// Empty for mail that has none, and unset for the sum of the subjects without their own row.
    pub name: Option<String>,
    /// The tenant of a job.
    pub tenant: String,
    pub since_ms: u64,
    pub until_ms: u64,
    pub figures: Figures,
    /// For a provider: its recipients that are queued now.
    pub queued: Option<u64>,
}

/// A report as a table.
pub struct Answer {
    /// What a line stands for, such as `provider` or `day`.
    pub by: &'static str,
    pub lines: Vec<Line>,
    pub total: Line,
    /// The most frequent first.
    pub causes: Vec<CauseCount>,
    /// See [`notes`].
    pub notes: Vec<String>,
}

impl Question {
    /// The request that answers the question.
    ///
    /// # Errors
    ///
    /// Fails if the question combines two dimensions, which are not stored together.
    pub fn request(&self) -> Result<ReportRequest, String> {
        let all = [Dimension::Provider, Dimension::Source, Dimension::Tenant, Dimension::Job];
        let named = all.into_iter().zip(&self.names);
        let mut named = named.filter_map(|(by, name)| Some((by, name.clone()?)));
        let (by, name) = match (named.next(), named.next(), self.by) {
            (None, _, Some(Rows::Subjects(by))) => (by, String::new()),
            (None, _, Some(Rows::Steps(_))) => (Dimension::Unspecified, String::new()),
            (None, _, None) => (Dimension::Provider, String::new()),
            (Some(only), None, None | Some(Rows::Steps(_))) => only,
            (Some(only), None, Some(Rows::Subjects(by))) if by == only.0 => only,
            (Some(_), ..) => {
                return Err("providers, source addresses, tenants and jobs are counted \
                            separately: select one of them, and group it by hour or day"
                    .to_owned());
            }
        };
        let step = match self.by {
            Some(Rows::Steps(step)) => step,
            Some(Rows::Subjects(_)) | None => ReportStep::Unspecified,
        };
        let span = if step == ReportStep::Day { ReportSpan::Month } else { ReportSpan::Day };
        Ok(ReportRequest {
            span: span.into(),
            by: by.into(),
            max_items: self.max_items,
            since_ms: self.since_ms,
            until_ms: self.until_ms,
            step: step.into(),
            name,
            with_queued: true,
            ..ReportRequest::default()
        })
    }

    /// Arranges the reply to [`Self::request`].
    ///
    /// # Errors
    ///
    /// Fails like [`notes`].
    pub fn answer(&self, request: &ReportRequest, reply: &ReportReply) -> Result<Answer, String> {
        let (since_ms, until_ms) = (reply.start_ms, end_ms(reply));
        let line = |figures: Option<&Figures>| Line {
            name: None,
            tenant: String::new(),
            since_ms,
            until_ms,
            figures: figures.cloned().unwrap_or_default(),
            queued: None,
        };
        let subject = |row: &ReportRow| {
            let (mut name, mut tenant) = row.subject.clone().map(|it| (it.name, it.tenant)).unzip();
            let owner = if request.by() == Dimension::Job { &mut tenant } else { &mut name };
            if let Some(owner) = owner.as_mut().filter(|_| row.is_former_tenant) {
                owner.push_str(" (former)");
            }
            let tenant = tenant.unwrap_or_default();
            Line { name, tenant, queued: row.queued, ..line(row.figures.as_ref()) }
        };
        let step = |(number, figures): (u64, &Figures)| {
            let start_ms = since_ms + number * reply.step_ms;
            let form = if reply.step_ms < DAY_MS { "%Y-%m-%d %H:%M" } else { "%Y-%m-%d" };
            Line {
                name: Some(utc(start_ms, form)),
                since_ms: start_ms,
                until_ms: until_ms.min(start_ms + reply.step_ms),
                ..line(Some(figures))
            }
        };
        let has_steps = self.by.map_or(!request.name.is_empty(), |by| matches!(by, Rows::Steps(_)));
        let (by, lines): (_, Vec<Line>) = match has_steps {
            true => (step_name(reply), (0_u64..).zip(&reply.steps).map(step).collect()),
            false => (dimension_name(request.by()), reply.rows.iter().map(subject).collect()),
        };
        let mut notes = notes(request, reply)?;
        if !has_steps && reply.total_rows > lines.len() as u64 {
            notes.push(format!("Only {} of {} rows are shown.", lines.len(), reply.total_rows));
        }
        if !reply.warning.is_empty() {
            notes.push(format!("Warning: {}.", reply.warning));
        }
        let queued = reply.queued.filter(|_| has_own_queues(request));
        let total = Line { queued, ..line(reply.total.as_ref()) };
        Ok(Answer { by, lines, total, causes: reply.causes.clone(), notes })
    }
}

impl Answer {
    /// The lines as CSV with a heading, without the total.
    #[must_use]
    pub fn csv(&self) -> String {
        let mut rows = vec![CSV_COLUMNS.to_owned()];
        for line in &self.lines {
            let mut cells = vec![cell(line.name.as_deref().unwrap_or(OTHERS)), cell(&line.tenant)];
            cells.extend([line.since_ms, line.until_ms].map(|ms| utc(ms, "%Y-%m-%dT%H:%M:%SZ")));
            cells.extend(line.counts().map(|count| count.to_string()));
            cells.push(line.queued.map(|count| count.to_string()).unwrap_or_default());
            cells.push(line.figures.postponed.to_string());
            rows.push(cells.join(","));
        }
        rows.join("\n") + "\n"
    }
}

/// A text as a cell of CSV.
pub(crate) fn cell(text: &str) -> String {
    let text = csv_cell::escape(text.into());
    let needs_quotes = text.contains([',', ';', '"']);
    if needs_quotes { format!("\"{}\"", text.replace('"', "\"\"")) } else { text.into_owned() }
}

/// Stands for the name of the line that sums the subjects without their own row.
pub const OTHERS: &str = "(all others)";

impl Line {
    /// Deliveries, deferrals, bounces, remote bounces and complaints.
    #[must_use]
    pub const fn counts(&self) -> [u64; 5] {
        let it = &self.figures;
        [it.delivered, it.deferred, it.bounced, it.remote_bounces, it.complaints]
    }
}

/// Whether the reply's count of queued recipients is that of the mail which the report covers.
fn has_own_queues(request: &ReportRequest) -> bool {
    request.by() == Dimension::Provider || (request.name.is_empty() && request.subject.is_none())
}

/// Sentences that state the range of a report, and then how it differs from what was asked for.
///
/// # Errors
///
/// Fails if the reply does not answer the request at all.
pub fn notes(request: &ReportRequest, reply: &ReportReply) -> Result<Vec<String>, String> {
    let kept = match reply.kept_days {
        0 => "hours are kept for 24 hours, and days for 30 days".to_owned(),
        days => format!("hours are kept for {} days, and days for {days} days", days.min(15)),
    };
    if reply.end_ms > 0 && reply.steps.is_empty() {
        if request.since_ms >= reply.end_ms {
            return Err(IN_FUTURE.to_owned());
        }
        return Err(format!("no figures exist for this range: {kept}"));
    }
    let [start, end] = [reply.start_ms, end_ms(reply)].map(|ms| utc(ms, "%Y-%m-%d %H:%M"));
    let mut notes = vec![format!("Counted from {start} to {end} UTC.")];
    if request.since_ms > reply.start_ms || (1..reply.end_ms).contains(&request.until_ms) {
        notes.push(format!("The range was widened to whole UTC {}s.", step_name(reply)));
    }
    if reply.starts_late {
        notes.push(format!("The range asked for begins before the kept data: {kept}."));
    }
    if reply.uncounted_until_ms > 0 {
        notes.push(uncounted_note(&utc(reply.uncounted_until_ms, "%Y-%m-%d %H:%M UTC")));
    }
    if !request.name.is_empty() {
        notes.push(name_note(request, reply));
    }
    if reply.may_lack_events {
        notes.push("Some of this mail may be missing: there were too many names to count.".into());
    }
    let whose = if has_own_queues(request) { "" } else { " of all mail" };
    match reply.queued {
        Some(0) => {}
        Some(count) => notes.push(format!(
            "{count} recipient(s){whose} are still queued, and are in no percentage."
        )),
        None => notes.push("Recipients that are still queued are in no percentage.".into()),
    }
    if reply.lacks_queues {
        notes.push(LACKS_QUEUES.into());
    }
    Ok(notes)
}

/// Names the `option` that adds the outcomes which a simple report lacks. Over time, the option
/// would also change the default grouping.
#[must_use]
pub fn all_outcomes_note(answer: &Answer, option: &str) -> Option<String> {
    (!["hour", "day"].contains(&answer.by))
        .then(|| format!("Add {option} for the accepted, suppressed and deleted recipients."))
}

pub(crate) fn uncounted_note(until: &str) -> String {
    format!(
        "Before {until}, nothing was counted while the history was off. Mail that was queued then \
         has an outcome but no acceptance."
    )
}

/// What to try instead of a name that matches nothing.
pub(crate) fn name_advice(kind: &str, candidates: &[String]) -> String {
    match candidates {
        [] => format!("A report by {kind} lists the names."),
        _ => format!("Did you mean {}?", candidates.join(" or ")),
    }
}

/// Explains why a name from a row such as `shop (former)` selects nothing, if it is one.
pub(crate) fn former_note(kind: &str, name: &str) -> Option<String> {
    (kind == "tenant" && name.ends_with(" (former)")).then(|| {
        format!(
            "A filter cannot select {name}, which stands for deleted tenants. Their figures are in \
             a report by tenant without this filter."
        )
    })
}

fn name_note(request: &ReportRequest, reply: &ReportReply) -> String {
    let (kind, name) = (dimension_name(request.by()), &request.name);
    let shown = |it: &Subject| match it.tenant.as_str() {
        "" => it.name.clone(),
        tenant => format!("{} ({tenant})", it.name),
    };
    let found: Vec<_> =
        reply.rows.iter().filter_map(|row| row.subject.as_ref()).map(shown).collect();
    if found.is_empty() {
        if let Some(note) = former_note(kind, name) {
            return note;
        }
        let advice = name_advice(kind, &reply.candidates);
        return format!("No {kind} named {name} has mail in this range. {advice}");
    }
    let more = if reply.total_rows > found.len() as u64 { " and more" } else { "" };
    format!("Covers all mail of the {kind} {}{more}.", found.join(", "))
}

fn end_ms(reply: &ReportReply) -> u64 {
    match reply.end_ms {
        0 => reply.start_ms + reply.step_ms * reply.steps.len() as u64,
        end_ms => end_ms,
    }
}

const fn step_name(reply: &ReportReply) -> &'static str {
    if reply.step_ms < DAY_MS { "hour" } else { "day" }
}

const fn dimension_name(by: Dimension) -> &'static str {
    match by {
        Dimension::Unspecified | Dimension::Provider => "provider",
        Dimension::Source => "source",
        Dimension::Tenant => "tenant",
        Dimension::Job => "job",
    }
}

/// Formats a time in UTC, with a format of `strftime`.
#[must_use]
pub fn utc(at_ms: u64, form: &str) -> String {
    let at = i64::try_from(at_ms).ok().and_then(|ms| Timestamp::from_millisecond(ms).ok());
    at.map(|at| at.to_zoned_datetime(TimeZone::UTC).strftime(form).to_string()).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reply(name: &str) -> ReportReply {
        let figures = Figures { delivered: 3, ..Figures::default() };
        let subject = Some(Subject { name: name.into(), tenant: String::new() });
        ReportReply {
            start_ms: DAY_MS,
            end_ms: 2 * DAY_MS,
            step_ms: DAY_MS,
            steps: vec![figures.clone()],
            rows: vec![ReportRow {
                subject,
                figures: Some(figures),
                queued: Some(400),
                is_former_tenant: false,
            }],
            total_rows: 1,
            queued: Some(400),
            ..ReportReply::default()
        }
    }

    fn answer(question: &Question, reply: &ReportReply) -> Result<Answer, String> {
        question.answer(&question.request()?, reply)
    }

    #[test]
    fn an_answer_says_how_it_differs_from_the_question() {
        let question = Question { since_ms: DAY_MS + 1, ..Question::default() };
        let cut = ReportReply { total_rows: 7, ..reply("=a,\"b") };
        let shown = answer(&question, &cut).unwrap();
        let expected = [
            "Counted from 1970-01-02 00:00 to 1970-01-03 00:00 UTC.",
            "The range was widened to whole UTC days.",
            "400 recipient(s) are still queued, and are in no percentage.",
            "Only 1 of 7 rows are shown.",
        ];
        assert_eq!(shown.notes, expected);
        let row = r#""'=a,""b",,1970-01-02T00:00:00Z,1970-01-03T00:00:00Z,3,0,0,0,0,400,0"#;
        assert_eq!(shown.csv().lines().nth(1), Some(row));
        assert!(answer(&question, &ReportReply { steps: Vec::new(), ..reply("a") }).is_err());
    }

    #[test]
    fn a_name_is_shown_over_time_and_with_the_rows_that_it_has_found() {
        let names = [Some("gmail.com".to_owned()), None, None, None];
        let mut question = Question { names, ..Question::default() };
        let found = answer(&question, &reply("google.rollup")).unwrap();
        assert_eq!((found.by, found.lines[0].name.as_deref()), ("day", Some("1970-01-02")));
        assert_eq!(found.notes[1], "Covers all mail of the provider google.rollup.");
        let unknown = answer(&question, &ReportReply { rows: Vec::new(), ..reply("") }).unwrap();
        assert!(unknown.notes[1].starts_with("No provider named gmail.com"));
        question.by = Some(Rows::Subjects(Dimension::Job));
        assert!(question.request().is_err());
    }

    #[test]
    fn a_former_tenant_and_a_future_range_are_named() {
        let by = Some(Rows::Subjects(Dimension::Tenant));
        let (question, mut former) = (Question { by, ..Question::default() }, reply("a"));
        former.rows[0].is_former_tenant = true;
        assert!(answer(&question, &former).unwrap().csv().contains("\na (former),,"));
        let future = Question { since_ms: 9 * DAY_MS, ..question };
        let refused = answer(&future, &ReportReply { steps: Vec::new(), ..former });
        assert_eq!(refused.err().as_deref(), Some(IN_FUTURE));
    }
}
