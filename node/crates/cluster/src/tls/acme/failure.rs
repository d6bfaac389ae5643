//! Why an attempt failed, in words for the operator, and what the next attempt can still use.

use instant_acme::{Error, Problem};

/// Maximum length of a reason in characters. The CA supplies most of it.
const MAX_REASON_CHARS: usize = 2000;
const ERROR_PREFIX: &str = "urn:ietf:params:acme:error:";

/// What a failure has made useless.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Void {
    /// The next attempt continues the order, which the CA may have completed.
    Nothing,
    Order,
    /// The account, and its order with it.
    Account,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub(super) void: Void,
    /// One line without control characters.
    pub(super) reason: String,
}

impl Failure {
    pub(super) fn new(void: Void, reason: &str) -> Self {
        let printable = reason.chars().map(|c| if c.is_control() { ' ' } else { c });
        Self { void, reason: printable.take(MAX_REASON_CHARS).collect() }
    }

    /// A failure of this node, such as that of its crypto library.
    pub(super) fn local(error: impl std::fmt::Display) -> Self {
        Self::new(Void::Nothing, &error.to_string())
    }

    /// The failure of a request that names no order or authorisation. `unauthorized` then means
    /// that the account is deactivated (RFC 8555 7.3.6).
    pub(super) fn of_account(error: Error) -> Self {
        match &error {
            Error::Api(problem) if kind(problem) == "unauthorized" => {
                Self { void: Void::Account, ..Self::from(error) }
            }
            _ => Self::from(error),
        }
    }
}

/// Whether the CA objects to a contact address. Some CAs report that as `malformed`.
pub(super) fn rejects_contact(error: &Error) -> bool {
    let kinds = ["invalidContact", "unsupportedContact", "invalidEmail", "malformed"];
    matches!(error, Error::Api(problem) if kinds.contains(&kind(problem)))
}

/// Whether the CA refuses a request because of a rate limit.
pub(super) fn is_rate_limited(error: &Error) -> bool {
    matches!(error, Error::Api(problem) if kind(problem) == "rateLimited")
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        let reason = match error {
            Error::Api(problem) => {
                return Self::new(voids(&problem), &format!("the CA says: {}", words(&problem)));
            }
            Error::Json(error) => format!("the CA's response is not valid ACME: {error}"),
            Error::Timeout(_) => "the CA did not finish the order in time".to_owned(),
            other => other.to_string(),
        };
        Self::new(Void::Nothing, &reason)
    }
}

fn kind(problem: &Problem) -> &str {
    let kind = problem.r#type.as_deref().unwrap_or_default();
    kind.strip_prefix(ERROR_PREFIX).unwrap_or(kind)
}

fn voids(problem: &Problem) -> Void {
    match kind(problem) {
        "accountDoesNotExist" => Void::Account,
        "badNonce" | "orderNotReady" | "rateLimited" | "serverInternal" => Void::Nothing,
        _ => Void::Order,
    }
}

/// The CA's own description of a problem (RFC 8555 6.7).
pub(super) fn words(problem: &Problem) -> String {
    let detail = problem.detail.as_deref().unwrap_or("no details");
    let parts: String = problem.subproblems.iter().map(|part| format!("; {part}")).collect();
    format!("{detail} ({}){parts}", kind(problem))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(kind: &str, detail: &str) -> Error {
        let (r#type, detail) = (Some(format!("{ERROR_PREFIX}{kind}")), Some(detail.to_owned()));
        Error::Api(Problem { r#type, detail, status: None, subproblems: Vec::new() })
    }

    fn failure(kind: &str, detail: &str) -> Failure {
        error(kind, detail).into()
    }

    #[test]
    fn a_deactivated_account_is_replaced_and_a_rejected_contact_is_told_apart() {
        assert_eq!(Failure::of_account(error("unauthorized", "")).void, Void::Account);
        assert_eq!(Failure::of_account(error("rateLimited", "")).void, Void::Nothing);
        assert_eq!(failure("unauthorized", "").void, Void::Order, "a failed validation");
        assert!(rejects_contact(&error("invalidContact", "")));
        assert!(!rejects_contact(&error("unauthorized", "")));
    }

    #[test]
    fn the_words_of_the_ca_stay_one_bounded_line() {
        let limited = failure("rateLimited", "too\nmany\x1b[0m");
        assert_eq!(limited.reason, "the CA says: too many [0m (rateLimited)");
        assert_eq!(limited.void, Void::Nothing);
        let long = failure("accountDoesNotExist", &"ü".repeat(5000));
        assert_eq!((long.reason.chars().count(), long.void), (MAX_REASON_CHARS, Void::Account));
        assert_eq!(failure("badCSR", "").void, Void::Order);
    }
}
