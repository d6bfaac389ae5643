//! Content filters: milters and HTTP hooks that scan a message before it is stored.
//!
//! The filters see a draft: the message composed as it would be stored without them. If all of them
//! let it pass, the message is composed again with their [`Amendments`]. Nothing is asked after the
//! commit, so a new leader needs no filter.

mod chain;
mod failure;
pub mod header;
pub mod hook;
pub mod milter;
mod servers;
mod verdict;

pub(crate) use self::chain::{Amendments, Chain, ScanDeps, Scanned};
pub use self::failure::Failure;
pub(crate) use self::milter::client::{SmtpDetails, TlsNames};
pub(crate) use self::servers::FilterServers;
pub use self::verdict::{Changes, FilterDecision, MAX_ANSWER_BYTES, Message};
