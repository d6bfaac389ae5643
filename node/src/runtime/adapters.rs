//! Adapters that implement the traits of one crate with the components of another.

pub(crate) mod admin;
mod cluster;
mod delivery;
pub(crate) mod dns;
pub(crate) mod health;
pub(crate) mod webhooks;
