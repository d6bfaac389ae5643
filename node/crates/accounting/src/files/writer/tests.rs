use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::sync::Arc;

use convoy_message::RecordType;
use parking_lot::Mutex;

use super::*;
use crate::files::disk::SystemDisk;

/// A retry policy that records each failure and calls `help`, which simulates an operator.
struct RecordingRetryPolicy {
    failures: Arc<Mutex<Vec<String>>>,
    help: Box<dyn FnMut() -> bool + Send>,
}

impl IoRetryPolicy for RecordingRetryPolicy {
    fn failed(&mut self, what: &str) -> bool {
        self.failures.lock().push(what.to_owned());
        (self.help)()
    }

    fn recovered(&mut self) {
        self.failures.lock().push("recovered".to_owned());
    }
}

/// A file writer in a temporary directory, with one configured file, `acct.csv`.
struct Fixture {
    directory: tempfile::TempDir,
    writer: FileWriter<SystemDisk>,
    failures: Arc<Mutex<Vec<String>>>,
    index: u64,
    utc_offset_s: i32,
}

const NOON: u64 = 1_464_523_200_000; // 2016-05-29 12:00:00 UTC
const HOUR: u64 = 3_600_000;

fn definition() -> wire::AcctFile {
    wire::AcctFile {
        path: "acct.csv".into(),
        records: vec![wire::Columns {
            r#type: "d".into(),
            names: vec!["type".into(), "rcpt".into()],
        }],
        max_size_bytes: 1_000_000,
        iso_times: true,
        ..wire::AcctFile::default()
    }
}

impl Fixture {
    fn new(definition: wire::AcctFile) -> Self {
        Self::with_help(definition, Box::new(|| false))
    }

    fn with_help(definition: wire::AcctFile, help: Box<dyn FnMut() -> bool + Send>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let failures = Arc::new(Mutex::new(Vec::new()));
        let operator = RecordingRetryPolicy { failures: Arc::clone(&failures), help };
        let dirs = AccountingDirs {
            base: directory.path().into(),
            checkpoint: directory.path().join("state"),
        };
        let mut writer = FileWriter::new(SystemDisk, dirs, Box::new(operator));
        let layout = wire::Layout { files: vec![definition], ..Default::default() };
        writer.open(Some(1), &layout, &Marks::new()).unwrap();
        Self { directory, writer, failures, index: 0, utc_offset_s: 0 }
    }

    fn job(
        &mut self,
        now: u64,
        rows: &[&str],
        rotate: Option<&str>,
        layout: Option<&wire::Layout>,
    ) -> Result<(), MachineError> {
        self.index += 1;
        let record = |rcpt: &&str| Record {
            rcpt: (*rcpt).to_owned(),
            ..Record::new(RecordType::Delivery, Timestamp(now))
        };
        let rows: Vec<Record> = rows.iter().map(record).collect();
        let rotate = rotate.map(|file| wire::Rotate { file: file.to_owned() });
        self.writer.apply(&Job {
            index: self.index,
            now: Timestamp(now),
            utc_offset_s: self.utc_offset_s,
            log_id: 1,
            layout,
            rotate: rotate.as_ref(),
            posted: &[],
            rows: &rows.iter().collect::<Vec<_>>(),
            marks: &Marks::new(),
        })
    }

    /// Applies an entry that marks this batch of `acct.csv` as posted.
    fn posted(&mut self, name: &str) {
        self.index += 1;
        let posted = wire::Posted { path: "acct.csv".to_owned(), name: name.to_owned() };
        let job = Job {
            index: self.index,
            now: Timestamp(NOON),
            utc_offset_s: 0,
            log_id: 1,
            layout: None,
            rotate: None,
            posted: &[posted],
            rows: &[],
            marks: &Marks::new(),
        };
        self.writer.apply(&job).unwrap();
    }

