//! TLS state that all nodes share: the ACME certificate, MTA-STS policies, session ticket keys and
//! TLS reports.

pub mod acme;
pub mod mta_sts;
pub mod ticket_secrets;
pub mod tlsrpt;
