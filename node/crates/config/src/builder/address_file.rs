//! Reads an `address-file`: one entry per line, or a table with a column of addresses. Every row
//! either adds an entry or is reported, except for the title and header rows of a table.

mod entry;

use convoy_message::address::unquoted;

use convoy_text::INVALID;

pub(super) use self::entry::Entry;
use super::{Diagnostic, Diagnostics, Setting};
use crate::model::address_list::{AddressSet, is_complete};
use crate::syntax::list_file::{Row, Rows};

/// The maximum number of rows that are reported for one file.
const MAX_REPORTED: usize = 10;
/// The maximum number of rows above a table's header.
const MAX_TITLE_ROWS: usize = 20;
/// Names of a column of recipients, in lower case and without punctuation.
const RECIPIENT_NAMES: [&str; 14] = [
    "email",
    "emails",
    "emailaddress",
    "emailaddresses",
    "emailadresse",
    "mail",
    "address",
    "addresses",
    "adresse",
    "recipient",
    "recipients",
    "rcpt",
    "to",
    "courriel",
];
/// Parts of other names of a column of recipients, such as `Subscriber Email`.
const RECIPIENT_WORDS: [&str; 5] = ["mail", "recipient", "rcpt", "subscriber", "correo"];
/// Parts of the name of a column with other people's addresses.
const SENDER_WORDS: [&str; 7] =
    ["sender", "from", "replyto", "owner", "returnpath", "absender", "admin"];

/// What a list is used for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    /// Programs export the list, and one bad row must not keep the others from taking effect.
    Suppression,
    /// The list opens its addresses to all clients, so a bad row is an error.
    Processor,
}

/// What the header says about a column.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Column {
    Recipient,
    Sender,
    Other,
}

impl Column {
    fn named(name: &str) -> Self {
        let key = column_key(name);
        let has = |words: &[&str]| words.iter().any(|word| key.contains(word));
        if has(&SENDER_WORDS) || key == "orig" || key.ends_with("edby") {
            Self::Sender
        } else if has(&RECIPIENT_WORDS) || RECIPIENT_NAMES.contains(&key.as_str()) {
            Self::Recipient
        } else {
            Self::Other
        }
    }
}

fn column_key(name: &str) -> String {
    name.chars().filter(|c| c.is_alphanumeric()).collect::<String>().to_lowercase()
}

/// Adds the entries of the file that `setting` names.
pub(super) fn read(
    setting: &Setting,
    purpose: Purpose,
    set: &mut AddressSet,
    diagnostics: &mut Diagnostics,
) {
    let mut rows = Rows::new(&setting.lines);
    let has_bars = rows.separator() == '|';
    let mut reader =
        Reader { set, purpose, has_bars, columns: Vec::new(), tally: Tally::default() };
    let top: Vec<Row> = rows.by_ref().take(MAX_TITLE_ROWS).collect();
    let start = reader.read_header(&top);
    top[start..].iter().for_each(|row| reader.row(row));
    rows.for_each(|row| reader.row(&row));
    reader.tally.report(setting, diagnostics);
}

struct Reader<'a> {
    set: &'a mut AddressSet,
    purpose: Purpose,
    /// Whether `|` separates cells, and so is not part of an address.
    has_bars: bool,
    /// Empty if the file has no header.
    columns: Vec<Column>,
    tally: Tally,
}