    /// Simulates a process kill and restart: all written data survives, whether synced or not.
    fn restart(&mut self) {
        let directory = self.directory.path();
        let dirs = AccountingDirs { base: directory.into(), checkpoint: directory.join("state") };
        let failures = Arc::clone(&self.failures);
        let operator = RecordingRetryPolicy { failures, help: Box::new(|| false) };
        self.writer = FileWriter::new(SystemDisk, dirs, Box::new(operator));
        let layout = wire::Layout { files: vec![definition()], ..Default::default() };
        self.writer.open(Some(1), &layout, &Marks::new()).unwrap();
        self.index = self.writer.applied();
    }

    /// The batches of `acct.csv` that have not been posted yet.
    fn pending_batches(&self) -> Vec<String> {
        let staged = self.writer.file_stats().remove(0).pending_batches;
        staged.map(|staged| staged.list(&SystemDisk).unwrap()).unwrap_or_default()
    }

    fn rows(&mut self, now: u64, rows: &[&str]) {
        self.job(now, rows, None, None).unwrap();
    }

    /// The name of each file in a directory, followed by the recipients in it.
    fn files(&self, under: &str) -> Vec<String> {
        let Ok(entries) = fs::read_dir(self.directory.path().join(under)) else {
            return Vec::new();
        };
        let paths = entries.map(|e| e.unwrap().path()).filter(|path| path.is_file());
        let mut found: Vec<String> = paths
            .map(|path| {
                let text = fs::read_to_string(&path).unwrap();
                let body = text.strip_prefix("type,rcpt\r\n").unwrap_or(&text);
                let rows = body.replace("d,", "").replace("\r\n", " ");
                format!("{} {}", path.file_name().unwrap().to_string_lossy(), rows.trim_end())
            })
            .collect();
        found.sort();
        found
    }

    fn write_file(&self, name: &str, text: &str) {
        fs::write(self.directory.path().join(name), text).unwrap();
    }
}

#[test]
fn files_rotate_at_local_midnight() {
    let check = |utc_offset_s, times: &[u64], expected: &[&str]| {
        let mut fixture = Fixture::new(definition());
        fixture.utc_offset_s = utc_offset_s;
        for (row, at) in ["a", "b", "c"].iter().zip(times) {
            fixture.rows(*at, &[row]);
        }
        assert_eq!(fixture.files(""), expected);
    };
    check(
        0,
        &[NOON, NOON + 12 * HOUR - 1, NOON + 12 * HOUR],
        &["acct-2016-05-29-0000.csv a b", "acct-2016-05-30-0000.csv c"],
    );
    check(
        -5 * 3600,
        &[NOON, NOON + 12 * HOUR, NOON + 17 * HOUR],
        &["acct-2016-05-29-0000.csv a b", "acct-2016-05-30-0000.csv c"],
    );
    // A clock that jumps backwards causes no rotation.
    check(0, &[NOON + 12 * HOUR, NOON, NOON + 13 * HOUR], &["acct-2016-05-30-0000.csv a b c"]);
}

/// After a clock that was days ahead is corrected, rotation must not pause until the wrong date is
/// reached.
#[test]
fn a_clock_that_was_days_ahead_does_not_stop_rotation() {
    let mut definition = definition();
    definition.move_to = "done".into();
    definition.move_interval_s = 1800;
    let mut fixture = Fixture::new(definition);
    for (row, at) in [("a", NOON + 72 * HOUR), ("b", NOON), ("c", NOON + HOUR)] {
        fixture.rows(at, &[row]);
    }
    assert_eq!(fixture.files("done"), ["acct-2016-06-01-0000.csv a", "acct-2016-06-01-0001.csv b"]);
    assert_eq!(fixture.files(""), ["acct-2016-06-01-0002.csv c"]);
}

#[test]
fn collector_in_another_time_zone_does_not_reopen_the_previous_day() {
    let mut fixture = Fixture::new(definition());
    // The first timestamp is 01:00 on the next day in the first zone, but still the previous day in
    // the second.
    for (row, at, zone) in [("a", 11, 2), ("b", 11, 0), ("c", 12, 0), ("d", 35, 2)] {
        fixture.utc_offset_s = zone * 3600;
        fixture.rows(NOON + at * HOUR, &[row]);
    }
    assert_eq!(fixture.files(""), ["acct-2016-05-30-0000.csv a b c", "acct-2016-05-31-0000.csv d"]);
}

