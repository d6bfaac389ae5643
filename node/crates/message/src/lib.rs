//! The message model: envelopes, recipients, delivery outcomes and accounting records, the text
//! that Convoy generates (trace headers, signatures, DSNs), and parsers for inbound bounces and
//! complaints.
//!
//! The code is pure: no I/O, clock or randomness. Times and ids are passed as arguments.

pub mod address;
pub mod annotation;
pub mod attempt_stats;
pub mod bare_names;
pub mod dsn;
pub mod encoded_words;
pub mod envelope;
pub mod esmtp_params;
pub mod from_field;
pub mod header_repair;
pub mod headers;
pub mod hops;
pub mod learning;
pub mod loose_address;
pub mod outcome;
pub mod priority;
mod reason;
pub mod received;
pub mod record;
pub mod reply_urls;
pub mod report;
pub mod schedule;
pub mod sender_domains;
pub mod signal;
pub mod status;
mod tls_incompatibility;
pub mod tls_stats;
pub mod transport;
pub mod verp;

pub use self::attempt_stats::{Attempts, Outcomes};
pub use self::envelope::{
    BodyType, Envelope, KeyText, MessageDkimOptions, Notify, Origin, Recipient, RequireTls, Ret,
    TlsInfo,
};
pub use self::outcome::{Class, Outcome, Status};
pub use self::reason::Reason;
pub use self::record::{Record, RecordType, ReportFields};
pub use self::schedule::{Schedule, ScheduleState, Span};
pub use self::tls_incompatibility::TlsIncompatibility;
pub use self::tls_stats::{Counts, RecentTlsStats, TlsFailures, TlsStats};
