//! Proposes changes to the replicated webhooks.

use convoy_proto::webhooks::WebhookChange;
use convoy_proto::webhooks::webhook_change::Edit;
use convoy_state::meta::model::ChangeOutcome;
use tonic::Status;

use crate::objects::commit::confirm;
use crate::ports::Ports;

/// Proposes edits, waits until the nodes have applied them, and returns whether all were valid.
pub(super) async fn commit(ports: &Ports, edits: Vec<Edit>) -> Result<bool, Status> {
    let count = edits.len() as u64;
    let change = WebhookChange { edits, progress: Vec::new() };
    let outcome = confirm(ports, ports.meta.change_webhooks(change).await).await?;
    Ok(outcome == ChangeOutcome::Number(count))
}