#[test]
fn idle_file_rotates_when_its_interval_expires() {
    let mut definition = definition();
    definition.move_to = "done".into();
    definition.move_interval_s = 1800;
    let mut fixture = Fixture::new(definition);
    assert!(!fixture.writer.rotations().due(Timestamp(NOON), 0), "no file is open");
    fixture.rows(NOON, &["a"]);
    let due = |fixture: &Fixture, at| fixture.writer.rotations().due(Timestamp(at), 0);
    assert!(!due(&fixture, NOON + HOUR / 2 - 1));
    assert!(due(&fixture, NOON + HOUR / 2));
    fixture.rows(NOON + HOUR / 2, &[]);
    assert_eq!(fixture.files("done"), ["acct-2016-05-29-0000.csv a"]);
    assert!(fixture.files("").is_empty());
    assert!(!due(&fixture, NOON + 24 * HOUR));
}

#[test]
fn move_interval_needs_move_to() {
    let mut definition = definition();
    definition.move_interval_s = 1800;
    let mut fixture = Fixture::new(definition);
    fixture.rows(NOON, &["a"]);
    fixture.rows(NOON + HOUR, &["b"]);
    assert_eq!(fixture.files(""), ["acct-2016-05-29-0000.csv a b"]);
}

#[test]
fn files_rotate_before_exceeding_max_size() {
    let check = |max_size_bytes, expected: &[&str]| {
        let mut fixture = Fixture::new(wire::AcctFile { max_size_bytes, ..definition() });
        fixture.rows(NOON, &["a", "b", "c"]);
        fixture.rows(NOON, &["d"]);
        assert_eq!(fixture.files(""), expected);
    };
    // The header is 11 bytes long and each row 5 bytes.
    check(31, &["acct-2016-05-29-0000.csv a b c d"]);
    check(30, &["acct-2016-05-29-0000.csv a b c", "acct-2016-05-29-0001.csv d"]);
    check(21, &["acct-2016-05-29-0000.csv a b", "acct-2016-05-29-0001.csv c d"]);
    check(
        1,
        &[
            "acct-2016-05-29-0000.csv a",
            "acct-2016-05-29-0001.csv b",
            "acct-2016-05-29-0002.csv c",
            "acct-2016-05-29-0003.csv d",
        ],
    );
}

#[test]
fn manual_rotation_selects_files_by_name() {
    let check = |rotate: &str, expected: &[&str]| {
        let mut fixture = Fixture::new(definition());
        fixture.rows(NOON, &["a"]);
        fixture.job(NOON, &["b"], Some(rotate), None).unwrap();
        assert_eq!(fixture.files(""), expected, "{rotate:?}");
    };
    let two = ["acct-2016-05-29-0000.csv a", "acct-2016-05-29-0001.csv b"];
    check("", &two);
    check("acct.csv", &two);
    check("other.csv", &["acct-2016-05-29-0000.csv a b"]);
}

#[test]
fn numbering_skips_existing_files() {
    let mut definition = definition();
    definition.move_to = "done".into();
    let mut fixture = Fixture::new(definition);
    fixture.write_file("acct-2016-05-29-0000.csv", "not ours\n");
    fs::create_dir(fixture.directory.path().join("done")).unwrap();
    fixture.write_file("done/acct-2016-05-29-0001.csv", "not ours\n");
    fixture.write_file("acct-2016-05-30-0000.csv", "not ours\n");
    fixture.rows(NOON, &["a"]);
    fixture.job(NOON, &["b"], Some(""), None).unwrap();
    fixture.rows(NOON + 24 * HOUR, &["c"]);
    let ours = |names: Vec<String>| {
        names.into_iter().filter(|name| !name.ends_with("not ours\n")).collect::<Vec<_>>()
    };
    assert_eq!(
        ours(fixture.files("")),
        [
            "acct-2016-05-29-0000.csv not ours\n".trim_end(),
            "acct-2016-05-30-0000.csv not ours\n".trim_end(),
            "acct-2016-05-30-0001.csv c",
        ]
    );
    assert_eq!(
        fixture.files("done"),
        [
            "acct-2016-05-29-0001.csv not ours",
            "acct-2016-05-29-0002.csv a",
            "acct-2016-05-29-0003.csv b",
        ]
    );
}

