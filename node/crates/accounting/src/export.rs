//! Export of accounting rows to programs and webhooks.

pub(crate) mod pipe;
pub(crate) mod webhook;
pub(crate) mod webhook_batches;