impl Reader<'_> {
    /// Finds the header among the rows above the first address. Returns the number of rows that
    /// are titles or headers.
    fn read_header(&mut self, top: &[Row]) -> usize {
        let first = top.iter().position(has_address).unwrap_or(top.len());
        let header = top[..first].iter().rposition(is_header).max(header_below_details(top));
        if let Some(at) = header {
            for row in top[..at].iter().filter(|row| has_address(row)) {
                let message = "this row is above the header and is read as a title";
                self.tally.doubt(Diagnostic::warning(&row.line, message));
            }
            self.columns = top[at].cells.iter().map(|name| Column::named(name)).collect();
            return at + 1;
        }
        let is_name = |cell| RECIPIENT_NAMES.contains(&column_key(cell).as_str());
        let is_empty_export = matches!(top, [only] if only.only_cell().is_some_and(is_name));
        if first < top.len() || is_empty_export {
            top[..first].iter().for_each(|row| self.row_above_addresses(row));
            return first;
        }
        0
    }

    /// Reads a row above the first address of a file without a header of several columns.
    fn row_above_addresses(&mut self, row: &Row) {
        let is_name = |cell: &&str| RECIPIENT_NAMES.contains(&column_key(cell).as_str());
        let is_local = row.only_cell().and_then(Entry::parse).is_some();
        if let Some(name) = row.only_cell().filter(is_name) {
            if is_local {
                let message = format!("`{name}` is read as the name of the column");
                let help = format!("to list it as a local part, write {name}@*");
                self.tally.doubt(Diagnostic::warning(&row.line, message).with_help(help));
            }
        } else if is_local || row.text.contains('@') {
            self.row(row);
        } else {
            let message = "this row has no address and is read as a title";
            self.tally.doubt(Diagnostic::warning(&row.line, message));
        }
    }

    /// Whether a row has invalid bytes in what would be its entry.
    fn is_garbled(&self, row: &Row) -> bool {
        let has_named = self.columns.contains(&Column::Recipient);
        let is_used = |at: usize| !has_named || self.columns.get(at) == Some(&Column::Recipient);
        let cells = row.cells.iter().enumerate().filter(|(at, _)| is_used(*at));
        let mut words = cells.flat_map(|(_, cell)| cell.split_whitespace());
        words.any(|word| word.contains(INVALID) && (word.contains('@') || word == row.text))
    }

    fn row(&mut self, row: &Row) {
        if row.text.contains(INVALID) && self.is_garbled(row) {
            return self.tally.skip(Diagnostic::not_utf8(&row.line), true, true);
        }
        // Quotes in a local part and a vertical bar in an address are not CSV syntax.
        let is_plain = !self.has_bars && row.text.contains('@');
        let whole = is_plain.then_some(row.text.as_str()).and_then(Entry::parse);
        let only = row.only_cell().filter(|_| self.columns.is_empty());
        if let Some(entry) = whole.or_else(|| only.and_then(Entry::parse)) {
            return self.add(entry, row);
        }
        let entries = self.addresses(row);
        if entries.is_empty() {
            let message = format!("`{}` is neither USER@DOMAIN nor USER", shortened(&row.text));
            let is_refused = !is_mailbox(row.line.as_str());
            let is_error = is_refused && self.purpose == Purpose::Processor;
            self.tally.skip(Diagnostic::warning(&row.line, message), is_refused, is_error);
        }
        entries.into_iter().for_each(|entry| self.add(entry, row));
    }

    /// The entries in a row of several cells or words.
    fn addresses(&mut self, row: &Row) -> Vec<Entry> {
        let column = |index: usize| self.columns.get(index).copied().unwrap_or(Column::Other);
        let found = |wanted: Column, find: fn(&str) -> Vec<Entry>| -> Vec<Entry> {
            let cells = row.cells.iter().enumerate().filter(|(index, _)| column(*index) == wanted);
            cells.flat_map(|(_, cell)| find(cell)).collect()
        };
        let whole: fn(&str) -> Vec<Entry> = |cell| Entry::of_cell(cell).into_iter().collect();
        for find in [whole, Entry::in_text] {
            let named = found(Column::Recipient, find);
            if !named.is_empty() {
                return named;
            }
        }
        let has_gap =
            |(cell, column): (&String, &Column)| *column == Column::Recipient && cell.is_empty();
        if row.cells.len() == self.columns.len() && row.cells.iter().zip(&self.columns).any(has_gap)
        {
            return Vec::new();
        }
        let mut others = found(Column::Other, Entry::in_text);
        let is_list = Entry::is_list(&row.text);
        if !is_list && others.len() > 1 {
            let cells = found(Column::Other, whole);
            let first = cells.into_iter().next().unwrap_or_else(|| others[0].clone());
            if others.iter().any(|other| *other != first) {
                let message = "this row has several addresses: only the first is used";
                let help = "add a header row that names the column of recipients `email`";
                self.tally.doubt(Diagnostic::warning(&row.line, message).with_help(help));
            }
            others = vec![first];
        }
        others
    }

    fn add(&mut self, entry: Entry, row: &Row) {
        if let Some(doubt) = entry.doubt(&row.line) {
            self.tally.doubt(doubt);
        }
        self.tally.entries += 1;
        entry.add_to(self.set);
    }
}

