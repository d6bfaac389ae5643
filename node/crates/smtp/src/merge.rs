//! Mail merge: one text becomes a personal message for each recipient (`XACK`, `XMRG`, `XDFN`,
//! `XPRT`).
//!
//! Owns the syntax of these commands, the variables of a recipient, and the making of a message out
//! of parts. Refuses what would be sent otherwise than was asked for. No message is made before it
//! is wanted: a merge in memory is as large as what the client has sent.

mod batch;
mod command;
mod template;
mod variables;
mod verp;

pub use self::batch::{Batch, Personal, Terms};
pub use self::command::MergeCommand;
pub use self::variables::Variables;
pub use self::verp::{Posting, with_return_paths};
