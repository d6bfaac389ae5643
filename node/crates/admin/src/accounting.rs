//! Admin commands for accounting: status and search.

pub(crate) mod events;
pub(crate) mod history;
pub(crate) mod lag;
pub(crate) mod message_events;
pub(crate) mod outcomes;
pub(crate) mod rows;
pub(crate) mod status;
