//! Rows of accounting files, read where `mtactl` runs. Columns are found by their names, so that files
//! with any `record-fields` will do. One row at a time is in memory.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::Path;

use convoy_proto::wildcard::matches;
use csv::ByteRecord;

use crate::cli::{Kind, Which};
use crate::error::Error;
use crate::moment::{Moment, second};

/// Columns that commands look at.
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
    /// Has the job in reports about a message.
    JobHeader,
}

/// Their names in header lines, in the order of [`Column`].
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
    /// As in a header line.
    pub(crate) const fn name(self) -> &'static str {
        NAMES[self as usize]
    }
}

/// A header line, and where in it the columns are.
struct Header {
    line: ByteRecord,
    places: [Option<usize>; NAMES.len()],
}

impl Header {
    fn new(line: &ByteRecord) -> Self {
        let is_named = |title: &[u8], name: &str| title.eq_ignore_ascii_case(name.as_bytes());
        let place = |name: &str| line.iter().position(|title| is_named(title, name));
        Self { line: line.clone(), places: NAMES.map(place) }
    }
}

/// One row with the header of its file.
pub(crate) struct Row<'a> {
    header: &'a Header,
    pub(crate) values: &'a ByteRecord,
}

impl Row<'_> {
    /// The value in a column; empty where the file has none.
    pub(crate) fn get(&self, column: Column) -> Cow<'_, str> {
        let value = match self.value(column) {
            // A complaint has no job of its own, but that of the message that it is about.
            b"" if column == Column::Job => self.value(Column::JobHeader),
            value => value,
        };
        String::from_utf8_lossy(value)
    }

    fn value(&self, column: Column) -> &[u8] {
        let place = self.header.places[column as usize];
        place.and_then(|place| self.values.get(place)).unwrap_or_default()
    }

    /// Has the file this column?
    pub(crate) fn has(&self, column: Column) -> bool {
        let has = |column: Column| self.header.places[column as usize].is_some();
        has(column) || column == Column::Job && has(Column::JobHeader)
    }

    /// The header line of its file.
    pub(crate) const fn titles(&self) -> &ByteRecord {
        &self.header.line
    }
}

/// What was left out, so that nobody takes the answer for the whole.
#[derive(Debug, Default)]
pub(crate) struct Gaps {
    files: Gap,
    rows: Gap,
}

/// How many, and where the first one is.
#[derive(Debug, Default)]
struct Gap {
    count: u64,
    first: String,
}

impl Gap {
    fn note(&mut self, place: impl FnOnce() -> String) {
        if self.count == 0 {
            self.first = place();
        }
        self.count += 1;
    }
}

impl Gaps {
    /// What to say of them, which fails the command; none when everything was read.
    pub(crate) fn fault(&self) -> Option<String> {
        let one = |gap: &Gap, what: &str| {
            (gap.count > 0).then(|| format!("{} {what}, the first: {}", gap.count, gap.first))
        };
        let files = one(&self.files, "file(s) could not be read");
        let rows = one(&self.rows, "damaged row(s) left out");
        let said: Vec<String> = files.into_iter().chain(rows).collect();
        (!said.is_empty()).then(|| said.join("; "))
    }
}

