//! Adapters that implement the traits of one crate with the components of another.

pub(crate) mod admin;
pub(crate) mod cluster;
pub(crate) mod delivery;
pub(crate) mod dependencies;
pub(crate) mod event_webhooks;
pub(crate) mod health;
pub(crate) mod hooks;
pub(crate) mod notifications;
pub(crate) mod webhooks;
