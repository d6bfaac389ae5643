//! The collector's gRPC service, with one stream per sending node.

use crate::files::disk::Disk as _;
use std::fs::File;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;

use convoy_base::counters::count_peer_call;
use convoy_base::id::GroupId;
use convoy_state::api::Propose;
use convoy_state::codec::entry_size::MAX_ENTRY_BYTES;
use convoy_state::model::OutboxPosition;
use futures_util::StreamExt as _;
use futures_util::stream::BoxStream;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::spawn_blocking;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status, Streaming};

use crate::collector::status::{CollectorRequest, SharedState};
use crate::collector::task::{not_collector, progress_response};
use crate::files::disk::SystemDisk;
use crate::files::integrity::{checksum_of, read_chunks};
use crate::files::naming::Naming;
use crate::wire;
pub use crate::wire::accounting_collector_server::AccountingCollectorServer;

/// Maximum number of batches per sender that may await a response.
const MAX_IN_FLIGHT: usize = 64;
/// Maximum number of rows in a batch.
const BATCH_ROWS_MAX: usize = 4096;
/// Maximum size of a batch in bytes: half a log entry. The other half is reserved for batches
/// already added to the same entry and for the file layout.
const BATCH_BYTES_MAX: usize = MAX_ENTRY_BYTES / 2;
/// Maximum length of the file name in a rotate request.
const NAME_BYTES_MAX: usize = 4096;
/// Number of chunks buffered between the disk and the connection.
const CHUNKS_AHEAD: usize = 4;

/// The implementation of the collector's gRPC service.
#[derive(Clone)]
pub struct CollectorService {
    pub(crate) shared: Arc<SharedState>,
    pub(crate) propose: Arc<dyn Propose>,
    pub(crate) requests: mpsc::Sender<CollectorRequest>,
    /// Becomes true when the node stops, which closes all streams.
    pub(crate) stopping: watch::Receiver<bool>,
}

type PendingResponse = oneshot::Receiver<Result<wire::CollectResponse, Status>>;

#[tonic::async_trait]
impl wire::accounting_collector_server::AccountingCollector for CollectorService {
    type CollectStream = BoxStream<'static, Result<wire::CollectResponse, Status>>;

    async fn collect(
        &self,
        request: Request<Streaming<wire::CollectRequest>>,
    ) -> Result<Response<Self::CollectStream>, Status> {
        if self.propose.leads(GroupId::ACCOUNTING).is_none() {
            return Err(not_collector());
        }
        let (answers, waiting) = mpsc::channel(MAX_IN_FLIGHT);
        tokio::spawn(self.clone().read(request.into_inner(), answers));
        let answered = ReceiverStream::new(waiting).then(async |answer: PendingResponse| {
            answer.await.unwrap_or_else(|_| Err(not_collector()))
        });
        Ok(Response::new(answered.boxed()))
    }

    async fn rotate(
        &self,
        request: Request<wire::Rotate>,
    ) -> Result<Response<wire::Rotated>, Status> {
        if request.get_ref().file.len() > NAME_BYTES_MAX {
            let text =
                format!("the name of an accounting file must not exceed {NAME_BYTES_MAX} bytes");
            return Err(Status::invalid_argument(text));
        }
        let (answer, answered) = oneshot::channel();
        let ask = CollectorRequest::Rotate(request.into_inner(), answer);
        self.requests.send(ask).await.map_err(|_| not_collector())?;
        answered.await.unwrap_or_else(|_| Err(not_collector())).map(Response::new)
    }

    async fn hindrance(
        &self,
        _: Request<wire::HindranceRequest>,
    ) -> Result<Response<wire::HindranceReply>, Status> {
        // A leader of release 0.2.0 reads no reports, and learns of an impairment only here.
        let impairment = || Some(self.shared.health().own_impairment(GroupId::ACCOUNTING)?.detail);
        let reason = self.shared.error().or_else(impairment).unwrap_or_default();
        Ok(Response::new(wire::HindranceReply { reason }))
    }
}

impl CollectorService {
    /// Reads the requests of one stream. A placeholder for each response is queued before its
    /// result is known. This keeps the responses in order, and applies backpressure to the sender
    /// when too many are pending.
    async fn read(
        mut self,
        mut requests: Streaming<wire::CollectRequest>,
        answers: mpsc::Sender<PendingResponse>,
    ) {
        loop {
            let request = tokio::select! {
                request = requests.message() => request,
                _ = self.stopping.wait_for(|stopping| *stopping) => return,
            };
            let Ok(Some(wire::CollectRequest { request: Some(request) })) = request else {
                return;
            };
            count_peer_call("AccountingCollector/Collect");
            let (answer, waiting) = oneshot::channel();
            if answers.send(waiting).await.is_err() {
                return;
            }
            match self.dispatch(request) {
                Dispatch::Respond(response) => {
                    // Sending fails only if the stream has been closed.
                    let _ = answer.send(response);
                }
                Dispatch::Batch(batch) => {
                    if self.requests.send(CollectorRequest::Batch(batch, answer)).await.is_err() {
                        return;
                    }
                }
            }
        }
    }

