//! The errors for HTTP clients, which see only a status, when a command has not done all of its work.

use convoy_proto::admin::{Missing, SwitchReply};
use tonic::Status;

/// Fails if a node has not confirmed a change. `done` says what the others have changed.
///
/// # Errors
///
/// `UNAVAILABLE`, because the command can be repeated.
pub fn check_nodes(missing: &[Missing], done: &str) -> Result<(), Status> {
    if missing.is_empty() {
        return Ok(());
    }
    let nodes = Vec::from_iter(missing.iter().map(|it| format!("n{} ({})", it.node, it.reason)));
    let nodes = nodes.join(", ");
    Err(Status::unavailable(format!("{done} Not confirmed by {nodes}: repeat the command later.")))
}

/// Fails if a pause is unconfirmed, or if another pattern has kept a command from having any effect.
///
/// # Errors
///
/// `UNAVAILABLE` or `FAILED_PRECONDITION`.
pub fn check_switch(reply: &SwitchReply) -> Result<(), Status> {
    if !reply.changed && !reply.still_held_by.is_empty() {
        let others = reply.still_held_by.join(", ");
        return Err(Status::failed_precondition(format!("Still paused by {others}.")));
    }
    check_nodes(&reply.unconfirmed, "The change is stored.")
}
