//! A streaming reader for lists of addresses, as other programs export them and people edit them.
//!
//! A line that is neither blank, a comment, a title nor the header yields an entry, is left out
//! because of its status, or is reported.

pub(super) mod accounting;
mod cause;
mod cells;
mod layout;
pub(super) mod rows;
mod ses;
mod status;
mod survey;
mod topic;

use std::borrow::Cow;
use std::collections::{HashSet, VecDeque};
use std::io::{self, Cursor, Read};

use convoy_proto::csv_cell;
use convoy_proto::objects::Suppression;
use convoy_text::{DecodeError, INVALID};

use self::accounting::{AccountingColumns, Judge};
use self::cause::CauseColumns;
use self::cells::quoted;
use self::layout::{Header, Layout};
use self::rows::{RowFilter, Wanted};
use super::entry::parse_time;
use super::transfer::Skipped;
use crate::csv_file::{self, Rows};

/// The number of characters of a reason or source that are sent. The node keeps fewer.
const MAX_TEXT_CHARS: usize = 1000;
/// What word processors and keyboards put in place of an apostrophe.
const APOSTROPHES: [char; 5] = ['\u{2019}', '\u{2018}', '\u{2bc}', '\u{b4}', '\u{2032}'];
const YES: [&str; 3] = ["yes", "true", "1"];

enum Input<'a> {
    Text(Rows<'a>),
    Ses(ses::Destinations<'a>),
}

impl<'a> Input<'a> {
    fn open(input: impl Read + 'a) -> io::Result<(Self, Layout)> {
        let (mut input, mut start) = (csv_file::decoded(input)?, Vec::new());
        (&mut input).take(ses::SAMPLE_BYTES).read_to_end(&mut start)?;
        let is_json = ses::is_json(&start);
        let input = Cursor::new(start).chain(input);
        if is_json {
            let layout = Layout::detect(&[ses::HEADER]).map_err(io::Error::other)?;
            return Ok((Self::Ses(ses::Destinations::new(Box::new(input))), layout));
        }
        let mut lines = Rows::new(input);
        let sample =
            Vec::from_iter(lines.peek()?.take(layout::SAMPLE_LINES).map(convoy_text::visible));
        let layout = Layout::detect(&Vec::from_iter(sample.iter().map(AsRef::as_ref)))
            .map_err(io::Error::other)?;
        Ok((Self::Text(lines), layout))
    }

    fn record(&mut self, separator: char) -> io::Result<Option<(u64, String)>> {
        match self {
            Self::Text(lines) => {
                let row = lines.next(separator, |text| cells::has_bare_address(text, separator))?;
                Ok(row.map(|it| {
                    (it.line, convoy_text::visible(it.text).replace("\r\n", " ").replace('\n', " "))
                }))
            }
            Self::Ses(destinations) => destinations.record(),
        }
    }
}

pub(super) struct ListReader<'a> {
    input: Input<'a>,
    layout: Layout,
    rows: RowFilter,
    causes: CauseColumns,
    /// The columns of an accounting file, unless the operator chooses its rows.
    accounting: Option<AccountingColumns>,
    /// Asks the node about the replies in such a file.
    pub(super) judge: Judge<'a>,
    /// Whether what could also be a broken address is read as a whole domain.
    pub(super) takes_domains: bool,
    /// Follows the error for what could be a whole domain.
    pub(super) domain_hint: &'static str,
    /// If set, collects the lines with an address that is not returned.
    pub(super) unread: Option<Skipped>,
    /// The values for which a line has no cell.
    template: Suppression,
    /// The entries of the current line that have not been returned yet.
    found: VecDeque<(u64, Suppression)>,
    skipped: Skipped,
    respelled: Skipped,
    domains: Skipped,
    stops: Stops,
}

/// The number of entries that were read, by the mail that they stop.
#[derive(Clone, Copy, Default)]
pub(super) struct Stops {
    pub(super) all: u64,
    pub(super) non_transactional: u64,
}

/// What became of the lines that did not simply yield their addresses.
#[derive(Default)]
pub(super) struct Notes {
    pub(super) skipped: Skipped,
    /// The addresses that were also returned with a plain apostrophe.
    pub(super) respelled: Skipped,
    /// The lines that were read as whole domains.
    pub(super) domains: Skipped,
    /// Whether the last page of a list from Amazon SES is missing.
    pub(super) lacks_pages: bool,
    /// The number of lines that were left out because of the status columns.
    pub(super) left_out: u64,
    pub(super) status_columns: Vec<String>,
    pub(super) stops: Stops,
    pub(super) is_accounting: bool,
}

