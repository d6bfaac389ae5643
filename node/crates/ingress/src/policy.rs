//! Inbound policy: SMTP AUTH, relay permission and sender checks.

pub(crate) mod auth;
pub(crate) mod relay;
pub(crate) mod sender_checks;
