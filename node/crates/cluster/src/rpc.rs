//! Node-to-node RPC over mutual TLS: listener, dialer, connection pool and authorization.

pub mod accept;
pub mod authorize;
pub mod dial;
mod rejection_log;
pub mod transport;
