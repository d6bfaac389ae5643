//! The events that deliveries record for TLS reports (TLSRPT, RFC 8460). These are plain data
//! types.
//!
//! A session records one [`TlsEvent`] per connection, once the result of TLS negotiation is known.
//! Counting and reporting are behind the [`TlsReports`] trait.

use std::net::IpAddr;
use std::sync::Arc;

use crate::mta_sts::Policy;
pub use crate::policy::event::ResultType;

/// The policy that applied to a session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PolicyUsed {
    /// MTA-STS. The policy is `None` if it could not be fetched and none was cached.
    Sts(Option<Arc<Policy>>),
    /// DANE.
    Tlsa {
        /// The TLSA records in zone file format: `3 1 1 1F85…`.
        records: Vec<String>,
    },
    /// The domain has neither an MTA-STS policy nor TLSA records.
    NoPolicyFound,
}

/// The result of a session's TLS negotiation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// The session was encrypted and met the policy, if there was one.
    Success,
    /// The session did not meet the policy, whether or not mail was delivered.
    Failure {
        /// The type of failure.
        result: ResultType,
        /// Details of the failure as they are logged. May be empty.
        detail: String,
    },
}

/// The TLS result of one session.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TlsEvent {
    /// The recipient domain, in lower case with A-labels. Its owner receives the report.
    pub domain: String,
    /// The policy that applied to the session.
    pub policy: PolicyUsed,
    /// The server's name, or empty if no server was reached.
    pub mx_host: String,
    /// The server's address, or `None` if no server was reached.
    pub receiving_ip: Option<IpAddr>,
    /// The local address, or `None` if none was bound.
    pub sending_ip: Option<IpAddr>,
    /// The result of TLS negotiation.
    pub outcome: Outcome,
}

/// A collector of events for TLS reports.
pub trait TlsReports: Send + Sync + 'static {
    /// Counts an event. This never blocks or fails: if there is no capacity, the event is dropped
    /// and counted as dropped.
    fn note(&self, event: TlsEvent);
}
