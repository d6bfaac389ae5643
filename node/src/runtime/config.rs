//! Loading, checking and reloading of the configuration and the files that it names.

pub(crate) mod certificates;
pub mod check;
pub(crate) mod diagnostic;
mod dsn_template;
mod readable;
pub(crate) mod reload;
pub(crate) mod sealing_key;
pub(super) mod sink_file;
pub mod split;
pub(crate) mod versions;
mod writable;
