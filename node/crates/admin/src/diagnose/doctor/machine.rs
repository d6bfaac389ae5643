//! Checks a node's state, its file descriptors, and the space and speed of its spool's disk.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::descriptors::{self, Consumer};
use convoy_proto::admin::{DoctorFinding, DoctorStatus, HealthFinding};
use convoy_proto::finding::Area;
use convoy_proto::machine::RefusalReason;
use convoy_state::damage::Repair;
use parking_lot::Mutex;
use tokio::task::spawn_blocking;

use super::clock::ENABLE_NTP;
use super::findings::Check;
use crate::cluster::machines::disk::{FREE_SPACE, size};
use crate::ports::{NodeSnapshot, Ports};

/// Less room than this above the reserve is a warning.
const LOW_ROOM_BYTES: u64 = 1 << 30;
/// A smaller free part of the file system than this is a warning.
const LOW_FREE_PERCENT: u64 = 10;
/// Number of writes whose median is taken.
const FSYNC_SAMPLES: usize = 5;
/// A longer median is a warning.
const SLOW_FSYNC: Duration = Duration::from_millis(50);
/// The time for all writes.
const FSYNC_TIMEOUT: Duration = Duration::from_secs(10);
/// The `f_type` of a tmpfs in statfs(2).
const TMPFS_MAGIC: i128 = 0x0102_1994;
const CHECK_DISK: &str = "check the disk, and the kernel's log";

/// Held while the disk is measured, so that a stalled disk does not collect blocked threads.
static MEASURING: Mutex<()> = Mutex::new(());

/// The checks that need only the node's status.
pub(super) fn check(ports: &Ports) -> Vec<DoctorFinding> {
    let (node, runtime) = (ports.runtime.figures(), &ports.runtime);
    let shortages = Consumer::ALL.into_iter().map(descriptors::shortages).sum();
    let limit = descriptors::budget().map(|budget| budget.limit());
    let disk = ports.meta.health().own().disk.unwrap_or_default();
    let reserve_bytes = disk.free_bytes.saturating_sub(disk.usable_bytes);
    let min_free_bytes = runtime.config().server.min_free_space_bytes;
    let mut found = vec![
        state(&node),
        open_files(limit, runtime.descriptor_shortfall(), shortages),
        space(&node, &runtime.spool(), reserve_bytes, min_free_bytes),
    ];
    let unrecorded = runtime.unrecorded_membership();
    found.extend(unrecorded.map(|(problem, remedy)| Check::Node.warning(problem, remedy)));
    found
}

/// Adds what the node has noticed about its machine. A check that this concerns is no longer ok.
pub(super) fn add_findings(found: &mut Vec<DoctorFinding>, of_machine: Vec<HealthFinding>) {
    for noticed in of_machine {
        let area = noticed.area();
        let (check, fix) = match area {
            Some(Area::Clock) => (Check::Clock, ENABLE_NTP),
            Some(Area::Space) => (Check::Disk, FREE_SPACE),
            Some(Area::Sync) => (Check::Fsync, CHECK_DISK),
            Some(Area::Link) => (Check::Node, "check the network, or lengthen the timeouts"),
            Some(_) | None => (Check::Node, "check the machine's load, and the node's log"),
        };
        let finding = check.of_health(&noticed, fix);
        if area == Some(Area::Space) {
            // The finding says more than the check's own warning, and gives the one next step.
            found.retain(|one| one.check != finding.check || one.status() == DoctorStatus::Error);
            for error in found.iter_mut().filter(|one| one.check == finding.check) {
                error.fix.clone_from(&finding.fix);
            }
        }
        // A node with a stalled disk may be ready, but cannot itself store what it accepts.
        let node = (area == Some(Area::Sync)).then(|| Check::Node.ok("").check);
        let is_concerned = |check: &String| *check == finding.check || Some(check) == node.as_ref();
        found.retain(|one| !is_concerned(&one.check) || one.status() != DoctorStatus::Ok);
        found.push(finding);
    }
}