impl<'a> ListReader<'a> {
    /// Reads the start of the input, to detect its layout.
    pub(super) fn new(
        input: impl Read + 'a,
        template: Suppression,
        wanted: Wanted,
    ) -> io::Result<Self> {
        let (input, layout) = Input::open(input)?;
        let causes = CauseColumns::new(layout.header.as_ref());
        let titles = layout.header.as_ref().filter(|_| matches!(wanted, Wanted::Marked(_)));
        let accounting = titles.and_then(|it| AccountingColumns::new(&it.names, Some(it.address)));
        let rows = RowFilter::new(
            layout.header.as_ref(),
            if accounting.is_some() { Wanted::All } else { wanted },
        )
        .map_err(io::Error::other)?;
        let (found, skipped, respelled, domains, stops) = Default::default();
        Ok(Self {
            input,
            layout,
            rows,
            causes,
            accounting,
            judge: Box::new(|_| Err(io::Error::other("an accounting file needs a node"))),
            takes_domains: false,
            domain_hint: ": if the whole domain is meant, add --domains",
            unread: None,
            template,
            found,
            skipped,
            respelled,
            domains,
            stops,
        })
    }

    pub(super) fn into_notes(self) -> Notes {
        let Self { skipped, respelled, domains, rows, stops, input, accounting, .. } = self;
        let lacks_pages = matches!(input, Input::Ses(pages) if pages.lacks_pages());
        Notes {
            skipped,
            respelled,
            domains,
            lacks_pages,
            left_out: rows.left_out,
            status_columns: rows.columns(),
            is_accounting: accounting.is_some(),
            stops,
        }
    }

    /// The next entry, with its line number. The entries are valid only if the end is reached
    /// without an error.
    pub(super) fn next(&mut self) -> io::Result<Option<(u64, Suppression)>> {
        while self.found.is_empty() {
            let Some((number, record)) = self.input.record(self.layout.separator)? else {
                self.rows.finish().map_err(io::Error::other)?;
                break;
            };
            let cells = cells::split(&record, self.layout.separator);
            let is_below_header = self.layout.header.as_ref().is_some_and(|it| number > it.line);
            let entries = match self.accounting.as_mut().filter(|_| is_below_header) {
                Some(columns) => {
                    let found = columns.entry(
                        &cells,
                        &self.template,
                        &mut self.judge,
                        &mut self.rows.left_out,
                    )?;
                    found.map(Vec::from_iter).map_err(|why| format!("{why} in {}", quoted(&record)))
                }
                None => self.entries(number, &record, &cells),
            };
            if let (Some(unread), Ok(entries)) = (&mut self.unread, &entries) {
                let read: HashSet<_> = entries.iter().map(|it| it.address.to_lowercase()).collect();
                let is_unread = |it: &&str| !read.contains(&it.to_lowercase());
                if let Some(address) = mentioned(&record).find(is_unread) {
                    unread.note(number, quoted(address));
                }
            }
            match entries {
                Ok(entries) if entries.is_empty() => {}
                Ok(entries) => {
                    if self.rows.admits(number, &cells).map_err(io::Error::other)? {
                        let texts =
                            || entries.iter().flat_map(|it| [&it.address, &it.reason, &it.source]);
                        if texts().any(|text| text.contains(INVALID)) {
                            return Err(DecodeError::NotUtf8(number).into());
                        }
                        entries.into_iter().for_each(|entry| self.push(number, entry));
                    }
                }
                Err(reason) => self.skipped.note(number, reason),
            }
        }
        let next = self.found.pop_front();
        match &next {
            Some((_, entry)) if entry.allows_transactional => self.stops.non_transactional += 1,
            Some(_) => self.stops.all += 1,
            None => {}
        }
        Ok(next)
    }

    /// Queues an entry. A typographic apostrophe is nearly always a mistake, but it is valid under
    /// SMTPUTF8, so both spellings are suppressed.
    fn push(&mut self, number: u64, entry: Suppression) {
        if let Some(domain) = entry.address.strip_prefix("*@") {
            self.domains.note(number, format!("read as the whole domain {}", quoted(domain)));
        }
        if !entry.address.is_ascii() && entry.address.contains(APOSTROPHES) {
            let address = entry.address.replace(APOSTROPHES, "'");
            let (written, plain) = (quoted(&entry.address), quoted(&address));
            let note = format!("{written} has a typographic apostrophe: also read as {plain}");
            self.respelled.note(number, note);
            self.found.push_back((number, Suppression { address, ..entry.clone() }));
        }
        self.found.push_back((number, entry));
    }

