//! Ethernet frames of ARP (RFC 826, RFC 5227) and of neighbour discovery (RFC 4861).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use crate::snapshot::Mac;

pub(super) const ARP: u16 = 0x0806;
pub(super) const IPV6: u16 = 0x86dd;

/// Ethernet, IPv4, and the lengths of their addresses.
const ARP_FORMAT: [u8; 6] = [0, 1, 8, 0, 6, 4];
const ARP_REQUEST: [u8; 2] = [0, 1];
const ICMPV6: u8 = 58;
const HOP_LIMIT: u8 = 255;
const SOLICITATION: u8 = 135;
const ADVERTISEMENT: u8 = 136;
const OVERRIDE: u8 = 0x20;
const SOURCE_MAC_OPTION: u8 = 1;
const TARGET_MAC_OPTION: u8 = 2;
const ALL_NODES: Ipv6Addr = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 0, 0, 1);

/// A gratuitous ARP request, or an unsolicited neighbour advertisement (RFC 4861 7.2.6).
pub(super) fn announcement(mac: Mac, ip: IpAddr) -> Vec<u8> {
    match ip {
        IpAddr::V4(ip) => arp_request(mac, ip, ip),
        IpAddr::V6(ip) => {
            let head = [ADVERTISEMENT, 0, 0, 0, OVERRIDE, 0, 0, 0];
            let message = [&head[..], &ip.octets(), &[TARGET_MAC_OPTION, 1], &mac.0].concat();
            icmpv6(mac, ip, ALL_NODES, message)
        }
    }
}

/// An ARP probe has no sender address, so that it changes no cache (RFC 5227 2.1.1).
pub(super) fn arp_probe(mac: Mac, target: Ipv4Addr) -> Vec<u8> {
    arp_request(mac, Ipv4Addr::UNSPECIFIED, target)
}

/// A neighbour solicitation. Without a source, it would be duplicate address detection, whose
/// answer goes to all nodes and redirects them.
pub(super) fn solicitation(mac: Mac, source: Ipv6Addr, target: Ipv6Addr) -> Vec<u8> {
    let group = Ipv6Addr::new(0xff02, 0, 0, 0, 0, 1, 0xff00, 0).to_bits();
    let destination = Ipv6Addr::from_bits(group | (target.to_bits() & 0xff_ffff));
    let head = [SOLICITATION, 0, 0, 0, 0, 0, 0, 0];
    let message = [&head[..], &target.octets(), &[SOURCE_MAC_OPTION, 1], &mac.0].concat();
    icmpv6(mac, source, destination, message)
}

/// The address that the sender of an ARP packet or a neighbour advertisement says it has.
pub(super) fn claim(frame: &[u8]) -> Option<(IpAddr, Mac)> {
    let (header, packet) = frame.split_first_chunk::<14>()?;
    match u16::from_be_bytes([header[12], header[13]]) {
        ARP if packet.starts_with(&ARP_FORMAT) => {
            Some((bytes_at::<4>(packet, 14)?.into(), Mac(bytes_at(packet, 8)?)))
        }
        IPV6 if bytes_at(packet, 6)? == [ICMPV6, HOP_LIMIT]
            && packet.get(40) == Some(&ADVERTISEMENT) =>
        {
            Some((bytes_at::<16>(packet, 48)?.into(), Mac(bytes_at(header, 6)?)))
        }
        _ => None,
    }
}

fn bytes_at<const N: usize>(bytes: &[u8], offset: usize) -> Option<[u8; N]> {
    bytes.get(offset..)?.first_chunk().copied()
}

fn arp_request(mac: Mac, sender: Ipv4Addr, target: Ipv4Addr) -> Vec<u8> {
    let ethernet = [&[0xff; 6][..], &mac.0, &ARP.to_be_bytes()].concat();
    let (sender, target) = (sender.octets(), target.octets());
    [&ethernet[..], &ARP_FORMAT, &ARP_REQUEST, &mac.0, &sender, &[0; 6], &target].concat()
}

/// The frame of an ICMPv6 message to a multicast group.
fn icmpv6(mac: Mac, source: Ipv6Addr, group: Ipv6Addr, mut message: Vec<u8>) -> Vec<u8> {
    let (source, group, length) = (source.octets(), group.octets(), message.len() as u8);
    let summed = [&source[..], &group, &[0, length, 0, ICMPV6], &message].concat();
    message[2..4].copy_from_slice(&checksum(&summed).to_be_bytes());
    let ethernet = [&[0x33, 0x33][..], &group[12..], &mac.0, &IPV6.to_be_bytes()].concat();
    let head = [0x60, 0, 0, 0, 0, length, ICMPV6, HOP_LIMIT];
    [&ethernet[..], &head, &source, &group, &message].concat()
}

/// The Internet checksum (RFC 1071) of an even number of bytes.
fn checksum(bytes: &[u8]) -> u16 {
    let words = bytes.as_chunks().0.iter().map(|pair| u16::from_be_bytes(*pair));
    !words.fold(0, |sum: u16, word| {
        let (sum, carry) = sum.overflowing_add(word);
        sum + u16::from(carry)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAC: Mac = Mac([2, 0, 0, 0, 0, 7]);

    #[test]
    fn only_a_whole_announcement_claims_its_address() {
        for (text, needed) in [("192.0.2.9", 32), ("2001:db8::9", 78)] {
            let ip: IpAddr = text.parse().unwrap();
            let frame = announcement(MAC, ip);
            assert_eq!(claim(&frame), Some((ip, MAC)));
            assert!((0..needed).all(|length| claim(&frame[..length]).is_none()));
        }
    }

    #[test]
    fn a_probe_does_not_claim_its_target() {
        let probe = arp_probe(MAC, Ipv4Addr::new(192, 0, 2, 9));
        assert_eq!(claim(&probe), Some((Ipv4Addr::UNSPECIFIED.into(), MAC)));
        let (source, target) = ("fe80::1".parse().unwrap(), "2001:db8::9".parse().unwrap());
        assert_eq!(claim(&solicitation(MAC, source, target)), None);
    }
}
