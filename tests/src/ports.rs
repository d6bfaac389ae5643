//! Port reservation, for programs that cannot pick a free port themselves or must keep theirs
//! across a restart.
//!
//! A port obtained by binding port 0 is safe only until it is closed: then any other test can get
//! it, including as the source port of a connection. The ports reserved here are below the kernel's
//! ephemeral range, and the reservations are shared between test processes.

use std::net::{IpAddr, TcpListener, UdpSocket};
use std::ops::Range;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Mutex;

use anyhow::{Context, Result};

/// Linux's default ephemeral range begins at 32768.
const PORTS: Range<u16> = 10_000..32_768;
const MAX_TRIES: usize = 1000;

/// One abstract Unix socket per reserved port, which acts as a lock between test processes. The
/// kernel releases it when the process ends.
static RESERVATIONS: Mutex<Vec<UnixDatagram>> = Mutex::new(Vec::new());

/// Reserves, until this process exits, a port that is free on `address` for both TCP and UDP.
///
/// # Errors
///
/// Fails if no port is free.
pub fn reserve(address: IpAddr) -> Result<u16> {
    let is_free = |port: &u16| {
        TcpListener::bind((address, *port)).is_ok() && UdpSocket::bind((address, *port)).is_ok()
    };
    let mut candidates = (0..MAX_TRIES).map(|_| rand::random_range(PORTS));
    let found = candidates.find(|port| claim(*port).is_ok() && is_free(port));
    found.with_context(|| format!("no free port on {address}"))
}

fn claim(port: u16) -> std::io::Result<()> {
    let name = SocketAddr::from_abstract_name(format!("convoy-test-port-{port}"))?;
    let reservation = UnixDatagram::bind_addr(&name)?;
    RESERVATIONS.lock().expect("the lock is not poisoned").push(reservation);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_port_is_reserved_once() {
        let port = reserve([127, 0, 0, 1].into()).unwrap();
        assert!(PORTS.contains(&port));
        assert!(claim(port).is_err());
    }
}
