//! Administration: the gRPC service behind `mtactl`, counters and recent events.
//!
//! Owns the monitor's windows and nothing else: it asks the queue's [`Inspect`] door and the
//! traits in [`ports`], and turns what they say into typed replies. It refuses what would be
//! unbounded: lists are streamed page by page, operations are cut into entries of bounded size.
//!
//! [`Inspect`]: crate::queue::door::Inspect

pub mod access;
mod acct;
mod acct_rows;
mod api_version;
mod audit;
mod authority;
pub mod backup;
mod caller;
pub mod certificates;
mod cluster;
mod difference;
mod dkim;
mod encryption;
mod filter;
pub mod health;
mod http;
mod limits;
mod members;
mod message;
mod metrics;
pub mod monitor;
mod oldest;
mod operate;
pub mod ports;
pub mod probes;
pub mod process;
mod push;
mod quorum;
mod rates;
mod recipients;
mod reply;
mod reputation;
mod reroute;
mod resolve;
mod restraints;
mod service;
mod show;
pub mod socket;
mod spf;
mod spread;
mod status;
mod tls;
mod upgrade;
mod upkeep;
mod versions;
mod walk;
mod warm_up;
pub mod web;
mod why;
pub mod window;

pub use api_version::{API_KEY, CheckApi, server};
pub use ports::Ports;
pub use service::Service;
pub use spread::LOCAL_KEY;

#[cfg(test)]
#[path = "double_test.rs"]
mod double;
#[cfg(test)]
mod probes_test;
#[cfg(test)]
mod push_test;
#[cfg(test)]
mod service_test;
