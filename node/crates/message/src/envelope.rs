//! The envelope: everything about a message but its bytes.

use std::net::IpAddr;

use convoy_base::clock::Timestamp;
use convoy_base::id::{MessageId, QueueName};

use crate::address::{Address, ReversePath};
pub use crate::esmtp_params::{BodyType, Notify, RequireTls, Ret};
use crate::schedule::Schedule;

/// One accepted message without its body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// Identity, also shown in the `Received` header and to operators.
    pub id: MessageId,
    /// When reception ended.
    pub received_at: Timestamp,
    /// `MAIL FROM`.
    pub sender: ReversePath,
    /// `RCPT TO`, in the order given; at least one.
    pub recipients: Vec<Recipient>,
    /// Bytes of the message as stored, trace headers included.
    pub size_bytes: u64,
    /// `BODY=`.
    pub body_type: BodyType,
    /// `SMTPUTF8` was given (RFC 6531).
    pub smtputf8: bool,
    /// `RET=` (RFC 3461 4.3).
    pub ret: Option<Ret>,
    /// `ENVID=` after xtext decoding (RFC 3461 4.4), or from `x-envid:`.
    pub envid: Option<String>,
    /// `x-job:` or the header named by `jobid-header`.
    pub job: Option<String>,
    /// The pool from which each recipient's virtual MTA was drawn.
    pub vmta_pool: Option<String>,
    /// Where it came from.
    pub origin: Origin,
    /// True when no delivery status may be sent (`suppress-local-dsn`).
    pub suppress_dsn: bool,
    /// What the sender wants of encryption (RFC 8689).
    pub require_tls: RequireTls,
    /// What the message itself said about its signature, if its source may say anything.
    pub dkim: Option<Box<DkimWishes>>,
    /// True when receivers see the name of its virtual MTA (`add-x-virtual-mta-header`).
    pub names_vmta: bool,
    /// True when it gets a `Date` on its way out (`date-header-time delivery`).
    pub dated_when_sent: bool,
    /// When it may be sent, if it says so.
    pub schedule: Option<Box<Schedule>>,
}

impl Envelope {
    /// That of a message which this node makes itself: without wishes, and without a body so far.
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
        }
    }
}

/// `x-dkim-options:`, as in `s=s1; d=example.com; i=news@example.com`, and `x-dkim-key:`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DkimWishes {
    /// `s`: which key.
    pub selector: Option<String>,
    /// `d`: whose key.
    pub domain: Option<String>,
    /// `i`: on whose behalf.
    pub identity: Option<String>,
    /// `q`: how the public key is found.
    pub query_method: Option<String>,
    /// `key-list`: among which keys.
    pub key_list: Option<String>,
    /// The private key itself.
    pub key: Option<KeyText>,
}

impl DkimWishes {
    /// Reads the value of `x-dkim-options:`. What is not known is passed over.
    #[must_use]
    pub fn parse(options: &str) -> Self {
        let mut wishes = Self::default();
        for (name, value) in options.split(';').filter_map(|option| option.split_once('=')) {
            let wish = match name.trim().to_ascii_lowercase().as_str() {
                "s" => &mut wishes.selector,
                "d" => &mut wishes.domain,
                "i" => &mut wishes.identity,
                "q" => &mut wishes.query_method,
                "key-list" => &mut wishes.key_list,
                _ => continue,
            };
            let value = value.trim();
            *wish = (!value.is_empty()).then(|| value.to_owned());
        }
        wishes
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
    /// Takes a key out of a header, where all of it stands in one line.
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
    /// The queue it waits in.
    pub queue: QueueName,
}

/// Protocol and suite of a TLS connection in OpenSSL's names, as accounting prints them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsInfo {
    /// `TLSv1.2` or `TLSv1.3`.
    pub protocol: String,
    /// For instance `ECDHE-RSA-AES256-GCM-SHA384`.
    pub cipher: String,
}

/// The client and connection that brought a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Received over SMTP.
    Smtp {
        /// The name given in `EHLO` or `HELO`.
        helo: String,
        /// The client's address.
        client: IpAddr,
        /// The address that it connected to.
        local: IpAddr,
        /// `<smtp-user>` after `AUTH`.
        user: Option<String>,
        /// Present when the message came over TLS.
        tls: Option<TlsInfo>,
    },
    /// Read out of a file in the pickup directory of a node.
    Pickup {
        /// The node's name.
        host: String,
    },
    /// Submitted over HTTP.
    Api {
        /// The client's address.
        client: IpAddr,
        /// The address that it connected to.
        local: IpAddr,
        /// The encryption under which it came.
        tls: Option<TlsInfo>,
    },
    /// Made by this cluster: a delivery status notification.
    Internal,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_read_and_unknown_ones_passed_over() {
        let some = |text: &str| Some(text.to_owned());
        let wishes = DkimWishes::parse(
            "s=s1; d = example.com;i=a=b@example.com; Q=dns/txt; key-list=c7; x=1; n; ",
        );
        let expected = DkimWishes {
            selector: some("s1"),
            domain: some("example.com"),
            identity: some("a=b@example.com"),
            query_method: some("dns/txt"),
            key_list: some("c7"),
            key: None,
        };
        assert_eq!(wishes, expected);
        assert_eq!(DkimWishes::parse("s=;"), DkimWishes::default());
    }

    #[test]
    fn a_key_in_one_line_gets_its_lines_back() {
        let value = "-----BEGIN PRIVATE KEY----- AB CD\tEF== -----END PRIVATE KEY-----";
        let text = "-----BEGIN PRIVATE KEY-----\nABCDEF==\n-----END PRIVATE KEY-----\n";
        assert_eq!(KeyText::from_header(value), Some(KeyText(text.to_owned())));
        for bad in ["", "ABCD", "-----BEGIN A-----AB-----END B-----", "-----BEGIN A-----AB"] {
            assert_eq!(KeyText::from_header(bad), None, "{bad}");
        }
    }
}
