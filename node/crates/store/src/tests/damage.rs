//! File corruption on a single node: which damage is detected, and what a salvage recovers.

use std::fs::{self, OpenOptions};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::{Locator, NodeId};
use convoy_message::outcome::Class;
use convoy_state::api::{DeliverySource, Handling, Inbox as _};
use convoy_state::damage::{DamageLog, FileKind, Repair};
use convoy_state::model::BodyFault;
use convoy_state::sharing::{BodyOwner, Sharing};
use convoy_state::testing;
use tempfile::TempDir;

use crate::db::FatalHook;
use crate::db::integrity::{manifest, numbered};
use crate::repair::scrub::Checksums;
use crate::salvage::{SalvageReport, export, salvage};
use crate::sharing::samples;
use crate::testing::options;
use crate::{Queue, QueueError, QueueOptions};

const MESSAGES: u128 = 200;
/// The messages with higher ids belong to a campaign.
const SHARED_AFTER: u128 = 10_000;

#[derive(Clone, Copy, Debug)]
enum Fault {
    BitFlip,
    ZeroedPage,
    Truncation,
    Deletion,
}

impl Fault {
    const ALL: [Self; 4] = [Self::BitFlip, Self::ZeroedPage, Self::Truncation, Self::Deletion];

    fn inflict(self, path: &Path) {
        let bytes = fs::read(path).unwrap();
        let at = bytes.len() / 3;
        let file = OpenOptions::new().write(true).open(path).unwrap();
        let page = at / 4096 * 4096;
        match self {
            Self::BitFlip => file.write_all_at(&[bytes[at] ^ 1], at as u64),
            Self::ZeroedPage => {
                file.write_all_at(&vec![0; 4096.min(bytes.len() - page)], page as u64)
            }
            Self::Truncation => file.set_len(at as u64),
            Self::Deletion => fs::remove_file(path),
        }
        .unwrap();
    }
}

fn text(id: u128) -> Bytes {
    if id > SHARED_AFTER {
        return samples::newsletter(1, id.try_into().unwrap(), 20_000);
    }
    format!("message {id:04} ").repeat(200).into()
}

/// A store with queued messages, as left by a clean shutdown or by a crash.
struct Spool {
    _root: TempDir,
    dir: PathBuf,
    queued: Vec<(Locator, u128)>,
}

impl Spool {
    async fn filled(crashes: bool) -> Self {
        Self::filled_after(0, crashes).await
    }

    async fn filled_after(last_id: u128, crashes: bool) -> Self {
        let root = TempDir::new().unwrap();
        let (live, copy) = (root.path().join("live"), root.path().join("store"));
        let queue = Queue::open(options(&live, 1)).await.unwrap();
        let mut queued = Vec::new();
        if last_id >= SHARED_AFTER {
            queue.init_level().await.unwrap();
        }
        for id in last_id + 1..=last_id + MESSAGES {
            let sharing = Sharing { owner: BodyOwner([1; 16]), merge: None };
            let submission = testing::submission(id, &["a@one.example"], text(id));
            queued.push((
                queue
                    .enqueue_as(submission, Handling::Shared { sharing, once: true })
                    .await
                    .unwrap()
                    .locator,
                id,
            ));
        }
        if !crashes {
            queue.shutdown().await;
        }
        fs::create_dir(&copy).unwrap();
        // Copy the watermark first, so that it is not ahead of the other files.
        fs::copy(live.join("WATERMARK"), copy.join("WATERMARK")).unwrap();
        for file in fs::read_dir(&live).unwrap().map(Result::unwrap) {
            if file.file_name() != "WATERMARK" {
                fs::copy(file.path(), copy.join(file.file_name())).unwrap();
            }
        }
        queue.shutdown().await;
        Self { _root: root, dir: copy, queued }
    }

    /// The files with this extension, the largest first.
    fn files(&self, extension: &str) -> Vec<PathBuf> {
        let files = numbered(&self.dir, extension).unwrap();
        let mut files: Vec<_> = files.into_iter().map(|(_, path)| path).collect();
        files.sort_by_key(|path| std::cmp::Reverse(fs::metadata(path).unwrap().len()));
        files
    }

    async fn open(&self, damage: &DamageLog) -> Result<Arc<Queue>, QueueError> {
        let options = QueueOptions { fatal: FatalHook::new(drop), ..options(&self.dir, 1) };
        Queue::open_reporting(options, damage.clone()).await
    }

    /// Exports the mail, checks its bodies, and returns their number and the warnings.
    fn exported(&self) -> (usize, Vec<String>) {
        let (scratch, mut count, mut warnings) = (TempDir::new().unwrap(), 0, Vec::new());
        let mut check = |mail: convoy_proto::backup::ExportedMail| {
            let id = convoy_state::codec::read_envelope(&mail.envelope).unwrap().id;
            assert_eq!(mail.body, text(id.0));
            count += 1;
            Ok(())
        };
        export(&self.dir, scratch.path(), &mut check, &mut |line| warnings.push(line)).unwrap();
        (count, warnings)
    }

