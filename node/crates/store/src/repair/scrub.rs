//! The scrub: reads every table, log and body with its checksum, so that damage is found while the
//! other replicas are still intact.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::GroupId;
use convoy_state::machine::MachineError;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use crate::api::reads::StateReader;
use crate::db::StoreError;
use crate::db::database::Database;
use crate::db::database::verify::STEP_BYTES;
use crate::db::integrity::finding::{DAMAGED, Finding};
use crate::db::log::verify_entries;
use crate::db::reader::Reader;
use crate::db::suspects::Suspects;
use crate::queue::Queue;

/// The first pass begins this long after the start.
const FIRST_AFTER: Duration = Duration::from_secs(3);
/// The read rate of a scrub pass, in bytes per second.
const RATE: f64 = (16 << 20) as f64;
/// The read rate in bytes per second while a blob file is known to be damaged.
const REPAIR_RATE: f64 = (256 << 20) as f64;
/// The pause after a scrub pass is the duration of the pass times this factor, but at least
/// `MIN_PAUSE` and at most `MAX_PAUSE`.
const PAUSE_FACTOR: u32 = 20;
const MIN_PAUSE: Duration = Duration::from_secs(30);
const MAX_PAUSE: Duration = Duration::from_secs(24 * 3600);
/// A pass pauses while this many bodies are waiting for repair.
const MAX_BACKLOG: usize = 8192;
/// The interval between syncs of the watermark, and between checks whether the repair has caught up.
const TICK: Duration = Duration::from_secs(1);

/// The checksums of the table files at the last pass.
pub(crate) type Checksums = BTreeMap<PathBuf, u32>;

/// The bytes that a step has read, and the position to continue at.
type Step<P> = Result<(usize, Option<P>), MachineError>;

/// Spawns the task that scrubs the store for as long as the queue exists.
pub(crate) fn spawn(queue: &Arc<Queue>) -> JoinHandle<()> {
    tokio::spawn(run(Arc::downgrade(queue), Arc::clone(&queue.suspects)))
}

/// Spawns the task that syncs the watermark while the store is open.
pub(crate) fn spawn_checkpoints(reader: Reader) -> JoinHandle<()> {
    tokio::spawn(async move {
        let mut has_warned = false;
        loop {
            sleep(TICK).await;
            match reader.read(|database| database.checkpoint()).await {
                Ok(()) => has_warned = false,
                Err(StoreError::Closed) => return,
                Err(_) if has_warned => {}
                Err(error) => {
                    has_warned = true;
                    tracing::warn!("cannot sync the watermark of the store: {error}");
                }
            }
        }
    })
}

async fn run(queue: Weak<Queue>, suspects: Arc<Suspects>) {
    let (mut pause, mut checksums) = (FIRST_AFTER, Checksums::new());
    loop {
        // A newly found damaged blob file ends the pause early, because the file may hold more
        // damaged bodies.
        let _ = timeout(pause, suspects.file_added.notified()).await;
        let Some(queue) = queue.upgrade() else { return };
        let began = monotonic();
        if let Err(error) = queue.scrub(&mut checksums).await {
            queue.maintenance_failed("scrub the store", &error);
        }
        pause = (began.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE);
    }
}

impl Queue {
    /// Stops the node if the error is damage with which the store cannot run, and warns otherwise.
    pub(super) fn maintenance_failed(&self, task: &str, error: &MachineError) {
        match Finding::read(&self.dir, DAMAGED) {
            Some(finding) => self.fatal.report(&format!("damaged {finding}")),
            None => tracing::warn!("cannot {task}: {error}"),
        }
    }

    /// Runs one scrub pass. Blob files that were under repair before it count as repaired
    /// afterwards, unless one of their bodies is still waiting for a peer.
    pub(crate) async fn scrub(&self, checksums: &mut Checksums) -> Result<(), MachineError> {
        let prepare = |database: &Arc<Database>| {
            database.verify_files()?;
            database.restore_blob_frames()?;
            database.uncache_cold_files()?;
            database.verify_logs()
        };
        let log_bytes = self.reader.read(prepare).await?;
        let suspects = &self.suspects;
        let under_repair = suspects.files();
        self.throttle(usize::try_from(log_bytes).unwrap_or(usize::MAX)).await;
        self.scrub_table_files(checksums).await?;
        for family in Database::table_families() {
            let step = move |database: &Database, from: Vec<u8>| {
                let next = database.verify_rows(family, &from)?;
                Ok((if next.is_some() { STEP_BYTES } else { 0 }, next))
            };
            self.in_steps(Vec::new(), step).await?;
        }
        for group in self.groups.keys().copied().filter(|group| group.is_partition()) {
            self.scrub_bodies(group).await?;
        }
        if !under_repair.is_empty() {
            while suspects.count() > 0 {
                sleep(TICK / 10).await;
            }
            self.reader.read(|database| database.drop_replaced()).await?;
            for file in under_repair {
                suspects.remove_file(&file);
                self.damage().repaired(&file);
            }
        }
        Ok(())
    }

    async fn scrub_table_files(&self, checksums: &mut Checksums) -> Result<(), StoreError> {
        let mut current = Checksums::new();
        for path in self.reader.read(|database| database.table_files()).await? {
            let (file, known) = (path.clone(), checksums.get(&path).copied());
            let read = self.reader.read(move |database| database.verify_table_file(&file, known));
            if let Some((crc, bytes)) = read.await? {
                current.insert(path, crc);
                self.throttle(bytes).await;
            }
        }
        *checksums = current;
        Ok(())
    }

    async fn scrub_bodies(&self, group: GroupId) -> Result<(), MachineError> {
        self.in_steps(0, move |database, from| Ok(verify_entries(database, group, from)?)).await?;
        self.in_steps(Vec::new(), move |database, after| {
            StateReader::new(database, group, database.epoch(group)?).verify_bases(&after)
        })
        .await?;
        self.in_steps(None, move |database, after| {
            let state = StateReader::new(database, group, database.epoch(group)?);
            let (bytes, last) = state.verify_bodies(after)?;
            Ok((bytes, last.map(Some)))
        })
        .await
    }

    /// Runs `step` on a reader thread until it returns no position to continue at.
    async fn in_steps<P: Send + 'static>(
        &self,
        start: P,
        step: impl Fn(&Database, P) -> Step<P> + Copy + Send + 'static,
    ) -> Result<(), MachineError> {
        let mut next = Some(start);
        while let Some(position) = next {
            let bytes;
            (bytes, next) = self.reader.read(move |database| step(database, position)).await?;
            self.throttle(bytes).await;
        }
        Ok(())
    }

    async fn throttle(&self, bytes: usize) {
        let suspects = &self.suspects;
        let rate = if suspects.files().is_empty() { RATE } else { REPAIR_RATE };
        sleep(Duration::from_secs_f64(bytes as f64 / rate)).await;
        while suspects.count() >= MAX_BACKLOG {
            sleep(TICK / 10).await;
        }
    }
}
