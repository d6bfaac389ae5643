//! Sending a snapshot to another node, as a stream of frames.

use std::io;

use convoy_base::id::GroupId;
use convoy_proto::peer::SnapshotFrame;
use convoy_proto::peer::snapshot_frame::{End, Frame, Head};
use convoy_proto::storage as proto;
use openraft::alias::SnapshotOf;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::convert::{self, RaftVote};
use super::state_machine::SnapshotData;
use super::{TypeConfig, wire};
use crate::db::StoreError;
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

/// What to log about an attempt that ended with `failure`, if it differs from the `last` one.
pub(super) fn news(last: &mut Option<String>, failure: Option<&str>) -> Option<String> {
    if last.as_deref() == failure {
        return None;
    }
    *last = failure.map(str::to_owned);
    let failed = |reason| format!("has failed, and is tried again: {reason}");
    Some(failure.map_or_else(|| "has arrived".to_owned(), failed))
}

/// Sends frames until the call ends. The caller of [`frames`] learns why it has ended.
fn send(
    head: Head,
    source: &SnapshotSource,
    tx: &mpsc::Sender<SnapshotFrame>,
) -> Result<(), StoreError> {
    let frame = |frame| SnapshotFrame { frame: Some(frame) };
    let mut is_open = tx.blocking_send(frame(Frame::Head(head))).is_ok();
    let mut frames = 0;
    while is_open && let Some(chunk) = source.next_chunk() {
        is_open = tx.blocking_send(wire::frame(chunk?)).is_ok();
        frames += 1;
    }
    let _has_ended = tx.blocking_send(frame(Frame::End(End { frames })));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_reason_of_a_failure_is_logged_once() {
        let mut last = None;
        for (failure, expected) in [
            (None, None),
            (Some("full"), Some("has failed, and is tried again: full")),
            (Some("full"), None),
            (Some("hung"), Some("has failed, and is tried again: hung")),
            (None, Some("has arrived")),
        ] {
            assert_eq!(news(&mut last, failure).as_deref(), expected);
        }
    }
}
