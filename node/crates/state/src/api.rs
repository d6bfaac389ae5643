//! The queue's interface, as one trait for each kind of caller. Other modules depend on these
//! traits instead of `Queue`, so that their tests can use fakes.

mod delivery;
mod departures;
mod erasure;
mod export;
mod history;
mod inspect;
mod meta;
mod outbox;
mod peers;
mod submit;
mod suppressions;
mod waves;
mod withdrawal;

pub use self::delivery::{
    DeliverySource, InDoubtHandle, LanePage, MarkUnknown, ReportError, TrackInDoubt,
};
pub use self::departures::{Departure, Departures};
pub use self::erasure::{Erase, ErasureStep};
pub use self::export::Export;
pub use self::history::{History, PastDeliveries};
pub use self::inspect::{AuditError, AuditPartitions, AuditPoint, Inspect};
pub use self::meta::{Meta, RaftGroups};
pub use self::outbox::{Outbox, Propose};
pub use self::peers::{DEFAULT_ELECTION_TIMEOUT, MAX_ELECTION_TIMEOUT, NoPeers, Peers};
pub use self::submit::{Handling, Inbox, TenantLedger};
pub use self::suppressions::{ListsUnreadable, Suppressions};
pub use self::waves::put_wave;
pub use self::withdrawal::{Withdraw, Withdrawal};
pub use crate::codec::entry_size::MESSAGE_BYTES;
pub use crate::mail::Located;
pub use crate::meta::suppression::SuppressionQuery;
