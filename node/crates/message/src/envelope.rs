//! The message envelope: all metadata of a message, without its content.

use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};

use crate::address::{Address, ReversePath};
pub use crate::esmtp_params::{BodyType, Notify, RequireTls, Ret};
use crate::priority;
use crate::schedule::Schedule;

/// The metadata of an accepted message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The message's id, which also appears in the `Received` header and is shown to operators.
    pub id: MessageId,
    /// The time at which reception finished.
    pub received_at: Timestamp,
    /// `MAIL FROM`.
    pub sender: ReversePath,
    /// `RCPT TO`, in the order given; at least one.
    pub recipients: Vec<Recipient>,
    /// Size of the stored message, including trace headers.
    pub size_bytes: u64,
    /// `BODY=`.
    pub body_type: BodyType,
    /// `SMTPUTF8` was given (RFC 6531).
    pub smtputf8: bool,
    /// `RET=` (RFC 3461 4.3).
    pub ret: Option<Ret>,
    /// `ENVID=` after xtext decoding (RFC 3461 4.4), or from `x-envid:`.
    pub envid: Option<String>,
    /// The job id, from `x-job:` or the header named by `jobid-header`.
    pub job: Option<String>,
    /// The pool from which each recipient's virtual MTA was selected.
    pub vmta_pool: Option<String>,
    /// How the message was submitted, and by which client.
    pub origin: Origin,
    /// Whether DSNs for this message are suppressed (`suppress-local-dsn`).
    pub suppress_dsn: bool,
    /// The sender's TLS requirement (RFC 8689).
    pub require_tls: RequireTls,
    /// DKIM options from the message's own header, if its source is allowed to set them.
    pub dkim: Option<Box<MessageDkimOptions>>,
    /// Whether a header with the name of the virtual MTA is added on delivery
    /// (`add-x-virtual-mta-header`).
    pub names_vmta: bool,
    /// Whether the `Date` header is added at delivery time (`date-header-time delivery`).
    pub dated_when_sent: bool,
    /// The time spans in which the message may be sent, if it has a schedule.
    pub schedule: Option<Box<Schedule>>,
    /// The tenant that submitted the message, for which it is signed and routed. What the tenant
    /// controls and is measured by depends on [`Self::owner_of`].
    pub tenant: Option<String>,
    /// Whether the sender marked the message as transactional, such as a password reset.
    pub transactional: bool,
    /// Why the recipients were put on hold when the message was stored. It stays after a release.
    pub hold_reason: Option<String>,
    /// The domain of the `From` field, if it is not that of the sender. The store sets it.
    pub from_domain: String,
    /// When the tenant was created; 0 if that is not known. The store sets it.
    pub tenant_created_ms: u64,
    /// Whether another cluster has accepted the message.
    pub is_imported: bool,
    /// Whether the message is from a client that may relay or has logged in, from a pickup file or
    /// from Convoy itself. Signing, DSNs and local delivery depend on it.
    pub is_trusted: bool,
}

impl Envelope {
    /// Creates the envelope of a locally generated message, with default options and a size of
    /// zero.
    #[must_use]
    pub const fn new(
        id: MessageId,
        received_at: Timestamp,
        sender: ReversePath,
        recipients: Vec<Recipient>,
    ) -> Self {
        Self {
            id,
            received_at,
            sender,
            recipients,
            size_bytes: 0,
            body_type: BodyType::SevenBit,
            smtputf8: false,
            ret: None,
            envid: None,
            job: None,
            vmta_pool: None,
            origin: Origin::Internal,
            suppress_dsn: false,
            require_tls: RequireTls::Unasked,
            dkim: None,
            names_vmta: false,
            dated_when_sent: false,
            schedule: None,
            tenant: None,
            transactional: false,
            hold_reason: None,
            from_domain: String::new(),
            tenant_created_ms: 0,
            is_imported: false,
            is_trusted: true,
        }
    }

    /// The tenant to which one of the recipients belongs.
    #[must_use]
    pub fn owner_of(&self, recipient: &Recipient) -> Option<&str> {
        self.tenant.as_deref().filter(|_| !recipient.is_archive)
    }

    /// The tenant to which any of the recipients belongs.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.tenant.as_deref().filter(|_| !self.is_archive())
    }

    /// Whether the only recipient is an archive copy. Such a copy is always the last recipient, and
    /// has a lane of its own, so a session never sends it together with the tenant's recipients.
    #[must_use]
    pub fn is_archive(&self) -> bool {
        self.recipients.first().is_some_and(|first| first.is_archive)
    }
}

/// Per-message DKIM options from the headers `x-dkim-options:` (as in `s=s1; d=example.com;
/// i=news@example.com`) and `x-dkim-key:`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MessageDkimOptions {
    /// `s`: the selector.
    pub selector: Option<String>,
    /// `d`: the signing domain.
    pub domain: Option<String>,
    /// `i`: the identity on whose behalf the message is signed.
    pub identity: Option<String>,
    /// `q`: the method for looking up the public key.
    pub query_method: Option<String>,
    /// `key-list`: the list from which the key is selected.
    pub key_list: Option<String>,
    /// The private key from `x-dkim-key:`.
    pub key: Option<KeyText>,
}

