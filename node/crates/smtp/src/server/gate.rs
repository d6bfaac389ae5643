//! The trait through which the caller of the server state machine can reject a sender or recipient,
//! by limits that the session does not know, such as a tenant's quota.

use convoy_config::settings::SourceSettings;

use crate::command::MailFrom;
use crate::reply::Reply;

/// A transaction as it would be if the current command were accepted.
pub struct ProposedMail<'a> {
    /// The source settings that apply to the client.
    pub settings: &'a SourceSettings,
    /// The authenticated user, if any.
    pub user: Option<&'a str>,
    /// The envelope sender and the parameters of `MAIL FROM`.
    pub mail: &'a MailFrom,
    /// The number of recipients, which is 0 at `MAIL` and `XMRG`.
    pub recipients: usize,
}

/// Decides whether a transaction may begin or grow.
pub trait Gate: Send + Sync {
    /// The reply with which the command is rejected, if it is. Must not block.
    fn refusal(&self, proposed: &ProposedMail<'_>) -> Option<Reply>;
}
