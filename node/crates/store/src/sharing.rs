//! Shared bodies: a campaign's text is stored and replicated once per partition.
//!
//! The node that receives a message looks for a similar recent text of the same owner, the base,
//! and encodes the body as a recipe that copies from it. Only the recipe is proposed. Replicas
//! store it like any other body, and it is expanded and verified when the body is read.
//!
//! Bodies of different users or tenants never share a base.

pub(crate) mod base_cache;
pub(crate) mod bases;
mod delta;
pub(crate) mod encode;
mod placement;
mod recipe;
#[cfg(test)]
pub(crate) mod samples;
mod sketch;
