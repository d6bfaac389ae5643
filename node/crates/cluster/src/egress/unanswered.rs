//! Finds the open connections whose peer has stopped acknowledging. A server that is merely slow
//! still acknowledges data and keep-alive probes.
//!
//! Each connection is looked up by netlink. Where that is unavailable, the kernel's table of all
//! sockets is read instead, which takes milliseconds even if it is empty.

use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};

use convoy_interfaces::sockets::{self, Unanswered};

const TABLES: [&str; 2] = ["/proc/self/net/tcp", "/proc/self/net/tcp6"];
const ESTABLISHED: &str = "01";
/// Three retransmissions take at least 1.4 seconds.
const RETRANSMISSIONS: u32 = 3;
/// The latest probe may still be answered.
const PROBES: u32 = 2;

/// The local address and the peer of a connection.
pub(super) type Ends = (SocketAddr, SocketAddr);

/// Those of the `open` connections that get no answer. Blocks while it asks the kernel.
pub(super) fn among(open: &[Ends]) -> BTreeSet<Ends> {
    let found = sockets::unanswered(open).unwrap_or_default();
    if found.iter().any(Option::is_some) {
        let silent = open.iter().zip(found).filter(|(_, it)| it.is_some_and(is_silent));
        return silent.map(|(ends, _)| *ends).collect();
    }
    let tables = TABLES.map(|path| std::fs::read_to_string(path).unwrap_or_default());
    let silent: BTreeSet<Ends> =
        tables.iter().flat_map(|table| table.lines()).filter_map(silent_peer).collect();
    open.iter().copied().filter(|ends| silent.contains(ends)).collect()
}

const fn is_silent(Unanswered { retransmissions, probes }: Unanswered) -> bool {
    retransmissions >= RETRANSMISSIONS || probes >= PROBES
}

/// Reads a line of the table, as `proc_net_tcp.rst` in the kernel's documentation describes it.
fn silent_peer(line: &str) -> Option<Ends> {
    let mut fields = line.split_ascii_whitespace();
    let (local, peer, state) = (fields.nth(1)?, fields.next()?, fields.next()?);
    let retransmissions = u32::from_str_radix(fields.nth(2)?, 16).ok()?;
    let probes: u32 = fields.nth(1)?.parse().ok()?;
    if state != ESTABLISHED || !is_silent(Unanswered { retransmissions, probes }) {
        return None;
    }
    Some((socket_address(local)?, socket_address(peer)?))
}

fn socket_address(field: &str) -> Option<SocketAddr> {
    let (address, port) = field.split_once(':')?;
    // Each 32-bit word of the address is printed as a number in the machine's byte order.
    let word = |at| Some(u32::from_str_radix(address.get(at..at + 8)?, 16).ok()?.to_ne_bytes());
    let octets = (0..address.len()).step_by(8).map(word).collect::<Option<Vec<_>>>()?.concat();
    let ipv4 = <[u8; 4]>::try_from(&*octets).map(IpAddr::from);
    let address = ipv4.or_else(|_| <[u8; 16]>::try_from(&*octets).map(IpAddr::from)).ok()?;
    Some(SocketAddr::new(address, u16::from_str_radix(port, 16).ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_established_connection_without_acknowledgements_counts() {
        let hex = |octets: &[u8]| -> String {
            let words = octets.as_chunks::<4>().0.iter().map(|word| u32::from_ne_bytes(*word));
            words.map(|word| format!("{word:08X}")).collect::<Vec<_>>().concat()
        };
        let ipv6: std::net::Ipv6Addr = "2001:db8::1".parse().unwrap();
        let (ipv4, ipv6) = (hex(&[192, 0, 2, 1]), hex(&ipv6.octets()));
        for (peer, state, retransmissions, probes, expected) in [
            (&ipv4, "01", 10, 0, Some("192.0.2.1:25")),
            (&ipv6, "01", 0, 2, Some("[2001:db8::1]:25")),
            (&ipv4, "01", 2, 1, None),
            (&ipv4, "02", 5, 0, None),
        ] {
            let line = format!(
                "  7: {peer}:9C40 {peer}:0019 {state} 0000002A:00000000 01:00000019 \
                 {retransmissions:08X}   997 {probes:8} 4711 2"
            );
            let expected = expected.map(|it| it.parse::<SocketAddr>().unwrap());
            let expected = expected.map(|it| (SocketAddr::new(it.ip(), 0x9C40), it));
            assert_eq!(silent_peer(&line), expected, "{line}");
        }
        assert_eq!(silent_peer("sl local_address rem_address st tx_queue rx_queue tr"), None);
    }
}
