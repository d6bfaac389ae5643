//! The faults that put much mail on the nodes' disks, and the check that the space returns.

use std::net::Ipv4Addr;

use super::*;

/// The size of the disk of [`FaultKind::SmallerDisk`].
const SMALLER_DISK_MIB: u32 = 256;
/// The size of the disks during an outage, so that no lack of space makes a node clean up.
const LARGE_DISK_MIB: u32 = 1024;
/// A disk that is resized keeps at least this much free space.
const MIN_FREE_MIB: u32 = 96;
const MESSAGE_BYTES: usize = 300_000;
const OUTAGE_MESSAGES: u32 = 500;
/// More messages than the disks can hold.
const BACKLOG_MESSAGES: u32 = 5_000;
const FILL_TIMEOUT: Duration = Duration::from_secs(180);
/// How soon the space of delivered mail must be free again.
const RECLAIM_TIME: Duration = Duration::from_secs(60);
/// The growth that the ordinary load may cause meanwhile.
const OTHER_GROWTH_MIB: u64 = 16;
const FAILED_WRITE: &str = "No space left on device";

/// A load of large messages, and the state of the nodes before it.
pub(super) struct Bulk {
    /// `None` once all messages are submitted.
    source: Option<Source>,
    first_id: u32,
    before: Vec<DiskState>,
}

struct DiskState {
    node: u8,
    used_mib: u64,
    failed_writes: usize,
}

