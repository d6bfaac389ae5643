//! Search of this node's accounting files for the rows of one message. It reads the newest files
//! first and limits the amount read, so that the operator does not wait long.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;
use convoy_proto::csv_cell;

use super::naming::{self, Naming};
use crate::format::fields::MESSAGE_ID;

/// Maximum number of bytes that a search reads.
const MAX_BYTES: u64 = 256 << 20;
/// Maximum number of rows that a search returns.
const MAX_ROWS: usize = 1000;
/// A search selects files by the date in their names, with this margin for time zones and clock
/// skew.
const SLACK_MS: u64 = 86_400_000;

/// A row found for a message. A value is empty if the file lacks that column.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundRow {
    /// The `type` column.
    pub kind: String,
    /// The `timeLogged` column.
    pub logged: String,
    /// The `rcpt` column.
    pub rcpt: String,
    /// The `dsnStatus` column.
    pub status: String,
    /// The `dsnDiag` column.
    pub diag: String,
    /// The `dsnMta` column.
    pub mta: String,
    /// The name of the file that contains the row.
    pub file: String,
}

/// The result of a search.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SearchResult {
    /// The matching rows, newest file first, and in file order within each file.
    pub rows: Vec<FoundRow>,
    /// Whether the search reached its limit and skipped older files.
    pub cut: bool,
    /// Whether any searched file lacks the `messageId` column.
    pub unnamed: bool,
}

/// A configured file to search: its naming scheme and its `move-to` directory.
pub(crate) struct Series {
    pub naming: Naming,
    pub moved_to: Option<PathBuf>,
}

/// Searches the files that may contain rows of the message. This function blocks.
pub(crate) fn search(series: &[Series], id: MessageId) -> SearchResult {
    search_within(series, id, MAX_BYTES)
}

fn search_within(series: &[Series], id: MessageId, max_bytes: u64) -> SearchResult {
    let since = naming::date(Timestamp(id.time().0.saturating_sub(SLACK_MS)), 0);
    let mut files: Vec<(String, u64, PathBuf)> = Vec::new();
    for one in series {
        for directory in one.moved_to.iter().chain([&one.naming.directory]) {
            let Ok(entries) = std::fs::read_dir(directory) else { continue };
            for entry in entries.flatten() {
                let name = entry.file_name();
                let Some((date, number)) = name.to_str().and_then(|n| one.naming.parts(n)) else {
                    continue;
                };
                if *date >= *since {
                    files.push((date.to_owned(), number, entry.path()));
                }
            }
        }
    }
    files.sort_by(|a, b| b.cmp(a));
    let (mut found, mut left) = (SearchResult::default(), max_bytes);
    for (_, _, path) in files {
        // Ignore errors: the file may have been moved or deleted in the meantime.
        let _gone = read(&path, id, &mut left, &mut found);
        if left == 0 || found.rows.len() >= MAX_ROWS {
            found.cut = true;
            break;
        }
    }
    found
}

fn read(path: &Path, id: MessageId, left: &mut u64, found: &mut SearchResult) -> io::Result<()> {
    let mut bytes = BufReader::new(File::open(path)?).take(*left);
    {
        let mut rows = csv::ReaderBuilder::new().flexible(true).from_reader(&mut bytes);
        let header = rows.byte_headers().map_err(io::Error::other)?.clone();
        let column = |name: &str| header.iter().position(|title| title == name.as_bytes());
        let Some(named) = column(MESSAGE_ID) else {
            found.unnamed = true;
            return Ok(());
        };
        let id = id.to_string();
        let columns = ["type", "timeLogged", "rcpt", "dsnStatus", "dsnDiag", "dsnMta"].map(column);
        let file = path.file_name().unwrap_or_default().to_string_lossy();
        let mut row = csv::ByteRecord::new();
        while rows.read_byte_record(&mut row).map_err(io::Error::other)? {
            if row.get(named) != Some(id.as_bytes()) {
                continue;
            }
            let [kind, logged, rcpt, status, diag, mta] = columns.map(|column| {
                let value = column.and_then(|column| row.get(column)).unwrap_or_default();
                csv_cell::unescape(&String::from_utf8_lossy(value)).to_owned()
            });
            let file = file.clone().into_owned();
            found.rows.push(FoundRow { kind, logged, rcpt, status, diag, mta, file });
            if found.rows.len() >= MAX_ROWS {
                break;
            }
        }
    }
    *left = bytes.limit();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400_000;
    /// 2026-01-10.
    const NOON: u64 = 1_768_046_400_000;

    fn id(day: u64, number: u128) -> MessageId {
        MessageId::new(Timestamp(NOON + day * DAY), number)
    }

    fn write(directory: &Path, name: &str, rows: &[(MessageId, &str)]) {
        let mut text = "type,timeLogged,rcpt,dsnDiag,messageId\n".to_owned();
        for (id, rcpt) in rows {
            text += &format!("d,2026-01-10 12:00:00+0000,{rcpt},\"250 \"\"ok\"\", thanks\",{id}\n");
        }
        std::fs::write(directory.join(name), text).unwrap();
    }

    #[test]
    fn search_reads_newest_files_first_and_skips_files_older_than_the_message() {
        let directory = tempfile::tempdir().unwrap();
        let moved = directory.path().join("done");
        std::fs::create_dir(&moved).unwrap();
        let series = || {
            let naming = Naming::new(directory.path(), "acct.csv");
            [Series { naming, moved_to: Some(moved.clone()) }]
        };
        let mine = id(2, 1);
        write(directory.path(), "acct-2026-01-12-0001.csv", &[(mine, "new@x"), (id(2, 9), "no@x")]);
        write(&moved, "acct-2026-01-12-0000.csv", &[(mine, "moved@x")]);
        // One file that is older than the message, and one of another series.
        write(directory.path(), "acct-2026-01-10-0000.csv", &[(mine, "before@x")]);
        write(directory.path(), "diag-2026-01-12-0000.csv", &[(mine, "other@x")]);
        let found = search(&series(), mine);
        let rcpts: Vec<&str> = found.rows.iter().map(|row| row.rcpt.as_str()).collect();
        assert_eq!(rcpts, ["new@x", "moved@x"]);
        assert_eq!(found.rows[0].diag, "250 \"ok\", thanks");
        assert_eq!(found.rows[0].file, "acct-2026-01-12-0001.csv");
        assert!(!found.cut && !found.unnamed, "{found:?}");
        // Files beyond the byte limit are not read, and the result reports that.
        let found = search_within(&series(), mine, 60);
        assert!(found.cut && found.rows.is_empty(), "{found:?}");

        std::fs::write(directory.path().join("acct-2026-01-13-0000.csv"), "type,rcpt\nd,a@x\n")
            .unwrap();
        let found = search(&series(), mine);
        assert!(found.unnamed && found.rows.len() == 2, "{found:?}");
    }
}
