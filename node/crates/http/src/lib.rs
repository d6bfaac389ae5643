//! The HTTP client for webhooks, HTTP delivery, MTA-STS policies and TLS reports.

pub mod client;
pub mod config_check;
pub mod mta_sts_fetch;
pub mod post;
