//! One attempt at one message, and the connection over which it was made.

use std::slice;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::Echoes;
use convoy_config::{Config, DomainSettings};
use convoy_message::address::Address;
use convoy_message::outcome::Stage;
use convoy_message::{Class, Outcome, Reason, Status, TlsInfo};
use convoy_outbound::nodes::NodePath;
use convoy_state::meta::directory::Directory;
use convoy_state::model::{Excerpt, OpenRecipient};
use convoy_tls::policy::PolicyInput;

use super::judge::Verdict;

/// The connection details of a delivery attempt.
#[derive(Clone, Debug, Default)]
pub(crate) struct DeliveryPath {
    /// The delivery type: `smtp`, `discard`, `file`, `pipe` or `http-delivery`.
    pub(crate) dlv_type: &'static str,
    /// The connection's source address. If no connection was made, this is the intended address, or
    /// `0.0.0.0` if the system would choose it, as in PowerMTA's records.
    pub(crate) source_ip: String,
    /// The server's IP address.
    pub(crate) destination_ip: String,
    /// The server's name, and the nodes of the connection, once it is open.
    pub(crate) host_name: String,
    pub(crate) nodes: Option<NodePath>,
    /// The ESMTP extensions that the server offered, comma separated.
    pub(crate) esmtp: String,
    /// The TLS protocol and cipher, if the connection was encrypted.
    pub(crate) tls: Option<TlsInfo>,
    /// The certificate verification result, or the reason for using plaintext. Empty until known.
    pub(crate) verdict: &'static str,
    /// The inputs to the TLS policy decision. Messages on the same connection may have stricter or
    /// looser requirements.
    pub(crate) situation: Option<PolicyInput>,
    /// The TLS key exchange group.
    pub(crate) group: &'static str,
    /// The DMARC alignment of the message that was sent; empty if it is not recorded.
    pub(crate) alignment: &'static str,
    /// Whether the server supports the DSN extension and so takes over sending success DSNs.
    pub(crate) passes_dsn: bool,
    /// Whether this is final delivery, as opposed to relaying to another MTA.
    pub(crate) is_final: bool,
    /// Whether the failure may be that of one node, and no second node has had it.
    pub(crate) is_unconfirmed: bool,
    /// Whether the retry comes early, because the source address may work again by then.
    pub(crate) retries_soon: bool,
    /// Whether the connection has failed while the queue had others on the same path.
    pub(crate) is_extra: bool,
    /// Whether all known addresses of the hosts are of the family that the virtual MTA lacks.
    pub(crate) lacks_family: bool,
}

/// One attempt at one message.
#[derive(Clone, Copy)]
pub(crate) struct Attempt<'a> {
    pub(crate) config: &'a Config,
    pub(crate) settings: &'a DomainSettings,
    /// The tenants, whose options apply to their DSNs.
    pub(crate) directory: &'a Directory,
    pub(crate) stored: &'a Excerpt,
    /// The message content; empty if it could not be loaded.
    pub(crate) body: &'a Bytes,
    pub(crate) path: &'a DeliveryPath,
    pub(crate) now: Timestamp,
    /// Whether `suppress-hard-bounces` applies to the outcomes.
    pub(crate) learns: bool,
    /// Whether such a suppression expires unless it is confirmed.
    pub(crate) needs_confirmation: bool,
    /// Whether the message history needs a record of every outcome.
    pub(crate) keeps_history: bool,
    /// Whether circuit breakers count the outcomes.
    pub(crate) feeds_breakers: bool,
    /// Whether circuit breakers count the share of first attempts that are deferred.
    pub(crate) counts_deferrals: bool,
}

/// A negative reply as bounce categories are matched against it.
pub(super) struct Diagnostic {
    /// `status;smtp;reply`.
    pub(super) text: String,
    /// The stage by which to judge whether the reply is about this recipient.
    pub(super) stage: Stage,
    /// The text of the message that the reply may repeat.
    pub(super) echoes: Echoes,
}

impl Attempt<'_> {
    /// The diagnostic of a recipient, if its verdict has a negative reply.
    pub(super) fn diagnostic(
        &self,
        waiting: &OpenRecipient,
        verdict: &Verdict,
    ) -> Option<Diagnostic> {
        verdict.of_reply()?;
        let echoes = echoes(self.stored, slice::from_ref(waiting));
        let has_seen_header = verdict.stage() == Stage::Content;
        Some(Diagnostic {
            text: format!("{};smtp;{}", verdict.outcome.status, verdict.outcome.reply),
            stage: stage(self.stored, waiting, verdict),
            echoes: if has_seen_header { echoes.with_header(self.body) } else { echoes },
        })
    }
}

/// The envelope sender and the given recipients, which a reply may repeat.
pub(crate) fn echoes(stored: &Excerpt, waiting: &[OpenRecipient]) -> Echoes {
    let recipients = waiting.iter().map(|waiting| &stored.recipient(waiting.recipient).address);
    let addresses = stored.envelope.sender.address().into_iter().chain(recipients);
    Echoes::default().with_addresses(addresses.map(Address::unquoted))
}

/// The bounce of a recipient that expires without an attempt. It has the `last` outcome, or the
/// text `untried` if the recipient has never had an attempt.
pub(crate) fn expired(
    config: &Config,
    stored: &Excerpt,
    waiting: &OpenRecipient,
    last: Option<Outcome>,
    untried: &str,
) -> Verdict {
    let Some(last) = last.filter(|_| waiting.attempts > 0) else {
        return Verdict::local(Class::Bounced, Status(4, 4, 7), untried);
    };
    let echoes = echoes(stored, slice::from_ref(waiting));
    Verdict::recalled(config, last, &echoes).because(waiting.reason).expired()
}

fn stage(stored: &Excerpt, waiting: &OpenRecipient, verdict: &Verdict) -> Stage {
    let (stage, outcome) = (verdict.stage(), &verdict.outcome);
    if outcome.class != Class::Bounced {
        return stage;
    }
    // The reply that bounces a whole queue was given for another message.
    if verdict.reason == Some(Reason::QueueBounced) {
        return Stage::Session;
    }
    let envelope = &stored.envelope;
    let recipient = stored.recipient(waiting.recipient);
    let mut same_queue = envelope.recipients.iter().filter(|other| other.queue == recipient.queue);
    let is_shared = stage == Stage::Content && same_queue.nth(1).is_some();
    let sender = envelope.sender.address().map(Address::unquoted).unwrap_or_default();
    stage.for_recipient(&outcome.reply, &sender, &recipient.address.unquoted(), is_shared)
}