#[test]
fn only_a_format_or_path_change_starts_a_new_file() {
    let check = |change: fn(&mut wire::AcctFile), expected: &[&str]| {
        let mut fixture = Fixture::new(definition());
        fixture.rows(NOON, &["a"]);
        let mut changed = definition();
        change(&mut changed);
        let layout = wire::Layout { files: vec![changed], ..Default::default() };
        fixture.job(NOON, &["b"], None, Some(&layout)).unwrap();
        assert_eq!(fixture.files(""), expected);
    };
    let same = ["acct-2016-05-29-0000.csv a b"];
    check(|_| (), &same);
    check(|file| file.max_size_bytes = 50, &same);
    check(|file| file.delete_after_s = Some(86_400), &same);
    check(
        |file| file.records[0].names.push("orig".into()),
        &["acct-2016-05-29-0000.csv a", "acct-2016-05-29-0001.csv type,rcpt,orig b,"],
    );
    check(
        |file| file.path = "new.csv".into(),
        &["acct-2016-05-29-0000.csv a", "new-2016-05-29-0000.csv b"],
    );
}

#[test]
fn removed_or_truncated_file_is_followed_by_a_new_file() {
    let check = |interfere: fn(&Path), expected: &[&str]| {
        let mut fixture = Fixture::new(definition());
        fixture.rows(NOON, &["a"]);
        interfere(&fixture.directory.path().join("acct-2016-05-29-0000.csv"));
        fixture.rows(NOON, &["b"]);
        assert_eq!(fixture.files(""), expected, "while running");

        let mut fixture = Fixture::new(definition());
        fixture.rows(NOON, &["a"]);
        interfere(&fixture.directory.path().join("acct-2016-05-29-0000.csv"));
        let layout = wire::Layout { files: vec![definition()], ..Default::default() };
        fixture.writer.open(Some(1), &layout, &Marks::new()).unwrap();
        fixture.rows(NOON, &["b"]);
        assert_eq!(fixture.files(""), expected, "at start");
    };
    check(|path| fs::remove_file(path).unwrap(), &["acct-2016-05-29-0001.csv b"]);
    check(
        |path| fs::write(path, "ty").unwrap(),
        &["acct-2016-05-29-0000.csv ty", "acct-2016-05-29-0001.csv b"],
    );
}

#[test]
fn restart_is_invisible_to_a_reader_tailing_the_file() {
    let mut fixture = Fixture::new(definition());
    let all = ["acct-2016-05-29-0000.csv a b c d"];
    fixture.rows(NOON, &["a"]);
    fixture.rows(NOON, &["b", "c"]);
    fixture.rows(NOON, &["d"]);
    assert_eq!(fixture.files(""), all, "rows are visible immediately");
    fixture.restart();
    assert_eq!(fixture.index, 1, "the unsynced entries must be replayed");
    for rows in [&["b", "c"][..], &["d"]] {
        assert_eq!(fixture.files(""), all);
        fixture.rows(NOON, rows);
    }
    assert_eq!(fixture.files(""), all);
    fixture.rows(NOON, &["e"]);
    assert_eq!(fixture.files(""), ["acct-2016-05-29-0000.csv a b c d e"]);
}

#[test]
fn replayed_rows_overwrite_a_torn_write() {
    for row in ["half", "b"] {
        let mut fixture = Fixture::new(definition());
        fixture.rows(NOON, &["a"]);
        fixture.write_file("acct-2016-05-29-0000.csv", "type,rcpt\r\nd,a\r\nd,hal\0\0\0\0\0\0\0");
        fixture.restart();
        fixture.rows(NOON, &[row]);
        assert_eq!(fixture.files(""), [format!("acct-2016-05-29-0000.csv a {row}")]);
    }
}