fn state(node: &NodeSnapshot) -> DoctorFinding {
    use DoctorStatus::{Error, Warning};
    let Some(reason) = node.refusing else {
        if node
            .damage
            .iter()
            .any(|file| matches!(file.repair, Repair::Impossible | Repair::Pending))
        {
            let detail = "the node accepts mail, but its store has damaged files";
            return Check::Node.warning(detail, "`mtactl status` lists them; check the disk");
        }
        return Check::Node.ok("the node accepts mail");
    };
    let (status, fix) = match reason {
        RefusalReason::Starting => {
            (Error, "run `mtactl config push`, or let the node join its cluster")
        }
        RefusalReason::Draining => {
            (Warning, "run `mtactl cluster undrain` for it after the maintenance")
        }
        RefusalReason::Stopping | RefusalReason::CatchingUp => (Warning, "check again in a minute"),
        RefusalReason::DiskFull | RefusalReason::OthersFull => (Error, "resolve the disk findings"),
        RefusalReason::Stalled => {
            (Error, "resolve the fsync findings, use a faster disk, or submit less")
        }
        RefusalReason::Crowded => {
            (Error, "raise spool-max-recipients, or see `mtactl show topqueues`")
        }
        RefusalReason::LowMemory => (Error, "add memory, or raise max-memory-usage-percent"),
        RefusalReason::FilterDown | RefusalReason::Unspecified => (Error, "see `mtactl status`"),
        RefusalReason::NoLeader => (Error, "resolve the redundancy findings"),
    };
    Check::Node.finding(status, format!("the node accepts no mail: {reason}"), fix)
}

fn open_files(
    limit: Option<u32>,
    shortfall: Option<(String, String)>,
    shortages: u64,
) -> DoctorFinding {
    let raise = "raise the limit (ulimit -n, LimitNOFILE=), and restart mtad";
    match (limit, shortfall, shortages) {
        (None, ..) => Check::Descriptors.not_checked("the limit on open files is not known", raise),
        (_, Some((problem, remedy)), _) => Check::Descriptors.warning(problem, remedy),
        (Some(limit), None, 0) => Check::Descriptors
            .ok(format!("the limit of {limit} open files covers the connection limits")),
        (Some(limit), None, _) => Check::Descriptors.warning(
            format!("{shortages} operation(s) found no descriptor within the limit of {limit}"),
            raise,
        ),
    }
}

fn space(
    node: &NodeSnapshot,
    spool: &Path,
    reserve_bytes: u64,
    min_free_bytes: u64,
) -> DoctorFinding {
    let reserve_bytes = reserve_bytes.max(min_free_bytes);
    let (NodeSnapshot { free_bytes, size_bytes, .. }, spool) = (node, spool.display());
    if *size_bytes == 0 {
        let detail = format!("the free space of {spool} cannot be determined");
        return Check::Disk.not_checked(detail, "check that its file system is mounted");
    }
    let detail = format!("{spool} has {} of {} free", size(*free_bytes), size(*size_bytes));
    let fix = FREE_SPACE;
    let is_low = free_bytes.saturating_sub(reserve_bytes) < LOW_ROOM_BYTES
        || *free_bytes < size_bytes / 100 * LOW_FREE_PERCENT;
    if node.refusing == Some(RefusalReason::DiskFull) || *free_bytes < reserve_bytes {
        let why = match *free_bytes < min_free_bytes {
            true => format!("min-free-space is {}", size(min_free_bytes)),
            false => "the node keeps that much in reserve".to_owned(),
        };
        Check::Disk.error(format!("{detail}, too little to accept mail: {why}"), fix)
    } else if is_low {
        Check::Disk.warning(format!("only a little room is left: {detail}"), fix)
    } else {
        Check::Disk.ok(detail)
    }
}

/// Measures how long the spool's disk takes to make a small write durable.
pub(super) async fn fsync(spool: PathBuf) -> DoctorFinding {
    let shown = spool.display().to_string();
    let measuring = tokio::time::timeout(FSYNC_TIMEOUT, spawn_blocking(move || measure(&spool)));
    let fix = CHECK_DISK;
    match measuring.await.map(|ended| ended.map_err(io::Error::other).flatten()) {
        Ok(Ok(median)) => judge_fsync(&shown, median),
        Ok(Err(error)) => Check::Fsync.error(format!("a write in {shown} failed: {error}"), fix),
        Err(_) => {
            let seconds = FSYNC_TIMEOUT.as_secs();
            let detail = format!("{FSYNC_SAMPLES} writes in {shown} took more than {seconds} s");
            Check::Fsync.error(detail, fix)
        }
    }
}

/// The median time of a synced write, or `None` if the file system is in memory.
fn measure(spool: &Path) -> io::Result<Option<Duration>> {
    let _only = MEASURING.try_lock_for(FSYNC_TIMEOUT).ok_or(io::ErrorKind::TimedOut)?;
    if i128::from(rustix::fs::statfs(spool)?.f_type) == TMPFS_MAGIC {
        return Ok(None);
    }
    let path = spool.join("doctor.tmp");
    let mut file = File::create(&path)?;
    fs::remove_file(&path)?;
    let mut times = [Duration::ZERO; FSYNC_SAMPLES];
    for time in &mut times {
        let start = monotonic();
        file.write_all(&[0; 4096])?;
        file.sync_data()?;
        *time = monotonic().saturating_duration_since(start);
    }
    times.sort_unstable();
    Ok(Some(times[FSYNC_SAMPLES / 2]))
}

