//! Sender authentication without I/O: DKIM (RFC 6376), SPF (RFC 7208), DMARC (RFC 9989) and
//! `Authentication-Results`.

pub mod auth_results;
pub mod dkim;
pub mod dmarc;
pub mod spf;
