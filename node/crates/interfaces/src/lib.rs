//! The machine's network interfaces: which addresses it has, and how floating addresses are added,
//! announced and removed. The crate knows nothing about leases or the cluster.
//!
//! [`watch`] follows the kernel's state. [`control`] returns the [`AddressControl`] that changes
//! it, either directly or through the privileged [`service`]. [`command`] runs the operator's
//! program that moves addresses in a cloud. [`sockets`] looks up TCP connections.
//!
//! The crate never changes a static address.

pub mod command;
mod control;
mod direct;
#[cfg(test)]
mod namespace_tests;
mod neighbours;
mod netlink;
pub mod service;
mod snapshot;
pub mod sockets;
mod subscription;
pub mod sysctl;
#[cfg(any(test, feature = "testing"))]
pub mod testing;

pub use self::control::{
    ADDRESSES_MAX, Access, AddressControl, Conflict, Failure, Failures, LIFETIME, Placement,
    control,
};
pub use self::direct::Direct;
pub use self::snapshot::{Address, Link, Mac, NoInterface, Snapshot};
pub use self::subscription::{Snapshots, watch};