fn judge_fsync(spool: &str, median: Option<Duration>) -> DoctorFinding {
    let Some(median) = median else {
        let detail = format!("{spool} is in memory (tmpfs), so its mail is lost at a reboot");
        return Check::Fsync.warning(detail, "set `spool` to a directory on a disk");
    };
    let detail = format!("an fsync in {spool} takes {:.1} ms", median.as_secs_f64() * 1000.0);
    if median <= SLOW_FSYNC {
        return Check::Fsync.ok(detail);
    }
    let fix = "move the spool to an SSD that other programs do not keep busy";
    Check::Fsync.warning(format!("{detail}, and each message waits for one"), fix)
}

#[cfg(test)]
mod tests {
    use convoy_proto::admin::DoctorStatus::{Error, NotChecked, Ok, Warning};
    use convoy_proto::finding::Kind;

    use super::*;
    use crate::testing::node_figures;

    #[test]
    fn free_space_is_compared_with_the_size_and_the_minimum() {
        for (free, size, minimum, expected) in [
            (50, 100, 0, Ok),
            (9, 100, 0, Warning),
            (50, 100, 50, Warning),
            (49, 100, 50, Error),
            (0, 0, 0, NotChecked),
        ] {
            let (free_bytes, size_bytes) = (free << 30, size << 30);
            let node = NodeSnapshot { free_bytes, size_bytes, refusing: None, ..node_figures() };
            assert_eq!(
                space(&node, Path::new("/s"), 0, minimum << 30).status(),
                expected,
                "{free}"
            );
        }
    }

    #[test]
    fn min_free_space_is_blamed_only_if_less_is_free() {
        let (free_bytes, size_bytes, refusing) =
            (170_000_000, 268_435_456, Some(RefusalReason::DiskFull));
        let node = NodeSnapshot { free_bytes, size_bytes, refusing, ..node_figures() };
        let reserve = "the node keeps that much in reserve";
        for (minimum, why) in
            [(0, reserve), (1_000_000, reserve), (2_000_000_000, "min-free-space is 2.0 GB")]
        {
            let detail = format!("/s has 170 MB of 268 MB free, too little to accept mail: {why}");
            let found = space(&node, Path::new("/s"), free_bytes, minimum);
            assert_eq!(found, Check::Disk.error(detail, FREE_SPACE));
        }
    }

    #[test]
    fn a_finding_on_the_machine_replaces_only_the_ok_of_its_check() {
        let mut found = vec![Check::Disk.ok(""), Check::Fsync.ok("")];
        let stalled = Kind::DiskStalled.of("n1", "stalled");
        add_findings(&mut found, vec![stalled]);
        assert_eq!(found, [Check::Disk.ok(""), Check::Fsync.error("stalled", CHECK_DISK)]);
    }

    #[test]
    fn a_filling_disk_has_one_next_step() {
        let filling = Kind::DiskFilling.of("n1", "filling").with_step("a");
        for (own, kept) in [
            (Check::Disk.warning("little room", "b"), None),
            (Check::Disk.error("no room", "b"), Some(Check::Disk.error("no room", "a"))),
        ] {
            let mut found = vec![own];
            add_findings(&mut found, vec![filling.clone()]);
            assert_eq!(
                found,
                Vec::from_iter(kept.into_iter().chain([Check::Disk.warning("filling", "a")]))
            );
        }
    }

    #[test]
    fn a_slow_or_volatile_spool_and_a_past_shortage_are_warnings() {
        let status = |ms: Option<u64>| judge_fsync("/s", ms.map(Duration::from_millis)).status();
        assert_eq!([Some(50), Some(51), None].map(status), [Ok, Warning, Warning]);
        assert_eq!([0, 1].map(|count| open_files(Some(4096), None, count).status()), [Ok, Warning]);
    }

    #[tokio::test]
    async fn a_spool_that_cannot_be_written_is_an_error() {
        let directory = tempfile::tempdir().unwrap();
        assert_ne!(fsync(directory.path().to_owned()).await.status(), Error);
        assert_eq!(fs::read_dir(directory.path()).unwrap().count(), 0);
        assert_eq!(fsync(directory.path().join("gone")).await.status(), Error);
    }
}
