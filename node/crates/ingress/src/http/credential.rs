//! The API keys that may submit mail: those of the configuration, and key objects with the scope
//! `send`.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_config::settings::Config;
use convoy_proto::objects::{ApiKey, Scope};
use convoy_state::meta::directory::{Directory, LapsedKey};
use convoy_state::sharing::BodyOwner;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;

use crate::submission::sharing::Submitter;

/// A key of at least this length is taken to be beyond guessing. Generated keys are longer.
const UNGUESSABLE_BYTES: usize = 32;

/// An authenticated client.
pub(super) struct Credential {
    /// Identifies the credential, for shared bodies and idempotency keys.
    pub(super) owner: BodyOwner,
    pub(super) tenant: Option<Arc<str>>,
    /// The name of a key object.
    pub(super) api_key: Option<String>,
}

/// Why a client may not submit mail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum KeyError {
    /// The key does not exist, is revoked or has expired.
    Unknown,
    NoScope,
}

impl KeyError {
    pub(super) const fn description(self) -> &'static str {
        match self {
            Self::Unknown => "the Authorization header does not contain a valid API key",
            Self::NoScope => "the API key does not have the scope send",
        }
    }
}

/// Checks the value of an `Authorization` field: a key, alone or after `Bearer`.
pub(super) fn authenticate(
    config: &Config,
    directory: &Directory,
    field: &[u8],
) -> Result<Credential, KeyError> {
    let token = token_in(config, field);
    let owner = Submitter::ApiKey(token).body_owner();
    if config.api.admits(token) {
        return Ok(Credential { owner, tenant: None, api_key: None });
    }
    let entry = directory.authenticate(token, Timestamp::now()).ok_or(KeyError::Unknown)?;
    let key = &entry.value;
    if !key.scopes().any(|scope| scope == Scope::Send) {
        return Err(KeyError::NoScope);
    }
    let tenant = (!key.tenant.is_empty()).then(|| key.tenant.as_str().into());
    Ok(Credential { owner, tenant, api_key: Some(key.name.clone()) })
}

/// The valid key object of a request, whatever its scopes are.
pub(super) fn key_object(
    config: &Config,
    directory: &Directory,
    headers: &HeaderMap,
) -> Option<ApiKey> {
    let token = token_in(config, headers.get(AUTHORIZATION)?.as_bytes());
    Some(directory.authenticate(token, Timestamp::now())?.value.clone())
}

/// The revoked or expired key in the value of an `Authorization` field.
pub(super) fn lapsed_key(
    config: &Config,
    directory: &Directory,
    field: &[u8],
) -> Option<LapsedKey> {
    directory.lapsed_key(token_in(config, field), Timestamp::now())
}

/// Whether the value of an `Authorization` field could be a guess at a short `api-key`.
pub(super) fn is_guessable(config: &Config, field: &[u8]) -> bool {
    token_in(config, field).len() < UNGUESSABLE_BYTES
}

fn token_in<'a>(config: &Config, field: &'a [u8]) -> &'a [u8] {
    match field.split_at_checked("bearer ".len()) {
        Some((scheme, token))
            if scheme.eq_ignore_ascii_case(b"bearer ") && !config.api.admits(field) =>
        {
            token.trim_ascii()
        }
        _ => field,
    }
}
