//! The scrub: a background task that verifies this node's accounting files and repairs damaged
//! ones.

use std::collections::HashSet;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{GroupId, NodeId};
use convoy_state::api::{Meta, Peers};
use convoy_state::damage::Repair;
use tokio::sync::watch;
use tokio::task::spawn_blocking;
use tokio::time::sleep;
use tracing::{info, warn};

use super::disk::{Disk as _, SystemDisk};
use super::fetch::{FetchError, fetch};
use super::integrity::{Integrity, ListedFile, verify_file};

/// Maximum read rate of a scrub pass.
const BYTES_PER_SECOND: f64 = (16 << 20) as f64;
/// The pause after a pass is this many times as long as the pass, and at least [`SHORTEST_PAUSE`].
const PAUSE_FACTOR: u32 = 10;
const SHORTEST_PAUSE: Duration = Duration::from_secs(10);
/// Interval between attempts to repair damaged files.
const REPAIR_INTERVAL: Duration = Duration::from_secs(1);

/// Verifies the files of one node. Its methods block.
#[derive(Clone)]
pub(crate) struct Verifier {
    pub integrity: Arc<Integrity>,
    /// Becomes true when the node stops.
    pub stopping: watch::Receiver<bool>,
}

impl Verifier {
    /// Verifies the checkpoint and every file that it lists, open files first.
    pub(crate) fn pass(&self) {
        self.integrity.verify_checkpoint(&mut SystemDisk);
        let mut files = self.integrity.files();
        files.sort_by_key(|file| !file.is_open);
        for file in files.iter().filter(|file| !self.integrity.is_being_repaired(&file.path)) {
            match verify_file(&SystemDisk, file, |bytes| self.throttle(bytes)) {
                Ok(None) => self.forget_loss(file),
                Ok(Some(_)) => self.confirm(file),
                Err(_) if *self.stopping.borrow() => return,
                Err(error) => warn!("cannot verify {}: {error}", file.path.display()),
            }
        }
    }

    fn throttle(&self, bytes: usize) -> io::Result<()> {
        if *self.stopping.borrow() {
            return Err(io::ErrorKind::Interrupted.into());
        }
        std::thread::sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND));
        Ok(())
    }

    /// Verifies a suspect file again before reporting it: it may have been rotated, moved or
    /// replaced since the pass began.
    fn confirm(&self, suspect: &ListedFile) {
        let listed = || self.integrity.file(&suspect.path);
        if !self.integrity.is_damaged(&suspect.path)
            && let Some(file) = listed()
            && let Ok(Some(problem)) = verify_file(&SystemDisk, &file, |bytes| self.throttle(bytes))
            && listed().is_some_and(|now| now.is_open == file.is_open)
        {
            self.integrity.report(&file, &problem);
        }
    }

    /// Clears the damage record of a lost file that an operator has restored from a good copy.
    fn forget_loss(&self, file: &ListedFile) {
        if self.integrity.damage.state(&file.path) == Some(Repair::Impossible)
            && file.checksum.is_some()
            && matches!(SystemDisk.length(&file.path), Ok(Some(_)))
        {
            self.integrity.damage.forget(&file.path);
        }
    }
}

pub(crate) struct Scrub {
    pub verifier: Verifier,
    pub meta: Arc<dyn Meta>,
    pub peers: Arc<dyn Peers>,
}

impl Scrub {
    /// Runs until the node stops. The first pass begins at once.
    pub(crate) async fn run(self) {
        let mut stopping = self.verifier.stopping.clone();
        tokio::select! {
            () = self.keep_repairing() => {}
            () = self.keep_verifying() => {}
            _ = stopping.wait_for(|stopping| *stopping) => {}
        }
    }

    async fn keep_verifying(&self) {
        loop {
            let began = monotonic();
            // If this node is no longer a replica, its files are left to the operator and not
            // verified.
            if self.replicas().is_none_or(|replicas| replicas.contains(&self.meta.me())) {
                let verifier = self.verifier.clone();
                if let Err(error) = spawn_blocking(move || verifier.pass()).await {
                    warn!("cannot verify the accounting files: {error}");
                }
            }
            sleep((began.elapsed() * PAUSE_FACTOR).max(SHORTEST_PAUSE)).await;
        }
    }

    /// The replicas of the accounting group, or `None` while this node does not know its cluster.
    fn replicas(&self) -> Option<Vec<NodeId>> {
        let cluster = Arc::clone(&self.meta.cluster().borrow());
        let replicas = match cluster.placement.get(&GroupId::ACCOUNTING) {
            Some(placed) => placed.voters.iter().chain(&placed.learners).copied().collect(),
            None => cluster.members.keys().copied().collect(),
        };
        cluster.members.contains_key(&self.meta.me()).then_some(replicas)
    }

    async fn keep_repairing(&self) {
        let integrity = &self.verifier.integrity;
        let mut logged = HashSet::new();
        loop {
            if let Some(mut others) = self.replicas() {
                others.retain(|node| *node != self.meta.me());
                integrity.set_has_peers(!others.is_empty());
                let wanted = integrity.awaiting_repair();
                logged.retain(|path| wanted.iter().any(|file| file.path == *path));
                for file in wanted {
                    if let Err(reasons) = self.repair(&file, &others).await
                        && logged.insert(file.path.clone())
                    {
                        warn!("cannot repair {} yet, will retry: {reasons}", file.path.display());
                    }
                }
            }
            sleep(REPAIR_INTERVAL).await;
        }
    }

    /// Tries to fetch the file from each replica in sequence. An error gives the reasons why the
    /// repair must be retried.
    async fn repair(&self, reported: &ListedFile, others: &[NodeId]) -> Result<(), String> {
        let integrity = &self.verifier.integrity;
        let file = match integrity.file(&reported.path) {
            Some(listed) if listed.length_bytes >= reported.length_bytes => listed,
            // The published checkpoint has a shorter length than the report, because the log entry
            // during which the damage was found is still being applied. Use the reported length.
            Some(_) => reported.clone(),
            None => ListedFile { is_open: false, ..reported.clone() },
        };
        if !file.is_open && matches!(tokio::fs::try_exists(&file.path).await, Ok(false)) {
            info!("{} was removed before it could be repaired", file.path.display());
            integrity.damage.forget(&file.path);
            return Ok(());
        }
        let mut reasons = Vec::new();
        for node in others {
            match self.repair_from(*node, &file).await {
                Ok(()) => {
                    integrity.damage.repaired(&file.path);
                    return Ok(());
                }
                Err(FetchError::NoCopy) => {}
                Err(FetchError::Failed(reason)) => reasons.push(format!("{node}: {reason}")),
            }
        }
        if !reasons.is_empty() {
            return Err(reasons.join("; "));
        }
        integrity.damage.lost(&file.path);
        Ok(())
    }

    async fn repair_from(&self, node: NodeId, file: &ListedFile) -> Result<(), FetchError> {
        let applied = self.verifier.integrity.ledger.lock().applied;
        fetch(self.peers.bulk(node).map_err(FetchError::Failed)?, file, applied).await?;
        let file = file.clone();
        match spawn_blocking(move || verify_file(&SystemDisk, &file, |_| Ok(()))).await {
            Ok(Ok(None)) => Ok(()),
            _ => Err(FetchError::Failed("the fetched copy failed verification".to_owned())),
        }
    }
}
