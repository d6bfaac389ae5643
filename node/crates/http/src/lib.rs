//! The HTTP client for webhooks, content filters, HTTP delivery, MTA-STS policies, TLS reports,
//! OAuth and ACME.
//!
//! [`post::HttpPoster`] and [`client::HttpsClient`] connect and exchange messages with the same
//! code. Each has its own TLS settings, timeouts and error texts.
//!
//! Neither follows redirects or uses a proxy. Only webhooks and filter hooks reuse connections.

pub mod client;
pub mod config_check;
mod connect;
mod connection;
pub mod guard;
pub mod mta_sts_fetch;
pub mod oauth;
mod pool;
pub mod post;
mod stream;
mod tls_cache;
