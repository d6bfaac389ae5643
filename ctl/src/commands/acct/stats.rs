//! The `acct stats` command, which aggregates accounting rows by one or more columns.

use std::borrow::Cow;
use std::collections::HashMap;

use convoy_proto::events::OwnFailure;
use convoy_proto::format::percent;
use convoy_proto::normalize_reply::normalize_reply;
use convoy_proto::text_codec::own_failure;
use serde_json::{Value, json};

use super::contents::{Absent, COUNTED};
use super::csv_reader::{self, Column, Row, Skipped};
use super::options::{GroupBy, Stats};
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::moment::second;
use crate::output::{CommandOutput, Output};
use crate::table::{Align, Table};

/// Maximum number of distinct groups. Further ones are combined into one.
const MAX_GROUPS: usize = 100_000;
/// Name of the group that combines all groups beyond the maximum.
const OTHERS: &str = "(others)";
/// Joins the column values in a group's key when rows are grouped by several columns. This control
/// character does not occur in the values.
const SEPARATOR: &str = "\u{1f}";
const UNLIKE_REPORT: &str = "Unlike `mtactl report`, this counts the records of DSNs, of other \
                             generated mail and of repeated complaints, but no erased recipients.";

/// The counters of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct StatsCounters {
    delivered: u64,
    bounced: u64,
    /// Recipients that an operator has deleted. Their rows have the type of a bounce.
    deleted: u64,
    /// Recipients that a suppression list has stopped. Their rows have that type too.
    suppressed: u64,
    /// Attempts that failed temporarily.
    deferred: u64,
    /// Asynchronous bounces, which came back by mail.
    async_bounces: u64,
    complaints: u64,
    /// The sum of the seconds from receipt to delivery. It covers only the deliveries for which
    /// both times are known, and `timed` counts those.
    seconds: u64,
    timed: u64,
}

impl StatsCounters {
    fn count(&mut self, row: &Row<'_>) {
        match &*row.get(Column::Kind) {
            "d" => {
                self.delivered += 1;
                if let Some(seconds) = seconds_between(&row.time_queued(), &row.time_logged()) {
                    self.seconds += seconds;
                    self.timed += 1;
                }
            }
            "b" => match own_failure(&row.get(Column::Answer), &row.get(Column::DestinationIp)) {
                OwnFailure::Deleted => self.deleted += 1,
                OwnFailure::Suppressed | OwnFailure::SuppressedAfterBounce => self.suppressed += 1,
                OwnFailure::QueueBounced | OwnFailure::Unspecified => self.bounced += 1,
            },
            "t" => self.deferred += 1,
            "rb" => self.async_bounces += 1,
            "f" => self.complaints += 1,
            _ => {}
        }
    }

    fn add(&mut self, other: &Self) {
        self.delivered += other.delivered;
        self.bounced += other.bounced;
        self.deleted += other.deleted;
        self.suppressed += other.suppressed;
        self.deferred += other.deferred;
        self.async_bounces += other.async_bounces;
        self.complaints += other.complaints;
        self.seconds += other.seconds;
        self.timed += other.timed;
    }

    /// Total number of rows counted.
    const fn rows(&self) -> u64 {
        let finished = self.delivered + self.bounced + self.suppressed + self.deleted;
        finished + self.deferred + self.async_bounces + self.complaints
    }
}

/// Seconds between two timestamps of an accounting file.
fn seconds_between(from: &str, to: &str) -> Option<u64> {
    // Fast path: most mail is logged in the same second in which it was received.
    if from == to && !from.is_empty() {
        return Some(0);
    }
    u64::try_from(second(to)?.checked_sub(second(from)?)?).ok()
}

/// The counters of all groups, by key.
struct StatsGroups {
    /// The columns to group by.
    by: Vec<GroupBy>,
    lines: HashMap<String, StatsCounters>,
    /// The entries of `by` whose column has not appeared in any file so far.
    missing_columns: Vec<GroupBy>,
}

impl StatsGroups {
    fn new(by: &[GroupBy]) -> Self {
        let mut by = by.to_vec();
        // SMTP replies are long, so their column comes last.
        by.sort_by_key(|by| *by == GroupBy::Answer);
        Self { missing_columns: by.clone(), by, lines: HashMap::new() }
    }

