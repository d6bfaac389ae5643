//! `/recipients`: lists, changes and deletes the queued recipients that match a filter.

use std::num::NonZeroU64;

use axum::Json;
use axum::extract::State;
use axum::http::Uri;
use convoy_admin::calls::Admin;
use convoy_admin::incomplete::check_nodes;
use convoy_proto::admin as proto;
use convoy_proto::admin::ListAction;
use convoy_proto::admin::list_item::Item;
use serde::{Deserialize, Serialize};
use tokio_stream::StreamExt as _;
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::objects::Paging;
use super::tables::{MissingNode, Part, Window, cut_short};
use crate::access::Caller;
use crate::backend::{Routes, Shared};
use crate::error::{Error, Result};
use crate::extract::{Input, Params};
use crate::operation::calling;
use crate::scan::Outcome;
use crate::values::{Text, Time, each, int64, non_empty, object, only_true};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Admin::list, routes!(list_recipients)))
        .routes(calling(Admin::list, routes!(hold_recipients)))
        .routes(calling(Admin::list, routes!(release_recipients)))
        .routes(calling(Admin::list, routes!(schedule_recipients)))
        .routes(calling(Admin::list, routes!(reroute_recipients)))
        .routes(calling(Admin::list, routes!(set_recipient_priority)))
        .routes(calling(Admin::delete, routes!(delete_recipients)))
}

/// Selects the queued recipients that meet all given conditions. Matching ignores case, and `*`
/// matches any characters.
#[derive(Deserialize, IntoParams, ToSchema)]
#[into_params(parameter_in = Query)]
#[serde(deny_unknown_fields)]
struct RecipientFilter {
    /// `domain/vmta`.
    queue: Option<Text>,
    /// The `MAIL FROM` address; `<>` selects the null sender.
    sender: Option<Text>,
    /// The `RCPT TO` address.
    recipient: Option<Text>,
    tenant: Option<Text>,
    /// The exact name of the SMTP user who submitted the mail.
    user: Option<Text>,
    job_id: Option<Text>,
    envelope_id: Option<Text>,
    /// The minimum time in the queue.
    #[serde(default, deserialize_with = "int64")]
    older_than_seconds: Option<u64>,
    /// Only recipients whose last attempt has an unknown outcome. `false` is refused.
    #[serde(default, deserialize_with = "only_true")]
    in_doubt: Option<bool>,
    /// Only mail that clients submitted, without DSNs, copies and reports. `false` is refused.
    #[serde(default, deserialize_with = "only_true")]
    submitted: Option<bool>,
}

/// A recipient in the queue.
#[derive(Serialize, ToSchema)]
struct Recipient {
    message_id: String,
    sender: String,
    recipient: String,
    queue: String,
    tenant: Option<String>,
    job_id: Option<String>,
    envelope_id: Option<String>,
    received_at: Time,
    due_at: Option<Time>,
    bytes: u64,
    attempts: u32,
    /// The priority within the queue, from 0 to 100.
    priority: Option<u32>,
    held: bool,
    /// An attempt has an unknown outcome, so the remote server may have the message.
    in_doubt: bool,
    last_error: Option<String>,
    /// What happens next.
    waiting_for: Option<String>,
}

#[derive(Serialize, ToSchema)]
struct RecipientPage {
    items: Vec<Recipient>,
    /// Null on the last page.
    next_page_token: Option<String>,
    missing: Vec<MissingNode>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Selection {
    #[serde(deserialize_with = "object")]
    filter: RecipientFilter,
    /// The maximum number of recipients to change; all by default.
    #[schema(value_type = Option<u64>, minimum = 1)]
    #[serde(default, deserialize_with = "int64")]
    max_recipients: Option<NonZeroU64>,
}

/// The filter must have `tenant`, `user`, `queue` or `job_id`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Reroute {
    #[serde(deserialize_with = "object")]
    filter: RecipientFilter,
    /// A virtual MTA, or a pool whose members are used round-robin.
    vmta: Text,
}

/// The filter must have `tenant`, `user`, `queue` or `job_id`.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct Deletion {
    #[serde(deserialize_with = "object")]
    filter: RecipientFilter,
    /// Send failure DSNs to the senders.
    #[serde(default)]
    dsn: bool,
    /// Write no accounting rows.
    #[serde(default)]
    no_accounting: bool,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct PriorityChange {
    #[serde(deserialize_with = "object")]
    filter: RecipientFilter,
    /// Recipients with a higher priority are sent first.
    #[schema(maximum = 100)]
    priority: u32,
}

#[derive(Serialize, ToSchema)]
struct RecipientsChanged {
    changed: u64,
    /// More recipients match than `max_recipients`.
    more: bool,
    /// The number of recipients that were not rerouted because their delivery is in flight.
    in_flight: u64,
    missing: Vec<MissingNode>,
}

