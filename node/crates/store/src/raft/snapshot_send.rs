//! Sending a snapshot to another node, as a stream of frames.

use std::io;

use convoy_base::id::GroupId;
use convoy_schema::peer::SnapshotFrame;
use convoy_schema::peer::snapshot_frame::{End, Frame, Head};
use convoy_schema::storage as proto;
use openraft::alias::SnapshotOf;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::convert::{self, RaftVote};
use super::state_machine::SnapshotData;
use super::{TypeConfig, wire};
use crate::db::snapshot::SnapshotSource;

/// The number of frames buffered between the database and the connection.
const FRAMES: usize = 2;

/// Streams a snapshot at the pace of the connection. After a failure the stream ends without an end
/// frame, so the receiver installs nothing.
///
/// # Errors
///
/// Fails if the snapshot is not of this node's own state.
pub(super) fn frames(
    group: GroupId,
    vote: &RaftVote,
    snapshot: SnapshotOf<TypeConfig, SnapshotData>,
) -> io::Result<ReceiverStream<SnapshotFrame>> {
    let SnapshotData::Live(source) = snapshot.snapshot else {
        return Err(io::Error::other("a received snapshot cannot be forwarded"));
    };
    let format = source.applied.format;
    let applied = proto::Applied { format, ..convert::applied(&snapshot.meta) };
    let head = Head { group: group.0, vote: Some(convert::vote(vote)), applied: Some(applied) };
    let (tx, rx) = mpsc::channel(FRAMES);
    // Reading the database blocks.
    tokio::task::spawn_blocking(move || {
        if let Err(error) = send(head, &source, &tx) {
            tracing::warn!("cannot send a snapshot of {group}: {error}");
        }
    });
    Ok(ReceiverStream::new(rx))
}

fn send(
    head: Head,
    source: &SnapshotSource,
    tx: &mpsc::Sender<SnapshotFrame>,
) -> Result<(), String> {
    let frame = |frame| SnapshotFrame { frame: Some(frame) };
    let gone = |_| "the connection has ended".to_owned();
    tx.blocking_send(frame(Frame::Head(head))).map_err(gone)?;
    let mut frames = 0;
    while let Some(chunk) = source.next_chunk() {
        let chunk = chunk.map_err(|e| e.to_string())?;
        tx.blocking_send(wire::frame(chunk)).map_err(gone)?;
        frames += 1;
    }
    tx.blocking_send(frame(Frame::End(End { frames }))).map_err(gone)
}