    fn count(&mut self, row: &Row<'_>) {
        self.missing_columns.retain(|by| !row.has(column(*by)));
        // Receipt, queue and remote status records are not counted.
        if !COUNTED.contains(&&*row.get(Column::Kind)) {
            return;
        }
        let key = match &self.by[..] {
            [by] => key(row, *by),
            several => {
                let names: Vec<_> = several.iter().map(|by| key(row, *by)).collect();
                names.join(SEPARATOR).into()
            }
        };
        if let Some(tally) = self.lines.get_mut(&*key) {
            tally.count(row);
        } else {
            let others = || vec![OTHERS; self.by.len()].join(SEPARATOR);
            let name = if self.lines.len() < MAX_GROUPS { key.into_owned() } else { others() };
            self.lines.entry(name).or_default().count(row);
        }
    }
}

/// The accounting column from which a grouping takes its key.
const fn column(by: GroupBy) -> Column {
    match by {
        GroupBy::Domain => Column::Rcpt,
        GroupBy::Vmta => Column::Vmta,
        GroupBy::Job => Column::Job,
        GroupBy::Provider | GroupBy::Queue => Column::Queue,
        GroupBy::Tenant => Column::Tenant,
        GroupBy::EnvelopeSender => Column::Orig,
        GroupBy::Pool => Column::Pool,
        GroupBy::Category => Column::Category,
        GroupBy::Status => Column::Status,
        GroupBy::Answer => Column::Answer,
        GroupBy::Source => Column::SourceIp,
        GroupBy::Tls => Column::Tls,
        GroupBy::Day | GroupBy::Hour => Column::Logged,
    }
}

/// The row's key for one grouping.
fn key<'a>(row: &'a Row<'_>, by: GroupBy) -> Cow<'a, str> {
    let value = row.get(column(by));
    match by {
        GroupBy::Domain | GroupBy::EnvelopeSender => domain_of(&value).into(),
        GroupBy::Provider => match value.split_once('/') {
            Some((domain, _)) if !domain.starts_with('{') => domain.to_owned().into(),
            // A report has no queue, and a pseudo-queue is no provider.
            _ => domain_of(&row.get(Column::Rcpt)).into(),
        },
        GroupBy::Answer => normalize_reply(&value, &row.get(Column::Rcpt)).into(),
        GroupBy::Day => date_prefix(&row.time_logged(), "2026-01-31".len()).into(),
        GroupBy::Hour => date_prefix(&row.time_logged(), "2026-01-31 14".len()).into(),
        GroupBy::Vmta
        | GroupBy::Pool
        | GroupBy::Tenant
        | GroupBy::Job
        | GroupBy::Queue
        | GroupBy::Category
        | GroupBy::Status
        | GroupBy::Source
        | GroupBy::Tls => value,
    }
}

fn domain_of(address: &str) -> String {
    convoy_proto::idn::to_ascii(address.rsplit_once('@').map_or("", |(_, domain)| domain))
}

fn date_prefix(time: &str, length: usize) -> String {
    let time = csv_reader::date(time);
    time.get(..length).unwrap_or(&time).to_owned()
}

pub(crate) fn stats(output: &Output, options: &Stats) -> CommandStatus {
    let (mut answer, gaps, notes) = count(options)?;
    answer.data["note"] = json!(notes);
    output.notes(notes);
    match gaps.error_message() {
        None => Ok(output.answer(&answer)?),
        Some(fault) => Err(output.fail_with(&answer, &fault)),
    }
}

/// Returns the table, what was skipped, and notes on what the files lack.
fn count(options: &Stats) -> Result<(CommandOutput, Skipped, Vec<String>), Error> {
    let mut counted = StatsGroups::new(&options.by);
    let by_date = options.by.iter().any(|by| column(*by) == Column::Logged);
    let which = &options.which;
    let mut absent = Absent::new(which);
    let gaps = csv_reader::read_all(which, by_date, |row| {
        absent.observe(row);
        if csv_reader::matches_filter(which, row) {
            counted.count(row);
        }
        Ok(true)
    })?;
    if let Some(by) = counted.missing_columns.first()
        && !counted.lines.is_empty()
    {
        let name = column(*by).name();
        return Err(Error::Local(format!(
            "these files have no column {name}: add it to record-fields of their <acct-file>"
        )));
    }
    // What was skipped may have had what is absent.
    let mut notes = if gaps.error_message().is_none() { absent.notes() } else { Vec::new() };
    notes.extend(which.zone_note(by_date));
    notes.extend((!counted.lines.is_empty()).then(|| UNLIKE_REPORT.to_owned()));
    Ok((render(counted, options.maxitems), gaps, notes))
}

