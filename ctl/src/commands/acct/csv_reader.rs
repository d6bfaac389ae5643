//! A streaming CSV reader for accounting files on the machine where `mtactl` runs. Columns are
//! looked up by name, so files with any `record-fields` work. Only one row is in memory at a time.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use convoy_proto::wildcard::matches;
use csv::ByteRecord;

use crate::cli::{AcctRecordType, RowFilter};
use crate::error::Error;
use crate::moment::{Moment, second};

/// The columns that commands use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Column {
    Kind,
    Logged,
    Queued,
    Orig,
    Rcpt,
    Status,
    Answer,
    Category,
    SourceIp,
    Vmta,
    Job,
    Queue,
    Tls,
    /// The `X-job` header, which holds the job in FBL complaints and other reports about a message.
    JobHeader,
}

/// Column names as in header lines, in the order of [`Column`].
const NAMES: [&str; 14] = [
    "type",
    "timeLogged",
    "timeQueued",
    "orig",
    "rcpt",
    "dsnStatus",
    "dsnDiag",
    "bounceCat",
    "dlvSourceIp",
    "vmta",
    "jobId",
    "queue",
    "dlvTlsProtocol",
    "header_X-job",
];

impl Column {
    /// The column's name in a header line.
    pub(crate) const fn name(self) -> &'static str {
        NAMES[self as usize]
    }
}

/// A header line, and the position of each known column in it.
struct Header {
    line: ByteRecord,
    positions: [Option<usize>; NAMES.len()],
}

impl Header {
    fn new(line: &ByteRecord) -> Self {
        let is_named = |title: &[u8], name: &str| title.eq_ignore_ascii_case(name.as_bytes());
        let place = |name: &str| line.iter().position(|title| is_named(title, name));
        Self { line: line.clone(), positions: NAMES.map(place) }
    }
}

/// One row with the header of its file.
pub(crate) struct Row<'a> {
    header: &'a Header,
    pub(crate) values: &'a ByteRecord,
}

impl Row<'_> {
    /// The value in a column, or an empty string if the file lacks that column.
    pub(crate) fn get(&self, column: Column) -> Cow<'_, str> {
        let value = match self.value(column) {
            // A complaint has no `jobId`, so use the job of the message that it is about.
            b"" if column == Column::Job => self.value(Column::JobHeader),
            value => value,
        };
        String::from_utf8_lossy(value)
    }

    fn value(&self, column: Column) -> &[u8] {
        let place = self.header.positions[column as usize];
        place.and_then(|place| self.values.get(place)).unwrap_or_default()
    }

    /// Whether the row's file has this column.
    pub(crate) fn has(&self, column: Column) -> bool {
        let has = |column: Column| self.header.positions[column as usize].is_some();
        has(column) || column == Column::Job && has(Column::JobHeader)
    }

    /// The header line of the row's file.
    pub(crate) const fn titles(&self) -> &ByteRecord {
        &self.header.line
    }
}

/// The files and rows that were skipped. They are reported so that a partial result is not mistaken
/// for a complete one.
#[derive(Debug, Default)]
pub(crate) struct Skipped {
    files: SkipCount,
    rows: SkipCount,
}

/// The number of skipped items of one kind, and the location of the first.
#[derive(Debug, Default)]
struct SkipCount {
    count: u64,
    first: String,
}

impl SkipCount {
    fn note(&mut self, place: impl FnOnce() -> String) {
        if self.count == 0 {
            self.first = place();
        }
        self.count += 1;
    }
}

impl Skipped {
    /// The error message with which the command fails, or `None` if nothing was skipped.
    pub(crate) fn error_message(&self) -> Option<String> {
        let one = |gap: &SkipCount, what: &str| {
            (gap.count > 0).then(|| format!("{} {what}, the first: {}", gap.count, gap.first))
        };
        let files = one(&self.files, "file(s) could not be read");
        let rows = one(&self.rows, "damaged row(s) left out");
        let message: Vec<String> = files.into_iter().chain(rows).collect();
        (!message.is_empty()).then(|| message.join("; "))
    }
}

