//! Brings the state and the mail of a formerly single node into the cluster that it has joined.

use std::fs::{self, File};
use std::io::{self, BufReader, Seek as _, SeekFrom};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use convoy_admin::Ports;
use convoy_admin::backup::service::Service;
use convoy_base::id::GroupId;
use convoy_proto::backup::Backup;
use convoy_proto::objects::SuppressionPage;
use convoy_proto::sections::{MAX_MAIL_BYTES, Reader};
use convoy_state::api::DeliverySource as _;
use convoy_state::{codec, durable};
use convoy_store::Queue;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, spawn_blocking};
use tracing::{error, info, warn};

use super::{DIRECTORY, HEAD, LISTS, ROWS, STATE};
use crate::runtime::repair;

/// The number of messages that have been imported. The cluster remembers their ids for only a day.
const PROGRESS: &str = "imported";
/// The messages or rows that are read ahead, and those that are committed together.
const BATCH: usize = 64;
const RETRY: Duration = Duration::from_secs(2);
/// How long clients wait for their logins and suppression lists.
const STATE_TIMEOUT: Duration = Duration::from_secs(60);

struct Import {
    directory: PathBuf,
    service: Service,
    queue: Arc<Queue>,
}

/// Returns what to await before mail is accepted, and the task. Both end at once on other nodes.
pub(crate) fn start(
    spool: &Path,
    ports: &Arc<Ports>,
    queue: &Arc<Queue>,
) -> (impl Future<Output = ()> + use<>, impl Future<Output = ()> + use<>) {
    let service = Service::new(Arc::clone(ports), queue.clone(), queue.clone());
    let import = Import { directory: spool.join(DIRECTORY), service, queue: Arc::clone(queue) };
    let (lacks_state, has_state) = oneshot::channel::<()>();
    let waiting = async { drop(tokio::time::timeout(STATE_TIMEOUT, has_state).await) };
    (waiting, Box::pin(import.run(lacks_state)))
}

/// Runs a blocking reader on its own thread. It fails once the receiver is dropped.
fn read<T: Send + 'static, R: Send + 'static>(
    ahead: usize,
    reader: impl FnOnce(&mut dyn FnMut(T) -> io::Result<()>) -> Result<R> + Send + 'static,
) -> (mpsc::Receiver<T>, JoinHandle<Result<R>>) {
    let (sender, receiver) = mpsc::channel(ahead);
    let mut send = move |item| sender.blocking_send(item).or(Err(io::ErrorKind::BrokenPipe.into()));
    (receiver, spawn_blocking(move || reader(&mut send)))
}

/// Logs the failure of a step and waits. Returns whether the step is to be repeated.
async fn has_failed<T>(result: &Result<T>) -> bool {
    let Err(error) = result else { return false };
    warn!("the queue from before the join is not imported yet: {error:#}");
    tokio::time::sleep(RETRY).await;
    true
}

impl Import {
    async fn run(self, lacks_state: oneshot::Sender<()>) {
        let done = self.directory.with_extension("done");
        if repair::store_dir(&self.directory).exists() {
            while has_failed(&self.state().await).await {}
            drop(lacks_state);
            let mut is_whole = self.mail().await;
            while has_failed(&is_whole).await {
                is_whole = self.mail().await;
            }
            while has_failed(&self.rows().await).await {}
            let is_whole = is_whole.unwrap_or(false);
            let next = if is_whole { done.clone() } else { done.with_extension("damaged") };
            match durable::rename(&self.directory, &next) {
                Ok(()) if is_whole => info!("the queue from before the join is imported"),
                Ok(()) => error!("some mail was unreadable; its store stays in {}", next.display()),
                Err(error) => error!("cannot rename {}: {error}", self.directory.display()),
            }
        }
        if done.exists() {
            drop(spawn_blocking(move || fs::remove_dir_all(done)).await);
        }
    }

    /// Gives the sections of a file to `import`, at most `batch` at a time, and removes the file.
    async fn sections<F: Future<Output = Result<()>>>(
        &self,
        (name, batch): (&str, usize),
        import: impl Fn(Vec<Vec<u8>>) -> F,
    ) -> Result<()> {
        let path = self.directory.join(name);
        if !path.exists() {
            return Ok(());
        }
        let mut file = File::open(&path)?;
        file.seek(SeekFrom::Start(HEAD.len() as u64))?;
        let (mut sections, reading) = read(batch, move |send| {
            let mut file = Reader::new(BufReader::new(file), HEAD, "file", MAX_MAIL_BYTES);
            while let Some(section) = file.section()? {
                send(section)?;
            }
            Ok(())
        });
        let mut next = Vec::new();
        while sections.recv_many(&mut next, batch).await > 0 {
            import(std::mem::take(&mut next)).await?;
        }
        reading.await??;
        Ok(durable::remove(&path)?)
    }

    async fn state(&self) -> Result<()> {
        let path = self.directory.join(STATE);
        if path.exists() {
            let state = Backup::decode(&*tokio::fs::read(&path).await?)?;
            self.service.add_former_state(state).await?;
            durable::remove(&path)?;
        }
        let import = |pages: Vec<Vec<u8>>| async move {
            let page = SuppressionPage::decode(&*pages.concat())?;
            Ok(self.service.add_former_entries(page.entries).await?)
        };
        self.sections((LISTS, 1), import).await
    }

    async fn rows(&self) -> Result<()> {
        let import = |rows: Vec<Vec<u8>>| async move {
            let rows: Vec<_> =
                rows.iter().map(|it| codec::read_record(it)).collect::<Result<_, _>>()?;
            let committing = self.queue.commit_records(GroupId::partition(0), rows);
            committing.await.context("its accounting records are not stored")
        };
        self.sections((ROWS, BATCH), import).await
    }

    /// Returns whether all mail was readable. Each export of a store has the same order.
    async fn mail(&self) -> Result<bool> {
        let (directory, progress) = (self.directory.clone(), self.directory.join(PROGRESS));
        let saved = tokio::fs::read_to_string(&progress).await.ok();
        let mut imported: usize = saved.and_then(|it| it.parse().ok()).unwrap_or(0);
        let (mut all, reading) = read(BATCH, move |send| {
            let (scratch, mut is_whole, mut numbers) = (directory.join("scratch"), true, 0..);
            let _absent = fs::remove_dir_all(&scratch);
            let mut sink = |mail| if numbers.next() < Some(imported) { Ok(()) } else { send(mail) };
            let mut warn = |line: String| {
                error!("{line}");
                is_whole = false;
            };
            convoy_store::salvage::export(
                &repair::store_dir(&directory),
                &scratch,
                &mut sink,
                &mut warn,
            )?;
            Ok(is_whole)
        });
        let (mut next, mut held) = (Vec::new(), std::collections::BTreeSet::new());
        while all.recv_many(&mut next, BATCH).await > 0 {
            imported += next.len();
            held.extend(self.service.add_former_mail(std::mem::take(&mut next)).await?.lacking);
            tokio::fs::write(&progress, imported.to_string()).await?;
        }
        for what in held {
            warn!("there is no {what}, so its mail is on hold: see `mtactl list --release`");
        }
        info!("{imported} message(s) from before the join are in the cluster's queue");
        reading.await.context("the export has stopped")?
    }
}
