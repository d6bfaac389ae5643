//! The calls for API keys.

use std::collections::BTreeSet;

use convoy_proto::objects::{
    ApiKey, ApiKeyPage, ApiKeyReply, CreateApiKeyRequest, DeleteReply, ListRequest, NameRequest,
    Scope,
};
use convoy_secret::token;
use convoy_state::meta::directory::{Entry, Object as _, token_hash};
use tonic::Status;

use crate::objects::{commit, names, page};
use crate::ports::Ports;

/// The latest expiry, 9999-01-01, which every date format can show.
const LATEST_EXPIRY_MS: u64 = 253_370_764_800_000;

pub(crate) fn get(ports: &Ports, name: &str) -> Result<ApiKeyReply, Status> {
    let key = commit::find::<ApiKey>(ports, name)?.value.clone();
    Ok(ApiKeyReply { key: Some(key), ..ApiKeyReply::default() })
}

pub(crate) fn list(ports: &Ports, request: &ListRequest) -> Result<ApiKeyPage, Status> {
    let (keys, next_page_token) = page::page(ports, request)?;
    Ok(ApiKeyPage { keys, next_page_token })
}

pub(crate) async fn revoke(ports: &Ports, request: NameRequest) -> Result<ApiKeyReply, Status> {
    let edit = |entry: &mut Entry<ApiKey>| {
        entry.value.revoked = true;
        Ok(())
    };
    let (key, changed) =
        commit::update(ports, &request.name, request.expected_version, edit).await?;
    Ok(ApiKeyReply { key: Some(key), changed, token: String::new() })
}

pub(crate) async fn delete(ports: &Ports, request: NameRequest) -> Result<DeleteReply, Status> {
    commit::delete::<ApiKey>(ports, &request.name, request.expected_version).await?;
    Ok(DeleteReply {})
}

pub(crate) async fn create(
    ports: &Ports,
    request: CreateApiKeyRequest,
) -> Result<ApiKeyReply, Status> {
    let CreateApiKeyRequest { name, tenant, scopes, expires_at } = request;
    names::check(ApiKey::NOUN, &name)?;
    let scopes = checked_scopes(&scopes, &tenant)?;
    if expires_at.is_some_and(|end| end <= ports.meta.now().0 || end > LATEST_EXPIRY_MS) {
        let text = "the expiry must be in the future and before the year 9999";
        return Err(Status::invalid_argument(text));
    }
    let token = token::generate();
    let key = ApiKey {
        name,
        tenant,
        scopes: scopes.iter().map(|scope| i32::from(*scope)).collect(),
        expires_at,
        prefix: token::prefix(&token).to_owned(),
        ..ApiKey::default()
    };
    let key = commit::create(ports, key, token_hash(token.as_bytes())).await?;
    Ok(ApiKeyReply { key: Some(key), changed: true, token })
}

/// The scopes in order and without repetitions; `send` if there are none.
fn checked_scopes(numbers: &[i32], tenant: &str) -> Result<BTreeSet<Scope>, Status> {
    let checked = |number: &i32| match Scope::try_from(*number) {
        Ok(
            scope @ (Scope::Send
            | Scope::Suppress
            | Scope::Read
            | Scope::Control
            | Scope::Dkim
            | Scope::Webhooks),
        ) => Ok(scope),
        Ok(Scope::Unspecified) | Err(_) => Err(Status::invalid_argument(
            "a scope must be send, suppress, read, control, webhooks, dkim, monitor, operator or \
             admin",
        )),
        Ok(scope) if tenant.is_empty() => Ok(scope),
        Ok(_) => Err(Status::invalid_argument(
            "a tenant's API key can have only the scopes send, suppress, read, control, webhooks \
             and dkim",
        )),
    };
    if numbers.is_empty() {
        return Ok(BTreeSet::from([Scope::Send]));
    }
    numbers.iter().map(checked).collect()
}
