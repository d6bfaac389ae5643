//! Chooses which lines of an imported contact list are added to a suppression list.
//!
//! An export from another program often has all contacts, with a column that says who has
//! unsubscribed or bounced. Overlooking that column would suppress every subscriber. The other
//! columns are therefore examined too, and the whole file is refused if one of them may be a status
//! that is not understood.

use std::borrow::Cow;

use convoy_proto::format::shell_word;
use convoy_text::{DecodeError, INVALID};

use super::cells::quoted;
use super::layout::{Header, title};
use super::status::{CellMeaning, Kind, Value, declines_marketing};
use super::survey::{Fate, Survey};
use super::topic::Topic;

/// The length above which a title is not examined.
pub(super) const MAX_TITLE_BYTES: usize = 48;
/// The number of columns in doubt that a refusal names.
const MAX_DOUBTS: usize = 20;

/// Which lines the operator wants to import.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// Those that the status columns mark, or all if there are none. Has the columns to ignore.
    Marked(Vec<String>),
    All,
    /// Those that have any of these values, each given with its column.
    Having(Vec<(String, String)>),
}

impl Wanted {
    pub(crate) fn new(
        conditions: Vec<(String, String)>,
        ignore_status: bool,
        ignored: Vec<String>,
    ) -> Self {
        match (ignore_status, conditions.is_empty()) {
            (true, _) => Self::All,
            (false, true) => Self::Marked(ignored),
            (false, false) => Self::Having(conditions),
        }
    }
}

/// Parses the value of `--where`.
pub(crate) fn condition(text: &str) -> Result<(String, String), String> {
    let pair = text.split_once('=').filter(|(column, _)| !column.trim().is_empty());
    let (column, value) = pair.ok_or("write COLUMN=VALUE, such as status=unsubscribed")?;
    Ok((column.trim().to_owned(), value.trim().to_owned()))
}

enum Rule {
    All,
    /// The line has one of these values, which are in lower case.
    Having(Vec<(usize, String)>),
    /// The status columns, if there are any, and what the other columns hold.
    Marked(Vec<(usize, Kind)>, Survey),
}

pub(super) struct RowFilter {
    rule: Rule,
    /// The titles, as they are written and as they are compared.
    titles: Vec<(String, String)>,
    /// The line and column of the first blank status.
    blank: Option<(u64, usize)>,
    /// Whether a line has a status other than an SMTP code.
    has_status: bool,
    /// The number of lines that were not chosen.
    pub(super) left_out: u64,
}

impl RowFilter {
    /// Fails if the operator names a column that the file does not have.
    pub(super) fn new(header: Option<&Header>, wanted: Wanted) -> Result<Self, String> {
        let names = header.iter().flat_map(|header| &header.names);
        let titles = Vec::from_iter(names.map(|name| (name.clone(), title(name))));
        let rule = match wanted {
            Wanted::All => Rule::All,
            Wanted::Marked(ignored) => {
                let ignored = ignored.iter().map(|name| position(name, &titles));
                classify(header, &titles, ignored.collect::<Result<_, _>>()?)
            }
            Wanted::Having(values) => {
                let locate = |(name, value): &(String, String)| {
                    position(name, &titles).map(|column| (column, value.to_lowercase()))
                };
                Rule::Having(values.iter().map(locate).collect::<Result<_, _>>()?)
            }
        };
        Ok(Self { rule, titles, blank: None, has_status: false, left_out: 0 })
    }

    /// The columns that decide, possibly repeated.
    fn deciding(&self) -> impl Iterator<Item = usize> {
        let (values, kinds): (&[_], &[_]) = match &self.rule {
            Rule::All => (&[], &[]),
            Rule::Having(values) => (values, &[]),
            Rule::Marked(kinds, _) => (&[], kinds),
        };
        values.iter().map(|it| it.0).chain(kinds.iter().map(|it| it.0))
    }

    /// The names of the columns that decide.
    pub(super) fn columns(&self) -> Vec<String> {
        let mut columns = Vec::from_iter(self.deciding());
        columns.sort_unstable();
        columns.dedup();
        columns.into_iter().map(|column| self.name(column)).collect()
    }

