//! Requests to the kernel over a blocking netlink socket. The kernel carries out a request in
//! the thread that sends it, so the caller knows between which two instants it took effect.

pub(crate) mod messages;

use std::io;

use netlink_packet_core::{
    NLM_F_ACK, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_REQUEST, NetlinkBuffer, NetlinkHeader,
};
use netlink_sys::{Socket, SocketAddr};

use self::messages::Request;
use crate::snapshot::{Address, Link, Snapshot};

const NLMSG_ERROR: u16 = libc::NLMSG_ERROR as u16;
const NLMSG_DONE: u16 = libc::NLMSG_DONE as u16;
/// The kernel fills datagrams of up to 32 KiB, but one interface's message can be larger.
const DATAGRAM_BYTES: usize = 256 * 1024;
/// How often a table is read while it keeps changing.
const DUMP_ATTEMPTS: usize = 5;

/// The result of reading the kernel's tables.
#[derive(Debug)]
pub(crate) struct Reading<T> {
    pub(crate) value: T,
    /// False if a table changed while it was read, so that entries may be missing.
    pub(crate) is_complete: bool,
}

#[derive(Debug)]
pub(crate) struct Netlink {
    socket: Socket,
    datagram: Vec<u8>,
    sequence: u32,
}

impl Netlink {
    pub(crate) fn open() -> io::Result<Self> {
        Self::of_protocol(libc::NETLINK_ROUTE)
    }

    pub(crate) fn of_protocol(protocol: i32) -> io::Result<Self> {
        let socket = Socket::new(protocol)?;
        socket.bind_auto()?;
        socket.connect(&SocketAddr::new(0, 0))?;
        // With this option, the kernel filters the routes. Before Linux 4.20, only the parser does.
        let _ = socket.set_netlink_strict_chk(true);
        Ok(Self { socket, datagram: vec![0; DATAGRAM_BYTES], sequence: 0 })
    }

    /// Opens a socket that receives the notifications of `groups`.
    pub(crate) fn subscribe(groups: &[u32], buffer_bytes: usize) -> io::Result<Self> {
        let netlink = Self::open()?;
        netlink.socket.set_rx_buf_sz(buffer_bytes)?;
        groups.iter().try_for_each(|group| netlink.socket.add_membership(*group))?;
        Ok(netlink)
    }

