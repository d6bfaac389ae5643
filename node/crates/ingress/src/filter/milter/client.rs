//! What a milter learns about the submitter, who is always described as an SMTP client.

use std::net::{IpAddr, Ipv4Addr};

use convoy_message::{Origin, TlsInfo};

use crate::filter::verdict::Message;
use crate::policy::sender_checks::ClientName;

/// The value of `{auth_type}` for a client of the HTTP or gRPC API.
const API_AUTH_TYPE: &str = "API";

/// The details of an SMTP session that are not stored with its messages.
#[derive(Clone, Debug, Default)]
pub(crate) struct SmtpDetails {
    pub(crate) client_port: u16,
    pub(crate) local_port: u16,
    /// The SASL mechanism with which the client has logged in.
    pub(crate) mechanism: Option<&'static str>,
    /// The parameters of `MAIL FROM`, as the client wrote them.
    pub(crate) mail_parameters: Vec<String>,
    pub(crate) tls: TlsNames,
}

/// The names that a client has presented in its TLS handshake.
#[derive(Clone, Debug, Default)]
pub(crate) struct TlsNames {
    /// The server name that it asked for (SNI).
    pub(crate) server: Option<String>,
    /// The common name of its certificate, if that was verified.
    pub(crate) subject: Option<String>,
    /// The common name of that certificate's issuer.
    pub(crate) issuer: Option<String>,
}

/// What is known about the submitter beyond the envelope.
#[derive(Clone, Copy, Default)]
pub(crate) struct Peer<'a> {
    pub(crate) name: Option<&'a ClientName>,
    pub(crate) session: Option<&'a SmtpDetails>,
}

/// The submitter. A pickup file comes from the loopback address, and an unknown port is 0.
#[derive(Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) address: IpAddr,
    /// The address that the client connected to.
    pub(super) local: IpAddr,
    pub(super) name: &'a ClientName,
    pub(super) helo: &'a str,
    pub(super) user: Option<&'a str>,
    pub(super) auth_type: Option<&'a str>,
    pub(super) tls: Option<&'a TlsInfo>,
    pub(super) session: Option<&'a SmtpDetails>,
}

impl<'a> Client<'a> {
    pub(super) fn of(message: &Message<'a>, Peer { name, session }: Peer<'a>) -> Self {
        let localhost = Ipv4Addr::LOCALHOST.into();
        let base = Self {
            address: localhost,
            local: localhost,
            name: name.unwrap_or(&ClientName::Missing),
            helo: message.host_name,
            user: None,
            auth_type: None,
            tls: None,
            session,
        };
        match &message.envelope.origin {
            Origin::Smtp { helo, client, local, user, tls } => Self {
                address: *client,
                local: *local,
                helo,
                user: user.as_deref(),
                auth_type: session.and_then(|session| session.mechanism),
                tls: tls.as_ref(),
                ..base
            },
            // Milters take mail without a user for inbound mail, but this client has shown a key.
            Origin::Api { client, local, tls, .. } => Self {
                address: *client,
                local: *local,
                user: message.envelope.tenant.as_deref().or(Some(message.source)),
                auth_type: Some(API_AUTH_TYPE),
                tls: tls.as_ref(),
                ..base
            },
            Origin::Pickup { .. } | Origin::Internal => base,
        }
    }

    pub(super) fn port(&self) -> u16 {
        self.session.map_or(0, |session| session.client_port)
    }

    pub(super) fn mail_parameters(&self) -> &'a [String] {
        self.session.map(|session| session.mail_parameters.as_slice()).unwrap_or_default()
    }
}
