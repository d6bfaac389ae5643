//! A request to the web monitor, and the header fields that decide whether it is allowed.

use std::net::IpAddr;

use axum::body::{HttpBody as _, to_bytes};
use axum::extract::{FromRequest, Request};
use bytes::Bytes;
use convoy_config::model::monitor::WebAccess;
use hyper::header::{CONNECTION, HOST, HeaderValue};
use hyper::http::Extensions;
use hyper::{HeaderMap, Method, StatusCode, Uri};

use crate::http::{Arrival, HttpResponse, PLAIN, reply};

const MAX_FORM_BYTES: usize = 4096;

/// The extension of a request whose user a trusted proxy has authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyUser {
    /// The user's name in the action log.
    pub author: String,
    /// The highest role of its groups.
    pub role: convoy_base::id::Role,
}

pub(super) struct HttpRequest {
    pub(super) client: IpAddr,
    pub(super) encrypted: bool,
    pub(super) method: Method,
    pub(super) uri: Uri,
    pub(super) headers: HeaderMap,
    pub(super) extensions: Extensions,
    /// The body of a POST. `None` if it was too large or incomplete.
    pub(super) content: Option<Bytes>,
}

impl<S: Sync> FromRequest<S> for HttpRequest {
    type Rejection = HttpResponse;

    async fn from_request(request: Request, _: &S) -> Result<Self, HttpResponse> {
        let (head, body) = request.into_parts();
        let Arrival { client, encrypted, .. } = *head.extensions.get().expect("the server adds it");
        let content = match head.method == Method::POST {
            true if body.size_hint().lower() > MAX_FORM_BYTES as u64 => {
                let text = format!("the request body may have at most {MAX_FORM_BYTES} bytes\n");
                let mut refusal = reply(StatusCode::PAYLOAD_TOO_LARGE, PLAIN, text);
                refusal.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
                return Err(refusal);
            }
            true => to_bytes(body, MAX_FORM_BYTES).await.ok(),
            false => Some(Bytes::new()),
        };
        let (method, uri, headers, extensions) =
            (head.method, head.uri, head.headers, head.extensions);
        Ok(Self { client, encrypted, method, uri, headers, extensions, content })
    }
}

/// The refusal of a request that [`is_rebinding_safe`] rejects.
pub(super) const FOREIGN_HOST: &str = "Use HTTPS, or this node's host-name or address: the request \
                                       may have come from another web site.";

/// The API key in the request, whether valid or not.
pub(super) fn api_key(asked: &HttpRequest) -> Option<&[u8]> {
    asked.headers.get("x-api-key").map(HeaderValue::as_bytes)
}

/// The name of the web monitor's client in the action log.
pub(super) fn author(asked: &HttpRequest, access: &WebAccess) -> String {
    if let Some(user) = asked.extensions.get::<ProxyUser>() {
        return user.author.clone();
    }
    let how = if access.knows(api_key(asked)) { " with an API key" } else { "" };
    format!("web client {}{how}", asked.client)
}

/// Whether a request cannot come from another web site by DNS rebinding. Only then does the
/// client's address, or a proxy at that address, give access to pages.
pub(super) fn is_rebinding_safe(headers: &HeaderMap, encrypted: bool, host_name: &str) -> bool {
    encrypted || names_this_node(headers, host_name)
}

/// Whether the `Host` header is an IP address, or a name that an attacker cannot point at this
/// node.
fn names_this_node(headers: &HeaderMap, host_name: &str) -> bool {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    let uri = host.and_then(|host| format!("http://{host}/").parse::<Uri>().ok());
    let host = uri.as_ref().and_then(Uri::host).unwrap_or_default();
    let host = host.trim_matches(['[', ']']);
    let is_named = [host_name, "localhost"].iter().any(|name| host.eq_ignore_ascii_case(name));
    is_named || host.parse::<IpAddr>().is_ok()
}
