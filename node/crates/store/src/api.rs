//! The implementation of the traits of `convoy_state::api` by `Queue`.

mod audit;
mod dequeue;
mod erasure;
mod excerpts;
mod export;
pub(crate) mod history;
mod idempotency;
mod in_doubt;
mod inspect;
mod lanes;
pub(crate) mod meta;
mod past_deliveries;
pub(crate) mod reads;
mod sample;
mod shared_bodies;
pub(crate) mod status;
pub(crate) mod submit;
mod suppressions;
pub(crate) mod tenant_ledgers;
pub(crate) mod tenants;
