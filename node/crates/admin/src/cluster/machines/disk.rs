//! Judges the space on a node's disk, and says what takes it. Performs no I/O.

use std::cmp::Reverse;

use convoy_proto::format::age;
use convoy_proto::machine::{Disk, DiskContent, MachineReport};

// The alert `ConvoyDiskFullSoon` has the first three of these limits too.
/// A disk that is full within this time is reported, however much space it has.
const FULL_SOON_S: u64 = 10 * 60;
/// A disk that is low on space is reported if it is full within this time. A large disk is not,
/// because every campaign would fill it if its rate lasted for hours.
const FULL_LATER_S: u64 = 24 * 3600;
/// A disk is low on space if a smaller part of it is usable.
const LOW_PERCENT: u64 = 10;
/// A disk that is low on space and has fewer usable bytes is reported even if it is not filling.
const LOW_BYTES: u64 = 1 << 30;
/// A disk that is this full is reported, whatever its size and trend.
const HIGH_PERCENT: u32 = 85;
/// A warning names at most this many kinds of content, each of at least [`SHOWN_BYTES`].
const KINDS_SHOWN: usize = 3;
const SHOWN_BYTES: u64 = 1_000_000;

/// The next step for a node that does not say what takes its space.
pub(crate) const FREE_SPACE: &str =
    "free or add disk space; `mtactl show topqueues` shows the queued mail";

/// The name, the label and the remedy of each kind of content, in the order of [`contents`].
const KINDS: [(&str, &str, &str); 8] = [
    ("mail", "mail", "deliver or delete the largest queues of `mtactl show topqueues`"),
    ("history", "history", "lower history-max-size, and run `mtactl reload` or push it"),
    ("raft_logs", "Raft logs", "bring back any replica that lags in `mtactl cluster status`"),
    ("accounting_rows", "waiting accounting rows", "remove the cause in `mtactl acct status`"),
    ("other_store", "the rest of the store", "enlarge the disk"),
    (
        "accounting_files",
        "accounting files",
        "set delete-after in <acct-file>, or move old files to another disk",
    ),
    ("log_files", "log files", "delete old log files, and lower log-rotate"),
    ("other_files", "other files", "find them with `du -x`, and delete or move them"),
];

/// How full the disk is, rounded up as by `df`.
pub(crate) fn used_percent(disk: &Disk) -> u32 {
    let (used, free) = (u128::from(disk.used_bytes), u128::from(disk.free_bytes));
    u32::try_from((used * 100).div_ceil((used + free).max(1))).unwrap_or(100)
}

/// What follows `the disk` in a warning, or `None` if the disk has enough space.
pub(crate) fn shortage(disk: &Disk) -> Option<String> {
    let percent = used_percent(disk);
    let is_low = disk.usable_bytes < disk.total_bytes / 100 * LOW_PERCENT;
    let horizon_s = if is_low { FULL_LATER_S } else { FULL_SOON_S };
    let state = match disk.full_in_s {
        _ if is_low && disk.usable_bytes == 0 => "is full".to_owned(),
        Some(left_s) if percent >= HIGH_PERCENT => {
            format!("is {percent}% full, and will be full in {} at the recent rate", within(left_s))
        }
        Some(left_s) if left_s <= horizon_s => {
            format!("will be full in {} at the recent rate", within(left_s))
        }
        _ if percent >= HIGH_PERCENT => format!("is {percent}% full"),
        _ if is_low && disk.usable_bytes < LOW_BYTES => "is nearly full".to_owned(),
        _ => return None,
    };
    Some(format!("{state}: {} left for mail", size(disk.usable_bytes)))
}

/// The time left. The estimate is too rough to be given in seconds.
fn within(left_s: u64) -> String {
    if left_s < 60 { "less than a minute".to_owned() } else { age(left_s) }
}

