//! Admin commands for accounting: status and search.

pub(crate) mod events;
pub(crate) mod rows;
pub(crate) mod status;