#[derive(Serialize, ToSchema)]
struct RecipientsDeleted {
    deleted: u64,
    /// With `dsn`: the number of deleted recipients that a DSN reports.
    notified: u64,
    /// The number of recipients whose delivery is in flight, and who may still get the message.
    in_flight: u64,
    /// With `dsn`: the number of recipients that were kept because a node generated their message.
    generated: u64,
    missing: Vec<MissingNode>,
}

/// List queued recipients
#[utoipa::path(
    get,
    path = "/recipients",
    tag = "recipients",
    params(RecipientFilter, Paging),
    responses((status = 200, description = "One page.", body = RecipientPage))
)]
async fn list_recipients(
    State(backend): State<Shared>,
    caller: Caller,
    Params(paging): Params<Paging>,
    uri: Uri,
) -> Result<Json<RecipientPage>> {
    let window = Window::of(paging)?;
    let request = filter_in(&uri)?.request(ListAction::Show, window.end.into());
    let part = |item: proto::ListItem| match item.item? {
        Item::Row(row) => Some(Part::Row(row)),
        Item::Done(done) => Some(Part::End(done)),
        Item::Examined(_) => None,
    };
    let scan = async { window.read(caller.call(Admin::list, request).await?, part).await };
    let (items, done) = backend.scans.read(Box::pin(scan)).await?;
    let next_page_token = window.next_token(done.more);
    Ok(Json(RecipientPage { items, next_page_token, missing: each(done.missing) }))
}

