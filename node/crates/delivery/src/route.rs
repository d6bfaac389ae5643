//! Routing: which hosts to try, from which source address or proxy, and the connection itself.

pub mod connection;
pub mod egress;
pub(crate) mod plan;
pub(crate) mod probe;
pub(crate) mod proxies;
