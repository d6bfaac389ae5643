//! The last phase of a transaction: its results are logged and committed to the queue.

pub(crate) mod in_doubt;
mod log;
pub(crate) mod pending;
pub(crate) mod record;
