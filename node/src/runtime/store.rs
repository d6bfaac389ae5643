//! Recovery from a damaged store at startup.

pub(crate) mod repair;
pub(crate) mod salvage;
