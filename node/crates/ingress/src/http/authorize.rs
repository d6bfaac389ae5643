//! Checks the API key of a request, and limits the guessing of keys.

use std::net::IpAddr;

use convoy_base::clock::monotonic;
use convoy_config::settings::{Config, SourceSettings};
use convoy_secret::login::{self, FailureKind, Protocol};
use hyper::StatusCode;

use super::credential::{Credential, KeyError, authenticate, is_guessable, lapsed_key};
use super::response::{ApiError, ApiResponse};
use crate::context::IngressContext;

/// The name under which guesses at API keys are counted. No user has it.
const API_KEYS: &str = "";

/// Checks the value of an `Authorization` field, and logs and counts a failure. A key that is too
/// long to be guessed is accepted however often its address has failed.
pub(super) fn authorize(
    shared: &IngressContext,
    config: &Config,
    settings: &SourceSettings,
    client: IpAddr,
    field: Option<&[u8]>,
) -> Result<Credential, ApiResponse> {
    let (failures, rate, now) =
        (&shared.auth_failures, settings.max_auth_failure_rate, monotonic());
    let is_guess = field.is_some_and(|field| is_guessable(config, field));
    let is_barred = is_guess && failures.is_out_of_guesses(now, client, API_KEYS, rate);
    let field = field.filter(|_| !is_barred);
    let error = match field.map(|field| authenticate(config, &shared.directory, field)) {
        Some(Ok(credential)) => return Ok(credential),
        Some(Err(error)) => error,
        None => KeyError::Unknown,
    };
    let lapsed = field.and_then(|field| lapsed_key(config, &shared.directory, field));
    let reason = match &lapsed {
        _ if failures.is_locked_out(now, client, rate) => FailureKind::LockedOut,
        Some(key) => FailureKind::of_lapsed_key(key.is_revoked),
        None => FailureKind::Invalid,
    };
    login::failed(Protocol::Api, client, lapsed.as_ref().map(|key| &*key.name), reason);
    let guessed = (is_guess && error == KeyError::Unknown && lapsed.is_none()).then_some(API_KEYS);
    failures.record_guess(now, client, guessed, rate);
    let description = error.description().to_owned();
    let fault = ApiError { message: "forbidden", description, code: 403 };
    Err(ApiResponse::refused(StatusCode::FORBIDDEN, &[fault]))
}
