//! Why Convoy has decided a recipient's outcome itself, either without an SMTP reply or against its
//! code. Examples are a suppressed recipient, and a 5xx reply that only defers the mail.
//!
//! Code that needs to know this must match on a [`Reason`]. The sentence in
//! [`crate::Outcome::reason`] is for people and for accounting files, and may have further details.

use std::fmt;
use std::net::IpAddr;

/// Convoy's reason for an outcome. Its `Display` form is the sentence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// The recipient is in a suppression list.
    Suppressed,
    /// It is there because it or its domain has bounced.
    SuppressedAfterBounce,
    /// An operator has deleted the recipient.
    Deleted,
    /// The message lacks a required DKIM signature.
    Unsigned,
    /// The message's body cannot be read.
    BodyDamaged,
    /// The recipient's domain does not exist.
    NoSuchDomain,
    /// A reply pattern has bounced the recipient, skipped the host or deferred the queue.
    Pattern,
    /// A reply pattern has bounced the whole queue, perhaps for the reply to another message.
    QueueBounced,

    /// The reply table knows that the cause of a 5xx reply passes.
    Temporary,
    /// A 5xx reply defers the queue, or is one customer's block at a shared provider.
    MayPass,
    /// The message has disabled this source address, and may disable no other.
    HasDisabled(IpAddr),
    /// The reply table does not know a 5xx reply to MAIL.
    UnknownSenderRefusal,
    /// Only one node has got the 5xx reply.
    OneNodeRefused,
    /// The server has blocked the message's source address and a second one.
    SecondAddressRefused,

    /// The server wants TLS after a fallback to plaintext.
    FellBackToPlaintext,
    /// The same, by a rule that the reply does not name and that may not be about TLS.
    DeniedInPlaintext,
    /// The server demands TLS without offering it.
    TlsNotOffered,
    /// A smart host demands TLS, which the configuration turns off.
    TlsSwitchedOff,
    /// A smart host demands AUTH, for which the configuration has no credentials.
    NoCredentials,
    /// A smart host does not relay after a successful AUTH.
    RelayDenied,
    /// A smart host has closed or limited the account.
    AccountRefused,
    /// A smart host no longer accepts passwords.
    LoginRetired,
    /// The server has refused BDAT, so the next attempt uses DATA.
    BdatRefused,
    /// The message needs an extension, and the session has fallen back to HELO.
    NeedsEhlo,

    /// The refusal belongs to an active wave.
    WaveHeld,
    /// The first attempt waits, because the provider refuses all mail.
    WaveUntried,
    /// The refusal may belong to a wave, and is deferred once.
    WaveRecheck,
    /// The history or the leader of the meta group has not answered.
    WaveUnjudged,
    /// The refusal belongs to an expired wave.
    WaveExpired,
}

impl Reason {
    /// Whether the outcome is due to a wave of refusals, and so says nothing about the mail.
    #[must_use]
    pub const fn is_wave(self) -> bool {
        use Reason::{WaveExpired, WaveHeld, WaveRecheck, WaveUnjudged, WaveUntried};
        matches!(self, WaveHeld | WaveUntried | WaveRecheck | WaveUnjudged | WaveExpired)
    }

    /// Whether a recipient gets only a few deferrals for this reason. Replicas count them, so the
    /// answer for a released reason never changes.
    #[must_use]
    pub const fn is_limited(self) -> bool {
        matches!(self, Self::UnknownSenderRefusal | Self::DeniedInPlaintext | Self::WaveUnjudged)
    }

    /// The sentence, or its beginning if it names an address.
    #[must_use]
    pub const fn sentence(self) -> &'static str {
        match self {
            Self::Suppressed | Self::SuppressedAfterBounce => "recipient is in suppression list",
            Self::Deleted => "deleted by administrator",
            Self::Unsigned => "not sent without a DKIM signature",
            Self::BodyDamaged => "message body is damaged",
            // PowerMTA's accounting records have these words.
            Self::NoSuchDomain => "no such domain",
            Self::Pattern => "by smtp-pattern-list",
            Self::QueueBounced => "queue bounced",
            Self::Temporary => "the refusal is temporary",
            Self::MayPass => "a later attempt may succeed",
            Self::HasDisabled(_) => "this message has already taken",
            Self::UnknownSenderRefusal => "an unknown reply to MAIL does not concern the recipient",
            Self::OneNodeRefused => "another node may succeed",
            Self::SecondAddressRefused => "a second source address was refused too",
            Self::FellBackToPlaintext | Self::DeniedInPlaintext => {
                "refused in plaintext after TLS with the server failed"
            }
            Self::TlsNotOffered => "the server requires TLS but does not offer STARTTLS",
            Self::TlsSwitchedOff => "the smart host requires TLS, and use-starttls is off",
            Self::NoCredentials => {
                "the smart host requires authentication, and no credentials are configured"
            }
            Self::RelayDenied => "the smart host does not relay for this account despite AUTH",
            Self::AccountRefused => "the smart host has disabled or limited the sending account",
            Self::LoginRetired => "the smart host refuses this kind of authentication",
            Self::BdatRefused => "the server offers CHUNKING but refuses BDAT",
            Self::NeedsEhlo => "the message needs SMTPUTF8, and EHLO failed with this server",
            Self::WaveHeld => "held during a wave of refusals",
            Self::WaveUntried => "not tried during a wave of refusals",
            Self::WaveRecheck => "retried once in case of a wave of refusals",
            Self::WaveUnjudged => "the check for a wave of refusals is unavailable",
            Self::WaveExpired => "a wave of refusals has reached its longest duration",
        }
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::HasDisabled(address) => write!(f, "{} {address} out of use", self.sentence()),
            _ => f.write_str(self.sentence()),
        }
    }
}
