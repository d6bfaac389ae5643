//! What clients are told, in the form of SparkPost's API.

use bytes::{Bytes, BytesMut};
use convoy_base::id::MessageId;
use convoy_smtp::reply::Reply;
use http_body_util::Full;
use hyper::header::{ALLOW, CONNECTION, CONTENT_TYPE, HeaderValue};
use hyper::{Response, StatusCode};
use serde_json::{Value, json};

/// Faults that an answer lists, and characters of each: all fit into what a connection takes at once, so
/// that nobody waits for a client that does not read.
const MAX_FAULTS: usize = 20;
const MAX_CHARS: usize = 300;

/// Why something is not taken.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fault {
    /// The same for all of a kind.
    pub(super) message: &'static str,
    /// What exactly.
    pub(super) description: String,
    /// SparkPost's number of the kind, or the code that a client of SMTP would get.
    pub(super) code: u16,
}

impl Fault {
    /// Something has a form or a value that cannot be used.
    pub(super) fn invalid(description: impl Into<String>) -> Self {
        let message = "invalid data format/type";
        Self { message, description: description.into(), code: 1300 }
    }

    /// Something has to be there and is not.
    pub(super) fn missing(what: &str) -> Self {
        let description = format!("{what} is required");
        Self { message: "required field is missing", description, code: 1400 }
    }

    fn json(&self) -> Value {
        let Self { message, description, code } = self;
        let description: String = description.chars().take(MAX_CHARS).collect();
        json!({ "message": message, "description": description, "code": code.to_string() })
    }

    fn list(all: &[Self]) -> Value {
        all.iter().take(MAX_FAULTS).map(Self::json).collect()
    }
}

/// An answer on its way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Answer {
    pub(super) status: StatusCode,
    /// JSON.
    pub(super) text: String,
}

impl Answer {
    /// The message is stored.
    pub(super) fn stored(id: MessageId, accepted: usize, rejected: &[Fault]) -> Self {
        let mut results = json!({
            "total_accepted_recipients": accepted,
            "total_rejected_recipients": rejected.len(),
            "id": id.to_string(),
        });
        if !rejected.is_empty() {
            results["rcpt_to_errors"] = Fault::list(rejected);
        }
        Self { status: StatusCode::OK, text: json!({ "results": results }).to_string() }
    }

    /// It is not, or nothing was asked that could be done.
    pub(super) fn refused(status: StatusCode, faults: &[Fault]) -> Self {
        Self { status, text: json!({ "errors": Fault::list(faults) }).to_string() }
    }

    /// The same for a reason that has the form of an SMTP reply. What is transient may be sent again.
    pub(super) fn refused_by(reply: &Reply) -> Self {
        let mut line = BytesMut::new();
        reply.write(&mut line);
        let (status, message) = match reply.is_transient() {
            true => (StatusCode::SERVICE_UNAVAILABLE, "not accepted now"),
            false => (StatusCode::BAD_REQUEST, "not accepted"),
        };
        let description = String::from_utf8_lossy(&line).trim_end().to_owned();
        Self::refused(status, &[Fault { message, description, code: reply.code() }])
    }

    pub(super) fn response(self) -> Response<Full<Bytes>> {
        let mut response = Response::new(Full::new(Bytes::from(self.text)));
        *response.status_mut() = self.status;
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
        if self.status == StatusCode::METHOD_NOT_ALLOWED {
            headers.insert(ALLOW, HeaderValue::from_static("POST"));
        }
        if self.status == StatusCode::FORBIDDEN {
            // A stranger does not keep its place.
            headers.insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }
}
