//! TLS state that all nodes share: MTA-STS policies, session ticket keys and TLS reports.

pub mod mta_sts;
pub mod ticket_secrets;
pub mod tlsrpt;