/// Put recipients on hold
#[utoipa::path(
    post,
    path = "/recipients/hold",
    tag = "recipients",
    request_body = Selection,
    responses(
        (status = 200, description = "The result.", body = RecipientsChanged),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn hold_recipients(
    State(backend): State<Shared>,
    caller: Caller,
    Input(selection): Input<Selection>,
) -> Result<Outcome<RecipientsChanged>> {
    change(&backend, &caller, "hold", selection.request(ListAction::Hold)).await
}

/// Release held recipients
#[utoipa::path(
    post,
    path = "/recipients/release",
    tag = "recipients",
    request_body = Selection,
    responses(
        (status = 200, description = "The result.", body = RecipientsChanged),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn release_recipients(
    State(backend): State<Shared>,
    caller: Caller,
    Input(selection): Input<Selection>,
) -> Result<Outcome<RecipientsChanged>> {
    change(&backend, &caller, "release", selection.request(ListAction::Release)).await
}

/// Make recipients due now
#[utoipa::path(
    post,
    path = "/recipients/schedule",
    tag = "recipients",
    request_body = Selection,
    responses(
        (status = 200, description = "The result.", body = RecipientsChanged),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn schedule_recipients(
    State(backend): State<Shared>,
    caller: Caller,
    Input(selection): Input<Selection>,
) -> Result<Outcome<RecipientsChanged>> {
    change(&backend, &caller, "schedule", selection.request(ListAction::ScheduleNow)).await
}

/// Move recipients to another virtual MTA
#[utoipa::path(
    post,
    path = "/recipients/reroute",
    tag = "recipients",
    request_body = Reroute,
    responses(
        (status = 200, description = "The result.", body = RecipientsChanged),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn reroute_recipients(
    State(backend): State<Shared>,
    caller: Caller,
    Input(reroute): Input<Reroute>,
) -> Result<Outcome<RecipientsChanged>> {
    reroute.filter.check_specific()?;
    let request = reroute.filter.request(ListAction::Reroute, 0);
    let request = proto::ListRequest { vmta: reroute.vmta.0, ..request };
    change(&backend, &caller, "reroute", request).await
}

/// Set the priority of recipients
#[utoipa::path(
    post,
    path = "/recipients/priority",
    tag = "recipients",
    request_body = PriorityChange,
    responses(
        (status = 200, description = "The result.", body = RecipientsChanged),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn set_recipient_priority(
    State(backend): State<Shared>,
    caller: Caller,
    Input(body): Input<PriorityChange>,
) -> Result<Outcome<RecipientsChanged>> {
    let request = body.filter.request(ListAction::SetPriority, 0);
    let request = proto::ListRequest { priority: Some(body.priority), ..request };
    change(&backend, &caller, "set priority", request).await
}

/// Delete recipients from the queue
#[utoipa::path(
    post,
    path = "/recipients/delete",
    tag = "recipients",
    request_body = Deletion,
    responses(
        (status = 200, description = "The result.", body = RecipientsDeleted),
        (status = 202, description = "The command continues, and its result will be in the log.")
    )
)]
async fn delete_recipients(
    State(backend): State<Shared>,
    caller: Caller,
    Input(deletion): Input<Deletion>,
) -> Result<Outcome<RecipientsDeleted>> {
    let Deletion { filter, dsn, no_accounting } = deletion;
    filter.check_specific()?;
    let request = proto::DeleteRequest { filter: Some(filter.into()), no_accounting };
    let client = caller.clone();
    let change = async move {
        let call = if dsn { Admin::delete_with_dsn } else { Admin::delete };
        let mut reports = client.call(call, request).await?;
        while let Some(report) = reports.next().await.transpose()? {
            if report.finished {
                check_nodes(&report.missing, &format!("{} recipient(s) deleted.", report.deleted))?;
                return Ok(RecipientsDeleted::from(report));
            }
        }
        Err(cut_short())
    };
    backend.scans.change(&caller, "delete", change).await
}

async fn change(
    backend: &Shared,
    caller: &Caller,
    command: &str,
    request: proto::ListRequest,
) -> Result<Outcome<RecipientsChanged>> {
    let client = caller.clone();
    let change = async move {
        let mut items = client.call(Admin::list, request).await?;
        while let Some(item) = items.next().await.transpose()? {
            if let Some(Item::Done(done)) = item.item {
                let changed = format!("{} recipient(s) changed.", done.recipients);
                check_nodes(&done.missing, &changed)?;
                if done.in_work > 0 {
                    let text =
                        format!("{changed} {} are in flight: repeat the request.", done.in_work);
                    return Err(tonic::Status::unavailable(text).into());
                }
                return Ok(RecipientsChanged::from(done));
            }
        }
        Err(cut_short())
    };
    backend.scans.change(caller, command, change).await
}

/// The filter in a query. It refuses unknown fields, so it is read without the paging parameters.
fn filter_in(uri: &Uri) -> Result<RecipientFilter> {
    let pairs = uri.query().unwrap_or_default().split('&');
    let pairs: Vec<_> = pairs.filter(|pair| !pair.starts_with("page_")).collect();
    let uri = format!("/?{}", pairs.join("&")).parse();
    Ok(Params::of(&uri.map_err(|_| Error::invalid("the query is malformed"))?)?.0)
}

impl Selection {
    fn request(self, action: ListAction) -> proto::ListRequest {
        self.filter.request(action, self.max_recipients.map_or(0, NonZeroU64::get))
    }
}

impl RecipientFilter {
    /// The service has the same rule, but its message names the options of `mtactl`.
    fn check_specific(&self) -> Result<()> {
        if [&self.tenant, &self.user, &self.queue, &self.job_id].iter().any(|it| it.is_some()) {
            return Ok(());
        }
        Err(Error::invalid(
            "the filter needs `tenant`, `user`, `queue` or `job_id`; the queue `*/*` selects all \
             mail",
        ))
    }

    fn request(self, action: ListAction, max_items: u64) -> proto::ListRequest {
        proto::ListRequest {
            filter: Some(self.into()),
            max_items,
            action: action.into(),
            ..Default::default()
        }
    }
}

impl From<RecipientFilter> for proto::Filter {
    fn from(filter: RecipientFilter) -> Self {
        Self {
            queue: Text::or_empty(filter.queue),
            orig: Text::or_empty(filter.sender),
            rcpt: Text::or_empty(filter.recipient),
            tenant: Text::or_empty(filter.tenant),
            user: Text::or_empty(filter.user),
            job_id: Text::or_empty(filter.job_id),
            env_id: Text::or_empty(filter.envelope_id),
            older_than_ms: filter.older_than_seconds.unwrap_or_default().saturating_mul(1000),
            unknown: filter.in_doubt.unwrap_or_default(),
            submitted: filter.submitted.unwrap_or_default(),
            ..Self::default()
        }
    }
}

impl From<proto::ListRow> for Recipient {
    fn from(row: proto::ListRow) -> Self {
        Self {
            message_id: row.message,
            sender: row.orig,
            recipient: row.rcpt,
            queue: row.queue,
            tenant: non_empty(row.tenant),
            job_id: non_empty(row.job_id),
            envelope_id: non_empty(row.env_id),
            received_at: Time(row.received_ms),
            due_at: Time::if_set(row.due_ms),
            bytes: row.bytes,
            attempts: row.attempts,
            priority: row.priority,
            held: row.held,
            in_doubt: row.unknown.is_some(),
            last_error: non_empty(row.last_error),
            waiting_for: non_empty(row.next),
        }
    }
}

impl From<proto::ListDone> for RecipientsChanged {
    fn from(done: proto::ListDone) -> Self {
        Self {
            changed: done.recipients,
            more: done.more,
            in_flight: done.in_work,
            missing: each(done.missing),
        }
    }
}

impl From<proto::DeleteProgress> for RecipientsDeleted {
    fn from(last: proto::DeleteProgress) -> Self {
        let proto::DeleteProgress { deleted, notified, in_flight, generated, missing, .. } = last;
        Self { deleted, notified, in_flight, generated, missing: each(missing) }
    }
}
