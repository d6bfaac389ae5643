//! Chooses the lines of an export whose contacts are to be suppressed.
//!
//! An export often has all contacts, and a column that says who has left. If the meaning of such a
//! column is in doubt, the whole file is refused.

use std::borrow::Cow;

use convoy_schema::format::shell_word;

use super::layout::{Header, title};
use super::quoted;
use super::status::{Kind, Verdict, is_doubtful};

/// The length above which a title is not examined.
const MAX_TITLE_BYTES: usize = 48;

/// Which lines the operator wants to import.
#[derive(Debug)]
pub(crate) enum Wanted {
    /// Those that the status columns mark, or all if there are none.
    Marked,
    All,
    /// Those that have any of these values, each given with its column.
    Having(Vec<(String, String)>),
}

impl Wanted {
    pub(crate) fn new(conditions: Vec<(String, String)>, ignore_status: bool) -> Self {
        match (ignore_status, conditions.is_empty()) {
            (true, _) => Self::All,
            (false, true) => Self::Marked,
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
    Marked(Vec<(usize, Kind)>),
    /// No status column is known. The columns with addresses or free text are listed.
    Unmarked(Vec<usize>),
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
            Wanted::Marked => detect(header, &titles),
            Wanted::Having(values) => {
                let locate = |(name, value): &(String, String)| {
                    position(name, &titles).map(|column| (column, value.to_lowercase()))
                };
                Rule::Having(values.iter().map(locate).collect::<Result<_, _>>()?)
            }
        };
        Ok(Self { rule, titles, blank: None, has_status: false, left_out: 0 })
    }

    /// The names of the columns that decide.
    pub(super) fn columns(&self) -> Vec<String> {
        let mut columns: Vec<usize> = match &self.rule {
            Rule::All | Rule::Unmarked(_) => Vec::new(),
            Rule::Having(values) => values.iter().map(|(column, _)| *column).collect(),
            Rule::Marked(kinds) => kinds.iter().map(|(column, _)| *column).collect(),
        };
        columns.sort_unstable();
        columns.dedup();
        columns.into_iter().map(|column| self.name(column)).collect()
    }

    /// Whether a line is to be imported. Fails if that is in doubt.
    pub(super) fn admits(&mut self, line: u64, cells: &[Cow<'_, str>]) -> Result<bool, String> {
        let is_chosen = match &self.rule {
            Rule::All => true,
            Rule::Having(values) => {
                values.iter().any(|(column, value)| cell(cells, *column).to_lowercase() == *value)
            }
            Rule::Unmarked(exempt) => {
                self.check_unmarked(line, cells, exempt)?;
                true
            }
            Rule::Marked(kinds) => {
                let read =
                    |&(column, kind): &(usize, Kind)| (column, kind.read(cell(cells, column)));
                let verdicts = Vec::from_iter(kinds.iter().map(read));
                self.weigh(line, cells, &verdicts)?
            }
        };
        self.left_out += u64::from(!is_chosen);
        Ok(is_chosen)
    }

    /// Combines what the status columns say about a line.
    fn weigh(
        &mut self,
        line: u64,
        cells: &[Cow<'_, str>],
        verdicts: &[(usize, Verdict)],
    ) -> Result<bool, String> {
        let find = |wanted: Verdict| verdicts.iter().find(|it| it.1 == wanted).map(|it| it.0);
        let says =
            |column| format!("{} in column {}", quoted(cell(cells, column)), self.quote(column));
        let is_settled = find(Verdict::Stays).or_else(|| find(Verdict::Unmarked)).is_some();
        let unclear =
            find(Verdict::Unclear).or_else(|| find(Verdict::Dated).filter(|_| !is_settled));
        let is_chosen = match (find(Verdict::Left), find(Verdict::Stays), unclear) {
            (Some(left), Some(stays), _) => {
                let text = format!("line {line} has {}, but {}", says(left), says(stays));
                return Err(self.refusal(&text, left));
            }
            (Some(_), None, _) => true,
            (None, _, Some(unclear)) => {
                let text = format!("line {line} has the unknown status {}", says(unclear));
                return Err(self.refusal(&text, unclear));
            }
            (None, None, None) if find(Verdict::Failure).is_some() => return Ok(true),
            (None, None, None) if !is_settled => {
                self.blank = self.blank.or_else(|| Some((line, find(Verdict::Blank)?)));
                return self.check_blank().map(|()| true);
            }
            (None, _, None) => false,
        };
        self.has_status = true;
        self.check_blank().map(|()| is_chosen)
    }

    /// A list of bounces may lack some codes. Beside other statuses, a blank can mean either.
    fn check_blank(&self) -> Result<(), String> {
        let Some((line, column)) = self.blank.filter(|_| self.has_status) else { return Ok(()) };
        let text = format!("line {line} has no status in column {}", self.quote(column));
        Err(self.refusal(&text, column))
    }

    /// Fails if a column that is not known as a status column looks like one.
    fn check_unmarked(
        &self,
        line: u64,
        cells: &[Cow<'_, str>],
        exempt: &[usize],
    ) -> Result<(), String> {
        for (column, text) in cells.iter().enumerate() {
            // In a list without separators, a word may follow the address.
            let text =
                text.split_once(' ').filter(|it| it.0.contains('@')).map_or(&**text, |it| it.1);
            let title = self.titles.get(column).map_or("", |(_, title)| title);
            if !exempt.contains(&column) && is_doubtful(title, text) {
                let (text, name) = (quoted(text), self.quote(column));
                let text = format!("line {line} has the possible status {text} in column {name}");
                return Err(self.refusal(&text, column));
            }
        }
        Ok(())
    }

    fn refusal(&self, doubt: &str, column: usize) -> String {
        let example = shell_word(&format!("{}=VALUE", self.name(column)));
        format!(
            "{doubt}. Nothing was stored: choose the lines to suppress with --where {example}, or \
             suppress every address with --ignore-status"
        )
    }

    /// The title of a column, or its number if it has none.
    fn name(&self, column: usize) -> String {
        let written = self.titles.get(column).filter(|(_, title)| !title.is_empty());
        written.map_or_else(|| (column + 1).to_string(), |(name, _)| name.clone())
    }

    fn quote(&self, column: usize) -> String {
        quoted(&self.name(column))
    }
}

fn cell<'a>(cells: &'a [Cow<'_, str>], column: usize) -> &'a str {
    cells.get(column).map_or("", |cell| cell)
}

/// Finds the status columns by their titles.
fn detect(header: Option<&Header>, titles: &[(String, String)]) -> Rule {
    let known = header.iter().flat_map(|it| [Some(it.address), it.reason, it.source]);
    let exempt = Vec::from_iter(known.flatten());
    let mut kinds = Vec::new();
    for (column, (_, title)) in titles.iter().enumerate() {
        if !exempt.contains(&column) && title.len() <= MAX_TITLE_BYTES {
            kinds.extend(Kind::of(title).map(|kind| (column, kind)));
        }
    }
    if kinds.is_empty() { Rule::Unmarked(exempt) } else { Rule::Marked(kinds) }
}

/// Finds a column by its title, or by its number from 1.
fn position(name: &str, titles: &[(String, String)]) -> Result<usize, String> {
    let wanted = title(name);
    let numbered = || name.parse::<usize>().ok()?.checked_sub(1);
    titles.iter().position(|(_, title)| *title == wanted).or_else(numbered).ok_or_else(|| {
        format!("there is no column {}: give a title of the header, or a number", quoted(name))
    })
}