impl MessageDkimOptions {
    /// Parses the value of `x-dkim-options:`. Unknown options are ignored.
    #[must_use]
    pub fn parse(options: &str) -> Self {
        let mut parsed = Self::default();
        for (name, value) in options.split(';').filter_map(|option| option.split_once('=')) {
            let slot = match name.trim().to_ascii_lowercase().as_str() {
                "s" => &mut parsed.selector,
                "d" => &mut parsed.domain,
                "i" => &mut parsed.identity,
                "q" => &mut parsed.query_method,
                "key-list" => &mut parsed.key_list,
                _ => continue,
            };
            let value = value.trim();
            *slot = (!value.is_empty()).then(|| value.to_owned());
        }
        parsed
    }
}

/// A private key in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct KeyText(pub String);

/// Never prints the key.
impl std::fmt::Debug for KeyText {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("KeyText")
    }
}

impl KeyText {
    /// Parses a PEM key from a header value, in which the whole key is on one line.
    #[must_use]
    pub fn from_header(value: &str) -> Option<Self> {
        let (begin, rest) = value.trim().strip_prefix("-----BEGIN ")?.split_once("-----")?;
        let (body, end) = rest.split_once("-----END ")?;
        let same = end.strip_suffix("-----") == Some(begin);
        let body: String = body.split_whitespace().collect();
        same.then(|| Self(format!("-----BEGIN {begin}-----\n{body}\n-----END {begin}-----\n")))
    }
}

/// One `RCPT TO`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Recipient {
    /// The forward path.
    pub address: Address,
    /// `NOTIFY=` (RFC 3461 4.1).
    pub notify: Notify,
    /// `ORCPT=` as given after xtext decoding, address type included (`rfc822;user@host`).
    pub orcpt: Option<String>,
    /// The queue that holds this recipient.
    pub queue: QueueName,
    /// The [priority] given at submission, if any.
    pub priority: Option<priority::Given>,
    /// Whether this is the operator's archive copy of a tenant's message.
    pub is_archive: bool,
}

/// Protocol version and cipher suite of a TLS connection, with the OpenSSL names that accounting
/// uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsInfo {
    /// `TLSv1.2` or `TLSv1.3`.
    pub protocol: String,
    /// For instance `ECDHE-RSA-AES256-GCM-SHA384`.
    pub cipher: String,
}

/// How a message was submitted, with details of the client and connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Received over SMTP.
    Smtp {
        /// The name given in `EHLO` or `HELO`.
        helo: String,
        /// The client's address.
        client: IpAddr,
        /// The local address that the client connected to.
        local: IpAddr,
        /// `<smtp-user>` after `AUTH`.
        user: Option<String>,
        /// Present when the message came over TLS.
        tls: Option<TlsInfo>,
    },
    /// Read from a file in a node's pickup directory.
    Pickup {
        /// The node's name.
        host: String,
    },
    /// Submitted over HTTP.
    Api {
        /// The client's address.
        client: IpAddr,
        /// The local address that the client connected to.
        local: IpAddr,
        /// Present when the request came over TLS.
        tls: Option<TlsInfo>,
        /// The name of the request's key, if that is a stored one.
        key: Option<String>,
    },
    /// Generated by this cluster, such as a DSN.
    Internal,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dkim_options_are_parsed_and_unknown_ones_ignored() {
        let some = |text: &str| Some(text.to_owned());
        let parsed = MessageDkimOptions::parse(
            "s=s1; d = example.com;i=a=b@example.com; Q=dns/txt; key-list=c7; x=1; n; ",
        );
        let expected = MessageDkimOptions {
            selector: some("s1"),
            domain: some("example.com"),
            identity: some("a=b@example.com"),
            query_method: some("dns/txt"),
            key_list: some("c7"),
            key: None,
        };
        assert_eq!(parsed, expected);
        assert_eq!(MessageDkimOptions::parse("s=;"), MessageDkimOptions::default());
    }

    #[test]
    fn a_single_line_key_is_restored_to_pem() {
        let value = "-----BEGIN PRIVATE KEY----- AB CD\tEF== -----END PRIVATE KEY-----";
        let text = "-----BEGIN PRIVATE KEY-----\nABCDEF==\n-----END PRIVATE KEY-----\n";
        assert_eq!(KeyText::from_header(value), Some(KeyText(text.to_owned())));
        for bad in ["", "ABCD", "-----BEGIN A-----AB-----END B-----", "-----BEGIN A-----AB"] {
            assert_eq!(KeyText::from_header(bad), None, "{bad}");
        }
    }
}
