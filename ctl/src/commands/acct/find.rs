//! The `acct find` command, which searches accounting files for rows.

use convoy_proto::csv_cell;
use serde_json::{Map, Value, json};

use super::csv_reader::{self, Column, Row};
use super::options::Find;
use crate::commands::CommandStatus;
use crate::error::Error;
use crate::output::{ListWriter, Output};
use crate::table::{Align, Table};

/// Number of rows shown without `--maxitems`.
const DEFAULT_MAX_ROWS: u64 = 100;
/// Rows per printed table. Column widths are computed separately for each table.
const ROWS_PER_TABLE: usize = 1000;
/// Output is buffered until it reaches this many bytes.
const FLUSH_BYTES: usize = 64 * 1024;

/// The columns of the text table, with their headings.
const COLUMNS: [(&str, Column); 7] = [
    ("time", Column::Logged),
    ("type", Column::Kind),
    ("rcpt", Column::Rcpt),
    ("vmta", Column::Vmta),
    ("category", Column::Category),
    ("status", Column::Status),
    ("answer", Column::Answer),
];

pub(crate) fn find(output: &Output, options: &Find) -> CommandStatus {
    let max_rows = match options.maxitems {
        Some(0) => u64::MAX,
        Some(max_rows) => max_rows,
        None if options.csv => u64::MAX,
        None => DEFAULT_MAX_ROWS,
    };
    output.notes(options.which.zone_note(false));
    let mut printer = Printer::new(output, options.csv);
    let mut more = false;
    let (mut shown, mut text) = (0, String::new());
    let gaps = csv_reader::read(&options.which, false, |row| {
        if shown == max_rows {
            more = true;
            return Ok(false);
        }
        shown += 1;
        // CSV and JSON copy the cells, but an address must not be shown garbled.
        drop([Column::Rcpt, Column::Orig].map(|column| row.get(column)));
        printer.add(row, &mut text)?;
        if text.len() >= FLUSH_BYTES {
            output.raw(&text)?;
            text.clear();
        }
        Ok(true)
    })?;
    let fault = gaps.error_message();
    text.push_str(&printer.end(shown, more, fault.as_deref()));
    output.raw(&text)?;
    fault.map_or(Ok(()), |fault| Err(Error::Found(fault)))
}

/// Formats rows in the selected output format.
enum Printer {
    /// Text tables. Holds the rows of the table that is not yet printed.
    Tables(Vec<[String; COLUMNS.len()]>),
    /// CSV. Holds the header line that was printed last.
    Csv(csv::ByteRecord),
    Items(ListWriter),
}

impl Printer {
    fn new(output: &Output, as_csv: bool) -> Self {
        match (as_csv, output.is_machine_readable()) {
            (true, _) => Self::Csv(csv::ByteRecord::new()),
            (false, true) => Self::Items(output.items("record")),
            (false, false) => Self::Tables(Vec::new()),
        }
    }

    /// Adds a row, and appends any output that is ready to `text`.
    fn add(&mut self, row: &Row<'_>, text: &mut String) -> Result<(), Error> {
        match self {
            Self::Tables(rows) => {
                rows.push(COLUMNS.map(|(_, column)| row.get(column).into_owned()));
                if rows.len() == ROWS_PER_TABLE {
                    text.push_str(&table(&std::mem::take(rows)));
                }
            }
            Self::Csv(header) => {
                if *header != *row.titles() {
                    header.clone_from(row.titles());
                    text.push_str(&line(header)?);
                }
                text.push_str(&line(row.values)?);
            }
            Self::Items(items) => text.push_str(&items.next(&data(row))),
        }
        Ok(())
    }

    /// Returns the remaining output. With a `fault`, machine-readable output reports a failure.
    fn end(self, shown: u64, more: bool, fault: Option<&str>) -> String {
        match self {
            Self::Tables(rows) => {
                let rest = if rows.is_empty() { String::new() } else { table(&rows) };
                let more = if more { "; there are more, see --maxitems" } else { "" };
                format!("{rest}{shown} row(s) shown{more}.\n")
            }
            Self::Csv(_) => String::new(),
            Self::Items(items) => items.end(&json!({"shown": shown, "more": more}), fault),
        }
    }
}

fn table(rows: &[[String; COLUMNS.len()]]) -> String {
    let mut table = Table::new(&COLUMNS.map(|(title, _)| (title, Align::Left)));
    for row in rows {
        table.row(row.clone());
    }
    table.text()
}

/// Formats a row as a CSV line, as in accounting files.
fn line(values: &csv::ByteRecord) -> Result<String, Error> {
    let failed = |error: &dyn std::fmt::Display| Error::Local(error.to_string());
    let mut writer =
        csv::WriterBuilder::new().terminator(csv::Terminator::CRLF).from_writer(Vec::new());
    let cells = values.iter().map(|cell| csv_cell::escape(csv_reader::text(cell)).into_owned());
    writer.write_record(cells).map_err(|error| failed(&error))?;
    let bytes = writer.into_inner().map_err(|error| failed(&error))?;
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

/// Converts a row to a JSON object keyed by column name.
fn data(row: &Row<'_>) -> Value {
    let text = |bytes: &[u8]| csv_cell::unescape(&String::from_utf8_lossy(bytes)).to_owned();
    let pairs = row.titles().iter().zip(row.values);
    let fields = pairs.map(|(title, value)| (text(title), Value::from(text(value))));
    Value::Object(fields.collect::<Map<String, Value>>())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::acct::csv_reader;
    use crate::commands::acct::options::RowFilter;
    use crate::output::OutputFormat;

    /// Returns the output for an accounting file with the content `file`, in the given format.
    fn printed(form: OutputFormat, as_csv: bool, file: &str) -> String {
        let name = format!("mtactl-find-{}-{as_csv}-{form:?}", std::process::id());
        let path = std::env::temp_dir().join(name);
        std::fs::write(&path, file).unwrap();
        let which = RowFilter { files: vec![path.clone()], ..RowFilter::default() };
        let mut printer = Printer::new(&Output::new(form), as_csv);
        let (mut text, mut shown) = (String::new(), 0);
        csv_reader::read(&which, false, |row| {
            shown += 1;
            printer.add(row, &mut text)?;
            Ok(true)
        })
        .unwrap();
        std::fs::remove_file(&path).unwrap();
        text + &printer.end(shown, false, None)
    }

    #[test]
    fn rows_are_printed_in_each_output_format() {
        let file =
            "type,timeLogged,rcpt,dsnDiag\r\nb,2026-01-31,a@b.example,\"550 no, \"\"spam\"\"\"\r\n";
        assert_eq!(printed(OutputFormat::Text, true, file), file);
        let expected = "\
time        type  rcpt         vmta  category  status  answer
2026-01-31  b     a@b.example                          550 no, \"spam\"
1 row(s) shown.
";
        assert_eq!(printed(OutputFormat::Text, false, file), expected);
        let json: Value = serde_json::from_str(&printed(OutputFormat::Json, false, file)).unwrap();
        assert_eq!(json["data"]["record"][0]["dsnDiag"], "550 no, \"spam\"");
        assert_eq!(json["data"]["shown"], 1);
        assert!(printed(OutputFormat::Dom, false, file).starts_with("record[0].dsnDiag=\"550 no,"));
    }
}