#[test]
fn old_files_are_deleted_unless_they_are_moved() {
    let check = |delete_after_s, move_to: &str, expected: &[&str]| {
        let definition = wire::AcctFile { delete_after_s, move_to: move_to.into(), ..definition() };
        let mut fixture = Fixture::new(definition);
        fixture.write_file("acct-2016-05-20-0000.csv", "old");
        fixture.write_file("diag-2016-05-20-0000.csv", "old");
        // The old files have the current modification time, so the row needs a timestamp in the
        // future.
        let later = Timestamp::now().as_millis() + 48 * HOUR;
        fixture.rows(later, &["a"]);
        let mut names = fixture.files("");
        names.retain(|name| name.ends_with("old"));
        assert_eq!(names, expected, "{delete_after_s:?} {move_to}");
    };
    let both = ["acct-2016-05-20-0000.csv old", "diag-2016-05-20-0000.csv old"];
    check(Some(86_400), "", &both[1..]);
    check(Some(4 * 86_400), "", &both);
    check(None, "", &both);
    check(Some(86_400), "done", &both);
}

#[test]
fn file_mode_follows_world_readable() {
    let check = |world_readable, expected: u32| {
        let mut fixture = Fixture::new(wire::AcctFile { world_readable, ..definition() });
        fixture.rows(NOON, &["a"]);
        let path = fixture.directory.path().join("acct-2016-05-29-0000.csv");
        assert_eq!(fs::metadata(path).unwrap().permissions().mode() & 0o777 & expected, expected);
        assert_eq!(expected & 0o004 != 0, world_readable);
    };
    check(true, 0o644);
    check(false, 0o600);
}

#[test]
fn write_is_retried_until_the_directory_is_writable() {
    let directory = Arc::new(Mutex::new(PathBuf::new()));
    let obstacle = Arc::clone(&directory);
    let help = move || {
        fs::remove_file(obstacle.lock().join("logs")).unwrap();
        true
    };
    let definition = wire::AcctFile { path: "logs/acct.csv".into(), ..definition() };
    let mut fixture = Fixture::with_help(definition.clone(), Box::new(help));
    *directory.lock() = fixture.directory.path().to_owned();
    fixture.write_file("logs", "a file, not a directory");
    fixture.rows(NOON, &["a"]);
    assert_eq!(fixture.files("logs"), ["acct-2016-05-29-0000.csv a"]);
    let failures = fixture.failures.lock().clone();
    assert_eq!(failures.len(), 2, "{failures:?}");
    assert_eq!(failures[1], "recovered");

    // If the node stops instead of retrying, the entry is not applied.
    let mut fixture = Fixture::new(definition);
    fixture.write_file("logs", "a file, not a directory");
    assert!(matches!(fixture.job(NOON, &["a"], None, None), Err(MachineError::Io { .. })));
}

#[test]
fn failed_move_is_retried_later() {
    let mut fixture = Fixture::new(wire::AcctFile { move_to: "done".into(), ..definition() });
    fixture.write_file("done", "a file, not a directory");
    fixture.rows(NOON, &["a"]);
    fixture.job(NOON, &["b"], Some(""), None).unwrap();
    let two = ["acct-2016-05-29-0000.csv a", "acct-2016-05-29-0001.csv b"];
    assert_eq!(fixture.files("")[..2], two);
    fs::remove_file(fixture.directory.path().join("done")).unwrap();
    fixture.rows(NOON, &["c"]);
    assert_eq!(fixture.files("done"), two[..1]);
    assert_eq!(fixture.files(""), ["acct-2016-05-29-0001.csv b c"]);
}

#[test]
fn files_with_the_same_name_do_not_overwrite_each_other_in_move_to() {
    let of =
        |path: &str| wire::AcctFile { path: path.into(), move_to: "done".into(), ..definition() };
    let layout =
        wire::Layout { files: vec![of("one/acct.csv"), of("two/acct.csv")], ..Default::default() };
    let mut fixture = Fixture::new(definition());
    fixture.job(NOON, &["a"], None, Some(&layout)).unwrap();
    fixture.job(NOON, &["b"], Some(""), None).unwrap();
    fixture.job(NOON, &[], Some(""), None).unwrap();
    let expected = [
        "acct-2016-05-29-0000.csv a",
        "acct-2016-05-29-0001.csv a",
        "acct-2016-05-29-0002.csv b",
        "acct-2016-05-29-0003.csv b",
    ];
    assert_eq!(fixture.files("done"), expected);
}

