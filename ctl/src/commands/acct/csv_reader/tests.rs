use super::row::in_time;
use super::*;
use crate::commands::acct::options::{AcctRecordType, DateOrder};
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
    let mut damaged = |line| panic!("line {line} is damaged");
    let result = FileReader::new(which, false, &mut take, &mut damaged).read(FILE.as_bytes());
    assert!(matches!((result, found.len()), (Ok(()), 0..3) | (Err(ReadError::Enough), 3)));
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
        (RowFilter { rcpt: given("*@yahoo.com"), ..none() }, &["ann@yahoo.com", "bob@Yahoo.com"]),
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
    assert!(FileReader::new(&which, false, &mut take, &mut |_| {}).read(file.as_bytes()).is_ok());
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
    let stopped = FileReader::new(&RowFilter::default(), false, taker, &mut |_| {}).read(file);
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
        let gaps = read(&which, false, |_| {
            found += 1;
            Ok(true)
        });
        let message = gaps.unwrap().error_message().unwrap();
        assert_eq!(found, 2, "{message}");
        assert!(message.starts_with("1 file(s) could not be read, the first: "), "{message}");
        let rows = format!("3 damaged row(s) left out, the first: {}, line 3", damaged.display());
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

/// The type, day and recipient of each row logged since 5 March 2026, or the error.
fn since_march_5(file: &[u8], date_order: Option<DateOrder>) -> Result<Vec<String>, String> {
    let which = RowFilter { since: moment("2026-03-05").ok(), date_order, ..RowFilter::default() };
    let mut found = Vec::new();
    let mut take = |row: &Row<'_>| {
        let (kind, rcpt) = (row.get(Column::Kind), row.get(Column::Rcpt));
        found.push(format!("{kind} {} {rcpt}", &row.time_logged()[..10]));
        Ok(true)
    };
    let mut damaged = |line| panic!("line {line} is damaged");
    match FileReader::new(&which, false, &mut take, &mut damaged).read(file) {
        Err(ReadError::File(reason)) => Err(reason),
        _ => Ok(found),
    }
}

#[test]
fn a_file_saved_by_a_spreadsheet_reads_like_the_original() {
    let clean = "type,timeLogged,rcpt\nd,2026-03-04 21:54:05+0000,a@x\n\
                 b,2026-03-05 21:54:05+0000,jörg@x\nd,2026-03-16 21:54:05+0000,'=c@x\n";
    let dated = |format: fn(u8) -> String| {
        [4, 5, 16].into_iter().fold(clean.to_owned(), |file, day| {
            file.replace(&format!("2026-03-{day:02} 21:54:05+0000"), &format(day))
        })
    };
    let texts = [
        clean.to_owned(),
        format!("\u{feff}{clean}"),
        format!("sep=;\r\n{}", clean.replace(',', ";")),
        format!("Deliveries in March,,\n,,\n{clean},,\n\u{1a}"),
        clean.replace(',', "\t"),
        clean.replace("timeLogged", "Time Logged"),
        clean.replace(',', " , ").replace("type", "Type").replace("\nd", "\nD"),
        clean.replace('\n', ",,\r"),
        clean.lines().map(|line| format!("\"{}\"\n", line.replace(',', "\",\""))).collect(),
        clean.lines().map(|line| format!(",{line}\n")).collect(),
        dated(|day| format!("3/{day}/2026 21:54")),
        dated(|day| format!("{day:02}/03/2026 21:54:05+0000")),
        dated(|day| format!("{day}.3.2026 21:54")),
    ];
    let utf16 =
        |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let encoded: [Vec<u8>; 2] =
        [utf16(&texts[1], u16::to_le_bytes), utf16(&texts[1], u16::to_be_bytes)];
    for file in texts.map(String::into_bytes).into_iter().chain(encoded) {
        let expected = vec!["b 2026-03-05 jörg@x".to_owned(), "d 2026-03-16 =c@x".to_owned()];
        assert_eq!(since_march_5(&file, None), Ok(expected), "{}", file.escape_ascii());
    }
}

#[test]
fn invalid_bytes_are_an_error_only_in_a_column_that_is_used() {
    let file =
        |row: &[u8]| [b"type,timeLogged,rcpt,jobId\nd,2026-03-06 00:00:00+0000,", row].concat();
    assert_eq!(since_march_5(&file(b"a@x,M\xe4rz\n"), None), Ok(vec!["d 2026-03-06 a@x".into()]));
    let error = since_march_5(&file(b"j\xf6rg@x,1\n"), None).unwrap_err();
    assert!(error.contains("line 2 is not UTF-8: save the file as UTF-8"), "{error}");
}

#[test]
fn dates_that_cannot_be_interpreted_are_errors_that_name_the_cause() {
    let file =
        |dates: [&str; 2]| format!("type,timeLogged,rcpt\nd,{},a\nd,{},b\n", dates[0], dates[1]);
    let ambiguous = file(["3/4/2026", "3/5/2026"]);
    for (file, expected) in [
        (ambiguous.clone(), "line 2: day and month are ambiguous in timeLogged \"3/4/2026\""),
        (file(["3/13/2026", "13/3/2026"]), "line 3: timeLogged \"13/3/2026\" does not have the"),
        (file(["46085.9", "46086.9"]), "line 2: timeLogged \"46085.9\" is not a date"),
        ("type,rcpt\nd,a\n".to_owned(), "no column timeLogged"),
        ("PK\u{3}\u{4}".to_owned(), "save it as CSV"),
        ("d,1,2,3\ntype,timeLogged\n".to_owned(), "not an accounting file"),
    ] {
        let error = since_march_5(file.as_bytes(), None).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
    let read = |order| since_march_5(ambiguous.as_bytes(), Some(order)).unwrap();
    assert_eq!(read(DateOrder::Mdy), ["d 2026-03-05 b"]);
    assert_eq!(read(DateOrder::Dmy), ["d 2026-04-03 a", "d 2026-05-03 b"]);
}

#[test]
fn a_row_that_is_cut_anywhere_hides_no_other_row() {
    let row = |n: usize, reply: &str| format!("b,a{n}@x,{reply},v1\n");
    let replies = ["plain", "\"550 no, \"\"never\"\"\"", "\"two\nlines\"", "\"\"", "\",\"", "5\""];
    for (cut, next) in replies.iter().flat_map(|cut| replies.map(|next| (row(0, cut), next))) {
        for end in 1..cut.len() - "v1\n".len() {
            let good: String = (1..=60).map(|n| row(n, next)).collect();
            let file = format!("type,rcpt,dsnDiag,vmta\n{}\n{good}", &cut[..end]);
            let (mut rows, mut damaged) = (0, 0);
            let mut take = |row: &Row<'_>| {
                rows += usize::from(row.get(Column::Rcpt) != "a0@x");
                Ok(true)
            };
            let (all, mut note) = (RowFilter::default(), |_| damaged += 1);
            assert!(
                FileReader::new(&all, false, &mut take, &mut note).read(file.as_bytes()).is_ok()
            );
            assert!(rows == 60 && damaged > 0, "{rows} rows after {:?}, with {next}", &cut[..end]);
        }
    }
}

#[test]
fn a_row_has_a_size_limit() {
    let file = b"type,rcpt\nd,\"".chain(io::repeat(b'x'));
    let read =
        FileReader::new(&RowFilter::default(), false, &mut |_| Ok(true), &mut |_| {}).read(file);
    assert!(matches!(read, Err(ReadError::File(why)) if why == "line 2 is longer than 1 MiB"));
}
