//! Fetches an MTA-STS policy file over HTTPS (RFC 8461 3.3).

use std::path::PathBuf;

use convoy_tls::mta_sts::{POLICY_MAX_BYTES, Policy};
use convoy_tls::tlsrpt_event::ResultType;

use crate::client::{Answered, Ask, Web, WebError};

/// An error from fetching a policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{detail}")]
pub struct FetchFault {
    /// The result type for TLS reports.
    pub result: ResultType,
    /// A description of the error, without a full stop.
    pub detail: String,
}

/// Fetches the policy of `domain`, whose TXT record announces `id`.
///
/// # Errors
///
/// Fails if the policy cannot be fetched or is invalid.
pub async fn fetch(
    web: &Web,
    domain: &str,
    id: &str,
    port: u16,
    authorities: Option<PathBuf>,
) -> Result<Policy, FetchFault> {
    let host = format!("mta-sts.{domain}");
    let path = "/.well-known/mta-sts.txt";
    let ask = Ask { host: &host, port, path, body: None, most: POLICY_MAX_BYTES };
    let answered = web.ask(ask, authorities).await.map_err(|error| FetchFault::of(&error))?;
    Ok(read(&answered)?.with_id(id))
}

impl FetchFault {
    fn of(error: &WebError) -> Self {
        let result = match error {
            WebError::Certificate(_) => ResultType::StsWebpkiInvalid,
            WebError::TooLarge(_) => ResultType::StsPolicyInvalid,
            WebError::Name(..)
            | WebError::Failed(_)
            | WebError::Unanswered(_)
            | WebError::Timeout
            | WebError::Authorities(_) => ResultType::StsPolicyFetchError,
        };
        Self { result, detail: format!("the MTA-STS policy cannot be fetched: {error}") }
    }
}

fn read(answered: &Answered) -> Result<Policy, FetchFault> {
    let fetch = |detail| FetchFault { result: ResultType::StsPolicyFetchError, detail };
    let invalid = |detail| FetchFault { result: ResultType::StsPolicyInvalid, detail };
    if answered.status != 200 {
        let status = answered.status;
        return Err(fetch(format!("the web server answered {status} instead of the policy")));
    }
    if answered.media_type != "text/plain" {
        let kind = &answered.media_type;
        return Err(invalid(format!("the policy comes as {kind:?} instead of text/plain")));
    }
    let text = std::str::from_utf8(&answered.body);
    let text = text.map_err(|_| invalid("the policy is no UTF-8 text".to_owned()))?;
    Policy::parse(text).map_err(|fault| invalid(fault.to_string()))
}

#[cfg(test)]
mod tests;
