//! Detects the separator, the header and the address column of a list from its first lines.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeMap, HashSet};

use super::cells;
use crate::csv_file::SEPARATORS;

/// The number of lines from which the layout is detected.
pub(super) const SAMPLE_LINES: usize = 200;

/// Titles of the address column, in order of preference. All titles are compared in lower case,
/// without spaces and punctuation.
const ADDRESS: [&str; 15] = [
    "recipient",
    "recipientemail",
    "recipientaddress",
    "rcpt",
    "email",
    "emailaddress",
    "emailadresse",
    "adresseemail",
    "mail",
    "to",
    "address",
    "adresse",
    "emails",
    "addresses",
    "domain",
];
/// The rank of a column whose title says nothing about addresses.
const UNNAMED: usize = ADDRESS.len() + 2;
const REASON: [&str; 12] = [
    "unsubreason",
    "reason",
    "suppressionreason",
    "unsubscribereason",
    "bouncereason",
    "description",
    "error",
    "comment",
    "note",
    "notes",
    "grund",
    "motif",
];
const CREATED: [&str; 6] =
    ["unsubtime", "created", "createdat", "date", "timestamp", "lastupdatetime"];
const EXPIRES: [&str; 6] =
    ["expires", "expiresat", "expiry", "expirydate", "expiration", "expirationdate"];

type Row<'a> = Vec<Cow<'a, str>>;

pub(super) struct Layout {
    pub(super) separator: char,
    pub(super) header: Option<Header>,
    /// Without a header: the columns that repeat a few addresses, such as senders.
    repetitive: Vec<usize>,
}

/// A header line, and the positions of the columns that it names.
pub(super) struct Header {
    pub(super) line: u64,
    /// The titles as they are written.
    pub(super) names: Vec<String>,
    titles: Vec<String>,
    pub(super) address: usize,
    pub(super) reason: Option<usize>,
    pub(super) source: Option<usize>,
    pub(super) created: Option<usize>,
    pub(super) expires: Option<usize>,
    pub(super) allows_transactional: Option<usize>,
    /// SparkPost's `type`: the kind of mail that is stopped.
    pub(super) stopped_kind: Option<usize>,
    /// SparkPost's older form of `type`, with a flag for each kind.
    pub(super) stops_transactional: Option<usize>,
    pub(super) stops_non_transactional: Option<usize>,
}

impl Layout {
    /// Fails if the header does not show which of several columns has the recipients.
    pub(super) fn detect(sample: &[&str]) -> Result<Self, String> {
        let best =
            SEPARATORS.into_iter().min_by_key(|separator| Reverse(score(sample, *separator)));
        let separator = best.unwrap_or(',');
        let rows: Vec<Row<'_>> = sample.iter().map(|line| cells::split(line, separator)).collect();
        let mut columns = BTreeMap::<usize, Vec<&str>>::new();
        for (column, cell) in rows.iter().flat_map(|row| row.iter().enumerate()) {
            if let Some(address) = cells::address(cell) {
                columns.entry(column).or_default().push(address);
            }
        }
        let header = find_header(&rows, &Vec::from_iter(columns.keys().copied()))?;
        let repeats = |all: &[&str]| HashSet::<&&str>::from_iter(all).len() * 2 <= all.len();
        let repetitive = columns.iter().filter(|(_, all)| repeats(all)).map(|(column, _)| *column);
        Ok(Self { separator, header, repetitive: repetitive.collect() })
    }

