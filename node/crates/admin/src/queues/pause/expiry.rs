//! The task on the meta group's leader that ends pauses whose time is over. Without a leader, a
//! pause lasts longer; it never ends early.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::GroupId;
use convoy_base::retry::Retry;
use convoy_proto::format;
use convoy_proto::format::pause_kind;
use convoy_proto::objects::{ActionLog, Pause};
use tonic::Status;

use super::end::end;
use super::list;
use crate::actions;
use crate::ports::Ports;

const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The author of these changes in the action log.
const AUTHOR: &str = "mtad";

/// Ends expired pauses, until the task is dropped.
pub async fn run(ports: Arc<Ports>) {
    let mut retry = Retry::default();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        if ports.meta.leader(GroupId::META) == Some(ports.meta.me()) && retry.is_due() {
            let ended = Box::pin(end_expired(&ports)).await;
            retry.note("end expired pauses", ended.as_ref().map_err(Status::message));
        }
    }
}

async fn end_expired(ports: &Arc<Ports>) -> Result<(), Status> {
    let now = ports.meta.now().as_millis();
    let is_over = |pause: &Pause| pause.note.as_ref().is_some_and(|n| (1..=now).contains(&n.until));
    for pause in list::all(ports).into_iter().filter(is_over) {
        if end(ports, &pause).await? {
            let (target, name) = (pause_kind(&pause), format::paused_name(&pause));
            let command = format!("resume {target} {name}");
            let result = format!("the time is over: {}", format::pause(&pause));
            actions::record(ports, ActionLog::General, AUTHOR, &command, &result).await;
        }
    }
    Ok(())
}
