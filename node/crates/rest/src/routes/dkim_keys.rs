//! `/dkim-keys`: the service `SigningKeys`.

use std::num::NonZeroU32;

use axum::Json;
use axum::http::StatusCode;
use convoy_admin::calls::SigningKeys;
use convoy_proto::objects as proto;
use serde::{Deserialize, Serialize};
use utoipa::{IntoParams, ToSchema};
use utoipa_axum::routes;

use super::objects::{Named, Owner, Paging, Versioned};
use crate::access::{Caller, TenantScope};
use crate::backend::Routes;
use crate::error::{ErrorCode, Result};
use crate::extract::{IfMatch, Input, Params, Segments};
use crate::operation::{calling, calling_for};
use crate::values::{Text, Time, each, non_empty};

pub(super) fn routes() -> Routes {
    Routes::default()
        .routes(calling_for(TenantScope::Dkim, SigningKeys::create, routes!(create_dkim_key)))
        .routes(calling(SigningKeys::import, routes!(import_dkim_key)))
        .routes(calling(SigningKeys::rotate, routes!(rotate_dkim_key)))
        .routes(calling_for(TenantScope::Dkim, SigningKeys::list, routes!(list_dkim_keys)))
        .routes(calling_for(TenantScope::Dkim, SigningKeys::get, routes!(get_dkim_key)))
        .routes(calling(SigningKeys::delete, routes!(delete_dkim_key)))
        .routes(calling_for(TenantScope::Dkim, SigningKeys::verify, routes!(verify_dkim_key)))
}

/// A replicated DKIM key. The private key cannot be read.
#[derive(Serialize, ToSchema)]
struct DkimKey {
    domain: String,
    selector: String,
    /// Changes whenever the object does, and is never reused.
    version: u64,
    created_at: Time,
    updated_at: Time,
    tenant: Option<String>,
    algorithm: DkimAlgorithm,
    bits: u32,
    /// The name of the TXT record to publish.
    dns_name: String,
    /// The value of the TXT record to publish.
    dns_record: String,
    state: DkimKeyState,
    verified_at: Option<Time>,
    /// Identifies the sealing key with which the private key is encrypted.
    sealed_with: String,
    /// The selector that is retired when this key becomes active.
    replaces: Option<String>,
    /// Present only if this request looked up the DNS record and it did not verify.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    dns_problem: Option<String>,
    /// Present only if this request found a key of the configuration that takes precedence.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schema(nullable = false)]
    warning: Option<String>,
}

#[derive(Clone, Copy, Deserialize, Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum DkimAlgorithm {
    Rsa,
    Ed25519,
}

/// A key is `pending` until its DNS record verifies, and `retired` once another key replaces it.
#[derive(Serialize, ToSchema)]
#[serde(rename_all = "snake_case")]
enum DkimKeyState {
    Pending,
    Active,
    Retired,
}

/// The node chooses the selector, algorithm and size if they are absent.
#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct NewDkimKey {
    tenant: Option<Text>,
    domain: Text,
    selector: Option<Text>,
    algorithm: Option<DkimAlgorithm>,
    /// The size of an RSA key.
    #[schema(value_type = Option<u32>, minimum = 1)]
    bits: Option<NonZeroU32>,
}

#[derive(Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
struct DkimKeyImport {
    tenant: Option<Text>,
    domain: Text,
    selector: Text,
    /// The private key: PEM, or the Base64 text of DER or of a raw Ed25519 key.
    private_key: Text,
    /// The password of an encrypted private key.
    password: Option<Text>,
}

#[derive(Serialize, ToSchema)]
struct DkimKeyPage {
    items: Vec<DkimKey>,
    /// Null on the last page.
    next_page_token: Option<String>,
}

#[derive(Deserialize, IntoParams)]
#[into_params(parameter_in = Path)]
struct KeyPath {
    domain: String,
    selector: String,
}

/// Create a DKIM key
///
/// The key signs mail once its DNS record verifies. A tenant's API key can create one only for a
/// sender domain of that tenant.
#[utoipa::path(
    post,
    path = "/dkim-keys",
    tag = "dkim-keys",
    request_body = NewDkimKey,
    responses((status = 201, description = "The new key.", body = DkimKey))
)]
async fn create_dkim_key(
    caller: Caller,
    Input(mut new): Input<NewDkimKey>,
) -> Result<Versioned<DkimKey>> {
    new.tenant = caller.tenant_for(new.tenant.take())?.map(Text);
    Ok(versioned(caller.call(SigningKeys::create, new.into()).await?).created())
}

/// Import a DKIM key
#[utoipa::path(
    post,
    path = "/dkim-keys/import",
    tag = "dkim-keys",
    request_body = DkimKeyImport,
    responses((status = 201, description = "The imported key.", body = DkimKey))
)]
async fn import_dkim_key(
    caller: Caller,
    Input(import): Input<DkimKeyImport>,
) -> Result<Versioned<DkimKey>> {
    let request = proto::ImportDkimKeyRequest {
        tenant: Text::or_empty(import.tenant),
        domain: import.domain.0,
        selector: import.selector.0,
        private_key: import.private_key.0.into(),
        password: Text::or_empty(import.password),
    };
    Ok(versioned(caller.call(SigningKeys::import, request).await?).created())
}