    /// The addresses on a line of a list without a header. Such a list is often put together by
    /// hand, so a line may have another separator, or a remark after the address.
    pub(super) fn addresses(&self, line: &str, cells: &[Cow<'_, str>]) -> Vec<String> {
        let mut found = addresses_in(cells);
        if found.len() > 1 && found.iter().any(|(column, _)| !self.repetitive.contains(column)) {
            found.retain(|(column, _)| !self.repetitive.contains(column));
        }
        for separator in SEPARATORS {
            if found.is_empty() {
                found = addresses_in(&cells::split(line, separator));
            }
        }
        if found.is_empty() {
            let words = line.split_whitespace().map_while(cells::address);
            return words.filter(|address| has_dotted_domain(address)).map(str::to_owned).collect();
        }
        found.into_iter().map(|(_, address)| address).collect()
    }
}

/// The addresses in a row, with their columns.
fn addresses_in(cells: &[Cow<'_, str>]) -> Vec<(usize, String)> {
    let found = cells.iter().enumerate().filter_map(|(at, cell)| Some((at, cells::address(cell)?)));
    // A pipe is valid in a local part, but here it is more likely a separator.
    let likely = found.filter(|(_, address)| has_dotted_domain(address) && !address.contains('|'));
    likely.map(|(column, address)| (column, address.to_owned())).collect()
}

/// Tells an address from `ann@example,com` and from text such as `10@home`.
fn has_dotted_domain(address: &str) -> bool {
    address.rsplit_once('@').is_some_and(|(_, domain)| domain.contains(['.', '[']))
}

/// The number of cells that a separator turns into an address or the title of an address column.
fn score(sample: &[&str], separator: char) -> usize {
    let is_clean = |cell: &Cow<'_, str>| {
        !cell.contains(&SEPARATORS[1..])
            && (cells::address(cell).is_some() || ADDRESS.contains(&&*title(cell)))
    };
    sample.iter().flat_map(|line| cells::split(line, separator)).filter(is_clean).count()
}

/// A title or word as it is compared.
pub(super) fn title(cell: &str) -> String {
    cell.chars().filter(|c| c.is_alphanumeric()).flat_map(char::to_lowercase).collect()
}

/// Finds the header among the rows that have no address. `columns` are those with addresses.
fn find_header(rows: &[Row<'_>], columns: &[usize]) -> Result<Option<Header>, String> {
    let has_address = |row: &Row<'_>| row.iter().any(|cell| cells::address(cell).is_some());
    let first_data = rows.iter().position(has_address).unwrap_or(rows.len());
    let titles = |row: &Row<'_>| Vec::from_iter(row.iter().map(|cell| title(cell)));
    let mut candidates = Vec::new();
    let has_at_sign = |row: &Row<'_>| row.iter().any(|cell| cell.contains('@'));
    for (line, row) in (1..).zip(&rows[..first_data]).filter(|(_, row)| !has_at_sign(row)) {
        let titles = titles(row);
        if let Some((rank, address)) = address_column(&titles, columns) {
            let width = titles.iter().filter(|title| !title.is_empty()).count();
            candidates.push(((Reverse(width), rank), Header::new(line, row, titles, address)));
        }
    }
    match candidates.into_iter().min_by_key(|(rank, _)| *rank) {
        Some(((_, UNNAMED), header)) if columns.len() > 1 => Err(format!(
            "several columns have addresses: in line {}, name that of the recipients `email`",
            header.line
        )),
        best => Ok(best.map(|(_, header)| header)),
    }
}

/// If `titles` can be a header, returns the rank of its address column, lower being more certain,
/// and its position.
fn address_column(titles: &[String], columns: &[usize]) -> Option<(usize, usize)> {
    let is_table = titles.iter().filter(|title| !title.is_empty()).count() > 1;
    let has_any = |title: &str, words: &[&str]| words.iter().any(|word| title.contains(word));
    let rank = |column: usize, title: &str| match ADDRESS.iter().position(|name| *name == title) {
        _ if !columns.is_empty() && !columns.contains(&column) => None,
        Some(rank) => Some(rank),
        // Any other single word, or a row with numbers, is more likely a line of bad data.
        None if !is_table || columns.is_empty() || title.is_empty() => None,
        None if titles.iter().any(|title| title.starts_with(|c: char| c.is_ascii_digit())) => None,
        None if has_any(title, &["from", "sender", "reply"]) => Some(UNNAMED),
        None if has_any(title, &["recipient", "rcpt"]) => Some(ADDRESS.len()),
        None if title.contains("mail") => Some(ADDRESS.len() + 1),
        None => Some(UNNAMED),
    };
    titles.iter().enumerate().filter_map(|(at, title)| Some((rank(at, title)?, at))).min()
}

impl Header {
    fn new(line: u64, row: &[Cow<'_, str>], titles: Vec<String>, address: usize) -> Self {
        let column = |names: &[&str]| names.iter().find_map(|n| titles.iter().position(|t| t == n));
        Self {
            line,
            names: row.iter().map(ToString::to_string).collect(),
            address,
            reason: column(&REASON),
            source: column(&["source"]),
            created: column(&CREATED),
            expires: column(&EXPIRES),
            allows_transactional: column(&["allowstransactional"]),
            stopped_kind: column(&["type"]),
            stops_transactional: column(&["transactional"]),
            stops_non_transactional: column(&["nontransactional"]),
            titles,
        }
    }

    /// Whether this has the columns that set `suppress export` apart from other programs.
    pub(super) const fn is_of_export(&self) -> bool {
        self.source.is_some() && self.allows_transactional.is_some()
    }

    /// Whether a row is this header, as in files that were concatenated.
    pub(super) fn is_repeated_by(&self, cells: &[Cow<'_, str>]) -> bool {
        cells.iter().map(|cell| title(cell)).eq(self.titles.iter().map(String::as_str))
    }
}
