//! The pages. Each module loads the data of the template that has its name.

pub(crate) mod action_log;
pub(crate) mod addresses;
pub(crate) mod certificates;
pub(crate) mod configuration;
pub(crate) mod confirm;
pub(crate) mod credentials;
pub(crate) mod findings;
pub(crate) mod health;
pub(crate) mod jobs;
pub(crate) mod message;
pub(crate) mod messages;
pub(crate) mod nodes;
pub(crate) mod overview;
pub(crate) mod pauses;
pub(crate) mod providers;
pub(crate) mod queue;
pub(crate) mod queues;
mod replies;
pub(crate) mod reports;
pub(crate) mod senders;
pub(crate) mod sources;
pub(crate) mod suppression;
pub(crate) mod tenants;
mod timeline;
pub(crate) mod tls;
pub(crate) mod webhooks;
