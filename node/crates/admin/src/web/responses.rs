//! Builds responses: their status, their header fields, and redirects.

use std::sync::Arc;
use std::time::Duration;

use convoy_config::model::monitor::WebMonitor;
use hyper::header::{
    CONTENT_SECURITY_POLICY, HOST, HeaderValue, LOCATION, REFERRER_POLICY, RETRY_AFTER,
    STRICT_TRANSPORT_SECURITY, X_CONTENT_TYPE_OPTIONS,
};
use hyper::{HeaderMap, Response, StatusCode, Uri};
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tonic::Code;
use tracing::error;

use super::request::ResponseFormat;
use crate::http::{HttpResponse, PLAIN, reply};

/// Adds the headers that restrict what a browser does with a response.
pub(super) fn add_security_headers<B>(answer: &mut Response<B>, web: &WebMonitor, encrypted: bool) {
    let headers = answer.headers_mut();
    headers.insert(X_CONTENT_TYPE_OPTIONS, HeaderValue::from_static("nosniff"));
    // URLs contain queue names, which must not leak to other sites.
    headers.insert(REFERRER_POLICY, HeaderValue::from_static("no-referrer"));
    // The pages have a policy of their own.
    let policy = HeaderValue::from_static("default-src 'none'; frame-ancestors 'none'");
    headers.entry(CONTENT_SECURITY_POLICY).or_insert(policy);
    let age = format!("max-age={}", web.strict_transport_s);
    if encrypted
        && web.strict_transport_s > 0
        && let Ok(age) = HeaderValue::from_str(&age)
    {
        headers.insert(STRICT_TRANSPORT_SECURITY, age);
    }
}

/// Renders a response on the blocking pool, so that it does not stall the threads that drive
/// Raft.
pub(super) async fn on_blocking_pool(
    permits: &Arc<Semaphore>,
    work: impl Future<Output = HttpResponse> + Send + 'static,
) -> HttpResponse {
    let Ok(turn) = Arc::clone(permits).acquire_owned().await else {
        return reply(StatusCode::SERVICE_UNAVAILABLE, PLAIN, "stopping\n".to_owned());
    };
    let runtime = Handle::current();
    let making = tokio::task::spawn_blocking(move || {
        let _turn = turn;
        runtime.block_on(work)
    });
    making.await.unwrap_or_else(|failed| {
        error!("cannot render a response of the web monitor: {failed}");
        reply(StatusCode::INTERNAL_SERVER_ERROR, PLAIN, "internal error: see the log\n".to_owned())
    })
}

/// The `Content-Type` of a response format.
pub(super) const fn media_type(form: ResponseFormat) -> &'static str {
    match form {
        ResponseFormat::Html => "text/html; charset=utf-8",
        ResponseFormat::Xml => "text/xml; charset=utf-8",
        ResponseFormat::Json => "application/json",
    }
}

pub(super) const fn status_code(code: Code) -> StatusCode {
    match code {
        Code::InvalidArgument | Code::FailedPrecondition => StatusCode::BAD_REQUEST,
        _ => StatusCode::SERVICE_UNAVAILABLE,
    }
}

/// Redirects to the HTTPS URL of a request, with the host that the client named.
pub(super) fn redirect_to_https(headers: &HeaderMap, uri: &Uri) -> HttpResponse {
    let host = headers.get(HOST).and_then(|host| host.to_str().ok());
    match host.zip(uri.path_and_query()) {
        Some((host, target)) => redirect(&format!("https://{host}{target}")),
        None => reply(StatusCode::BAD_REQUEST, PLAIN, "a Host header is required\n".to_owned()),
    }
}

/// Builds a temporary redirect.
pub(super) fn redirect(location: &str) -> HttpResponse {
    let Ok(there) = HeaderValue::from_str(location) else {
        return reply(StatusCode::BAD_REQUEST, PLAIN, "the URL must be ASCII\n".to_owned());
    };
    let mut answer = reply(StatusCode::TEMPORARY_REDIRECT, PLAIN, format!("see {location}\n"));
    answer.headers_mut().insert(LOCATION, there);
    answer
}

/// Tells a client when its lockout ends, rounded up to a whole second.
pub(super) fn add_retry_after<B>(response: &mut Response<B>, left: Duration) {
    let seconds = left.as_secs().saturating_add(1);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from(seconds));
}