fn has_address(row: &Row) -> bool {
    row.cells.iter().any(|cell| !Entry::in_text(cell).is_empty())
}

fn is_header(row: &Row) -> bool {
    let names_recipients = row.cells.iter().any(|it| Column::named(it) == Column::Recipient);
    names_recipients && row.only_cell().is_none() && !row.text.contains('@')
}

/// Finds a header below details of the export that contain an address, such as `Exported by:
/// ann@example.com`. Unlike rows of the table, these have fewer values than the header.
fn header_below_details(top: &[Row]) -> Option<usize> {
    let is_name = |cell: &String| RECIPIENT_NAMES.contains(&column_key(cell).as_str());
    let at = top.iter().position(|row| is_header(row) && row.cells.iter().any(is_name))?;
    let values = |row: &Row| row.cells.iter().filter(|cell| !cell.is_empty()).count();
    let is_detail = |row: &Row| {
        let has_label = row.cells[0].contains(char::is_whitespace) || row.cells[0].ends_with(':');
        has_label && values(row) < values(&top[at]) && Entry::of_cell(&row.cells[0]).is_none()
    };
    top[..at].iter().filter(|row| has_address(row)).all(is_detail).then_some(at)
}

fn shortened(text: &str) -> String {
    const MAX_CHARS: usize = 100;
    text.chars().take(MAX_CHARS).chain(text.chars().nth(MAX_CHARS).map(|_| '…')).collect()
}

/// The outcome of reading one file.
#[derive(Default)]
struct Tally {
    entries: usize,
    /// Rows that add no entry, and the reports on the first of them.
    skipped: usize,
    skips: Vec<Diagnostic>,
    /// Whether a skipped row is not even a valid name.
    has_invalid: bool,
    /// Rows that may have been misread, and the reports on the first of them.
    doubted: usize,
    doubts: Vec<Diagnostic>,
}

impl Tally {
    fn skip(&mut self, report: Diagnostic, is_invalid: bool, is_error: bool) {
        self.skipped += 1;
        self.has_invalid |= is_invalid;
        let is_first_error = is_error && !self.skips.iter().any(Diagnostic::is_error);
        if self.skips.len() >= MAX_REPORTED && !is_first_error {
            return;
        }
        if is_error {
            self.skips.push(report.into_error());
        } else {
            self.skips.push(report.with_help("the row is skipped"));
        }
    }

    fn doubt(&mut self, report: Diagnostic) {
        self.doubted += 1;
        if self.doubts.len() < MAX_REPORTED {
            self.doubts.push(report);
        }
    }

    fn report(self, setting: &Setting, diagnostics: &mut Diagnostics) {
        let (at, name) = (setting.at(0), setting.text(0).unwrap_or_default());
        let has_error = self.skips.iter().any(Diagnostic::is_error);
        if self.skipped > self.skips.len() {
            diagnostics.warning(at, format!("{} rows of {name} are skipped", self.skipped));
        }
        if self.doubted > self.doubts.len() {
            diagnostics.warning(at, format!("{} rows of {name} may be misread", self.doubted));
        }
        self.skips.into_iter().chain(self.doubts).for_each(|it| diagnostics.push(it));
        // The parser reports a file that is unreadable or empty.
        let is_reported = has_error || setting.lines.iter().all(|line| line.trim().is_empty());
        if self.entries == 0 && !is_reported {
            let none = Diagnostic::warning(at, format!("{name} contains no addresses"));
            diagnostics.push(if self.has_invalid { none.into_error() } else { none });
        }
    }
}

/// Whether the text has the rough shape of an address or a local part. Such an entry never causes
/// an error, even if it can match no address, because stored configurations may contain it.
pub(super) fn is_mailbox(text: &str) -> bool {
    let name = unquoted(text);
    if name.contains('@') { is_complete(&name) } else { is_complete(&format!("{name}@x")) }
}