    fn entries(
        &self,
        number: u64,
        record: &str,
        cells: &[Cow<'_, str>],
    ) -> Result<Vec<Suppression>, String> {
        if record.trim_start().starts_with('#') || cells.iter().all(|cell| cell.is_empty()) {
            return Ok(Vec::new());
        }
        let column = self.layout.header.as_ref().map_or(0, |header| header.address);
        let domain = || cells.get(column).and_then(|cell| cells::domain(cell));
        let whole = || domain().filter(|_| self.takes_domains).map(|name| format!("*@{name}"));
        let invalid = || {
            let hint = domain().map_or("", |_| self.domain_hint);
            format!("no mail address in {}{hint}", quoted(record))
        };
        let Some(header) = &self.layout.header else {
            let mut addresses = self.layout.addresses(record, cells);
            if addresses.is_empty() {
                addresses.push(whole().ok_or_else(invalid)?);
            }
            return addresses.into_iter().map(|address| self.defaults(address, cells)).collect();
        };
        if number < header.line && record.contains('@') {
            return Err(format!("{} is above the header line", quoted(record)));
        }
        let address = cells.get(column).and_then(|cell| cells::address(cell)).map(str::to_owned);
        match address.or_else(|| whole().filter(|_| number > header.line)) {
            Some(address) => Ok(vec![self.entry(address, header, cells)?]),
            None if number < header.line || header.is_repeated_by(cells) => Ok(Vec::new()),
            None if cells.get(column).is_some_and(|cell| mentioned(cell).count() > 1) => Err(
                format!("several addresses in one cell of {}: give each a line", quoted(record)),
            ),
            None if record.contains('@') && cells.len() > 1 && domain().is_none() => Err(format!(
                "no mail address in column {} of {}",
                header.address + 1,
                quoted(record)
            )),
            None => Err(invalid()),
        }
    }

    /// The template, with an address and with the cause that its line names.
    fn defaults(&self, address: String, cells: &[Cow<'_, str>]) -> Result<Suppression, String> {
        let entry = Suppression { address, ..self.template.clone() };
        let Some((cause, reason)) = self.causes.find(cells) else { return Ok(entry) };
        if !entry.address.starts_with("*@") {
            let source = cause.source(&self.template.source).to_owned();
            return Ok(Suppression { reason, source, ..entry });
        }
        // In an export, the node tells a domain from a learned address by its source.
        let is_export = self.layout.header.as_ref().is_some_and(Header::is_of_export);
        if self.takes_domains || is_export {
            return Ok(Suppression { reason, ..entry });
        }
        Err(format!("{} may be one recipient's address", quoted(&entry.address)) + self.domain_hint)
    }

    /// Builds the entry for a line under a header.
    fn entry(
        &self,
        address: String,
        header: &Header,
        cells: &[Cow<'_, str>],
    ) -> Result<Suppression, String> {
        let cell = |column: Option<usize>| Some(&**cells.get(column?)?).filter(|c| !c.is_empty());
        let text = |column, default: &String| match cell(column) {
            Some(text) => csv_cell::unescape(text).chars().take(MAX_TEXT_CHARS).collect(),
            None => default.clone(),
        };
        let template = self.defaults(address, cells)?;
        Ok(Suppression {
            tenant: template.tenant,
            address: template.address,
            reason: text(header.reason, &template.reason),
            source: text(header.source, &template.source),
            // The creation time is only shown, so an unclear one does not cost the entry.
            created_at: cell(header.created).and_then(parse_time).unwrap_or_default(),
            expires_at: cell(header.expires).map_or(Ok(template.expires_at), expiry)?,
            allows_transactional: allows_transactional(header, cells).unwrap_or_else(|| {
                template.allows_transactional || self.rows.stops_only_marketing(cells)
            }),
        })
    }
}

/// The words of a text that look like addresses.
fn mentioned(text: &str) -> impl Iterator<Item = &str> {
    let words = text.split(|c: char| c.is_whitespace() || ",;:|<>()\"".contains(c));
    words.filter_map(|word| cells::address(word.trim_end_matches('.')))
}

/// Whether a line allows transactional mail, if it says so. An entry cannot stop transactional mail
/// alone, so a line that asks for that stops all mail.
fn allows_transactional(header: &Header, cells: &[Cow<'_, str>]) -> Option<bool> {
    let cell = |column: Option<usize>| Some(&**cells.get(column?)?).filter(|c| !c.is_empty());
    if let Some(allows) = cell(header.allows_transactional) {
        return Some(is_one_of(allows, &YES));
    }
    let kind = cell(header.stopped_kind).unwrap_or_default();
    let is_set = |column: Option<usize>| cell(column).is_some_and(|flag| is_one_of(flag, &YES));
    if is_one_of(kind, &["transactional"]) || is_set(header.stops_transactional) {
        return Some(false);
    }
    let names = ["non_transactional", "non-transactional", "nontransactional"];
    (is_one_of(kind, &names) || is_set(header.stops_non_transactional)).then_some(true)
}

fn expiry(cell: &str) -> Result<Option<u64>, String> {
    if is_one_of(cell, &["never", "none", "null", "\\N", "n/a", "na", "nan", "-", "0"]) {
        return Ok(None);
    }
    let unclear = || format!("the expiry time {} is unclear: write 2031-01-31", quoted(cell));
    parse_time(cell).map(Some).ok_or_else(unclear)
}

fn is_one_of(cell: &str, words: &[&str]) -> bool {
    words.iter().any(|word| cell.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests;
