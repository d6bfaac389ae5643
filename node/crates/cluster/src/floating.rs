//! Floating addresses: each is on one node at a time, and moves to another when that node fails.
//!
//! `meta` says which node should have an address, as its leader decides in [`plan`]. That node adds
//! the address only while it has a lease, which a majority of the voters of `meta` grant as
//! witnesses. `docs/development/protocols.md` describes the protocol. Only the driver does
//! I/O or reads a clock.

mod address_check;
pub mod driver;
mod holder;
#[cfg(test)]
mod model;
mod owner;
pub mod plan;
mod protocol;
mod reports;
mod survey;
mod tenure;
mod view;
mod wire;
mod witness;

pub use self::driver::hand_over::NotHandedOver;
pub use self::driver::{Driver, Duty, FloatingDeps};
