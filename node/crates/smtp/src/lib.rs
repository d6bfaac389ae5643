//! SMTP server and client as state machines without I/O.
//!
//! A state machine takes bytes and the current time, and returns actions. Its driver, in ingress or
//! delivery, owns the socket. This code does not depend on tokio, TLS libraries or files.

pub mod client;
pub mod command;
mod incoming;
pub mod merge;
pub mod proxy;
pub mod reply;
pub mod sasl;
pub mod server;
pub mod xtext;