#[test]
fn rows_are_counted_by_type_until_their_file_is_moved() {
    let moves = wire::AcctFile { move_to: "done".into(), ..definition() };
    for (count_moved, expected) in [(true, "3 d"), (false, "")] {
        let mut fixture = Fixture::new(wire::AcctFile { count_moved, ..moves.clone() });
        fixture.write_file("done", "a file, not a directory");
        fixture.rows(NOON, &["a", "b"]);
        fixture.rows(NOON, &["c"]);
        fixture.job(NOON, &[], Some(""), None).unwrap();
        let finished = &fixture.writer.ledger.series[0].finished;
        assert_eq!(output::format_counts(&finished[0].counts), expected);
    }
}

#[test]
fn stats_describe_the_open_file() {
    let mut fixture = Fixture::new(definition());
    let none = fixture.writer.file_stats();
    assert_eq!((none[0].target.as_str(), &none[0].current), ("acct.csv", &None));
    fixture.rows(NOON, &["a", "b"]);
    let path = fixture.directory.path().join("acct-2016-05-29-0000.csv");
    assert_eq!(
        fixture.writer.file_stats(),
        [AccountingFileStats {
            target: "acct.csv".into(),
            directory: fixture.directory.path().into(),
            current: Some(path),
            rows: 2,
            length_bytes: 21,
            last_row_at: Some(Timestamp(NOON)),
            pending_batches: None,
        }]
    );
    let rotated = |file: &str| {
        fixture.writer.rotations().selected_by(&wire::Rotate { file: file.to_owned() })
    };
    assert_eq!(rotated(""), ["acct-2016-05-29-0000.csv"]);
    assert!(rotated("x").is_empty());
}

fn webhook() -> wire::AcctFile {
    wire::AcctFile { post_interval_s: Some(60), ..definition() }
}

#[test]
fn batches_close_after_their_interval_and_are_removed_once_posted() {
    let mut fixture = Fixture::new(webhook());
    fixture.rows(NOON, &["a"]);
    assert_eq!(fixture.pending_batches(), [""; 0], "the batch is still open");
    assert!(fixture.writer.rotations().due(Timestamp(NOON + 60_000), 0));
    fixture.rows(NOON + 60_000, &["b"]);
    let batches = [0, 1, 2].map(|n| format!("acct-2016-05-29-000{n}.csv"));
    assert_eq!(fixture.pending_batches(), batches[..1]);
    fixture.rows(NOON + 120_000, &["c"]);
    fixture.posted(&batches[1]);
    assert_eq!(fixture.pending_batches(), batches[..1]);
    // Marking the open batch, or a name that is not a batch, as posted has no effect.
    fixture.posted(&batches[2]);
    fixture.posted("../../etc/passwd");
    assert_eq!(fixture.files(""), ["acct-2016-05-29-0000.csv a", "acct-2016-05-29-0002.csv c"]);
    fixture.posted(&batches[0]);
    assert_eq!(fixture.files(""), ["acct-2016-05-29-0002.csv c"]);
}

#[test]
fn batches_of_one_second_stay_in_order_beyond_four_digits() {
    let mut fixture = Fixture::new(wire::AcctFile { post_interval_s: Some(1), ..definition() });
    fixture.rows(NOON, &["a"]);
    assert_eq!(fixture.writer.rotations().next_batch_due(), Some(Timestamp(NOON + 1000)));
    fixture.writer.ledger.series[0].next_number = 9999;
    for second in 1..=4 {
        fixture.rows(NOON + second * 1000, &["b"]);
    }
    let expected = ["0000", "9999", "10000", "10001"].map(|n| format!("acct-2016-05-29-{n}.csv"));
    assert_eq!(fixture.pending_batches(), expected);
}

