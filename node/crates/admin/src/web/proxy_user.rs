//! Finds the user that an authenticating proxy names, for all paths of the listener.
//!
//! Such a user has only the role of its groups: neither the proxy's address nor a key adds to it.

use std::sync::Arc;

use axum::Extension;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use hyper::StatusCode;
use hyper::header::HeaderValue;
use serde_json::json;

use super::handler::Pages;
use super::request_headers::{FOREIGN_HOST, ProxyUser, is_rebinding_safe};
use super::responses::add_security_headers;
use super::token_clients::API_PREFIX;
use crate::actions::access_log::record_refusal;
use crate::http::{Arrival, HttpResponse, PLAIN, reply};

pub(super) async fn identify(
    State(pages): State<Arc<Pages>>,
    Extension(arrival): Extension<Arrival>,
    mut request: Request,
    next: Next,
) -> Response {
    match pages.add_proxy_user(&mut request, arrival) {
        Some(refusal) => refusal.into_response(),
        None => next.run(request).await,
    }
}

impl Pages {
    /// Adds the [`ProxyUser`] to a request that has one. Returns a refusal if that user cannot be
    /// believed or has no role.
    fn add_proxy_user(&self, request: &mut Request, arrival: Arrival) -> Option<HttpResponse> {
        let Arrival { socket, encrypted, .. } = arrival;
        let config = self.port.config();
        let (web, headers) = (&config.server.web, request.headers());
        let proxy = Some(web.access.auth_proxy()).filter(|proxy| proxy.trusted.hold(socket))?;
        let found =
            proxy.user(|name| headers.get_all(name).iter().map(HeaderValue::as_bytes).collect());
        let found = found.transpose()?.map(|(name, role)| (format!("user {name}"), role));
        let text = match found {
            Err(text) => text,
            // A browser on the proxy's machine could otherwise be made to name any user.
            Ok(_) if !is_rebinding_safe(headers, encrypted, &config.server.host_name) => {
                FOREIGN_HOST.to_owned()
            }
            Ok((author, Some(role))) => {
                request.extensions_mut().insert(ProxyUser { author, role });
                return None;
            }
            Ok((author, None)) => {
                let line = format!("{} {}", request.method(), request.uri().path());
                record_refusal(&self.ports, &author, &line);
                format!("no group of {author} has a role: see http-auth-group")
            }
        };
        let mut response = refusal(request.uri().path(), &text);
        add_security_headers(&mut response, web, encrypted);
        Some(response)
    }
}

/// A refusal in the format that the clients of `path` expect.
fn refusal(path: &str, text: &str) -> HttpResponse {
    if !path.starts_with(API_PREFIX) {
        return reply(StatusCode::FORBIDDEN, PLAIN, format!("{text}\n"));
    }
    let body = json!({"error": {"code": "permission_denied", "message": text}});
    reply(StatusCode::FORBIDDEN, "application/json", body.to_string())
}
