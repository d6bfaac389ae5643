//! Mail merge: expands one template into a personalised message for each recipient (`XACK`, `XMRG`,
//! `XDFN`, `XPRT`).
//!
//! This module covers the syntax of these commands, per-recipient variables, and assembling a
//! message from parts. It rejects input that could not be sent as requested. Messages are built on
//! demand, so a merge takes only as much memory as the client sent.

mod batch;
mod command;
mod header;
mod limits;
mod scanned;
mod template;
mod variables;
mod verp;

pub use self::batch::{Batch, ExpandOptions, MergeRecipient};
pub use self::command::MergeCommand;
pub use self::limits::SizeCheck;
pub use self::scanned::{CopiedText, ScannedTemplate};
pub use self::variables::Variables;
pub use self::verp::{MessageOrBatch, apply_verp};