    /// Waits for a datagram and returns its messages.
    pub(crate) fn receive(&mut self) -> io::Result<impl Iterator<Item = NetlinkBuffer<&[u8]>>> {
        let length = loop {
            match self.socket.recv(&mut self.datagram, 0) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                received => break received?,
            }
        };
        let mut rest = &self.datagram[..length];
        Ok(std::iter::from_fn(move || {
            let message = NetlinkBuffer::new(rest).ok()?;
            let length = (message.length() as usize).next_multiple_of(4);
            rest = rest.get(length..).unwrap_or_default();
            Some(message)
        }))
    }

    /// Discards all waiting datagrams.
    pub(crate) fn discard(&mut self) {
        loop {
            let received = self.socket.recv(&mut self.datagram, libc::MSG_DONTWAIT);
            if received.is_err_and(|error| error.raw_os_error() != Some(libc::ENOBUFS)) {
                return;
            }
        }
    }

    pub(crate) fn links(&mut self) -> io::Result<Reading<Vec<Link>>> {
        self.dump(&Request::links(), messages::link)
    }

    pub(crate) fn addresses(&mut self) -> io::Result<Reading<Vec<Address>>> {
        self.dump(&Request::addresses(), messages::address)
    }

    pub(crate) fn snapshot(&mut self) -> io::Result<Reading<Snapshot>> {
        let (links, addresses) = (self.links()?, self.addresses()?);
        let routes = self.dump(&Request::local_routes(), messages::local_route)?;
        let gateways = self.dump(&Request::routes(), messages::gateways)?;
        Ok(Reading {
            is_complete: links.is_complete
                && addresses.is_complete
                && routes.is_complete
                && gateways.is_complete,
            value: Snapshot::new(links.value, addresses.value, routes.value)
                .with_gateways(gateways.value.into_iter().flatten()),
        })
    }

    fn dump<T>(
        &mut self,
        request: &Request,
        parse: fn(&[u8]) -> Option<T>,
    ) -> io::Result<Reading<Vec<T>>> {
        for _ in 1..DUMP_ATTEMPTS {
            let reading = self.dump_once(request, parse)?;
            if reading.is_complete {
                return Ok(reading);
            }
        }
        self.dump_once(request, parse)
    }

    fn dump_once<T>(
        &mut self,
        request: &Request,
        parse: fn(&[u8]) -> Option<T>,
    ) -> io::Result<Reading<Vec<T>>> {
        let mut bytes = Vec::new();
        let sequence = self.append(&mut bytes, request, NLM_F_DUMP);
        self.socket.send(&bytes, 0)?;
        let mut reading = Reading { value: Vec::new(), is_complete: true };
        loop {
            for message in self.receive()?.filter(|reply| reply.sequence_number() == sequence) {
                reading.is_complete &= message.flags() & NLM_F_DUMP_INTR == 0;
                if !matches!(message.message_type(), NLMSG_DONE | NLMSG_ERROR) {
                    reading.value.extend(parse(message.payload()));
                    continue;
                }
                // A routing table does not exist until it has had a route.
                return match status(message.payload()) {
                    Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
                    Ok(()) | Err(_) => Ok(reading),
                };
            }
        }
    }

    /// Carries out `requests` in order, and returns the result of each. They must be few enough for
    /// their errors to fit into the socket's buffer.
    pub(crate) fn change(&mut self, requests: &[Request]) -> io::Result<Vec<io::Result<()>>> {
        let mut results: Vec<_> = requests.iter().map(|_| Ok(())).collect();
        let Some((last, others)) = requests.split_last() else { return Ok(results) };
        let (mut bytes, first) = (Vec::new(), self.sequence.wrapping_add(1));
        // The kernel reports errors unasked, so only the last request needs an acknowledgement.
        for request in others {
            self.append(&mut bytes, request, 0);
        }
        self.append(&mut bytes, last, NLM_F_ACK);
        self.socket.send(&bytes, 0)?;
        loop {
            for message in self.receive()?.filter(|reply| reply.message_type() == NLMSG_ERROR) {
                let index = message.sequence_number().wrapping_sub(first) as usize;
                if let Some(result) = results.get_mut(index) {
                    *result = status(message.payload());
                }
                if index == others.len() {
                    return Ok(results);
                }
            }
        }
    }

    /// Sends `requests`, each of which gets one reply or an error, and parses the replies. They
    /// must be few enough for the replies to fit into the socket's buffer.
    pub(crate) fn look_up<T>(
        &mut self,
        requests: &[Request],
        parse: fn(&[u8]) -> Option<T>,
    ) -> io::Result<Vec<Option<T>>> {
        let (mut bytes, mut results) = (Vec::new(), Vec::with_capacity(requests.len()));
        requests.iter().for_each(|request| _ = self.append(&mut bytes, request, 0));
        self.socket.send(&bytes, 0)?;
        while results.len() < requests.len() {
            results.extend(self.receive()?.map(|reply| {
                if reply.message_type() == NLMSG_ERROR { None } else { parse(reply.payload()) }
            }));
        }
        Ok(results)
    }

    /// Appends a request to `bytes`, and returns its sequence number.
    fn append(&mut self, bytes: &mut Vec<u8>, request: &Request, flags: u16) -> u32 {
        self.sequence = self.sequence.wrapping_add(1);
        let length = (NetlinkHeader::LEN + request.payload.len()) as u32;
        // The fields of `nlmsghdr`. The kernel knows the sender's port.
        bytes.extend(length.to_ne_bytes());
        bytes.extend(request.kind.to_ne_bytes());
        bytes.extend((NLM_F_REQUEST | request.flags | flags).to_ne_bytes());
        bytes.extend(self.sequence.to_ne_bytes());
        bytes.extend(0_u32.to_ne_bytes());
        bytes.extend_from_slice(&request.payload);
        self.sequence
    }
}

/// The outcome that a final message starts with: zero, or a negative error number.
fn status(payload: &[u8]) -> io::Result<()> {
    match payload.first_chunk().map(|code| i32::from_ne_bytes(*code)) {
        Some(code @ ..0) => Err(io::Error::from_raw_os_error(code.saturating_neg())),
        Some(_) | None => Ok(()),
    }
}