fn render(counted: StatsGroups, max_lines: usize) -> CommandOutput {
    let StatsGroups { by, lines, .. } = counted;
    let mut lines: Vec<(String, StatsCounters)> = lines.into_iter().collect();
    let mut total = StatsCounters::default();
    lines.iter().for_each(|(_, tally)| total.add(tally));
    let by_time = matches!(by.first(), Some(GroupBy::Day | GroupBy::Hour));
    lines.sort_by(|(a, one), (b, two)| match by_time {
        true => a.cmp(b),
        false => two.rows().cmp(&one.rows()).then_with(|| a.cmp(b)),
    });
    let all = lines.len();
    match max_lines {
        0 => {}
        max_lines if by_time => drop(lines.drain(..all.saturating_sub(max_lines))),
        max_lines => lines.truncate(max_lines),
    }
    let titles: Vec<&str> = by.iter().map(|by| title(*by)).collect();
    let heading = |by: GroupBy| if by == GroupBy::Answer { "reply" } else { title(by) };
    let headings: Vec<_> = by.iter().map(|by| (heading(*by), Align::Left)).collect();
    let mut table = Table::new(&order_cells(
        &by,
        &headings,
        &COUNTER_HEADINGS.map(|name| (name, Align::Right)),
    ));
    for (name, tally) in &lines {
        let shown = |name: &str| match name.is_empty() {
            true => "(none)".to_owned(),
            false => name.to_owned(),
        };
        let names: Vec<String> = name.split(SEPARATOR).map(shown).collect();
        table.cells(&order_cells(&by, &names, &counter_cells(tally)));
    }
    let mut names = vec!["total".to_owned()];
    names.resize(by.len(), String::new());
    table.cells(&order_cells(&by, &names, &counter_cells(&total)));
    let text = format!("{}{} of {all} lines shown.\n", table.text(), lines.len());
    let line = |(name, tally): &(String, StatsCounters)| {
        let mut line = data(&name.replace(SEPARATOR, ", "), tally);
        for (title, name) in titles.iter().zip(name.split(SEPARATOR)) {
            line[*title] = Value::from(name);
        }
        line
    };
    let data = json!({
        "by": titles.join(","),
        "line": lines.iter().map(line).collect::<Vec<_>>(),
        "all": data("total", &total),
        "shown": lines.len(),
        "total": all,
    });
    CommandOutput::data(text, data)
}

/// Headings of the counter columns.
const COUNTER_HEADINGS: [&str; 10] = [
    "delivered",
    "bounced",
    "bounced %",
    "deferred",
    "remote",
    "complaints",
    "complaints %",
    "secs",
    "deleted",
    "suppressed",
];

/// Orders the cells of a table row: the keys, then the counters, and an SMTP reply last.
fn order_cells<T: Clone>(by: &[GroupBy], names: &[T], figures: &[T]) -> Vec<T> {
    let answers = by.iter().filter(|by| **by == GroupBy::Answer).count();
    let (before, behind) = names.split_at(names.len().saturating_sub(answers));
    [before, figures, behind].concat()
}

/// The name of a grouping in JSON and XML.
const fn title(by: GroupBy) -> &'static str {
    match by {
        GroupBy::Domain => "domain",
        GroupBy::Provider => "provider",
        GroupBy::Tenant => "tenant",
        GroupBy::EnvelopeSender => "envelope-sender",
        GroupBy::Pool => "pool",
        GroupBy::Vmta => "vmta",
        GroupBy::Job => "job",
        GroupBy::Queue => "queue",
        GroupBy::Category => "category",
        GroupBy::Status => "status",
        GroupBy::Answer => "answer",
        GroupBy::Source => "source",
        GroupBy::Tls => "tls",
        GroupBy::Day => "day",
        GroupBy::Hour => "hour",
    }
}

