//! Packet sockets that tell the other machines on a link about an address, and ask them whether
//! they have it.

mod frames;

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::os::fd::IntoRawFd as _;
use std::time::Duration;
use std::{fmt, io, thread};

use convoy_base::clock;
use pnet_datalink::{
    Channel, ChannelType, Config, DataLinkReceiver, DataLinkSender, NetworkInterface,
};
use socket2::{Domain, Socket, Type};

use crate::control::{Conflict, Placement};
use crate::snapshot::{Link, Mac, Snapshot};

/// A socket with this protocol receives nothing.
const SEND_ONLY: u16 = 0;
const SEND_TIMEOUT: Duration = Duration::from_millis(50);
const RECEIVE_BUFFER_BYTES: usize = 1024 * 1024;
const PROBE_ROUNDS: usize = 2;
/// Probes are sent in bursts of this size, with a pause in which answers are read.
const PROBE_BURST: usize = 32;
const PROBE_PAUSE: Duration = Duration::from_millis(2);
/// How long answers are awaited after each round.
const PROBE_WAIT: Duration = Duration::from_millis(400);

/// Opens a packet socket, which needs `CAP_NET_RAW`.
pub(crate) fn packet_socket() -> io::Result<Socket> {
    Socket::new(Domain::PACKET, Type::RAW, None)
}

/// Opens a socket on `link` that sends whole frames, and receives those of one protocol.
fn open(
    link: u32,
    protocol: u16,
) -> io::Result<(Box<dyn DataLinkSender>, Box<dyn DataLinkReceiver>)> {
    // A socket that the library opens itself would be inherited by child processes, and would
    // receive all of the link's traffic. With a given socket, the channel type only selects the
    // protocol.
    let socket = packet_socket()?;
    socket.set_recv_buffer_size(RECEIVE_BUFFER_BYTES)?;
    let config = Config {
        socket_fd: Some(socket.into_raw_fd()),
        channel_type: ChannelType::Layer3(protocol),
        promiscuous: false,
        read_timeout: Some(PROBE_PAUSE),
        write_timeout: Some(SEND_TIMEOUT),
        ..Config::default()
    };
    let interface = NetworkInterface {
        name: String::new(),
        description: String::new(),
        index: link,
        mac: None,
        ips: Vec::new(),
        flags: 0,
    };
    match pnet_datalink::channel(&interface, config)? {
        Channel::Ethernet(sender, receiver) => Ok((sender, receiver)),
        _ => Err(io::ErrorKind::Unsupported.into()),
    }
}

fn send(sender: &mut dyn DataLinkSender, frame: &[u8]) -> io::Result<()> {
    sender.send_to(frame, None).unwrap_or_else(|| Err(io::ErrorKind::WriteZero.into()))
}

/// Sends announcements. It keeps its sockets, because closing one takes many milliseconds.
#[derive(Default)]
pub(crate) struct Announcer {
    senders: BTreeMap<u32, Box<dyn DataLinkSender>>,
}

impl fmt::Debug for Announcer {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_set().entries(self.senders.keys()).finish()
    }
}

impl Announcer {
    /// Does nothing on a link without neighbour discovery, such as a tunnel.
    pub(crate) fn announce(&mut self, link: &Link, ip: IpAddr) -> io::Result<()> {
        let Some(mac) = link.mac else { return Ok(()) };
        let sender = match self.senders.entry(link.index) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => entry.insert(open(link.index, SEND_ONLY)?.0),
        };
        let sent = send(sender.as_mut(), &frames::announcement(mac, ip));
        if sent.is_err() {
            self.senders.remove(&link.index);
        }
        sent
    }
}

/// Finds the other machines that have the addresses. Links and families are probed concurrently.
pub(crate) fn probe(machine: &Snapshot, placements: &[Placement]) -> io::Result<Vec<Conflict>> {
    let mut probes = BTreeMap::<_, BTreeMap<IpAddr, Vec<u8>>>::new();
    let mut sources = BTreeMap::new();
    for &Placement { address, link } in placements {
        let missing = || io::Error::from_raw_os_error(libc::ENODEV);
        let Some(mac) = machine.link(link).ok_or_else(missing)?.mac else { continue };
        let (protocol, frame) = match address {
            IpAddr::V4(target) => (frames::ARP, frames::arp_probe(mac, target)),
            IpAddr::V6(target) => {
                let source = *sources.entry(link).or_insert_with(|| ipv6_source(machine, link));
                let source = source.ok_or_else(|| {
                    io::Error::other("the interface has no static IPv6 address to ask from")
                })?;
                (frames::IPV6, frames::solicitation(mac, source, target))
            }
        };
        probes.entry((link, protocol)).or_default().insert(address, frame);
    }
    let own: Vec<Mac> = machine.links().iter().filter_map(|link| link.mac).collect();
    let mut conflicts = BTreeSet::new();
    thread::scope(|scope| -> io::Result<()> {
        let mut threads = Vec::new();
        for (&(link, protocol), frames) in &probes {
            let ask = move || ask(link, protocol, frames);
            threads.push(thread::Builder::new().spawn_scoped(scope, ask)?);
        }
        for thread in threads {
            conflicts.extend(thread.join().expect("a probe does not panic")?);
        }
        Ok(())
    })?;
    Ok(conflicts.into_iter().filter(|conflict| !own.contains(&conflict.mac)).collect())
}

/// A static address of `link`. The highest is its link-local one, which every neighbour can answer.
fn ipv6_source(machine: &Snapshot, link: u32) -> Option<std::net::Ipv6Addr> {
    machine.addresses().iter().rev().find_map(|address| match address.ip {
        IpAddr::V6(ip) if address.link == link && address.is_usable && !address.is_floating => {
            Some(ip)
        }
        IpAddr::V4(_) | IpAddr::V6(_) => None,
    })
}

/// Sends the probes of one link and protocol, and collects the answers.
fn ask(
    link: u32,
    protocol: u16,
    probes: &BTreeMap<IpAddr, Vec<u8>>,
) -> io::Result<BTreeSet<Conflict>> {
    let (mut sender, mut receiver) = open(link, protocol)?;
    let mut answers = BTreeSet::new();
    let mut listen = |time: Duration| {
        let end = clock::monotonic() + time;
        while clock::monotonic() < end {
            let Some((address, mac)) = receiver.next().ok().and_then(frames::claim) else {
                continue;
            };
            if probes.contains_key(&address) && answers.len() < 4 * probes.len() {
                answers.insert(Conflict { address, mac });
            }
        }
    };
    let frames: Vec<_> = probes.values().collect();
    for _ in 0..PROBE_ROUNDS {
        for burst in frames.chunks(PROBE_BURST) {
            burst.iter().try_for_each(|frame| send(sender.as_mut(), frame))?;
            listen(PROBE_PAUSE);
        }
        listen(PROBE_WAIT);
    }
    Ok(answers)
}