    /// Asserts that opening the store fails with an error that names `file`.
    async fn is_refused_for(&self, file: &Path, kind: FileKind) {
        let damage = DamageLog::default();
        let error = self.open(&damage).await.err().expect("a damaged store was opened").to_string();
        assert!(error.contains(file.to_str().unwrap()), "{error}");
        let found = damage.records().remove(0);
        assert_eq!((found.kind, found.path.as_path()), (kind, file), "{error}");
    }

    /// Salvages, delivers everything, and returns the report and the numbers of intact and lost bodies.
    async fn salvaged(&self) -> (SalvageReport, usize, usize) {
        let salvaged = salvage(&self.dir, NodeId(1), 1).unwrap().expect("no damage was found");
        let report = salvaged.report.clone();
        assert!(salvaged.install().unwrap().join("DAMAGED").exists());
        let queue = self.open(&DamageLog::default()).await.unwrap();
        let findings = super::sharing::findings(&queue).await;
        assert!(!findings.iter().any(|finding| finding.contains("base")), "{findings:?}");
        let (intact, lost) = self.deliver(&queue).await;
        assert_eq!(report.messages, (intact + lost) as u64, "{report:?}");
        let new = testing::submission(1000, &["a@one.example"], text(1000));
        assert!(queue.enqueue(new).await.unwrap().locator > self.queued.last().unwrap().0);
        queue.shutdown().await;
        (report, intact, lost)
    }

