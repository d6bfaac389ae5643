//! Responses of the submission API, in the format of SparkPost's API.

use bytes::{Bytes, BytesMut};
use convoy_base::id::MessageId;
use convoy_smtp::reply::{Remedy, Reply};
use http_body_util::Full;
use hyper::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue, RETRY_AFTER};
use hyper::{Response, StatusCode};
use serde_json::{Value, json};

use crate::replies::busy;
use crate::tenants::refusal::remedy;

/// Maximum number of errors in a response, and maximum characters of each. With these limits a
/// response fits in the socket's send buffer, so the server never waits for a client that does not
/// read.
pub(super) const MAX_ERRORS: usize = 20;
const MAX_CHARS: usize = 300;
/// How long a client is asked to wait after a temporary refusal whose cause suggests no time.
const RETRY_SECONDS: u16 = 5;
/// The code of [`ApiError::busy`].
const BUSY_CODE: u16 = 452;

/// Why a request or a recipient is rejected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiError {
    /// A fixed text for this kind of error.
    pub(super) message: &'static str,
    /// The details of this particular error.
    pub(super) description: String,
    /// SparkPost's code for this kind of error, or the reply code that an SMTP client would get.
    pub(super) code: u16,
}

impl ApiError {
    /// An error for a field with an invalid format or value.
    pub(super) fn invalid(description: impl Into<String>) -> Self {
        let message = "invalid data format/type";
        Self { message, description: description.into(), code: 1300 }
    }

    /// An error for a required field that is missing.
    pub(super) fn missing(what: &str) -> Self {
        let description = format!("{what} is required");
        Self { message: "required field is missing", description, code: 1400 }
    }

    /// An error in a template, or in applying it to a recipient's data.
    pub(super) fn template(description: impl Into<String>) -> Self {
        let message = "substitution language syntax error in template content";
        Self { message, description: description.into(), code: 3000 }
    }

    /// An error for a message that exceeds the size limit.
    pub(super) const fn too_big(description: String) -> Self {
        Self { message: "message too big", description, code: 552 }
    }

    /// An error for work that the node has no memory for at the moment.
    pub(super) const fn busy() -> Self {
        Self { message: "not accepted now", description: String::new(), code: BUSY_CODE }
    }

    /// The reply for a message that cannot be built.
    pub(super) fn into_reply(self) -> Reply {
        if self.code == BUSY_CODE { busy() } else { Reply::new(554, 6, 0, self.description) }
    }

    pub(super) fn needs_smtputf8() -> Self {
        Self::invalid("UTF-8 in addresses and headers needs allow-smtputf8")
    }

    /// A warning about a part of an accepted request.
    pub(super) const fn ignored(description: String) -> Self {
        Self { message: "ignored", description, code: 200 }
    }

    fn json(&self) -> Value {
        let Self { message, description, code } = self;
        let description: String = description.chars().take(MAX_CHARS).collect();
        json!({ "message": message, "description": description, "code": code.to_string() })
    }

    fn list(all: &[Self]) -> Value {
        all.iter().take(MAX_ERRORS).map(Self::json).collect()
    }
}

/// A response to be sent to the client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ApiResponse {
    pub(super) status: StatusCode,
    /// The JSON body.
    pub(super) text: String,
    /// The value of `Retry-After`, if it is not the default.
    retry_seconds: Option<u16>,
}

impl ApiResponse {
    pub(super) const fn new(status: StatusCode, text: String) -> Self {
        Self { status, text, retry_seconds: None }
    }

    /// Sets `Retry-After`; `None` selects the default.
    pub(super) fn retry_after(self, seconds: Option<u64>) -> Self {
        Self { retry_seconds: seconds.map(|it| u16::try_from(it).unwrap_or(u16::MAX)), ..self }
    }

    /// The response for a stored message.
    pub(super) fn stored(
        id: MessageId,
        accepted: usize,
        rejected: &[ApiError],
        warnings: &[ApiError],
    ) -> Self {
        let mut results = json!({
            "total_accepted_recipients": accepted,
            "total_rejected_recipients": rejected.len(),
            "id": id.to_string(),
        });
        if !rejected.is_empty() {
            results["rcpt_to_errors"] = ApiError::list(rejected);
        }
        if !warnings.is_empty() {
            results["warnings"] = ApiError::list(warnings);
        }
        Self::new(StatusCode::OK, json!({ "results": results }).to_string())
    }

    /// The response for a rejected or invalid request.
    pub(super) fn refused(status: StatusCode, faults: &[ApiError]) -> Self {
        Self::new(status, json!({ "errors": ApiError::list(faults) }).to_string())
    }

    /// The response for a request that could not be turned into messages.
    pub(super) fn unparsed(faults: &[ApiError]) -> Self {
        if faults.iter().any(|fault| fault.code == BUSY_CODE) {
            return Self::from_reply(&busy());
        }
        Self::refused(StatusCode::BAD_REQUEST, faults)
    }

    /// Converts an SMTP rejection into a response. A transient reply becomes status 503, or 429 if
    /// the tenant must wait. The client may retry both. A request that exceeds a limit of its tenant
    /// by itself gets 413, because a retry cannot succeed.
    pub(super) fn from_reply(reply: &Reply) -> Self {
        let description = reply_line(reply);
        let (status, message, retry_seconds) = match remedy(reply) {
            Some(Remedy::Split) => (StatusCode::PAYLOAD_TOO_LARGE, "too large", None),
            Some(Remedy::Wait(time)) => (StatusCode::TOO_MANY_REQUESTS, "too many requests", time),
            None if reply.is_transient() => {
                (StatusCode::SERVICE_UNAVAILABLE, "not accepted now", None)
            }
            None => (StatusCode::BAD_REQUEST, "not accepted", None),
        };
        // The reply's code would suggest that a retry of an oversized request can succeed.
        let code = if status == StatusCode::PAYLOAD_TOO_LARGE { 413 } else { reply.code() };
        Self { retry_seconds, ..Self::refused(status, &[ApiError { message, description, code }]) }
    }

    pub(super) fn into_http(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(Bytes::from(self.text)));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static("POST"));
        }
        if matches!(self.status, StatusCode::TOO_MANY_REQUESTS | StatusCode::SERVICE_UNAVAILABLE) {
            headers.insert(
                RETRY_AFTER,
                HeaderValue::from(self.retry_seconds.unwrap_or(RETRY_SECONDS)),
            );
        }
        if matches!(self.status, StatusCode::FORBIDDEN | StatusCode::PAYLOAD_TOO_LARGE) {
            // An unauthorised client must not keep a connection slot, and an oversized body is not
            // read to its end.
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}

/// A reply as an SMTP client would get it, without the final CRLF.
pub(super) fn reply_line(reply: &Reply) -> String {
    let mut line = BytesMut::new();
    reply.write(&mut line);
    String::from_utf8_lossy(&line).trim_end().to_owned()
}
