//! The connection phase of a session: host selection, source address, TCP and STARTTLS.

mod dial;
mod host;
pub(crate) mod hosts;
mod late_hosts;
mod login;
pub(crate) mod origin;
pub(crate) mod source_ip;
mod starttls;
mod tls_skip;
