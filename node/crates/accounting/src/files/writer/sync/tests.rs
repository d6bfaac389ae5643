use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use convoy_base::clock::Timestamp;
use convoy_message::{Record, RecordType};

use super::*;
use crate::files::memory_disk::MemoryDisk;
use crate::files::writer::{IoRetryPolicy, Job};
use crate::model::{AccountingDirs, Marks};

const NOON: u64 = 1_464_523_200_000; // 2016-05-29 12:00:00 UTC
/// `ROWS` of the `ALL` entries have rows. The remaining empty entries allow pending moves to
/// complete.
const ROWS: u64 = 14;
const ALL: u64 = 16;

/// A retry policy that either always retries or never does.
struct FixedRetryPolicy(bool);

impl IoRetryPolicy for FixedRetryPolicy {
    fn failed(&mut self, _: &str) -> bool {
        self.0
    }

    fn recovered(&mut self) {}
}

fn file(path: &str) -> wire::AcctFile {
    let names = ["type", "rcpt"].map(str::to_owned).to_vec();
    wire::AcctFile {
        path: path.into(),
        records: vec![wire::Columns { r#type: "d".into(), names }],
        max_size_bytes: 1 << 30,
        ..wire::AcctFile::default()
    }
}

fn open(
    disk: &MemoryDisk,
    files: Vec<wire::AcctFile>,
    tries: bool,
) -> Result<FileWriter<MemoryDisk>, MachineError> {
    let dirs = AccountingDirs { base: "/base".into(), checkpoint: "/state".into() };
    let mut writer = FileWriter::new(disk.clone(), dirs, Box::new(FixedRetryPolicy(tries)));
    writer.open(Some(1), &wire::Layout { files, ..Default::default() }, &Marks::new())?;
    Ok(writer)
}

/// Applies an entry with one row for this recipient. Entry 9 also marks a batch as posted, and
/// entry 11 rotates.
fn apply(writer: &mut FileWriter<MemoryDisk>, index: u64, rcpt: &str) -> Result<(), MachineError> {
    let now = Timestamp(NOON + 1000 * index.min(ROWS));
    let record =
        Record { rcpt: rcpt.to_owned(), ..Record::new(RecordType::Delivery, Timestamp(0)) };
    let rows = if index <= ROWS { vec![record] } else { Vec::new() };
    let posted = (index == 9).then(|| wire::Posted {
        path: "hook.csv".to_owned(),
        name: "hook-2016-05-29-0000.csv".to_owned(),
    });
    let rotate = (index == 11).then(wire::Rotate::default);
    writer.apply(&Job {
        index,
        now,
        utc_offset_s: 0,
        log_id: 1,
        layout: None,
        rotate: rotate.as_ref(),
        posted: posted.as_slice(),
        rows: &rows.iter().collect::<Vec<_>>(),
        marks: &Marks::new(),
    })
}

/// Opens the writer and applies entries up to `upto`. The simulated store writes its state after
/// every fourth entry, and the next run resumes from there.
fn run(disk: &MemoryDisk, written: &mut u64, upto: u64) -> Result<(), MachineError> {
    let files = vec![
        wire::AcctFile { max_size_bytes: 40, ..file("full.csv") },
        wire::AcctFile { move_to: "done".into(), move_interval_s: 3, ..file("moved.csv") },
        wire::AcctFile { post_interval_s: Some(5), ..file("hook.csv") },
        file("long.csv"),
    ];
    let mut writer = open(disk, files, false)?;
    for index in *written + 1..=upto {
        apply(&mut writer, index, &format!("r{index}"))?;
        if index % 4 == 0 {
            writer.sync()?;
            *written = index;
        }
    }
    Ok(())
}

fn files(disk: &MemoryDisk) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = disk.files();
    files.retain(|path, _| path.starts_with("/base"));
    files
}

#[test]
fn crash_at_any_point_leaves_every_row_exactly_once() {
    let whole = MemoryDisk::new(0);
    run(&whole, &mut 0, ALL).unwrap();
    let expected = files(&whole);
    let is_there = |name: &str| expected.contains_key(&Path::new("/base").join(name));
    assert!(is_there("full-2016-05-29-0001.csv") && is_there("done/moved-2016-05-29-0002.csv"));
    assert!(is_there("hook-2016-05-29-0001.csv") && !is_there("hook-2016-05-29-0000.csv"));
    // The process is killed and restarted, and then the power fails.
    for killed in [0, 3, 10] {
        for step in 0.. {
            let (disk, mut written) = (MemoryDisk::new(step), 0);
            run(&disk, &mut written, killed).unwrap();
            disk.fail_after(step);
            let done = run(&disk, &mut written, ALL);
            let failed = disk.restart();
            if failed {
                run(&disk, &mut written, ALL).unwrap();
            }
            assert_eq!(
                files(&disk),
                expected,
                "killed after entry {killed}, power failure at step {step}"
            );
            if !failed {
                done.unwrap();
                assert!(step > 30, "{step} steps are too few for a meaningful test");
                break;
            }
        }
    }
}

#[test]
fn rows_of_many_entries_are_synced_together() {
    let disk = MemoryDisk::new(1);
    let mut writer = open(&disk, vec![file("long.csv")], false).unwrap();
    apply(&mut writer, 1, "a").unwrap();
    let before = disk.syncs();
    for index in 2..=8 {
        apply(&mut writer, index, "b").unwrap();
    }
    assert_eq!(disk.syncs(), before);
    writer.sync().unwrap();
    writer.sync().unwrap();
    assert_eq!(disk.syncs(), before + 3, "one sync for the file and one for each checkpoint slot");
}

#[test]
fn rows_lost_by_a_failed_fsync_are_rewritten() {
    let disk = MemoryDisk::new(1);
    let mut writer = open(&disk, vec![file("long.csv")], true).unwrap();
    for index in 1..=4 {
        apply(&mut writer, index, "a").unwrap();
    }
    let written = files(&disk);
    disk.fail_next_sync();
    writer.sync().unwrap();
    assert_eq!(files(&disk), written);
}

#[test]
fn removing_the_open_file_does_not_block_writing() {
    let mut disk = MemoryDisk::new(1);
    let mut writer = open(&disk, vec![file("long.csv")], false).unwrap();
    apply(&mut writer, 1, "a").unwrap();
    apply(&mut writer, 2, "b").unwrap();
    disk.remove(Path::new("/base/long-2016-05-29-0000.csv")).unwrap();
    writer.sync().unwrap();
    apply(&mut writer, 3, "c").unwrap();
    let left: Vec<_> = files(&disk).into_values().collect();
    assert_eq!(left, [b"type,rcpt\r\nd,c\r\n"]);
}

#[test]
fn memory_for_unsynced_rows_is_bounded() {
    let disk = MemoryDisk::new(1);
    let mut writer = open(&disk, vec![file("long.csv")], false).unwrap();
    for index in 1..=8 {
        apply(&mut writer, index, &"a".repeat(1 << 20)).unwrap();
        let kept: usize = writer.unsynced.values().map(|(_, rows)| rows.len()).sum();
        assert!(kept <= MAX_UNSYNCED_BYTES, "{kept}");
    }
}