#[test]
fn a_large_directory_is_not_searched_for_old_batches_every_second() {
    let file =
        wire::AcctFile { post_interval_s: Some(1), delete_after_s: Some(60), ..definition() };
    let mut fixture = Fixture::new(file);
    let directory = fixture.writer.file_stats()[0].directory.clone();
    fs::create_dir_all(&directory).unwrap();
    for n in 0..250 {
        fs::write(directory.join(format!("unrelated-{n}")), "").unwrap();
    }
    fixture.rows(NOON, &["a"]);
    let old = directory.join("acct-2016-05-28-0000.csv");
    fs::File::create(&old).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
    for (second, exists) in [(1, true), (2, true), (3, false)] {
        fixture.rows(NOON + second * 1000, &["b"]);
        assert_eq!(old.exists(), exists, "after {second} s");
    }
}

#[test]
fn readded_webhook_resumes_and_webhook_changed_to_a_file_posts_nothing() {
    let layout =
        |files: &[wire::AcctFile]| wire::Layout { files: files.to_vec(), ..Default::default() };
    let mut fixture = Fixture::new(definition());
    // Rows written before the file became a webhook are not posted.
    fixture.rows(NOON, &["plain"]);
    fixture.job(NOON, &["a"], None, Some(&layout(&[webhook()]))).unwrap();
    fixture.job(NOON, &[], None, Some(&layout(&[]))).unwrap();
    fixture.rows(NOON + 48 * HOUR, &["nobody's"]);
    fixture.job(NOON + 48 * HOUR, &["b"], None, Some(&layout(&[webhook()]))).unwrap();
    assert_eq!(fixture.pending_batches(), ["acct-2016-05-29-0001.csv"]);
    fixture.job(NOON + 48 * HOUR, &["c"], None, Some(&layout(&[definition()]))).unwrap();
    assert_eq!(fixture.pending_batches(), [""; 0]);
    assert_eq!(fixture.files("").len(), 4);
}

/// If the store's disk is replaced and the accounting files survive on another disk, the node must
/// not write every row a second time.
#[test]
fn member_that_lost_its_disk_rewrites_its_files_under_the_same_names() {
    let mut first = Fixture::new(definition());
    first.rows(NOON, &["a", "b"]);
    first.rows(NOON, &["c"]);
    let base = first.directory.path().to_owned();
    // Replays the same rows on a node that has no checkpoint for the files.
    let again = |state: &str| {
        let failures = Arc::new(Mutex::new(Vec::new()));
        let operator =
            RecordingRetryPolicy { failures: Arc::clone(&failures), help: Box::new(|| false) };
        let dirs = AccountingDirs { base: base.clone(), checkpoint: base.join(state) };
        let mut writer = FileWriter::new(SystemDisk, dirs, Box::new(operator));
        let layout = wire::Layout { files: vec![definition()], ..Default::default() };
        writer.open(Some(1), &layout, &Marks::new()).unwrap();
        let directory = tempfile::tempdir().unwrap();
        let mut second = Fixture { directory, writer, failures, index: 0, utc_offset_s: 0 };
        second.rows(NOON, &["a", "b"]);
        second.rows(NOON, &["c"]);
    };
    // While another node on this machine uses the directory, its files are left untouched.
    again("second");
    let expected = ["acct-2016-05-29-0000.csv a b c", "acct-2016-05-29-0001.csv a b c"];
    assert_eq!(first.files(""), expected);

    let Fixture { directory, writer, .. } = first;
    drop(writer);
    fs::remove_file(base.join("acct-2016-05-29-0001.csv")).unwrap();
    again("third");
    let mut names: Vec<String> = fs::read_dir(directory.path())
        .unwrap()
        .map(|entry| entry.unwrap().file_name().to_string_lossy().into_owned())
        .filter(|name| name.starts_with("acct"))
        .collect();
    names.sort();
    assert_eq!(names, ["acct-2016-05-29-0000.csv", "acct-2016-05-29-0000.csv.other-1"]);
}
