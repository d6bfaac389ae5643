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

use std::path::Path;
use std::sync::Arc;

pub use self::control::{
    ADDRESSES_MAX, Access, AddressControl, Conflict, Failure, Failures, LIFETIME, Placement,
};
pub use self::direct::Direct;
use self::service::client::Client;
pub use self::snapshot::{Address, Link, Mac, NoInterface, Snapshot};
pub use self::subscription::{Snapshots, watch};

/// Changes addresses directly if this process has the rights, and otherwise through the address
/// service at `socket`, which need not be running yet. It blocks for some milliseconds.
#[must_use]
pub fn control(socket: &Path) -> Arc<dyn AddressControl> {
    match Direct::new() {
        Ok(direct) => Arc::new(direct),
        Err(reason) => Arc::new(Client::new(socket, format!("mtad {reason}"))),
    }
}