/// Gives each row that is wanted to `take`, until that says `false`. A file that cannot be read does
/// not keep the others from being read.
pub(crate) fn read(
    which: &Which,
    mut take: impl FnMut(&Row<'_>) -> Result<bool, Error>,
) -> Result<Gaps, Error> {
    let mut gaps = Gaps::default();
    for path in &which.files {
        let name = path.display();
        let mut damaged = |line: u64| gaps.rows.note(|| format!("{name}, line {line}"));
        let input = open(path).map_err(|error| Stop::File(error.to_string()));
        match input.and_then(|input| read_file(input, which, &mut take, &mut damaged)) {
            Ok(true) => {}
            Ok(false) => break,
            Err(Stop::File(reason)) => gaps.files.note(|| format!("{name}: {reason}")),
            Err(Stop::Taker(error)) => return Err(error),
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

/// Why a file was not read to its end.
enum Stop {
    /// It cannot be read, or is something else.
    File(String),
    /// Who takes the rows has failed.
    Taker(Error),
}

/// Reads one file; tells whether more rows are wanted. Files that were put together have several header
/// lines. `damaged` hears the line of each row that has not as many values as there are columns.
fn read_file(
    input: impl Read,
    which: &Which,
    take: &mut impl FnMut(&Row<'_>) -> Result<bool, Error>,
    damaged: &mut impl FnMut(u64),
) -> Result<bool, Stop> {
    let mut rows = csv::ReaderBuilder::new()
        .has_headers(false)
        .flexible(true)
        .from_reader(BufReader::new(input));
    let mut values = ByteRecord::new();
    let mut header: Option<Header> = None;
    // The last row of a file that is being written may not be whole yet: only another one after it
    // shows that it is damaged.
    let mut odd: Option<u64> = None;
    let mut behind = 0;
    while rows.read_byte_record(&mut values).map_err(|error| Stop::File(error.to_string()))? {
        if let Some(line) = odd.take() {
            damaged(line);
        }
        if values.get(0) == Some(NAMES[0].as_bytes()) {
            if header.is_none() {
                // Where lines end with CRLF, the reader leaves the LF to the next row, and counts it
                // there.
                behind = u64::from(rows.position().line() == 1);
            }
            header = Some(Header::new(&values));
            continue;
        }
        let Some(header) = &header else {
            return Err(Stop::File(
                "this is no accounting file: its first line does not begin with `type`".to_owned(),
            ));
        };
        if values.len() != header.line.len() {
            odd = Some(values.position().map_or(0, |at| at.line() + behind));
            continue;
        }
        let row = Row { header, values: &values };
        if wants(which, &row) && !take(&row).map_err(Stop::Taker)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Does a row fit all conditions?
fn wants(which: &Which, row: &Row<'_>) -> bool {
    let fits = |pattern: &Option<String>, column| {
        pattern.as_ref().is_none_or(|pattern| matches(pattern, &row.get(column)))
    };
    let kind = |kind: &Kind| kind.short() == row.get(Column::Kind);
    (which.kinds.is_empty() || which.kinds.iter().any(kind))
        && in_time(which, &row.get(Column::Logged))
        && fits(&which.rcpt, Column::Rcpt)
        && fits(&which.orig, Column::Orig)
        && fits(&which.jobid, Column::Job)
        && fits(&which.vmta, Column::Vmta)
        && fits(&which.category, Column::Category)
        && fits(&which.answer, Column::Answer)
}

fn in_time(which: &Which, logged: &str) -> bool {
    let fits = |given: &Option<Moment>, wrong: Ordering| {
        let is_there = |given| compare(logged, given).is_some_and(|order| order != wrong);
        given.as_ref().is_none_or(is_there)
    };
    fits(&which.since, Ordering::Less) && fits(&which.until, Ordering::Greater)
}

/// How the time of a row stands to one that was given. Dates are written so that their order is that of
/// their texts.
fn compare(logged: &str, given: &Moment) -> Option<Ordering> {
    match given {
        Moment::Second(given) => Some(second(logged)?.cmp(given)),
        Moment::Date(given) => {
            let logged = date(logged);
            Some(logged.get(..given.len()).unwrap_or(&logged).cmp(given))
        }
    }
}

/// A time as accounting files write it. Of seconds since 1970 (`iso-times no`) a date is made, in UTC.
pub(crate) fn date(time: &str) -> Cow<'_, str> {
    // A year alone is a date.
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

    fn rcpts(which: &Which) -> Vec<String> {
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
    fn rows_are_chosen_by_what_their_columns_say() {
        let given = |text: &str| Some(text.to_owned());
        let at = |text: &str| moment(text).ok();
        let none = Which::default;
        for (which, expected) in [
            (none(), &["ann@yahoo.com", "bob@Yahoo.com", "cy@gmail.com"][..]),
            (Which { kinds: vec![Kind::Bounce], ..none() }, &["bob@Yahoo.com"]),
            (Which { rcpt: given("*@yahoo.com"), ..none() }, &["ann@yahoo.com", "bob@Yahoo.com"]),
            (Which { answer: given("*spam*"), ..none() }, &["bob@Yahoo.com"]),
            // The second header line has no such column.
            (Which { vmta: given("v1"), ..none() }, &["ann@yahoo.com", "bob@Yahoo.com"]),
            (Which { since: at("2026-01-31"), ..none() }, &["bob@Yahoo.com", "cy@gmail.com"]),
            (Which { until: at("2026-01-31"), ..none() }, &["ann@yahoo.com", "bob@Yahoo.com"]),
            (Which { until: at("2026-01-30 23"), ..none() }, &["ann@yahoo.com"]),
            // As of an age: 2026-01-31 00:00:00 in UTC.
            (Which { since: at("1769817600"), ..none() }, &["bob@Yahoo.com", "cy@gmail.com"]),
            (Which { until: at("1769817599"), ..none() }, &["ann@yahoo.com"]),
        ] {
            assert_eq!(rcpts(&which), expected, "{which:?}");
        }
    }

    #[test]
    fn complaints_belong_to_the_job_of_their_message() {
        let file = "type,jobId,header_X-Job\nd,spring,\nf,,spring\nf,,\nd,summer,\n";
        let which = Which { jobid: Some("spring".to_owned()), ..Which::default() };
        let mut found = Vec::new();
        let mut take = |row: &Row<'_>| {
            found.push(row.get(Column::Kind).into_owned());
            Ok(true)
        };
        assert!(read_file(file.as_bytes(), &which, &mut take, &mut |_| {}).is_ok());
        assert_eq!(found, ["d", "f"]);
    }

    #[test]
    fn times_in_seconds_are_compared_with_dates() {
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
            let which = Which { since: since_then, until: until_then, ..Which::default() };
            assert_eq!(in_time(&which, noon), expected, "{since} {until}");
        }
    }

    #[test]
    fn other_files_are_told() {
        let taker = &mut |_: &Row<'_>| Ok(true);
        let file = "{\"type\":\"d\"}\n".as_bytes();
        let stopped = read_file(file, &Which::default(), taker, &mut |_| {});
        assert!(
            matches!(stopped, Err(Stop::File(reason)) if reason.contains("no accounting file"))
        );
    }

    #[test]
    fn damaged_rows_and_files_are_counted_with_the_place_of_the_first() {
        let name = |what: &str| format!("mtactl-records-{}-{what}", std::process::id());
        let [damaged, whole, gone] =
            ["damaged", "whole", "gone"].map(|what| std::env::temp_dir().join(name(what)));
        for end in ["\n", "\r\n"] {
            // The last row is being written.
            let lines = ["type,rcpt", "d,a@b", "d", "\0\0", "b,c@d,e", "d"];
            std::fs::write(&damaged, lines.join(end)).unwrap();
            std::fs::write(&whole, ["type,rcpt", "d,g@h", ""].join(end)).unwrap();
            let files = vec![damaged.clone(), gone.clone(), whole.clone()];
            let which = Which { files, ..Which::default() };
            let mut found = 0;
            let gaps = read(&which, |_| {
                found += 1;
                Ok(true)
            });
            let said = gaps.unwrap().fault().unwrap();
            assert_eq!(found, 2, "{said}");
            assert!(said.starts_with("1 file(s) could not be read, the first: "), "{said}");
            let rows =
                format!("3 damaged row(s) left out, the first: {}, line 3", damaged.display());
            assert!(said.ends_with(&rows), "{said}");
        }
        std::fs::remove_file(&damaged).unwrap();
        std::fs::remove_file(&whole).unwrap();
        assert_eq!(Gaps::default().fault(), None);
    }

    #[test]
    fn each_column_has_its_name() {
        assert_eq!(Column::Tls.name(), "dlvTlsProtocol");
        assert_eq!(Column::Category.name(), "bounceCat");
    }
}
