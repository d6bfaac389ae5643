//! The queue's interface, as one trait for each kind of caller. Other modules depend on these
//! traits instead of `Queue`, so that their tests can use fakes.

mod delivery;
mod export;
mod inspect;
mod meta;
mod outbox;
mod peers;
mod submit;

pub use self::delivery::{Doubts, MarkUnknown, ReportError, Ticket, Work};
pub use self::export::Export;
pub use self::inspect::{AuditError, AuditPoint, Examine, Inspect, Located};
pub use self::meta::{Groups, Meta};
pub use self::outbox::{Outbox, Propose};
pub use self::peers::{Alone, MESSAGE_BYTES, Peers};
pub use self::submit::Inbox;
