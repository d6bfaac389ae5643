//! Rows about one message in the accounting files of this node: the newest files first, and no more
//! of them than an operator waits for.

use std::fs::File;
use std::io::{self, BufReader, Read as _};
use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_base::id::MessageId;

use super::naming::{self, Naming};

/// Bytes that a search reads at most.
const BYTES_MOST: u64 = 256 << 20;
/// Rows that it gives at most.
const ROWS_MOST: usize = 1000;
/// The column that names the message.
pub(crate) const COLUMN: &str = "messageId";
/// Days begin earlier elsewhere, and clocks differ.
const SLACK_MS: u64 = 86_400_000;

/// A row about a message, as far as its file has the columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundRow {
    /// `type`.
    pub kind: String,
    /// `timeLogged`.
    pub logged: String,
    /// `rcpt`.
    pub rcpt: String,
    /// `dsnStatus`.
    pub status: String,
    /// `dsnDiag`.
    pub diag: String,
    /// `dsnMta`.
    pub mta: String,
    /// The file that has it.
    pub file: String,
}

/// What a search came to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Found {
    /// The newest file first, rows of a file in their order.
    pub rows: Vec<FoundRow>,
    /// Older files were not read: the search had read enough.
    pub cut: bool,
    /// Some file does not name messages.
    pub unnamed: bool,
}

/// A configured file: its series, and where finished files go.
pub(crate) struct Series {
    pub naming: Naming,
    pub moved_to: Option<PathBuf>,
}

/// Looks through the files that can have rows of the message. Blocks.
pub(crate) fn search(series: &[Series], id: MessageId) -> Found {
    search_within(series, id, BYTES_MOST)
}

fn search_within(series: &[Series], id: MessageId, most: u64) -> Found {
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
    let (mut found, mut left) = (Found::default(), most);
    for (_, _, path) in files {
        // A file that was moved or deleted meanwhile has nothing to tell.
        let _gone = read(&path, id, &mut left, &mut found);
        if left == 0 || found.rows.len() >= ROWS_MOST {
            found.cut = true;
            break;
        }
    }
    found
}

fn read(path: &Path, id: MessageId, left: &mut u64, found: &mut Found) -> io::Result<()> {
    let mut bytes = BufReader::new(File::open(path)?).take(*left);
    {
        let mut rows = csv::ReaderBuilder::new().flexible(true).from_reader(&mut bytes);
        let header = rows.byte_headers().map_err(io::Error::other)?.clone();
        let column = |name: &str| header.iter().position(|title| title == name.as_bytes());
        let Some(named) = column(COLUMN) else {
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
                String::from_utf8_lossy(value).into_owned()
            });
            let file = file.clone().into_owned();
            found.rows.push(FoundRow { kind, logged, rcpt, status, diag, mta, file });
            if found.rows.len() >= ROWS_MOST {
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
    fn rows_are_found_in_the_newest_files_and_not_in_those_before_the_message() {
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
        // Older than the message, and of another series.
        write(directory.path(), "acct-2026-01-10-0000.csv", &[(mine, "before@x")]);
        write(directory.path(), "diag-2026-01-12-0000.csv", &[(mine, "other@x")]);
        let found = search(&series(), mine);
        let rcpts: Vec<&str> = found.rows.iter().map(|row| row.rcpt.as_str()).collect();
        assert_eq!(rcpts, ["new@x", "moved@x"]);
        assert_eq!(found.rows[0].diag, "250 \"ok\", thanks");
        assert_eq!(found.rows[0].file, "acct-2026-01-12-0001.csv");
        assert!(!found.cut && !found.unnamed, "{found:?}");
        // A file beyond the bound is not read, and that is said.
        let found = search_within(&series(), mine, 60);
        assert!(found.cut && found.rows.is_empty(), "{found:?}");

        std::fs::write(directory.path().join("acct-2026-01-13-0000.csv"), "type,rcpt\nd,a@x\n")
            .unwrap();
        let found = search(&series(), mine);
        assert!(found.unnamed && found.rows.len() == 2, "{found:?}");
    }
}
