//! Administration: the gRPC service behind `mtactl`, counters and recent events.
//!
//! Owns the monitor's windows and nothing else: it asks the queue's [`Inspect`] door and the
//! traits in [`ports`], and turns what they say into typed replies. It refuses what would be
//! unbounded: lists are streamed page by page, operations are cut into entries of bounded size.
//!
//! [`Inspect`]: crate::queue::door::Inspect

mod accounting;
pub mod backup;
mod cluster;
mod config;
mod diagnose;
mod http;
pub mod node;
pub mod ports;
mod queues;
pub mod rpc;
mod service;
pub mod tls;
pub mod web;

pub use self::ports::Ports;
pub use self::rpc::api_version::{API_KEY, CheckApi, server};
pub use self::rpc::fan_out::LOCAL_KEY;
pub use self::service::Service;

#[cfg(test)]
mod testing;
#[cfg(test)]
mod tests;