/// Rotate a domain's DKIM key
///
/// Creates a key that replaces the active one once its DNS record verifies.
#[utoipa::path(
    post,
    path = "/dkim-keys/rotate",
    tag = "dkim-keys",
    request_body = NewDkimKey,
    responses((status = 201, description = "The new key.", body = DkimKey))
)]
async fn rotate_dkim_key(
    caller: Caller,
    Input(new): Input<NewDkimKey>,
) -> Result<Versioned<DkimKey>> {
    Ok(versioned(caller.call(SigningKeys::rotate, new.into()).await?).created())
}

/// List DKIM keys by domain and selector
#[utoipa::path(
    get,
    path = "/dkim-keys",
    tag = "dkim-keys",
    params(Owner, Paging),
    responses((status = 200, description = "One page.", body = DkimKeyPage))
)]
async fn list_dkim_keys(
    caller: Caller,
    Params(owner): Params<Owner>,
    Params(paging): Params<Paging>,
) -> Result<Json<DkimKeyPage>> {
    let request = paging.list(caller.tenant_for(owner.tenant.map(Text))?);
    let page = caller.call(SigningKeys::list, request).await?;
    Ok(Json(DkimKeyPage {
        items: each(page.keys),
        next_page_token: non_empty(page.next_page_token),
    }))
}

/// Show a DKIM key
#[utoipa::path(
    get,
    path = "/dkim-keys/{domain}/{selector}",
    tag = "dkim-keys",
    params(KeyPath),
    responses((status = 200, description = "The key.", body = DkimKey))
)]
async fn get_dkim_key(
    caller: Caller,
    Segments(path): Segments<KeyPath>,
) -> Result<Versioned<DkimKey>> {
    Ok(versioned(visible(&caller, path.named().name).await?))
}

/// Delete a DKIM key
#[utoipa::path(
    delete,
    path = "/dkim-keys/{domain}/{selector}",
    tag = "dkim-keys",
    params(KeyPath, IfMatch),
    responses((status = 204, description = "The key is deleted."))
)]
async fn delete_dkim_key(
    caller: Caller,
    Segments(path): Segments<KeyPath>,
    condition: IfMatch,
) -> Result<StatusCode> {
    caller.call(SigningKeys::delete, path.named().change(condition)).await?;
    Ok(StatusCode::NO_CONTENT)
}

/// Verify a DKIM key's DNS record
///
/// A pending key becomes active if the record matches. Otherwise `dns_problem` gives the reason.
#[utoipa::path(
    post,
    path = "/dkim-keys/{domain}/{selector}/verify",
    tag = "dkim-keys",
    params(KeyPath, IfMatch),
    responses((status = 200, description = "The key.", body = DkimKey))
)]
async fn verify_dkim_key(
    caller: Caller,
    Segments(path): Segments<KeyPath>,
    condition: IfMatch,
) -> Result<Versioned<DkimKey>> {
    let request = path.named().change(condition);
    if caller.tenant.is_some() {
        visible(&caller, request.name.clone()).await?;
    }
    Ok(versioned(caller.call(SigningKeys::verify, request).await?))
}

/// Reads a key. To a tenant, the keys of others do not exist.
async fn visible(caller: &Caller, name: String) -> Result<proto::DkimKeyReply> {
    let reply = caller.call(SigningKeys::get, Named { name }.get()).await?;
    match (&caller.tenant, &reply.key) {
        (Some(own), Some(key)) if key.tenant != *own => {
            Err(ErrorCode::NotFound.because(format!("there is no DKIM key {:?}", key.name)))
        }
        _ => Ok(reply),
    }
}

fn versioned(reply: proto::DkimKeyReply) -> Versioned<DkimKey> {
    let (dns_problem, warning) = (non_empty(reply.dns_problem), non_empty(reply.warning));
    let key = DkimKey { dns_problem, warning, ..reply.key.unwrap_or_default().into() };
    Versioned::new(key.version, key)
}

impl KeyPath {
    fn named(self) -> Named {
        Named { name: format!("{}/{}", self.domain, self.selector) }
    }
}

impl From<NewDkimKey> for proto::CreateDkimKeyRequest {
    fn from(new: NewDkimKey) -> Self {
        let algorithm = match new.algorithm {
            Some(DkimAlgorithm::Rsa) => "rsa",
            Some(DkimAlgorithm::Ed25519) => "ed25519",
            None => "",
        };
        Self {
            tenant: Text::or_empty(new.tenant),
            domain: new.domain.0,
            selector: Text::or_empty(new.selector),
            algorithm: algorithm.to_owned(),
            bits: new.bits.map_or(0, NonZeroU32::get),
        }
    }
}

impl From<proto::DkimKey> for DkimKey {
    fn from(key: proto::DkimKey) -> Self {
        let revision = key.revision.unwrap_or_default();
        let state = match key.state() {
            proto::DkimKeyState::Unspecified | proto::DkimKeyState::Pending => {
                DkimKeyState::Pending
            }
            proto::DkimKeyState::Active => DkimKeyState::Active,
            proto::DkimKeyState::Retired => DkimKeyState::Retired,
        };
        let algorithm =
            if key.algorithm == "ed25519" { DkimAlgorithm::Ed25519 } else { DkimAlgorithm::Rsa };
        Self {
            dns_name: format!("{}._domainkey.{}", key.selector, key.domain),
            domain: key.domain,
            selector: key.selector,
            version: revision.version,
            created_at: Time(revision.created_at),
            updated_at: Time(revision.updated_at),
            tenant: non_empty(key.tenant),
            algorithm,
            bits: key.bits,
            dns_record: key.dns_record,
            state,
            verified_at: key.verified_at.map(Time),
            sealed_with: key.sealed_with,
            replaces: non_empty(key.replaces),
            dns_problem: None,
            warning: None,
        }
    }
}
