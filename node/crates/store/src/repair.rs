//! Finding and repairing damage to the store while the node runs.
//!
//! - [`scrub`] reads the whole store at a limited rate.
//! - [`bodies`] replaces a damaged body with the copy of another replica.
//! - [`shared`] recovers shared bodies from the cache of bases, or from other replicas.
//! - [`rebuild`] replaces a damaged store with an empty one, which the other nodes fill.
//!
//! A node without peers uses [`super::salvage`] instead of a rebuild.

pub(crate) mod bodies;
pub mod rebuild;
pub(crate) mod scrub;
mod shared;
