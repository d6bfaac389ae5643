//! `/api-keys`: the calls of the service `Credentials` for API keys.

use axum::Json;
use axum::http::StatusCode;
use convoy_admin::calls::Credentials;
use convoy_proto::objects as proto;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;
use utoipa_axum::routes;

use super::objects::{Named, Owner, Paging, Versioned};
use crate::access::Caller;
use crate::backend::Routes;
use crate::error::Result;
use crate::extract::{IfMatch, Input, Params, Segments};
use crate::operation::calling;
use crate::values::{Text, Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling(Credentials::create_api_key, routes!(create_api_key)))
        .routes(calling(Credentials::list_api_keys, routes!(list_api_keys)))
        .routes(calling(Credentials::get_api_key, routes!(get_api_key)))
        .routes(calling(Credentials::delete_api_key, routes!(delete_api_key)))
        .routes(calling(Credentials::revoke_api_key, routes!(revoke_api_key)))
}

/// A key for this API or for submitting mail.
#[derive(Serialize, ToSchema)]
struct ApiKey {
    name: String,
    /// Changes whenever the object does, and is never reused.
    version: u64,
    created_at: Time,
    updated_at: Time,
    tenant: Option<String>,
    scopes: Vec<Scope>,
    revoked: bool,
    expires_at: Option<Time>,
    /// The first characters of the token.
    prefix: String,
    /// Present only if this request created the key. It cannot be read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    token: Option<String>,
}

/// What an API key may do. A tenant's key cannot have `monitor`, `operator` or `admin`.
#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum Scope {
    Send,
    Suppress,
    Monitor,
    Operator,
    Admin,
    Read,
    Webhooks,
    Control,
    Dkim,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewApiKey {
    #[schema(pattern = "^[a-z0-9][a-z0-9._-]*$", min_length = 1, max_length = 64)]
    name: String,
    tenant: Option<Text>,
    /// `send` by default.
    #[serde(default)]
    scopes: Vec<Scope>,
    expires_at: Option<Time>,
}

#[derive(Serialize, ToSchema)]
struct ApiKeyPage {
    items: Vec<ApiKey>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

/// Create an API key
#[utoipa::path(
    post,
    path = "/api-keys",
    tag = "api-keys",
    request_body = NewApiKey,
    responses((status = 201, description = "The new key, with its token.", body = ApiKey))
)]
async fn create_api_key(caller: Caller, Input(new): Input<NewApiKey>) -> Result<Versioned<ApiKey>> {
    let request = proto::CreateApiKeyRequest {
        name: new.name,
        tenant: Text::or_empty(new.tenant),
        scopes: new.scopes.into_iter().map(|scope| scope.stored().into()).collect(),
        expires_at: new.expires_at.map(|time| time.0),
    };
    Ok(versioned(caller.call(Credentials::create_api_key, request).await?).created())
}

/// List API keys by name
#[utoipa::path(
    get,
    path = "/api-keys",
    tag = "api-keys",
    params(Owner, Paging),
    responses((status = 200, description = "One page.", body = ApiKeyPage))
)]
async fn list_api_keys(
    caller: Caller,
    Params(owner): Params<Owner>,
    Params(paging): Params<Paging>,
) -> Result<Json<ApiKeyPage>> {
    let request = paging.list(owner.tenant);
    let page = caller.call(Credentials::list_api_keys, request).await?;
    Ok(Json(ApiKeyPage {
        items: each(page.keys),
        next_page_token: non_empty(page.next_page_token),
    }))
}

/// Show an API key
#[utoipa::path(
    get,
    path = "/api-keys/{name}",
    tag = "api-keys",
    params(Named),
    responses((status = 200, description = "The key.", body = ApiKey))
)]
async fn get_api_key(
    caller: Caller,
    Segments(named): Segments<Named>,
) -> Result<Versioned<ApiKey>> {
    Ok(versioned(caller.call(Credentials::get_api_key, named.get()).await?))
}

/// Delete an API key
#[utoipa::path(
    delete,
    path = "/api-keys/{name}",
    tag = "api-keys",
    params(Named, IfMatch),
    responses((status = 204, description = "The key is deleted."))
)]
async fn delete_api_key(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<StatusCode> {
    caller.call(Credentials::delete_api_key, named.change(condition)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Revoke an API key
#[utoipa::path(
    post,
    path = "/api-keys/{name}/revoke",
    tag = "api-keys",
    params(Named, IfMatch),
    responses((status = 200, description = "The key.", body = ApiKey))
)]
async fn revoke_api_key(
    caller: Caller,
    Segments(named): Segments<Named>,
    condition: IfMatch,
) -> Result<Versioned<ApiKey>> {
    let request = named.change(condition);
    Ok(versioned(caller.call(Credentials::revoke_api_key, request).await?))
}

fn versioned(reply: proto::ApiKeyReply) -> Versioned<ApiKey> {
    let key = ApiKey { token: non_empty(reply.token), ..reply.key.unwrap_or_default().into() };
    Versioned::new(key.version, key)
}

impl Scope {
    const ALL: [Self; 9] = [
        Self::Send,
        Self::Suppress,
        Self::Monitor,
        Self::Operator,
        Self::Admin,
        Self::Read,
        Self::Webhooks,
        Self::Control,
        Self::Dkim,
    ];

    const fn stored(self) -> proto::Scope {
        match self {
            Self::Send => proto::Scope::Send,
            Self::Suppress => proto::Scope::Suppress,
            Self::Monitor => proto::Scope::Monitor,
            Self::Operator => proto::Scope::Operator,
            Self::Admin => proto::Scope::Admin,
            Self::Read => proto::Scope::Read,
            Self::Webhooks => proto::Scope::Webhooks,
            Self::Control => proto::Scope::Control,
            Self::Dkim => proto::Scope::Dkim,
        }
    }
}

impl From<proto::ApiKey> for ApiKey {
    fn from(key: proto::ApiKey) -> Self {
        let revision = key.revision.unwrap_or_default();
        let has = |scope: &Scope| scope.stored().is_held_by(&key);
        let scopes = Scope::ALL.into_iter().filter(has).collect();
        Self {
            name: key.name,
            version: revision.version,
            created_at: Time(revision.created_at),
            updated_at: Time(revision.updated_at),
            tenant: non_empty(key.tenant),
            scopes,
            revoked: key.revoked,
            expires_at: key.expires_at.map(Time),
            prefix: key.prefix,
            token: None,
        }
    }
}
