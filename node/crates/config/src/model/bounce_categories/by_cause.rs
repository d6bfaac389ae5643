//! Which bounce categories fit a reply's cause and scope (its *reading*), and which one applies if
//! the reply's wording does not decide between them.

use crate::model::builtin_categories::{BLOCK_CATEGORIES, HARD_CATEGORIES, OTHER};
use crate::model::reply_table::{Cause, Reading, Scope};

/// The category that a reading implies. It applies unless [`allows`] lets the wording decide.
pub(super) fn implied(reading: Reading, status: &str) -> Option<&'static str> {
    match reading.cause {
        Cause::Rate if reading.scope == Some(Scope::Mailbox) => Some("quota-issues"),
        Cause::MailboxFull => Some("quota-issues"),
        Cause::InvalidSender => Some("invalid-sender"),
        Cause::Authentication | Cause::ReverseDns | Cause::Tls => Some("policy-related"),
        Cause::Content => is_about_size_or_format(status).then_some("content-related"),
        // Applications bar a contact after a `policy-related` bounce, which no limit justifies.
        Cause::Greylisting
        | Cause::Rate
        | Cause::Connections
        | Cause::MessagesPerConnection
        | Cause::TooManyRecipients
        | Cause::DomainsPerTransaction => {
            Some(if status.starts_with('4') { "policy-related" } else { OTHER })
        }
        Cause::Unknown
        | Cause::BadMailbox
        | Cause::Policy
        | Cause::Reputation
        | Cause::Listed
        | Cause::Blocked => None,
    }
}

/// Whether the wording may choose `category`.
pub(super) fn allows(reading: Reading, status: &str, category: &str) -> bool {
    let is_block = BLOCK_CATEGORIES.contains(&category) || category == "content-related";
    let is_hard = HARD_CATEGORIES.contains(&category);
    match reading.cause {
        // Spectrum reports its limits as `sender rejected`, and names them only by a code.
        Cause::Rate | Cause::Connections if !reading.is_narrow() => category == "invalid-sender",
        _ if implied(reading, status).is_some() => false,
        // An address is removed permanently, so the wording must confirm that it is dead.
        Cause::Unknown | Cause::BadMailbox => true,
        _ if reading.is_temporary && status.starts_with('5') => !is_block && !is_hard,
        // Without a scope, this reading rests on general words such as `access denied`.
        Cause::Policy => reading.scope.is_none() || !is_hard,
        _ => !is_hard && category != "quota-issues",
    }
}

fn is_about_size_or_format(status: &str) -> bool {
    let rest = status.get(2..).unwrap_or_default();
    matches!(rest, "2.3" | "3.4") || (rest.starts_with("6.") && rest != "6.0")
}
