//! `/messages`: what the cluster knows about one message.

use axum::Json;
use convoy_admin::calls::{Deferrals, Lookups};
use convoy_presentation::readings::{Readings, smtp_reply};
use convoy_proto::admin as proto;
use convoy_proto::deferrals::SmtpReply;
use convoy_proto::lookups::MessageLookup;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::history::{self, TenantChoice, Timeline};
use super::tables::MissingNode;
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::{Params, Segments};
use crate::operation::calling_for;
use crate::values::{Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling_for(TenantScope::Read, Lookups::message, routes!(get_message)))
}

/// A message. Once it has left the queue, the fields that the history does not keep are null.
#[derive(Serialize, ToSchema)]
struct Message {
    id: String,
    /// All recipients are delivered, bounced or deleted.
    finished: bool,
    sender: Option<String>,
    received_at: Option<Time>,
    bytes: Option<u64>,
    tenant: Option<String>,
    job_id: Option<String>,
    envelope_id: Option<String>,
    vmta_pool: Option<String>,
    /// How the message was received.
    origin: Option<String>,
    partition: Option<String>,
    /// The nodes that store the message.
    replicas: Vec<u64>,
    recipients: Vec<MessageRecipient>,
    /// The results so far, from the accounting files. These are not read for a single tenant.
    history: Vec<AccountingRow>,
    /// False if a file has no `messageId` column, or not all files were read.
    history_complete: bool,
    /// The records of up to 1,000 recipients, from the history.
    timelines: Vec<Timeline>,
    /// False if the history is turned off or behind, or has further recipients.
    timelines_complete: bool,
    missing: Vec<MissingNode>,
}

#[derive(Serialize, ToSchema)]
struct MessageRecipient {
    recipient: String,
    queue: String,
    /// The recipient is delivered, bounced or deleted.
    finished: bool,
    held: bool,
    /// An attempt has an unknown outcome, so the remote server may have the message.
    in_doubt: bool,
    attempts: u32,
    first_attempt_at: Option<Time>,
    due_at: Option<Time>,
    last_status: Option<String>,
    last_reply: Option<String>,
    last_mta: Option<String>,
    /// Why the recipient is waiting. Null for a single tenant.
    waiting_for: Option<String>,
}

/// Some fields of an accounting row, as they are written in the file.
#[derive(Serialize, ToSchema)]
struct AccountingRow {
    /// The field `type`, such as `d` for a delivery or `b` for a bounce.
    record_type: String,
    time_logged: String,
    recipient: String,
    status: String,
    diagnostic: String,
    /// For a negative SMTP reply, its cause in today's table of replies.
    cause: Option<String>,
    /// What that reply is about, if it says so.
    scope: Option<String>,
    mta: String,
    file: String,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct MessagePath {
    /// The id that the node gave the message when it accepted it.
    id: String,
}

/// Show a message
///
/// The message may be queued or finished. That of another tenant is not found.
#[utoipa::path(
    get,
    path = "/messages/{id}",
    tag = "recipients",
    params(MessagePath, TenantChoice),
    responses((status = 200, description = "The message.", body = Message))
)]
async fn get_message(
    caller: Caller,
    Segments(path): Segments<MessagePath>,
    Params(owner): Params<TenantChoice>,
) -> Result<Json<Message>> {
    let tenant = caller.tenant_for(owner.tenant)?.unwrap_or_default();
    let request = MessageLookup { id: path.id, tenant, not_before_ms: caller.created_ms };
    let found = caller.call(Lookups::message, request).await?;
    let message = found.message.unwrap_or_default();
    let is_whole =
        |it: &proto::HistoryReply| it.next_page_token.is_empty() && it.warning.is_empty();
    let timelines_complete = found.history.as_ref().is_some_and(is_whole);
    let timelines =
        history::with_delays(&caller, found.history.unwrap_or_default().timelines).await;
    let history = with_readings(&caller, message.outcomes, &message.orig).await;
    Ok(Json(Message {
        id: message.id,
        finished: !message.finished.is_empty(),
        sender: (message.received_ms > 0 || !message.orig.is_empty()).then_some(message.orig),
        received_at: Time::if_set(message.received_ms),
        bytes: (message.bytes > 0).then_some(message.bytes),
        tenant: non_empty(message.tenant),
        job_id: non_empty(message.job_id),
        envelope_id: non_empty(message.env_id),
        vmta_pool: non_empty(message.vmta_pool),
        origin: non_empty(message.origin),
        partition: non_empty(message.partition),
        replicas: message.replicas,
        recipients: each(message.recipients),
        history,
        history_complete: !message.unnamed && !message.cut,
        timelines,
        timelines_complete,
        missing: each(message.missing),
    }))
}

/// The rows with the causes and scopes of their replies.
async fn with_readings(
    caller: &Caller,
    rows: Vec<proto::AcctRow>,
    sender: &str,
) -> Vec<AccountingRow> {
    let replies = rows.iter().filter_map(|row| reply_in(row, sender)).collect();
    let read = |request| async move { caller.call(Deferrals::read_replies, request).await.ok() };
    let readings = Readings::fetch(replies, read).await;
    let convert = |row: proto::AcctRow| {
        let reading = reply_in(&row, sender).and_then(|reply| readings.get(&reply).cloned());
        let reading = reading.unwrap_or_default();
        AccountingRow {
            record_type: row.kind,
            time_logged: row.logged,
            recipient: row.rcpt,
            status: row.status,
            diagnostic: row.diag,
            cause: non_empty(reading.cause),
            scope: non_empty(reading.scope),
            mta: row.mta,
            file: row.file,
        }
    };
    rows.into_iter().map(convert).collect()
}

fn reply_in(row: &proto::AcctRow, sender: &str) -> Option<SmtpReply> {
    Some(smtp_reply(row.diag.strip_prefix("smtp;")?.trim_start(), sender, &row.rcpt))
}

impl From<proto::RecipientState> for MessageRecipient {
    fn from(state: proto::RecipientState) -> Self {
        Self {
            recipient: state.rcpt,
            queue: state.queue,
            finished: state.finished,
            held: state.held,
            in_doubt: state.unknown.is_some(),
            attempts: state.attempts,
            first_attempt_at: Time::if_set(state.first_attempt_ms),
            due_at: Time::if_set(state.due_ms),
            last_status: non_empty(state.last_status),
            last_reply: non_empty(state.last_reply),
            last_mta: non_empty(state.last_mta),
            waiting_for: non_empty(state.waiting_for),
        }
    }
}
