//! The wiring of cluster features: bootstrap, join, reconciler and state shared between nodes.

pub(crate) mod admission;
pub(crate) mod bootstrap;
pub(crate) mod dedup;
pub(crate) mod description;
pub(crate) mod duplicates;
pub(crate) mod former;
pub(crate) mod in_doubt;
pub(crate) mod join;
pub(crate) mod lost_spool;
pub(crate) mod reconciler;
pub(crate) mod shared_tls;
pub(crate) mod tls_policies;