    fn dispatch(&self, request: wire::collect_request::Request) -> Dispatch {
        match request {
            wire::collect_request::Request::Question(question) => {
                if self.propose.leads(GroupId::ACCOUNTING).is_none() {
                    return Dispatch::Respond(Err(not_collector()));
                }
                let applied = self.shared.applied_state();
                let nothing_sent = OutboxPosition::default();
                Dispatch::Respond(Ok(progress_response(&applied, question.partition, nothing_sent)))
            }
            wire::collect_request::Request::Batch(batch) => match validation_error(&batch) {
                Some(why) => Dispatch::Respond(Err(Status::invalid_argument(why))),
                None => Dispatch::Batch(batch),
            },
        }
    }
}

enum Dispatch {
    Respond(Result<wire::CollectResponse, Status>),
    Batch(wire::Batch),
}

/// Validates a batch. Returns the reason if it must not be appended to the log.
fn validation_error(batch: &wire::Batch) -> Option<&'static str> {
    let mut last = wire::position(batch.previous);
    if batch.rows.is_empty() || batch.rows.len() > BATCH_ROWS_MAX {
        return Some("a batch must have 1 to 4096 rows");
    }
    if batch.encoded_len() > BATCH_BYTES_MAX {
        return Some("a batch must not exceed 8 MiB");
    }
    if !wire::partition(batch.partition).is_partition() {
        return Some("not a partition of the queue");
    }
    for row in &batch.rows {
        let at = wire::position(row.position);
        if at <= last {
            return Some("rows are not in order");
        }
        last = at;
    }
    None
}

type Chunks = mpsc::Sender<Result<wire::FileChunk, Status>>;

/// Serves this node's accounting files to other replicas.
#[derive(Clone)]
pub struct FileService {
    pub(crate) shared: Arc<SharedState>,
}

#[tonic::async_trait]
impl wire::accounting_files_server::AccountingFiles for FileService {
    type FetchStream = ReceiverStream<Result<wire::FileChunk, Status>>;

    async fn fetch(
        &self,
        request: Request<wire::FetchRequest>,
    ) -> Result<Response<Self::FetchStream>, Status> {
        let (chunks, stream) = mpsc::channel(CHUNKS_AHEAD);
        let (service, request) = (self.clone(), request.into_inner());
        spawn_blocking(move || {
            if let Err(status) = service.send(&request, &chunks) {
                // The caller may have disconnected.
                let _ = chunks.blocking_send(Err(status));
            }
        });
        Ok(Response::new(ReceiverStream::new(stream)))
    }
}

impl FileService {
    fn send(&self, request: &wire::FetchRequest, chunks: &Chunks) -> Result<(), Status> {
        let is_behind = self.shared.integrity.ledger.lock().applied < request.applied;
        let unavailable = |error: io::Error| Status::unavailable(error.to_string());
        let file = match self.good_copy(request).map_err(unavailable)? {
            Some(file) => file,
            None if is_behind => return Err(Status::unavailable("this replica is behind")),
            None => return Err(Status::not_found("this replica has no good copy")),
        };
        let sent = read_chunks(&file, request.length_bytes, |bytes| {
            let chunk = wire::FileChunk { bytes: bytes.into() };
            chunks.blocking_send(Ok(chunk)).map_err(|_| io::ErrorKind::BrokenPipe.into())
        });
        sent.map_err(unavailable)
    }

    fn good_copy(&self, request: &wire::FetchRequest) -> io::Result<Option<File>> {
        for path in self.candidate_paths(request) {
            if let Some(file) = SystemDisk.open_for_reading(&path)?
                && checksum_of(&file, request.length_bytes, |_| Ok(())).ok()
                    == Some(request.checksum)
            {
                return Ok(Some(file));
            }
        }
        Ok(None)
    }

    /// The possible paths of the file: its original directory first, then its `move-to` directory.
    /// Empty unless the request names an accounting file.
    fn candidate_paths(&self, request: &wire::FetchRequest) -> Vec<PathBuf> {
        let layout = self.shared.applied_state().layout;
        let mut files = layout.files.iter().filter(|file| file.command.is_empty());
        let configured = files.find(|file| file.path == request.path);
        let is_listed =
            self.shared.integrity.ledger.lock().series.iter().any(|one| one.path == request.path);
        let naming = Naming::new(&self.shared.integrity.base, &request.path);
        if !(is_listed || configured.is_some()) || !naming.owns(&request.name) {
            return Vec::new();
        }
        let moves = configured.filter(|file| !file.move_to.is_empty());
        let moved = moves.map(|file| self.shared.integrity.base.join(&file.move_to));
        let directories = std::iter::once(naming.directory).chain(moved);
        directories.map(|directory| directory.join(&request.name)).collect()
    }
}