/// Passes each matching row to `take` until it returns `false`. An unreadable file is skipped and
/// the remaining files are still read.
pub(crate) fn read(
    which: &RowFilter,
    mut take: impl FnMut(&Row<'_>) -> Result<bool, Error>,
) -> Result<Skipped, Error> {
    let mut gaps = Skipped::default();
    for path in &which.files {
        let name = path.display();
        let mut damaged = |line: u64| gaps.rows.note(|| format!("{name}, line {line}"));
        let input = open(path).map_err(|error| ReadError::File(error.to_string()));
        match input.and_then(|input| read_file(input, which, &mut take, &mut damaged)) {
            Ok(true) => {}
            Ok(false) => break,
            Err(ReadError::File(reason)) => gaps.files.note(|| format!("{name}: {reason}")),
            Err(ReadError::Callback(error)) => return Err(error),
        }
    }
    Ok(gaps)
}

fn open(path: &Path) -> io::Result<Box<dyn Read>> {
    if path == Path::new("-") {
        return Ok(Box::new(io::stdin()));
    }
    Ok(Box::new(File::open(path)?))
}

/// Why a file was not read to the end.
enum ReadError {
    /// The file cannot be read, or is not an accounting file.
    File(String),
    /// The row callback returned an error.
    Callback(Error),
}

/// Reads one file, and returns whether more rows are wanted. Concatenated files have several header
/// lines. `damaged` is called with the line number of each row whose number of values differs from
/// the header's.
fn read_file(
    input: impl Read,
    which: &RowFilter,
    take: &mut impl FnMut(&Row<'_>) -> Result<bool, Error>,
    damaged: &mut impl FnMut(u64),
) -> Result<bool, ReadError> {
    let mut rows = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .from_reader(BufReader::new(input));
    let mut values = ByteRecord::new();
    let mut header: Option<Header> = None;
    // The last row of a file that is still being written may be incomplete. A malformed row
    // therefore counts as damaged only if another row follows it.
    let mut malformed_line: Option<u64> = None;
    let mut line_offset = 0;
    while rows.read_byte_record(&mut values).map_err(|error| ReadError::File(error.to_string()))? {
        if let Some(line) = malformed_line.take() {
            damaged(line);
        }
        if values.get(0) == Some(NAMES[0].as_bytes()) {
            if header.is_none() {
                // With CRLF line ends, the reader counts the LF as part of the next row, so its
                // line numbers lag by one.
                line_offset = u64::from(rows.position().line() == 1);
            }
            header = Some(Header::new(&values));
            continue;
        }
        let Some(header) = &header else {
            return Err(ReadError::File(
                "not an accounting file: the first line does not begin with `type`".to_owned(),
            ));
        };
        if values.len() != header.line.len() {
            malformed_line = Some(values.position().map_or(0, |at| at.line() + line_offset));
            continue;
        }
        let row = Row { header, values: &values };
        if matches_filter(which, &row) && !take(&row).map_err(ReadError::Callback)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Whether a row matches all conditions of the filter.
fn matches_filter(which: &RowFilter, row: &Row<'_>) -> bool {
    let fits = |pattern: &Option<String>, column| {
        pattern.as_ref().is_none_or(|pattern| matches(pattern, &row.get(column)))
    };
    let kind = |kind: &AcctRecordType| kind.short() == row.get(Column::Kind);
    (which.kinds.is_empty() || which.kinds.iter().any(kind))
        && in_time(which, &row.get(Column::Logged))
        && fits(&which.rcpt, Column::Rcpt)
        && fits(&which.orig, Column::Orig)
        && fits(&which.jobid, Column::Job)
        && fits(&which.vmta, Column::Vmta)
        && fits(&which.category, Column::Category)
        && fits(&which.answer, Column::Answer)
}

fn in_time(which: &RowFilter, logged: &str) -> bool {
    let fits = |given: &Option<Moment>, wrong: Ordering| {
        let is_there = |given| compare(logged, given).is_some_and(|order| order != wrong);
        given.as_ref().is_none_or(is_there)
    };
    fits(&which.since, Ordering::Less) && fits(&which.until, Ordering::Greater)
}

/// Compares the time logged in a row with a time from the command line. Dates are compared as
/// strings, because their format sorts chronologically.
fn compare(logged: &str, given: &Moment) -> Option<Ordering> {
    match given {
        Moment::Second(given) => Some(second(logged)?.cmp(given)),
        Moment::Date(given) => {
            let logged = date(logged);
            Some(logged.get(..given.len()).unwrap_or(&logged).cmp(given))
        }
    }
}

/// Returns a time from an accounting file as a date. A Unix timestamp (`iso-times no`) is converted
/// to UTC.
pub(crate) fn date(time: &str) -> Cow<'_, str> {
    // A short number, such as a bare year, is a date and not a timestamp.
    let seconds = time.parse::<i64>().ok().filter(|_| time.len() > "20260131".len());
    let at = seconds.and_then(|seconds| jiff::Timestamp::from_second(seconds).ok());
    at.map_or(Cow::Borrowed(time), |at| at.strftime("%Y-%m-%d %H:%M:%S").to_string().into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::moment;

    const FILE: &str = "\
type,timeLogged,rcpt,dsnDiag,vmta\r
d,2026-01-30 23:59:59+0000,ann@yahoo.com,smtp;250 ok,v1\r
b,2026-01-31 00:00:00+0000,bob@Yahoo.com,\"smtp;550 no, spam\",v1\r
type,rcpt,timeLogged\r
d,cy@gmail.com,2026-02-01 12:00:00+0000\r
d,dan@gma";

    fn rcpts(which: &RowFilter) -> Vec<String> {
        let mut found = Vec::new();
        let mut take = |row: &Row<'_>| {
            found.push(row.get(Column::Rcpt).into_owned());
            Ok(found.len() < 3)
        };
        let more = read_file(FILE.as_bytes(), which, &mut take, &mut |line| {
            panic!("line {line} is damaged")
        });
        assert!(more.is_ok_and(|more| more == (found.len() < 3)));
        found
    }

    #[test]
    fn rows_are_filtered_by_column_values() {
        let given = |text: &str| Some(text.to_owned());
        let at = |text: &str| moment(text).ok();
        let none = RowFilter::default;
        for (which, expected) in [
            (none(), &["ann@yahoo.com", "bob@Yahoo.com", "cy@gmail.com"][..]),
            (RowFilter { kinds: vec![AcctRecordType::Bounce], ..none() }, &["bob@Yahoo.com"]),
            (
                RowFilter { rcpt: given("*@yahoo.com"), ..none() },
                &["ann@yahoo.com", "bob@Yahoo.com"],
            ),
            (RowFilter { answer: given("*spam*"), ..none() }, &["bob@Yahoo.com"]),
            // The second header line has no `vmta` column.
            (RowFilter { vmta: given("v1"), ..none() }, &["ann@yahoo.com", "bob@Yahoo.com"]),
            (RowFilter { since: at("2026-01-31"), ..none() }, &["bob@Yahoo.com", "cy@gmail.com"]),
            (RowFilter { until: at("2026-01-31"), ..none() }, &["ann@yahoo.com", "bob@Yahoo.com"]),
            (RowFilter { until: at("2026-01-30 23"), ..none() }, &["ann@yahoo.com"]),
            // A timestamp, as produced from an age like `1h`: 2026-01-31 00:00:00 UTC.
            (RowFilter { since: at("1769817600"), ..none() }, &["bob@Yahoo.com", "cy@gmail.com"]),
            (RowFilter { until: at("1769817599"), ..none() }, &["ann@yahoo.com"]),
        ] {
            assert_eq!(rcpts(&which), expected, "{which:?}");
        }
    }

    #[test]
    fn complaints_belong_to_the_job_of_their_message() {
        let file = "type,jobId,header_X-Job\nd,spring,\nf,,spring\nf,,\nd,summer,\n";
        let which = RowFilter { jobid: Some("spring".to_owned()), ..RowFilter::default() };
        let mut found = Vec::new();
        let mut take = |row: &Row<'_>| {
            found.push(row.get(Column::Kind).into_owned());
            Ok(true)
        };
        assert!(read_file(file.as_bytes(), &which, &mut take, &mut |_| {}).is_ok());
        assert_eq!(found, ["d", "f"]);
    }

    #[test]
    fn unix_timestamps_are_compared_with_dates() {
        // 2026-01-10 12:00:00
        let noon = "1768046400";
        for (since, until, expected) in [
            ("2026-01-10", "2026-01-10", true),
            ("2026-01-10 12:00:01", "2027", false),
            ("2026", "2026-01-10 11", false),
            (noon, noon, true),
            ("1768046401", "2027", false),
        ] {
            let [since_then, until_then] = [since, until].map(|text| moment(text).ok());
            let which = RowFilter { since: since_then, until: until_then, ..RowFilter::default() };
            assert_eq!(in_time(&which, noon), expected, "{since} {until}");
        }
    }

    #[test]
    fn a_file_of_another_format_is_rejected() {
        let taker = &mut |_: &Row<'_>| Ok(true);
        let file = "{\"type\":\"d\"}\n".as_bytes();
        let stopped = read_file(file, &RowFilter::default(), taker, &mut |_| {});
        assert!(
            matches!(stopped, Err(ReadError::File(reason)) if reason.contains("not an accounting file"))
        );
    }

    #[test]
    fn damaged_rows_and_files_are_counted_with_the_first_location() {
        let name = |what: &str| format!("mtactl-records-{}-{what}", std::process::id());
        let [damaged, whole, gone] =
            ["damaged", "whole", "gone"].map(|what| std::env::temp_dir().join(name(what)));
        for end in ["\n", "\r\n"] {
            // The last row is still being written.
            let lines = ["type,rcpt", "d,a@b", "d", "\0\0", "b,c@d,e", "d"];
            std::fs::write(&damaged, lines.join(end)).unwrap();
            std::fs::write(&whole, ["type,rcpt", "d,g@h", ""].join(end)).unwrap();
            let files = vec![damaged.clone(), gone.clone(), whole.clone()];
            let which = RowFilter { files, ..RowFilter::default() };
            let mut found = 0;
            let gaps = read(&which, |_| {
                found += 1;
                Ok(true)
            });
            let message = gaps.unwrap().error_message().unwrap();
            assert_eq!(found, 2, "{message}");
            assert!(message.starts_with("1 file(s) could not be read, the first: "), "{message}");
            let rows =
                format!("3 damaged row(s) left out, the first: {}, line 3", damaged.display());
            assert!(message.ends_with(&rows), "{message}");
        }
        std::fs::remove_file(&damaged).unwrap();
        std::fs::remove_file(&whole).unwrap();
        assert_eq!(Skipped::default().error_message(), None);
    }

    #[test]
    fn each_column_has_its_name() {
        assert_eq!(Column::Tls.name(), "dlvTlsProtocol");
        assert_eq!(Column::Category.name(), "bounceCat");
    }
}
