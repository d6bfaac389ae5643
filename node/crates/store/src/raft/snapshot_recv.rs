//! Receiving a snapshot: it is staged alongside the current state as it arrives, and handed to Raft
//! only when it is complete. A broken stream leaves nothing behind.

use std::sync::Arc;

use convoy_proto::peer::SnapshotFrame;
use convoy_proto::peer::snapshot_frame::{Frame, Head};
use convoy_proto::storage::Applied;
use futures_util::{Stream, StreamExt as _};
use tokio::sync::mpsc;
use tonic::Status;

use super::wire;
use crate::db::applier::Applier;
use crate::db::database::Database;
use crate::db::snapshot::Chunk;
use crate::db::staging::Staged;

/// The number of chunks buffered between the connection and the database.
const CHUNKS: usize = 2;

/// Reads the first frame, which must be the snapshot's header.
pub(super) async fn head(
    frames: &mut (impl Stream<Item = Result<SnapshotFrame, Status>> + Unpin),
) -> Result<Head, Status> {
    match frames.next().await {
        Some(Ok(SnapshotFrame { frame: Some(Frame::Head(head)) })) => Ok(head),
        Some(Err(status)) => Err(status),
        Some(Ok(_)) | None => Err(Status::invalid_argument("the snapshot has no header")),
    }
}

/// Writes all remaining frames to a staged state at `position`.
pub(super) async fn stage(
    mut frames: impl Stream<Item = Result<SnapshotFrame, Status>> + Unpin,
    position: Applied,
    applier: Applier,
    database: Arc<Database>,
) -> Result<Staged, Status> {
    let (tx, mut rx) = mpsc::channel::<Chunk>(CHUNKS);
    let writing = tokio::task::spawn_blocking(move || {
        let staged = applier.begin_staging(&database, &position)?;
        while let Some(chunk) = rx.blocking_recv() {
            staged.write(&database, &chunk)?;
        }
        staged.complete()?;
        Ok::<_, crate::db::StoreError>(staged)
    });
    let complete = pass_on(&mut frames, tx).await;
    let staged = writing.await.map_err(|e| Status::internal(e.to_string()))?;
    let staged = staged.map_err(|e| Status::unavailable(e.to_string()))?;
    complete.map(|()| staged)
}

/// Forwards chunks to the writer. Fails unless the end frame arrives and no chunk is missing.
async fn pass_on(
    frames: &mut (impl Stream<Item = Result<SnapshotFrame, Status>> + Unpin),
    tx: mpsc::Sender<Chunk>,
) -> Result<(), Status> {
    let cut = || Status::aborted("the snapshot was cut off");
    let mut count = 0;
    loop {
        let frame = frames.next().await.ok_or_else(cut)??;
        let frame = frame
            .frame
            .ok_or_else(|| Status::invalid_argument("the snapshot has an empty frame"))?;
        if let Frame::End(end) = frame {
            return if end.frames == count { Ok(()) } else { Err(cut()) };
        }
        let chunk = wire::read_frame(frame).map_err(|e| Status::data_loss(e.to_string()))?;
        let chunk =
            chunk.ok_or_else(|| Status::invalid_argument("the snapshot has a second header"))?;
        count += 1;
        tx.send(chunk).await.map_err(|_| cut())?;
    }
}
