//! The parameters of a query or a form, with their limits.

use std::time::Duration;

use axum::extract::{FromRequest, Request};
use convoy_admin::web::ConsoleConnection;
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::time::timeout;

use crate::access::is_cross_site;
use crate::response::{Response, refusal};

const MAX_FORM_BYTES: usize = 16 << 10;
const FORM_TIMEOUT: Duration = Duration::from_secs(5);
const MAX_PARAMETERS: usize = 32;
const MAX_VALUE_BYTES: usize = 4096;

/// A request of anyone, with the query of a GET or the form of a POST.
pub(crate) struct Visit {
    pub(crate) head: Parts,
    pub(crate) connection: ConsoleConnection,
    pub(crate) parameters: Parameters,
}

impl<S: Sync> FromRequest<S> for Visit {
    type Rejection = Response;

    async fn from_request(request: Request, _: &S) -> Result<Self, Response> {
        let (mut head, body) = request.into_parts();
        let parameters = if head.method == Method::POST {
            let read = timeout(FORM_TIMEOUT, axum::body::to_bytes(body, MAX_FORM_BYTES)).await;
            if is_cross_site(&head.headers) {
                return Err(refusal(StatusCode::FORBIDDEN, "Another web site sent this form."));
            }
            let text = format!("The form is incomplete, or has over {MAX_FORM_BYTES} bytes.");
            read.ok().and_then(Result::ok).ok_or(text).and_then(|form| Parameters::parse(&form))
        } else {
            Parameters::parse(head.uri.query().unwrap_or_default().as_bytes())
        };
        let parameters = parameters.map_err(|text| refusal(StatusCode::BAD_REQUEST, &text))?;
        let connection = head.extensions.remove().expect("the listener adds it");
        Ok(Self { head, connection, parameters })
    }
}

/// Decoded names and values.
#[derive(Clone, Debug, Default)]
pub(crate) struct Parameters(Vec<(String, String)>);

impl Parameters {
    /// Decodes `application/x-www-form-urlencoded` text. The error is a sentence for the visitor.
    pub(crate) fn parse(encoded: &[u8]) -> Result<Self, String> {
        let pairs = form_urlencoded::parse(encoded).into_owned();
        let pairs: Vec<_> = pairs.take(MAX_PARAMETERS + 1).collect();
        if pairs.len() > MAX_PARAMETERS {
            return Err(format!("A request may have at most {MAX_PARAMETERS} parameters."));
        }
        if pairs.iter().any(|(_, value)| value.len() > MAX_VALUE_BYTES) {
            return Err(format!("A parameter may have at most {MAX_VALUE_BYTES} bytes."));
        }
        Ok(Self(pairs))
    }

    /// The first value of `name` without surrounding white space. It is empty if there is none.
    pub(crate) fn get(&self, name: &str) -> &str {
        self.exact(name).unwrap_or_default().trim()
    }

    /// The first value of `name` with any surrounding spaces, if there is one.
    pub(crate) fn exact(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(known, _)| known == name).map(|(_, value)| value.as_str())
    }

    /// Every name with its exact value.
    pub(crate) fn pairs(&self) -> impl Iterator<Item = (&str, &str)> {
        self.0.iter().map(|(name, value)| (name.as_str(), value.as_str()))
    }

    /// The value of `name`, if it is a whole number.
    pub(crate) fn number(&self, name: &str) -> Option<u64> {
        self.get(name).parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_decoded_and_trimmed() {
        let parameters = Parameters::parse(b"a=+x%2Fy+&n=12&a=second").unwrap();
        assert_eq!((parameters.get("a"), parameters.get("absent")), ("x/y", ""));
        assert_eq!((parameters.number("n"), parameters.number("a")), (Some(12), None));
    }

    #[test]
    fn input_beyond_the_limits_is_refused() {
        let value = |bytes| format!("a={}", "x".repeat(bytes));
        for (encoded, is_valid) in [
            ("a=1&".repeat(MAX_PARAMETERS), true),
            ("a=1&".repeat(MAX_PARAMETERS + 1), false),
            (value(MAX_VALUE_BYTES), true),
            (value(MAX_VALUE_BYTES + 1), false),
        ] {
            assert_eq!(Parameters::parse(encoded.as_bytes()).is_ok(), is_valid);
        }
    }
}