impl Engine<'_> {
    pub(super) async fn begin_backlog(&mut self, smaller: Option<u8>) -> Result<()> {
        if let Some(node) = smaller {
            self.resize(node, SMALLER_DISK_MIB)?;
        }
        self.test_run.cluster.pause_despite_faults(mail::BULK_QUEUES).await?;
        let (source, bulk) = (self.source_without_tenant(), self.bulk_load(BACKLOG_MESSAGES));
        let load = Load { source, fails_over: false, retries: 3, ..bulk };
        let (first_id, before) = (load.first_id, self.disk_states()?);
        self.bulk = Some(Bulk { source: Some(self.test_run.send(load)), first_id, before });
        Ok(())
    }

    /// A client address whose mail has no tenant, and so may fill the last part of a disk. In
    /// network namespaces, the harness has only the tenant's address.
    fn source_without_tenant(&self) -> Option<Ipv4Addr> {
        let is_loopback = self.test_run.cluster.listeners().iter().all(|it| it.ip().is_loopback());
        is_loopback.then_some(Ipv4Addr::new(127, 0, 0, 2))
    }

    pub(super) async fn begin_outage(&mut self, node: u8) -> Result<()> {
        self.test_run.cluster.all().into_iter().try_for_each(|n| self.resize(n, LARGE_DISK_MIB))?;
        let load = Load { retries: 100, ..self.bulk_load(OUTAGE_MESSAGES) };
        self.bulk =
            Some(Bulk { source: None, first_id: load.first_id, before: self.disk_states()? });
        self.test_run.kill(node).await?;
        let sent = self.test_run.send(load).finish().await;
        self.wait_for_bulk(sent).await
    }

    fn bulk_load(&self, count: u32) -> Load {
        let first_id = self.bulk_sent.iter().map(|sent| sent.id + 1).max();
        let first_id = first_id.unwrap_or(self.load.total);
        let load = Load::new(self.test_run.cluster.listeners(), &[mail::BULK_DOMAIN], count);
        Load { first_id, sizes: vec![MESSAGE_BYTES], text: random_text, ..load }
    }

    fn resize(&self, node: u8, mib: u32) -> Result<()> {
        let disk = self.test_run.cluster.disk(node)?;
        disk.resize(mib.max(u32::try_from(disk.used_mib()?)? + MIN_FREE_MIB))
    }

    fn disk_states(&self) -> Result<Vec<DiskState>> {
        let cluster = &self.test_run.cluster;
        let state = |node| {
            let failed_writes = cluster.log(node).matches(FAILED_WRITE).count();
            anyhow::Ok(DiskState { node, used_mib: cluster.disk(node)?.used_mib()?, failed_writes })
        };
        cluster.all().into_iter().map(state).collect()
    }

    /// Waits until each of these nodes has refused the backlog for lack of space.
    pub(super) async fn wait_full(&mut self, nodes: &[u8]) -> Result<()> {
        let end = Instant::now() + FILL_TIMEOUT;
        // A tenant is refused before the disk is full.
        let code = if self.source_without_tenant().is_some() { 452 } else { 450 };
        loop {
            self.check_exits()?;
            let source = self.bulk.as_ref().and_then(|bulk| bulk.source.as_ref());
            let sent = source.context("there is no backlog")?.sent();
            let is_full = |node: &u8| {
                let full =
                    [code, 452].map(|it| [SubmitResult::Refused(it), SubmitResult::Deferred(it)]);
                let full = full.as_flattened();
                let mut attempts = sent.iter().flat_map(|sent| &sent.attempts);
                attempts.any(|attempt| attempt.node == *node && full.contains(&attempt.result))
            };
            if nodes.iter().all(is_full) {
                return Ok(());
            }
            ensure!(Instant::now() < end, "not all of the nodes {nodes:?} have replied {code}");
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn wait_for_bulk(&mut self, sent: Vec<Sent>) -> Result<()> {
        let waiting = self.test_run.wait_for_rows(&sent, DELIVERY_TIMEOUT).await.len();
        self.bulk_sent.extend(sent);
        ensure!(waiting == 0, "{waiting} of the large messages were not delivered");
        Ok(())
    }

    /// Stops adding to the backlog, if there is one, and waits until it is delivered.
    pub(super) async fn deliver_backlog(&mut self) -> Result<()> {
        let Some(source) = self.bulk.as_mut().and_then(|bulk| bulk.source.take()) else {
            return Ok(());
        };
        let (sent, cluster) = (source.stop().await, &self.test_run.cluster);
        let resume =
            async || cluster.mtactl_any(&["resume", "queue", mail::BULK_QUEUES]).await.ok();
        eventually("the queue to be resumed", resume).await?;
        self.wait_for_bulk(sent).await
    }

    /// Checks what the large messages, if there were any, have left on the disks.
    pub(super) async fn end_bulk(&mut self) -> Result<()> {
        let Some(Bulk { first_id, before, .. }) = self.bulk.take() else { return Ok(()) };
        let stored = self.bulk_sent.iter().filter(|sent| sent.id >= first_id && sent.is_accepted());
        let stored_mib = ((stored.count() * MESSAGE_BYTES) >> 20) as u64;
        self.note(&format!("{stored_mib} MiB of large messages are delivered"));
        ensure!(stored_mib > 0, "the nodes accepted none of the large messages");
        self.check_space(&before, stored_mib / 4 + OTHER_GROWTH_MIB).await?;
        for (before, now) in before.iter().zip(self.disk_states()?) {
            let is_filled = self.faults.contains(&(FaultKind::FilledDisk, now.node));
            if now.failed_writes > before.failed_writes && !is_filled {
                let what = format!("node {} logged \"{FAILED_WRITE}\"", now.node);
                self.violate(Invariant::DiskSpace, &what);
            }
            self.resize(now.node, DISK_MIB)?;
        }
        Ok(())
    }

    async fn check_space(&mut self, before: &[DiskState], allowed_mib: u64) -> Result<()> {
        let end = Instant::now() + RECLAIM_TIME;
        for DiskState { node, used_mib, .. } in before {
            loop {
                let kept = self.test_run.cluster.disk(*node)?.used_mib()?.saturating_sub(*used_mib);
                if kept <= allowed_mib {
                    break;
                }
                if Instant::now() > end {
                    let what = format!("node {node} keeps {kept} MiB more after {RECLAIM_TIME:?}");
                    self.violate(Invariant::DiskSpace, &what);
                    break;
                }
                sleep(POLL_INTERVAL).await;
            }
        }
        Ok(())
    }
}
