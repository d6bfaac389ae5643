//! Carries the requests to the CA, most of them from `instant-acme`, over the node's HTTPS client.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use convoy_config::syntax::url::WebUrl;
use convoy_dns::Resolve;
use convoy_http::client::{HttpsClient, HttpsError};
use futures_util::future::BoxFuture;
use http_body_util::BodyExt as _;
use hyper::header::RETRY_AFTER;
use hyper::{Request, Response};
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient};
use serde_json::Value;

/// Maximum size of a response. The largest is a certificate chain.
const MAX_RESPONSE_BYTES: usize = 128 << 10;
/// The longest `Retry-After` that is obeyed, which is the longest period of Let's Encrypt's limits.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(7 * 86_400);

/// The client of one attempt.
#[derive(Clone)]
pub(super) struct Transport {
    client: Arc<HttpsClient>,
    ca_file: Option<PathBuf>,
    /// The library does not report the `Retry-After` of an error response.
    retry_after: Arc<Mutex<Option<Duration>>>,
}

impl Transport {
    pub(super) fn new(dns: Arc<dyn Resolve>, ca_file: Option<PathBuf>) -> Self {
        Self {
            client: Arc::new(HttpsClient::for_services(dns)),
            ca_file,
            retry_after: Arc::default(),
        }
    }

    /// The wait that the latest response asked for.
    pub(super) fn retry_after(&self) -> Option<Duration> {
        *self.retry_after.lock()
    }

    /// Gets a JSON document that needs no account.
    pub(super) async fn get_json(&self, url: &str) -> Result<Value, String> {
        let request = Request::get(url).body(Bytes::new());
        let request = request.map_err(|_| "the CA names an invalid URL".to_owned())?;
        let response = Box::pin(self.exchange(request)).await?;
        if !response.status().is_success() {
            return Err(format!("{url} responds with HTTP status {}", response.status()));
        }
        serde_json::from_slice(response.body()).map_err(|_| format!("{url} responds without JSON"))
    }

    async fn send(self, request: Request<BodyWrapper<Bytes>>) -> Result<BytesResponse, String> {
        let (head, body) = request.into_parts();
        let Ok(body) = body.collect().await;
        let response = self.exchange(Request::from_parts(head, body.to_bytes())).await?;
        let (parts, body) = response.into_parts();
        Ok(BytesResponse { parts, body: Box::new(body) })
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, String> {
        let uri = request.uri().to_string();
        let url = uri.parse::<WebUrl>().ok().filter(|url| url.encrypted);
        let url = url.ok_or_else(|| format!("the CA names {uri}, which is no HTTPS URL"))?;
        let sent = self.client.send(&url, request, MAX_RESPONSE_BYTES, self.ca_file.clone()).await;
        let (mut parts, body) = sent.map_err(|error| unanswered(&url, &error))?.into_parts();
        let asked = parts.headers.remove(RETRY_AFTER);
        let wait = asked.and_then(|value| parse_wait(value.to_str().ok()?, Timestamp::now()));
        *self.retry_after.lock() = wait;
        // The library adds the value to the time without a check for overflow.
        if let Some(wait) = wait {
            parts.headers.insert(RETRY_AFTER, wait.as_secs().max(1).into());
        }
        if !parts.status.is_success() && !body.trim_ascii_start().starts_with(b"{") {
            return Err(format!("{url} responds with HTTP status {}", parts.status));
        }
        Ok(Response::from_parts(parts, body))
    }
}

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let transport = self.clone();
        Box::pin(async move {
            Box::pin(transport.send(request)).await.map_err(|text| Error::Other(text.into()))
        })
    }
}

fn unanswered(url: &WebUrl, error: &HttpsError) -> String {
    let is_trust = matches!(error, HttpsError::Certificate(_) | HttpsError::Authorities(_));
    let help = if is_trust { "; acme-ca-file names the CAs that are trusted for it" } else { "" };
    format!("no response from {url}: {error}{help}")
}

/// Reads a `Retry-After`, which is in seconds or a date (RFC 9110 10.2.3).
fn parse_wait(text: &str, now: Timestamp) -> Option<Duration> {
    let wait = match text.trim().parse() {
        Ok(seconds) => Duration::from_secs(seconds),
        Err(_) => {
            let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
            Timestamp(u64::try_from(date.as_millisecond()).ok()?).since(now)
        }
    };
    Some(wait.min(MAX_RETRY_AFTER))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn retry_after_is_read_in_both_forms_and_bounded() {
        for (text, seconds) in [
            ("120", Some(120)),
            ("Thu, 01 Jan 1970 00:10:00 GMT", Some(540)),
            ("Thu, 01 Jan 1970 00:00:01 GMT", Some(0)),
            ("18446744073709551615", Some(MAX_RETRY_AFTER.as_secs())),
            ("soon", None),
        ] {
            assert_eq!(parse_wait(text, Timestamp(60_000)), seconds.map(Duration::from_secs));
        }
    }
}
