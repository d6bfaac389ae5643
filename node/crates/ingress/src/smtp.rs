//! The SMTP listeners, and the connections that drive the SMTP server state machine.

pub(crate) mod connection;
pub mod listener;
pub(crate) mod mail_merge;
mod proxy_protocol;
pub(crate) mod tls_handshake;
