//! Looks up single TCP connections by sock_diag(7). Unlike a read of `/proc/net/tcp`, this takes no
//! longer on a machine with many sockets.

use std::io;
use std::net::{IpAddr, SocketAddr};

use crate::netlink::Netlink;
use crate::netlink::messages::Request;

const SOCK_DIAG_BY_FAMILY: u16 = 20;
/// The replies to this many requests fit into the socket's buffer.
const REQUESTS_AT_ONCE: usize = 32;
/// Values of `idiag_state` and `idiag_timer`.
const ESTABLISHED: u8 = 1;
const RETRANSMIT_TIMER: u8 = 1;

/// What the peer of an established connection has left unanswered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Unanswered {
    /// Retransmissions of data in a row.
    pub retransmissions: u32,
    /// Keep-alive or window probes in a row.
    pub probes: u32,
}

/// Looks up connections by their local address and peer. The result for one is `None` if it is not
/// established, or if the kernel lacks the module `tcp_diag`. This function blocks.
///
/// # Errors
///
/// Fails if the kernel or a sandbox offers no sock_diag.
pub fn unanswered(connections: &[(SocketAddr, SocketAddr)]) -> io::Result<Vec<Option<Unanswered>>> {
    let mut netlink = Netlink::of_protocol(libc::NETLINK_SOCK_DIAG)?;
    let mut all = Vec::with_capacity(connections.len());
    for some in connections.chunks(REQUESTS_AT_ONCE) {
        let requests: Vec<Request> = some.iter().map(|(from, to)| request(*from, *to)).collect();
        all.extend(netlink.look_up(&requests, read)?);
    }
    Ok(all)
}

/// An `inet_diag_req_v2`.
fn request(local: SocketAddr, peer: SocketAddr) -> Request {
    let family = if peer.ip().to_canonical().is_ipv4() { libc::AF_INET } else { libc::AF_INET6 };
    let mut payload = vec![family as u8, libc::IPPROTO_TCP as u8, 0, 0];
    // All states.
    payload.extend([u8::MAX; 4]);
    payload.extend([local, peer].map(|end| end.port().to_be_bytes()).concat());
    for end in [local, peer] {
        match end.ip().to_canonical() {
            IpAddr::V4(address) => payload.extend(address.octets().into_iter().chain([0; 12])),
            IpAddr::V6(address) => payload.extend(address.octets()),
        }
    }
    // No interface, and `INET_DIAG_NOCOOKIE`.
    payload.extend([0; 4].into_iter().chain([u8::MAX; 8]));
    Request { kind: SOCK_DIAG_BY_FAMILY, flags: 0, payload }
}

/// Reads the start of an `inet_diag_msg`, whose count belongs to the timer that is running.
fn read(payload: &[u8]) -> Option<Unanswered> {
    let &[_family, ESTABLISHED, timer, count] = payload.first_chunk()? else { return None };
    Some(match timer {
        RETRANSMIT_TIMER => Unanswered { retransmissions: count.into(), probes: 0 },
        _ => Unanswered { retransmissions: 0, probes: count.into() },
    })
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_established_connections_are_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let open: Vec<_> = (0..40).map(|_| TcpStream::connect(server).unwrap()).collect();
        let mut ends: Vec<_> = open.iter().map(|it| (it.local_addr().unwrap(), server)).collect();
        // The first would match the listener.
        ends.insert(0, (server, "127.0.0.1:1".parse().unwrap()));
        ends.push(("[::1]:1".parse().unwrap(), "[::1]:2".parse().unwrap()));
        let expected = [vec![None], vec![Some(Unanswered::default()); 40], vec![None]].concat();
        assert_eq!(unanswered(&ends).unwrap(), expected);
    }

    #[test]
    fn the_count_is_of_retransmissions_or_of_probes() {
        assert_eq!(read(&[2, 1, 1, 3, 0]), Some(Unanswered { retransmissions: 3, probes: 0 }));
        assert_eq!(read(&[2, 1, 2, 3, 0]), Some(Unanswered { retransmissions: 0, probes: 3 }));
        assert_eq!(read(&[2, 2, 1, 3, 0]), None);
    }
}
