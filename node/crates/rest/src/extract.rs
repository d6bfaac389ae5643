//! Extractors for the parts of a request. They fail with the API's own error format.

use std::num::NonZeroU64;
use std::sync::Arc;

use axum::body::to_bytes;
use axum::extract::{FromRequest, FromRequestParts, MatchedPath, Path, Query, Request};
use axum::http::Uri;
use axum::http::header::{CONTENT_TYPE, IF_MATCH};
use axum::http::request::Parts;
use convoy_admin::objects::suppressions::MAX_ENTRIES;
use convoy_base::fair_share::Party;
use serde::de::DeserializeOwned;
use tokio::task::spawn_blocking;
use utoipa::IntoParams;

use crate::access::{Caller, Requirement};
use crate::backend::Shared;
use crate::error::{Error, ErrorCode, Result};
use crate::values::MapOnly;

/// A body up to this size is parsed on the request's thread, which also runs Raft.
const MAX_INLINE_BYTES: usize = 16 << 10;

/// A body that is a JSON object. It is parsed only after its tenant has passed the gate.
pub(crate) struct Input<T>(pub(crate) T);

impl<T: DeserializeOwned + Send + 'static> FromRequest<Shared> for Input<T> {
    type Rejection = Error;

    async fn from_request(request: Request, backend: &Shared) -> Result<Self> {
        let (mut head, body) = request.into_parts();
        let caller = Caller::from_request_parts(&mut head, backend).await?;
        let route = head.extensions.get().map_or("", MatchedPath::as_str);
        let cost = head.extensions.get::<Requirement>().and_then(|needed| needed.cost);
        let _turn = caller.client.admit(route, cost).await?;
        let kind =
            head.headers.get(CONTENT_TYPE).and_then(|it| it.to_str().ok()?.split(';').next());
        let kind = kind.unwrap_or_default().trim().to_ascii_lowercase();
        if !kind
            .strip_prefix("application/")
            .is_some_and(|it| it == "json" || it.ends_with("+json"))
        {
            let text = "send a JSON body with `Content-Type: application/json`";
            return Err(ErrorCode::UnsupportedMediaType.because(text));
        }
        // The listener has limited the body, and has read it.
        let json = to_bytes(body, usize::MAX).await.unwrap_or_default();
        if json.len() <= MAX_INLINE_BYTES {
            return parse(&json).map(Self);
        }
        let thread = backend.parser.acquire(&Party::of(caller.tenant.as_deref()), 1).await;
        let parsed = spawn_blocking(move || (parse(&json), thread).0).await;
        parsed.map_err(|error| ErrorCode::Internal.because(error.to_string()))?.map(Self)
    }
}

/// Counts the items of each open array and object first, because a parsed item takes many times
/// the memory of its text.
fn parse<T: DeserializeOwned>(json: &[u8]) -> Result<T> {
    let (mut open, mut is_text, mut bytes) = (Vec::new(), false, json.iter());
    while let Some(byte) = bytes.next() {
        match (byte, open.last_mut()) {
            (b'\\', _) => _ = bytes.next(),
            (b'"', _) => is_text = !is_text,
            _ if is_text => {}
            (b'[' | b'{', _) => open.push(1),
            (b']' | b'}', _) => _ = open.pop(),
            (b',', Some(items)) => *items += 1,
            _ => {}
        }
        if open.len() > MAX_ENTRIES || open.last() > Some(&MAX_ENTRIES) {
            return Err(Error::invalid(format!("a list has at most {MAX_ENTRIES} items")));
        }
    }
    let parsed = axum::Json::from_bytes(json).map_err(|it| invalid("body", &it.body_text()));
    parsed.map(|axum::Json(MapOnly(value))| value)
}

/// Query parameters.
pub(crate) struct Params<T>(pub(crate) T);

impl<T: DeserializeOwned> Params<T> {
    pub(crate) fn of(uri: &Uri) -> Result<Self> {
        let query = Query::try_from_uri(uri).map_err(|e| invalid("query", &e.body_text()))?;
        Ok(Self(query.0))
    }
}

impl<S: Send + Sync, T: DeserializeOwned> FromRequestParts<S> for Params<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        Self::of(&parts.uri)
    }
}

/// The variable segments of the path.
pub(crate) struct Segments<T>(pub(crate) T);

impl<S: Send + Sync, T: DeserializeOwned + Send> FromRequestParts<S> for Segments<T> {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self> {
        let path = Path::from_request_parts(parts, state).await;
        Ok(Self(path.map_err(|error| invalid("path", &error.body_text()))?.0))
    }
}

/// Replaces the parts of axum's message that speak of Rust types.
fn invalid(part: &str, rejection: &str) -> Error {
    let mut cause = rejection.split_once(": ").map_or(rejection, |(_, cause)| cause).to_owned();
    for bits in [8, 16, 32, 64] {
        for (kind, least) in [("a nonzero u", 1), ("u", 0)] {
            let range = format!("expected a number from {least} to {}", u64::MAX >> (64 - bits));
            cause = cause.replace(&format!("expected {kind}{bits}"), &range);
        }
    }
    Error::invalid(format!("invalid {part}: {cause}"))
}

impl FromRequestParts<Shared> for Caller {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, backend: &Shared) -> Result<Self> {
        let unchecked = || ErrorCode::Internal.because("the route has no access rule");
        let grant = parts.extensions.get().cloned().ok_or_else(unchecked)?;
        Ok(Self::new(grant, Arc::clone(&backend.services)))
    }
}

/// The version that the `If-Match` header requires.
#[derive(IntoParams)]
#[into_params(parameter_in = Header)]
pub(crate) struct IfMatch {
    /// The object's `ETag`, which is its version in double quotes. The request fails with 412 if
    /// the object has another version.
    #[param(rename = "If-Match", value_type = Option<String>, nullable = false)]
    #[param(pattern = r#"^(\*|"[1-9][0-9]{0,17}")$"#)]
    pub(crate) version: Option<u64>,
}

impl IfMatch {
    /// The expected version, which the body may also give.
    pub(crate) fn or(self, field: Option<NonZeroU64>) -> Result<Option<u64>> {
        match (self.version, field.map(NonZeroU64::get)) {
            (Some(header), Some(field)) if header != field => {
                Err(Error::invalid("If-Match and `version` name different versions"))
            }
            (header, field) => Ok(header.or(field)),
        }
    }
}

impl<S: Send + Sync> FromRequestParts<S> for IfMatch {
    type Rejection = Error;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self> {
        let mut headers = parts.headers.get_all(IF_MATCH).iter();
        let version = match (headers.next(), headers.next()) {
            (None, _) => return Ok(Self { version: None }),
            (Some(any), None) if any == "*" => return Ok(Self { version: None }),
            (Some(tag), None) => tag.to_str().ok().and_then(version_of),
            (Some(_), Some(_)) => None,
        };
        let text = "If-Match must be * or one version in double quotes, such as \"42\"";
        Ok(Self { version: Some(version.ok_or_else(|| Error::invalid(text))?) })
    }
}

fn version_of(tag: &str) -> Option<u64> {
    let digits = tag.strip_prefix('"')?.strip_suffix('"')?;
    digits.parse().ok().filter(|_| digits.len() <= 18 && !digits.starts_with(['0', '+']))
}