    /// Whether a line is to be imported. Fails if that is in doubt.
    pub(super) fn admits(&mut self, line: u64, cells: &[Cow<'_, str>]) -> Result<bool, String> {
        if self.deciding().any(|column| cell(cells, column).contains(INVALID)) {
            return Err(DecodeError::NotUtf8(line).to_string());
        }
        let fate = match &self.rule {
            Rule::All => Fate::Marked,
            Rule::Having(values) => {
                let is_met = values.iter().any(|(at, value)| meets(cell(cells, *at), value));
                if is_met { Fate::Marked } else { Fate::LeftOut }
            }
            Rule::Marked(kinds, _) => {
                let read =
                    |&(column, kind): &(usize, Kind)| (column, kind.read(cell(cells, column)));
                let verdicts = Vec::from_iter(kinds.iter().map(read));
                self.weigh(line, cells, &verdicts)?
            }
        };
        if let Rule::Marked(_, survey) = &mut self.rule {
            survey.note(line, cells, fate);
        }
        self.left_out += u64::from(fate == Fate::LeftOut);
        Ok(fate != Fate::LeftOut)
    }

    /// Whether the only thing that marks a line is that its contact declines marketing.
    pub(super) fn stops_only_marketing(&self, cells: &[Cow<'_, str>]) -> bool {
        let Rule::Marked(kinds, _) = &self.rule else { return false };
        let mut declines = false;
        for &(column, kind) in kinds {
            let text = cell(cells, column);
            match kind.read(text) {
                CellMeaning::Left if declines_marketing(&self.titles[column].1, text) => {
                    declines = true;
                }
                CellMeaning::Left | CellMeaning::Failure => return false,
                _ => {}
            }
        }
        declines
    }

    /// After the last line, fails if a column that was not read could be a status.
    pub(super) fn finish(&self) -> Result<(), String> {
        let Rule::Marked(_, survey) = &self.rule else { return Ok(()) };
        let (mut texts, mut columns) = (Vec::new(), Vec::new());
        for (column, example) in survey.doubts().into_iter().take(MAX_DOUBTS) {
            let (line, text, name) = (example.line, &example.text, self.quote(column));
            texts.push(format!("line {line} has the possible status {text} in column {name}"));
            columns.push(column);
        }
        if columns.is_empty() { Ok(()) } else { Err(self.refusal(&texts.join("; "), &columns)) }
    }

    /// Combines what the status columns say about a line.
    fn weigh(
        &mut self,
        line: u64,
        cells: &[Cow<'_, str>],
        verdicts: &[(usize, CellMeaning)],
    ) -> Result<Fate, String> {
        let find = |wanted: CellMeaning| verdicts.iter().find(|it| it.1 == wanted).map(|it| it.0);
        let says =
            |column| format!("{} in column {}", quoted(cell(cells, column)), self.quote(column));
        let is_settled = find(CellMeaning::Stays).or_else(|| find(CellMeaning::Unmarked)).is_some();
        let unclear =
            find(CellMeaning::Unclear).or_else(|| find(CellMeaning::Dated).filter(|_| !is_settled));
        let fate = match (find(CellMeaning::Left), find(CellMeaning::Stays), unclear) {
            (Some(left), Some(stays), _) => {
                let text = format!("line {line} has {}, but {}", says(left), says(stays));
                return Err(self.refusal(&text, &[left, stays]));
            }
            (Some(_), None, _) => Fate::Marked,
            (None, _, Some(unclear)) => {
                let text = format!("line {line} has the unknown status {}", says(unclear));
                return Err(self.refusal(&text, &[unclear]));
            }
            (None, None, None) if find(CellMeaning::Failure).is_some() => return Ok(Fate::Marked),
            (None, None, None) if !is_settled => {
                self.blank = self.blank.or_else(|| Some((line, find(CellMeaning::Blank)?)));
                return self.check_blank().map(|()| Fate::Presumed);
            }
            (None, _, None) => Fate::LeftOut,
        };
        self.has_status = true;
        self.check_blank().map(|()| fate)
    }

    /// A list of bounces may lack some codes. Beside other statuses, a blank can mean either.
    fn check_blank(&self) -> Result<(), String> {
        let Some((line, column)) = self.blank.filter(|_| self.has_status) else { return Ok(()) };
        let text = format!("line {line} has no status in column {}", self.quote(column));
        Err(self.refusal(&text, &[column]))
    }

    /// Adds the options that settle a doubt. `--where` replaces the status columns, so the example
    /// names those too.
    fn refusal(&self, doubt: &str, columns: &[usize]) -> String {
        let doubted = Vec::from_iter(columns.iter().map(|column| self.name(*column)));
        let mut all = self.columns();
        all.retain(|name| !doubted.contains(name));
        all.extend_from_slice(&doubted);
        let condition = |name: &String| format!("--where {}", shell_word(&format!("{name}=VALUE")));
        let ignore = |name: &String| format!("--ignore-column {}", shell_word(name));
        format!(
            "{doubt}. Nothing was stored: choose the lines to suppress with {}, say that a column \
             is no status with {}, or suppress every address with --ignore-status",
            Vec::from_iter(all.iter().map(condition)).join(" "),
            Vec::from_iter(doubted.iter().map(ignore)).join(" ")
        )
    }

    /// The title of a column, or its number if it has none of its own.
    fn name(&self, column: usize) -> String {
        let is_own = |name: &str| position(name, &self.titles) == Ok(column);
        let written = self.titles.get(column).filter(|it| !it.1.is_empty() && is_own(&it.0));
        written.map_or_else(|| (column + 1).to_string(), |(name, _)| name.clone())
    }

    fn quote(&self, column: usize) -> String {
        quoted(&self.name(column))
    }
}

fn cell<'a>(cells: &'a [Cow<'_, str>], column: usize) -> &'a str {
    cells.get(column).map_or("", |cell| cell)
}

/// Whether a cell has the value of a condition, in which `*` is anything but a blank or a no.
fn meets(cell: &str, value: &str) -> bool {
    cell.to_lowercase() == value
        || (value == "*" && !matches!(Value::of(cell), Value::Blank | Value::No))
}

/// Divides the columns into known status columns, and others to be surveyed.
fn classify(header: Option<&Header>, titles: &[(String, String)], mut ignored: Vec<usize>) -> Rule {
    let Some(header) = header else {
        return Rule::Marked(Vec::new(), Survey::new(Vec::new(), ignored));
    };
    ignored.push(header.address);
    ignored.extend(header.source);
    // Beside `Do not email`, this one is about letters.
    if titles.iter().any(|(_, title)| title == "donotemail") {
        ignored.extend(titles.iter().position(|(_, title)| title == "donotmail"));
    }
    let details = [
        header.created,
        header.expires,
        header.allows_transactional,
        header.stops_transactional,
        header.stops_non_transactional,
    ];
    let (mut kinds, mut topics) = (Vec::new(), Vec::new());
    for (column, (name, title)) in titles.iter().enumerate() {
        let is_ignored = ignored.contains(&column);
        let kind = if is_ignored || title.len() > MAX_TITLE_BYTES { None } else { Kind::of(title) };
        kinds.extend(kind.map(|kind| (column, kind)));
        let is_read = kind.is_some() || details.contains(&Some(column));
        topics.push(if is_ignored || is_read { Topic::Unrelated } else { Topic::of(name) });
    }
    // A status is newer than a reason for leaving. A consent may be older, and a flag such as
    // `Unsubscribed` says nothing about complaints.
    let is_current = kinds.iter().any(|(_, kind)| *kind == Kind::Status);
    for (column, topic) in topics.iter_mut().enumerate() {
        let is_remark = *topic == Topic::Plain && header.reason == Some(column);
        if is_remark || (*topic == Topic::Reason && is_current) {
            *topic = Topic::Remark;
        }
    }
    Rule::Marked(kinds, Survey::new(topics, ignored))
}

/// Finds a column by its title, or by its number from 1.
fn position(name: &str, titles: &[(String, String)]) -> Result<usize, String> {
    let wanted = title(name);
    let numbered = || name.parse::<usize>().ok()?.checked_sub(1);
    titles.iter().position(|(_, title)| *title == wanted).or_else(numbered).ok_or_else(|| {
        format!("there is no column {}: give a title of the header, or a number", quoted(name))
    })
}
