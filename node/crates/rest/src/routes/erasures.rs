//! `/erasures`: erasing people. A tenant's key reaches only that tenant's data.

use std::sync::atomic::Ordering;

use axum::Json;
use convoy_admin::calls::Erasures;
use convoy_admin::client::Accepted;
use convoy_proto::erasure::{EraseReply, EraseRequest, Subject};
use serde::{Deserialize, Serialize};
use tonic::Status;
use utoipa::ToSchema;
use utoipa_axum::routes;

use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::Input;
use crate::operation::calling_for;
use crate::timeouts::Timeouts;
use crate::values::Text;

pub(super) fn routes() -> Routes {
    Routes::default().routes(calling_for(TenantScope::Control, Erasures::erase, routes!(erase)))
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewErasure {
    /// One address, not a pattern.
    address: Option<Text>,
    /// Up to 10,000 addresses, in place of `address`.
    #[serde(default)]
    addresses: Vec<Text>,
    /// Only the data of this tenant. A tenant's key can name only its own, which is the default.
    tenant: Option<Text>,
    /// Only count.
    #[serde(default)]
    dry_run: bool,
}

/// Where the address was found.
#[derive(Serialize, ToSchema)]
struct Erasure {
    /// Deleted, without DSNs or records.
    queued_recipients: u64,
    /// Of messages that stay queued for others.
    envelopes: u64,
    /// Messages to others whose shared base had the address.
    shared_bodies: u64,
    /// The backlogs of webhooks consist of the same records.
    history_events: u64,
    stream_events: u64,
    /// The person's entries stay in force under a keyed hash.
    suppressions: u64,
    /// Null for a tenant's key, because it would tell what operators have searched for.
    actions: Option<u64>,
    evidence: u64,
    /// The recent errors of queues.
    recent_errors: u64,
    /// Messages to others that keep the address until they are finished.
    kept_messages: u64,
    /// At most 20 of them.
    kept_message_ids: Vec<String>,
    /// Settings that keep the address. They are counted only without a tenant.
    kept_settings: u64,
    /// What an erasure never changes.
    out_of_reach: Vec<String>,
    /// A part of the cluster has not finished. Repeat the request.
    incomplete: bool,
    /// Why it has not finished. Null for a tenant's key.
    causes: Option<Vec<String>>,
}

/// Erase a person's address
///
/// After 20 seconds the response is 503, and an erasure that has begun continues. Erasures run one
/// at a time, and a request waits for its turn.
#[utoipa::path(
    post,
    path = "/erasures",
    tag = "self-service",
    request_body = NewErasure,
    responses((status = 200, description = "The result.", body = Erasure))
)]
async fn erase(caller: Caller, Input(new): Input<NewErasure>) -> Result<Json<Erasure>> {
    let tenant = caller.tenant_for(new.tenant)?.unwrap_or_default();
    let subject = Subject {
        address: Text::or_empty(new.address),
        addresses: new.addresses.into_iter().map(|it| it.0).collect(),
        tenant,
        not_before_ms: caller.created_ms,
        ..Subject::default()
    };
    let request = EraseRequest { subject: Some(subject), dry_run: new.dry_run };
    let accepted = Accepted::default();
    let caller = caller.noting(accepted.clone());
    let call = tokio::time::timeout(Timeouts::DEFAULT.scan, caller.call(Erasures::erase, request));
    let reply = call.await.map_err(|_| {
        Status::unavailable(if accepted.0.load(Ordering::Relaxed) {
            "no result in time, but the erasure was accepted and continues. Repeat the request \
             later to see whether anything is left"
        } else {
            "nothing was changed: the erasure has not begun, because earlier ones are still \
             running. Try again later"
        })
    })?;
    let EraseReply { findings, unfinished, out_of_reach, causes } = reply?;
    if !unfinished.is_empty() && !new.dry_run {
        return Err(Status::unavailable("the erasure is incomplete: repeat the request").into());
    }
    let found = findings.unwrap_or_default();
    Ok(Json(Erasure {
        queued_recipients: found.queued_recipients,
        envelopes: found.envelopes,
        shared_bodies: found.shared_bodies,
        history_events: found.history_events,
        stream_events: found.stream_events,
        suppressions: found.suppressions,
        actions: caller.tenant.is_none().then_some(found.actions),
        evidence: found.evidence,
        recent_errors: found.recent_errors,
        kept_messages: found.kept_messages,
        kept_message_ids: found.kept_ids,
        kept_settings: found.kept_settings,
        out_of_reach,
        incomplete: !unfinished.is_empty(),
        causes: caller.tenant.is_none().then_some(causes),
    }))
}