fn counter_cells(tally: &StatsCounters) -> [String; COUNTER_HEADINGS.len()] {
    [
        tally.delivered.to_string(),
        tally.bounced.to_string(),
        percent(tally.bounced, tally.delivered + tally.bounced),
        tally.deferred.to_string(),
        tally.async_bounces.to_string(),
        tally.complaints.to_string(),
        hundredths(tally.complaints, tally.delivered),
        tally.seconds.checked_div(tally.timed).map(|s| s.to_string()).unwrap_or_default(),
        tally.deleted.to_string(),
        tally.suppressed.to_string(),
    ]
}

/// Formats a percentage with two decimals, because providers start to reject mail at a complaint
/// rate of 0.3 %. Empty if `whole` is 0.
fn hundredths(part: u64, whole: u64) -> String {
    let rate = (part * 10_000).checked_div(whole);
    rate.map(|rate| format!("{}.{:02}", rate / 100, rate % 100)).unwrap_or_default()
}

fn data(name: &str, tally: &StatsCounters) -> Value {
    json!({
        "name": name,
        "delivered": tally.delivered,
        // As released, this key includes the suppressed recipients.
        "bounced": tally.bounced + tally.suppressed,
        "bouncedSuppressed": tally.suppressed,
        "deleted": tally.deleted,
        "deferred": tally.deferred,
        "bouncedLater": tally.async_bounces,
        "complaints": tally.complaints,
        "secondsQueued": tally.seconds.checked_div(tally.timed),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::acct::options::RowFilter;
    use crate::output::{to_json, to_text};

    const FILE: &str = "\
type,timeLogged,timeQueued,rcpt,bounceCat,dsnDiag
d,2026-01-31 10:00:00+0000,2026-01-31 10:00:00+0000,a@Yahoo.com,,smtp;250 ok
d,2026-01-31 11:00:30+0100,2026-01-31 10:00:00+0000,b@yahoo.com,,smtp;250 ok
b,2026-01-31 11:00:00+0000,2026-01-31 10:00:00+0000,c@yahoo.com,spam-related,smtp;554 spam
f,2026-02-01 11:00:00+0000,,a@yahoo.com,,
t,2026-01-31 10:00:00+0000,2026-01-31 10:00:00+0000,d@gmail.com,,smtp;421 busy
r,2026-01-31 10:00:00+0000,,d@gmail.com,,
b,2026-01-31 11:00:00+0000,,e@yahoo.com,,x-pmta;deleted by administrator
";

    fn counted(by: &[GroupBy], test: &str) -> Result<CommandOutput, Error> {
        let name = format!("mtactl-stats-{}-{test}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, FILE).unwrap();
        let which = RowFilter { files: vec![path.clone()], ..RowFilter::default() };
        let options = Stats { which, by: by.to_vec(), maxitems: 1 };
        let answer = count(&options);
        std::fs::remove_file(&path).unwrap();
        answer.map(|(answer, ..)| answer)
    }

    #[test]
    fn notes_name_the_record_types_and_columns_that_the_files_lack() {
        let path = std::env::temp_dir().join(format!("mtactl-stats-{}-lack", std::process::id()));
        std::fs::write(&path, FILE).unwrap();
        let (files, vmta, rcpt) = (vec![path.clone()], Some("v".into()), Some("z@z".into()));
        let which = RowFilter { files, vmta, rcpt, ..RowFilter::default() };
        let counted = count(&Stats { which, by: vec![GroupBy::Day], maxitems: 1 });
        std::fs::remove_file(&path).unwrap();
        let notes = counted.unwrap().2;
        assert_eq!(notes.len(), 3, "{notes:?}");
        for (note, part) in notes.iter().zip(["of type rb.", "no column vmta", "time zone"]) {
            assert!(note.contains(part), "{note}");
        }
    }

    #[test]
    fn rows_are_grouped_by_domain() {
        let expected = "\
domain     delivered  bounced  bounced %  deferred  remote  complaints  complaints %  secs  \
deleted  suppressed
yahoo.com          2        1       33.3         0       0           1         50.00    15        \
1           0
total              2        1       33.3         1       0           1         50.00    15        \
1           0
1 of 2 lines shown.
";
        let answer = counted(&[GroupBy::Domain], "domain").unwrap();
        assert_eq!(to_text(&answer), expected);
        let json: Value = serde_json::from_str(&to_json(&answer)).unwrap();
        assert_eq!(json["data"]["line"][0]["complaints"], 1);
        assert_eq!(json["data"]["all"]["deferred"], 1);
    }

    #[test]
    fn grouping_by_several_columns_puts_replies_last() {
        let expected = "\
domain     delivered  bounced  bounced %  deferred  remote  complaints  complaints %  secs  \
deleted  suppressed  reply
yahoo.com          2        0        0.0         0       0           0          0.00    15        \
0           0  250 ok
total              2        1       33.3         1       0           1         50.00    15        \
1           0
1 of 5 lines shown.
";
        let answer = counted(&[GroupBy::Answer, GroupBy::Domain], "several").unwrap();
        assert_eq!(to_text(&answer), expected);
        assert_eq!(answer.data["by"], "domain,answer");
        let line = &answer.data["line"][0];
        assert_eq!((&line["domain"], &line["answer"]), (&json!("yahoo.com"), &json!("250 ok")));
        assert_eq!(line["name"], "yahoo.com, 250 ok");
    }

    #[test]
    fn groups_and_outcomes_have_the_names_of_the_report() {
        let listed = r#""smtp;550 5.7.1 recipient is in suppression list ""global""""#;
        let file = format!(
            "type,tenant,orig,rcpt,queue,vmtaPool,dlvDestinationIp,dsnDiag\n\
             b,shop,n@S.example,a@x.example,{{suppressed:global}}/v,p,,{listed}\n\
             b,shop,n@s.example,b@y.example,x.example/v,p,192.0.2.1,{listed}\n\
             b,news,n@s.example,c@x.example,x.example/v,p,,{listed}\n"
        );
        let path = std::env::temp_dir().join(format!("mtactl-stats-{}-names", std::process::id()));
        std::fs::write(&path, file).unwrap();
        let (files, tenant) = (vec![path.clone()], Some("shop".into()));
        let which = RowFilter { files, tenant, ..RowFilter::default() };
        let by = ["tenant", "provider", "pool", "envelope-sender"]
            .map(|name| <GroupBy as clap::ValueEnum>::from_str(name, false).unwrap());
        let counted = count(&Stats { which, by: by.into(), maxitems: 0 });
        std::fs::remove_file(&path).unwrap();
        let (answer, _, notes) = counted.unwrap();
        let cells: Vec<_> = answer.text.lines().nth(1).unwrap().split_whitespace().collect();
        assert_eq!(cells.join(" "), "shop x.example p s.example 0 1 100.0 0 0 0 0 1");
        assert_eq!(answer.data["all"]["bounced"], 2);
        assert_eq!(answer.data["all"]["bouncedSuppressed"], 1);
        assert_eq!(notes.last().unwrap(), UNLIKE_REPORT);
    }

    #[test]
    fn small_complaint_rates_are_visible() {
        for (part, whole, expected) in [(3, 1000, "0.30"), (1, 3000, "0.03"), (2, 0, "")] {
            assert_eq!(hundredths(part, whole), expected);
        }
    }

    #[test]
    fn grouping_works_for_any_column_that_the_files_have() {
        let names = |by, test: &str| {
            let data = counted(&[by], test).unwrap().data;
            data["line"][0]["name"].as_str().unwrap().to_owned()
        };
        assert_eq!(names(GroupBy::Day, "day"), "2026-02-01");
        assert_eq!(names(GroupBy::Hour, "hour"), "2026-02-01 11");
        assert_eq!(names(GroupBy::Category, "category"), "");
        let refused = counted(&[GroupBy::Domain, GroupBy::Vmta], "vmta").unwrap_err().to_string();
        assert!(refused.contains("no column vmta"), "{refused}");
    }

    #[test]
    fn a_unix_timestamp_is_grouped_by_its_day_and_hour() {
        for (time, length, expected) in [
            ("2026-01-31 14:30:00+0100", 10, "2026-01-31"),
            ("1768046400", 10, "2026-01-10"),
            ("1768046400", 13, "2026-01-10 12"),
            ("", 10, ""),
        ] {
            assert_eq!(date_prefix(time, length), expected);
        }
    }

    #[test]
    fn time_differences_respect_time_zones() {
        for (from, to, expected) in [
            ("2026-01-31 10:00:00+0000", "2026-01-31 12:00:05+0200", Some(5)),
            ("1768046400", "1768046401", Some(1)),
            ("1768046401", "1768046400", None),
            ("", "2026-01-31 12:00:05+0200", None),
            ("", "", None),
        ] {
            assert_eq!(seconds_between(from, to), expected, "{from} {to}");
        }
    }
}