    async fn deliver(&self, queue: &Queue) -> (usize, usize) {
        let (mut intact, mut lost) = (0, 0);
        for (at, id) in &self.queued {
            let body = queue.load_whole(*at, u64::MAX).await.and_then(|whole| whole.body);
            match (body, queue.body_fault(*at)) {
                (Some(body), _) => {
                    assert_eq!(body, text(*id));
                    intact += 1;
                }
                (None, Some(BodyFault::Lost)) => lost += 1,
                (None, fault) => assert_eq!(fault, None),
            }
            let report = testing::report(*at, vec![testing::result(0, Class::Delivered)]);
            queue.commit_report(DeliverySource::led(queue)[0].1, &report).await.unwrap();
        }
        (intact, lost)
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clean_stop_leaves_nothing_that_depends_on_the_wal() {
    for fault in Fault::ALL {
        let spool = Spool::filled(false).await;
        fault.inflict(&spool.files("log")[0]);
        let queue = spool.open(&DamageLog::default()).await.unwrap();
        assert_eq!(spool.deliver(&queue).await, (200, 0), "{fault:?}");
        queue.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_torn_tail_that_was_never_synced_is_not_damage() {
    let spool = Spool::filled(true).await;
    let wal = &spool.files("log")[0];
    let file = OpenOptions::new().write(true).open(wal).unwrap();
    file.write_all_at(b"\x01\x02\x03\x04\x50\x00\x01torn", file.metadata().unwrap().len()).unwrap();
    let damage = DamageLog::default();
    let queue = spool.open(&damage).await.unwrap();
    assert_eq!((spool.deliver(&queue).await, damage.records()), ((200, 0), vec![]));
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_wal_is_refused_and_salvage_loses_only_the_damaged_part() {
    for (fault, at_least) in Fault::ALL.into_iter().zip([199, 185, 50, 0]) {
        let spool = Spool::filled(true).await;
        let wal = &spool.files("log")[0];
        fault.inflict(wal);
        spool.is_refused_for(wal, FileKind::Log).await;
        spool.is_refused_for(wal, FileKind::Log).await;
        let (report, intact, _) = spool.salvaged().await;
        assert!(intact >= at_least, "{fault:?}: {intact} {report:?}");
        assert!(report.unreadable[0].contains(wal.to_str().unwrap()), "{report:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_wal_of_a_version_without_a_watermark_is_refused() {
    let spool = Spool::filled(true).await;
    fs::remove_file(spool.dir.join("WATERMARK")).unwrap();
    let wal = &spool.files("log")[0];
    Fault::BitFlip.inflict(wal);
    spool.is_refused_for(wal, FileKind::Log).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_manifest_is_refused_and_salvage_loses_nothing() {
    for fault in Fault::ALL {
        for is_current in [false, true] {
            let spool = Spool::filled(false).await;
            let manifest = manifest(&spool.dir).unwrap().unwrap().1;
            let file = if is_current { spool.dir.join("CURRENT") } else { manifest };
            fault.inflict(&file);
            spool.is_refused_for(&file, FileKind::Manifest).await;
            let (report, intact, _) = spool.salvaged().await;
            assert_eq!(intact, 200, "{fault:?} of {file:?}: {report:?}");
        }
    }
}

/// RocksDB's own error for this names the manifest.
#[tokio::test(flavor = "multi_thread")]
async fn damage_in_the_properties_of_a_table_is_reported_for_that_table() {
    const PROPERTY: &[u8] = b"column.family.id";
    let spool = Spool::filled(false).await;
    let table = &spool.files("sst")[0];
    let mut bytes = fs::read(table).unwrap();
    let at = bytes.windows(PROPERTY.len()).position(|text| text == PROPERTY).unwrap();
    bytes[at..at + PROPERTY.len()].fill(0);
    fs::write(table, bytes).unwrap();
    spool.is_refused_for(table, FileKind::Table).await;
    assert!(!spool.dir.with_extension("scratch").exists());
    assert_eq!(spool.salvaged().await.1, 200);
}

/// The Raft log still holds every message, so salvage can rebuild any other table from the log, and
/// needs no log if the other tables are intact.
#[tokio::test(flavor = "multi_thread")]
async fn any_one_damaged_table_is_named_and_salvage_loses_nothing() {
    let tables = Spool::filled(false).await.files("sst").len();
    for (place, fault) in (0..tables).flat_map(|n| [(n, Fault::BitFlip), (n, Fault::Deletion)]) {
        let spool = Spool::filled(false).await;
        let table = &spool.files("sst")[place];
        if matches!(fault, Fault::BitFlip) {
            // Damage the first block of the file, which holds rows.
            OpenOptions::new()
                .write(true)
                .open(table)
                .unwrap()
                .write_all_at(b"\xff\xfe", 5)
                .unwrap();
        } else {
            fault.inflict(table);
        }
        let (report, intact, _) = spool.salvaged().await;
        assert!(report.unreadable[0].contains(table.to_str().unwrap()), "{report:?}");
        assert_eq!(intact, 200, "{fault:?} of {table:?}: {report:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_rebuilds_the_bases_of_shared_bodies() {
    let tables = Spool::filled_after(SHARED_AFTER, false).await.files("sst").len();
    for place in 0..tables {
        let spool = Spool::filled_after(SHARED_AFTER, false).await;
        Fault::Deletion.inflict(&spool.files("sst")[place]);
        let (report, intact, _) = spool.salvaged().await;
        assert_eq!(intact, 200, "table {place}: {report:?}");
    }
    let spool = Spool::filled_after(SHARED_AFTER, true).await;
    Fault::BitFlip.inflict(&spool.files("log")[0]);
    let (report, intact, _) = spool.salvaged().await;
    assert!(intact >= 190, "{report:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_scrub_finds_a_table_that_is_damaged_while_the_node_runs() {
    for fault in Fault::ALL {
        let spool = Spool::filled(false).await;
        let (damage, mut checksums) = (DamageLog::default(), Checksums::new());
        let queue = spool.open(&damage).await.unwrap();
        queue.scrub(&mut checksums).await.unwrap();
        // The second pass sees the files that compactions have made since the start.
        queue.scrub(&mut checksums).await.unwrap();
        let table = spool.files("sst").into_iter().rfind(|path| checksums.contains_key(path));
        let table = table.unwrap();
        fault.inflict(&table);
        assert!(queue.scrub(&mut checksums).await.is_err(), "{fault:?}");
        assert_eq!(damage.records()[0].path, table, "{fault:?}");
        queue.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_damaged_blob_file_loses_only_the_bodies_that_are_damaged() {
    for (fault, lost) in Fault::ALL.into_iter().zip([1..=1, 2..=3, 133..=135, 200..=200]) {
        let spool = Spool::filled(false).await;
        let blob = &spool.files("blob")[0];
        fault.inflict(blob);
        let damage = DamageLog::default();
        let queue = spool.open(&damage).await.unwrap();
        let found = spool.deliver(&queue).await;
        assert!(lost.contains(&found.1) && found.0 + found.1 == 200, "{fault:?}: {found:?}");
        let records: Vec<_> = damage.records().into_iter().map(|d| (d.path, d.repair)).collect();
        assert_eq!(records, [(blob.clone(), Repair::Impossible)], "{fault:?}");
        queue.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_blob_file_with_a_damaged_header_loses_nothing() {
    let spool = Spool::filled(false).await;
    let blob = &spool.files("blob")[0];
    OpenOptions::new().write(true).open(blob).unwrap().write_all_at(&[0; 8], 0).unwrap();
    let damage = DamageLog::default();
    let queue = spool.open(&damage).await.unwrap();
    queue.scrub(&mut Checksums::new()).await.unwrap();
    assert_eq!(spool.deliver(&queue).await, (200, 0));
    assert_eq!(damage.records()[0].repair, Repair::Done);
    queue.shutdown().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn salvage_does_not_touch_an_intact_store() {
    let spool = Spool::filled(true).await;
    assert!(salvage(&spool.dir, NodeId(1), 1).unwrap().is_none());
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_has_all_shared_bodies_after_a_stop_or_a_crash() {
    for crashes in [false, true] {
        let spool = Spool::filled_after(SHARED_AFTER, crashes).await;
        assert_eq!(spool.exported(), (200, Vec::new()));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_export_of_a_damaged_store_says_so_and_has_the_rest() {
    let spool = Spool::filled(false).await;
    Fault::BitFlip.inflict(&spool.files("blob")[0]);
    let (count, warnings) = spool.exported();
    assert_eq!((count, warnings.len()), (199, 1), "{warnings:?}");

    let spool = Spool::filled(false).await;
    Fault::Deletion.inflict(&manifest(&spool.dir).unwrap().unwrap().1);
    let (count, warnings) = spool.exported();
    assert!(count == 200 && warnings[0].contains("is damaged"), "{count}: {warnings:?}");
}