/// What takes the space, the largest first. Empty until all of it is measured.
pub(crate) fn contents(report: &MachineReport) -> Vec<DiskContent> {
    let (Some(disk), Some(store), Some(files)) =
        (report.disk, report.store_space, report.file_space)
    else {
        return Vec::new();
    };
    let own = [
        store.mail_bytes,
        store.history_bytes,
        store.log_bytes,
        store.outbox_bytes,
        store.rest_bytes,
        files.accounting_bytes,
        files.log_bytes,
    ];
    let other = own.iter().fold(disk.used_bytes, |left, bytes| left.saturating_sub(*bytes));
    let content = |((kind, label, remedy), bytes): ((&str, &str, &str), u64)| DiskContent {
        kind: kind.to_owned(),
        label: label.to_owned(),
        bytes,
        remedy: remedy.to_owned(),
    };
    let mut all: Vec<_> =
        KINDS.into_iter().zip(own.into_iter().chain([other])).map(content).collect();
    all.sort_by_key(|one| Reverse(one.bytes));
    all
}

/// The clause that names the largest contents, and the step that frees the largest.
pub(super) fn explanation(report: &MachineReport) -> (String, String) {
    let mut largest = contents(report);
    largest.retain(|one| one.bytes >= SHOWN_BYTES);
    largest.truncate(KINDS_SHOWN);
    let Some(first) = largest.first() else { return (String::new(), FREE_SPACE.to_owned()) };
    let part = |one: &DiskContent| format!("{} ({})", one.label, size(one.bytes));
    let parts: Vec<_> = largest.iter().map(part).collect();
    (format!("the space is taken by {}", parts.join(", ")), first.remedy.clone())
}

/// An amount of disk space, in MB below 1 GB.
pub(crate) fn size(bytes: u64) -> String {
    match bytes {
        ..1_000_000_000 => format!("{} MB", bytes / 1_000_000),
        _ => format!("{:.1} GB", bytes as f64 / 1e9),
    }
}

#[cfg(test)]
mod tests {
    use convoy_proto::machine::{FileSpace, StoreSpace};

    use super::*;

    const GB: u64 = 1_000_000_000;

    /// A disk of 100 GB, of which the node keeps 1 GB in reserve.
    fn disk(used: u64, full_in_s: Option<u64>) -> Disk {
        let (used_bytes, free_bytes) = (used * GB, (100 - used) * GB);
        Disk {
            total_bytes: 100 * GB,
            used_bytes,
            free_bytes,
            usable_bytes: free_bytes - GB,
            full_in_s,
        }
    }

    #[test]
    fn a_high_fill_level_is_reported_long_before_the_reserve() {
        let growing = "is 88% full, and will be full in 3d0h at the recent rate: 11.0 GB";
        for (used, full_in_s, expected) in [
            (84, None, None),
            (84, Some(3600), None),
            (84, Some(0), Some("will be full in less than a minute at the recent rate: 15.0 GB")),
            (85, None, Some("is 85% full: 14.0 GB")),
            (88, Some(3 * 86_400), Some(growing)),
            (99, None, Some("is full: 0 MB")),
        ] {
            let expected = expected.map(|text| format!("{text} left for mail"));
            assert_eq!(shortage(&disk(used, full_in_s)), expected);
        }
        let reserved_for_root = Disk { total_bytes: 900 * GB, ..disk(50, None) };
        assert_eq!([reserved_for_root, Disk::default()].map(|it| used_percent(&it)), [50, 0]);
    }

    #[test]
    fn the_next_step_frees_the_largest_content() {
        let report = |mail: u64, accounting: u64| MachineReport {
            disk: Some(disk(88, None)),
            store_space: Some(StoreSpace { mail_bytes: mail * GB, ..StoreSpace::default() }),
            file_space: Some(FileSpace { accounting_bytes: accounting * GB, log_bytes: 5000 }),
            ..MachineReport::default()
        };
        for (mail, accounting, taken, step) in [
            (80, 0, "mail (80.0 GB), other files (8.0 GB)", "show topqueues"),
            (8, 80, "accounting files (80.0 GB), mail (8.0 GB)", "delete-after"),
            (1, 2, "other files (85.0 GB), accounting files (2.0 GB), mail (1.0 GB)", "du -x"),
        ] {
            let (clause, next_step) = explanation(&report(mail, accounting));
            assert_eq!(clause, format!("the space is taken by {taken}"));
            assert!(next_step.contains(step), "{next_step}");
        }
        assert_eq!(contents(&report(1, 2)).iter().map(|one| one.bytes).sum::<u64>(), 88 * GB);
        let unmeasured = MachineReport { file_space: None, ..report(1, 2) };
        assert_eq!(explanation(&unmeasured), (String::new(), FREE_SPACE.to_owned()));
    }
}
