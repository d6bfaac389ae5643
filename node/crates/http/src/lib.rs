//! The HTTP client for webhooks, HTTP delivery, MTA-STS policies, TLS reports, OAuth and ACME.

pub mod client;
pub mod config_check;
pub mod mta_sts_fetch;
pub mod oauth;
pub mod post;
