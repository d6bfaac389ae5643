//! Backup and restore of the meta group's state: the export, the file format and the restore plan.
//! Also the table of outcomes, and the import of exported mail.

mod check;
mod controllers;
mod dkim_keys;
mod file;
mod former;
mod history;
mod kind;
mod later_changes;
mod mail;
mod objects;
pub(crate) mod outcomes;
mod plan;
mod rows;
pub mod service;
mod webhooks;

pub use convoy_proto::backup::Backup;

pub use self::file::{BackupFileError, MAX_FILE_BYTES, decode, encode};
pub use self::history::Versions;
pub use self::kind::Kind;
pub use self::plan::{Counts, RestorePlan};

#[cfg(test)]
mod tests;
