//! Builds HTTP responses, each with the console's content security policy.

use askama::Template;
use bytes::Bytes;
use http_body_util::Full;
use hyper::StatusCode;
use hyper::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HeaderValue, LOCATION};
use tracing::error;

use crate::{assets, links};

pub(crate) type Response = hyper::Response<Full<Bytes>>;

const PLAIN: &str = "text/plain; charset=utf-8";

/// Allows no inline script or style, and nothing from another origin.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; \
    connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'";

/// A response that must not be cached.
pub(crate) fn new(media_type: &'static str, body: impl Into<Bytes>) -> Response {
    let mut response = Response::new(Full::new(body.into()));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(media_type));
    headers.insert(CACHE_CONTROL, HeaderValue::from_static("no-store"));
    headers.insert(CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    response
}

pub(crate) fn with_status(status: StatusCode, mut response: Response) -> Response {
    *response.status_mut() = status;
    response
}

pub(crate) fn html(page: &impl Template) -> Response {
    page.render().map(|text| new("text/html; charset=utf-8", text)).unwrap_or_else(|failed| {
        error!("cannot render a page of the console: {failed}");
        with_status(StatusCode::INTERNAL_SERVER_ERROR, new(PLAIN, "internal error: see the log\n"))
    })
}

/// Redirects to a URL of the console, which the browser then requests with GET.
pub(crate) fn redirect(location: &str) -> Response {
    let location = HeaderValue::from_str(location).unwrap_or(HeaderValue::from_static(links::HOME));
    let mut response = with_status(StatusCode::SEE_OTHER, new(PLAIN, ""));
    response.headers_mut().insert(LOCATION, location);
    response
}

#[derive(Template)]
#[template(path = "refusal.html")]
struct Refusal<'a> {
    title: &'a str,
    text: &'a str,
}

/// A page that says why a request was refused.
pub(crate) fn refusal(status: StatusCode, text: &str) -> Response {
    let page = Refusal { title: status.canonical_reason().unwrap_or_default(), text };
    with_status(status, html(&page))
}

/// An asset, which any client may read.
pub(crate) fn asset(media_type: &'static str, text: &'static str) -> Response {
    let mut response = new(media_type, text);
    let indefinitely = HeaderValue::from_static("max-age=31536000, immutable");
    response.headers_mut().insert(CACHE_CONTROL, indefinitely);
    response
}
