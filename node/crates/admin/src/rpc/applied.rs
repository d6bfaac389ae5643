//! Waits until this node has applied a committed change, so that its next reply reflects it.

use std::time::Duration;

use convoy_proto::admin as proto;
use tonic::Status;

use crate::ports::Ports;

/// How long a node may take to apply a committed change.
pub(crate) const APPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// Waits until this node has applied the command at a log index.
pub(crate) async fn applied_here(
    ports: &Ports,
    request: proto::ObjectsAwaitRequest,
) -> Result<proto::ObjectsAwaitReply, Status> {
    let mut applied = ports.meta.cluster().borrow().directory.applied();
    let reached = async { applied.wait_for(|index| *index >= request.index).await.is_ok() };
    match tokio::time::timeout(APPLY_TIMEOUT, reached).await {
        Ok(true) => Ok(proto::ObjectsAwaitReply {}),
        Ok(false) | Err(_) => Err(Status::unavailable(
            "the change is committed, but this node has not applied it yet",
        )),
    }
}
