//! What a message is: envelope, recipients, outcome, accounting record, the texts that Convoy itself
//! writes (trace headers, signatures, delivery status notifications), and reports that others write.
//!
//! Pure: no I/O, no clock, no randomness; times and ids are arguments.

pub mod address;
pub mod attempt_stats;
pub mod dsn;
pub mod envelope;
pub mod esmtp_params;
pub mod from_field;
pub mod headers;
pub mod outcome;
pub mod received;
pub mod record;
pub mod report;
pub mod schedule;
pub mod status;
pub mod tls_stats;

pub use self::attempt_stats::{Attempts, Outcomes};
pub use self::envelope::{
    BodyType, DkimWishes, Envelope, KeyText, Notify, Origin, Recipient, RequireTls, Ret, TlsInfo,
};
pub use self::outcome::{Class, Outcome, Status};
pub use self::record::{Record, RecordType, ReportFacts};
pub use self::schedule::{Schedule, Span, Turn};
pub use self::tls_stats::{Counts, TlsFailures, TlsLately, TlsTally};
