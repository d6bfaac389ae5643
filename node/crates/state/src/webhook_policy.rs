//! The failure policy of event webhooks and accounting webhooks: what a failure says about a
//! request, and the back-off. Performs no I/O.
//!
//! No series of failures proves that the content is at fault. A [`Fault`] may therefore change the
//! size and the order of requests, but is never a reason to discard anything.

use std::time::Duration;

/// The longest pause that an endpoint can ask for.
const MAX_RETRY_AFTER: Duration = Duration::from_secs(3600);

/// What a failure says about the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// Any request would have failed.
    Unavailable,
    /// The endpoint objects to the content.
    Refused,
    /// The endpoint did not finish in time.
    Slow,
    /// Either the endpoint is broken, or it cannot handle the content.
    Unclear,
}

/// Why the endpoint is not known to have accepted a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Failure {
    /// What follows from it.
    pub fault: Fault,
    /// The status of the response; 0 if there was none.
    pub status: u16,
    /// A description, which is only shown.
    pub text: String,
    /// The delay in `Retry-After`.
    pub retry_after: Option<Duration>,
}

impl Failure {
    /// A failure without a response.
    #[must_use]
    pub const fn unanswered(fault: Fault, text: String) -> Self {
        Self { fault, status: 0, text, retry_after: None }
    }
}

/// Classifies a response, and returns its status if the endpoint has accepted the request.
///
/// # Errors
///
/// Fails unless the status is from 200 to 299.
pub fn classify(status: u16, text: String, retry_after: Option<Duration>) -> Result<u16, Failure> {
    let fault = match status {
        200..300 => return Ok(status),
        400 | 413 | 422 => Fault::Refused,
        408 | 504 => Fault::Slow,
        ..200 | 300..400 | 401 | 404 | 405 | 407 | 410 | 429 | 503 => Fault::Unavailable,
        // Web application firewalls answer 403 or 406 to text that they dislike, and a proxy
        // answers 502 if its worker crashes.
        _ => Fault::Unclear,
    };
    Err(Failure { fault, status, text, retry_after })
}

/// Exponential back-off.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The limit of the doubling.
    pub longest: Duration,
}

impl Backoff {
    /// The pause after so many failures in a row, or the one that was `asked` for if it is longer.
    #[must_use]
    pub fn pause(self, failures: u32, asked: Option<Duration>) -> Duration {
        let doubled = self.first.saturating_mul(2u32.saturating_pow(failures.saturating_sub(1)));
        doubled.min(self.longest).max(asked.unwrap_or_default().min(MAX_RETRY_AFTER))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_status_determines_the_fault() {
        for (statuses, expected) in [
            (&[200, 202, 204, 299][..], None),
            (&[400, 413, 422], Some(Fault::Refused)),
            (&[408, 504], Some(Fault::Slow)),
            (&[403, 406, 409, 415, 500, 502, 999], Some(Fault::Unclear)),
            (&[0, 101, 301, 401, 404, 429, 503], Some(Fault::Unavailable)),
        ] {
            for status in statuses {
                let failure = classify(*status, String::new(), None).err();
                assert_eq!(failure.map(|it| it.fault), expected, "{status}");
            }
        }
    }
}
