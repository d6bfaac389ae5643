//! Outbound message data: the body cache, header rewriting and DKIM signing.

pub(crate) mod body_cache;
pub(crate) mod dkim;
pub(crate) mod rewrite;
