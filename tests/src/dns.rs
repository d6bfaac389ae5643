//! A minimal DNS server for tests. It serves a few A, AAAA, MX, PTR and TXT records, and NXDOMAIN
//! for all other names.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};

use anyhow::Result;
use tokio::net::UdpSocket;

use crate::middlebox::fault::{Misbehaviour, Stage};

pub(crate) const TYPE_A: u16 = 1;
const TYPE_PTR: u16 = 12;
pub(crate) const TYPE_MX: u16 = 15;
const TYPE_TXT: u16 = 16;
pub(crate) const TYPE_AAAA: u16 = 28;
/// The header flags of an authoritative response.
const FLAGS: u16 = 0x8580;
const SERVFAIL: u16 = 2;
const NXDOMAIN: u16 = 3;
/// The address in a wrong answer.
const NO_SERVER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 210);

/// The records of a name.
#[derive(Clone, Debug)]
pub enum Entry {
    /// An A record.
    Address(Ipv4Addr),
    /// Several A records.
    Addresses(Vec<Ipv4Addr>),
    /// An AAAA record.
    Ipv6Address(Ipv6Addr),
    /// MX hosts with their preferences; `.` is the null MX.
    Mx(Vec<(u16, &'static str)>),
    /// A TXT record.
    Text(&'static str),
    /// A TXT record, and an MX record for the host mx.example.
    TextAndMx(&'static str),
    /// A PTR record with this host name.
    Pointer(&'static str),
    /// Queries for the name fail with SERVFAIL.
    Broken,
}

impl From<IpAddr> for Entry {
    fn from(address: IpAddr) -> Self {
        match address {
            IpAddr::V4(address) => Self::Address(address),
            IpAddr::V6(address) => Self::Ipv6Address(address),
        }
    }
}

/// How the server fails the queries of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// It does not reply.
    Silent,
    /// It replies SERVFAIL.
    ServFail,
    /// A middlebox does this to the queries of this stage.
    Middlebox(Stage, Misbehaviour),
}

/// The clients for which a server fails. Clones share them.
#[derive(Clone, Debug, Default)]
pub struct Failures(Arc<Mutex<HashMap<IpAddr, Failure>>>);

impl Failures {
    /// Makes the server fail for this client.
    pub fn set(&self, client: IpAddr, failure: Failure) {
        self.0.lock().expect("the lock is not poisoned").insert(client, failure);
    }

    /// Makes the server work for all clients again.
    pub fn clear(&self) {
        self.0.lock().expect("the lock is not poisoned").clear();
    }

    fn of(&self, client: IpAddr) -> Option<Failure> {
        self.0.lock().expect("the lock is not poisoned").get(&client).copied()
    }
}

/// Serves `zone` on a free loopback port for as long as the runtime lives. A first label `*` in the
/// zone matches any one label.
///
/// # Errors
///
/// Fails if no port can be bound.
pub async fn serve(zone: HashMap<&'static str, Entry>) -> Result<SocketAddr> {
    serve_on(Ipv4Addr::LOCALHOST.into(), zone).await
}

/// Like [`serve`], on another address of this machine.
///
/// # Errors
///
/// Fails if no port can be bound.
pub async fn serve_on(host: IpAddr, zone: HashMap<&'static str, Entry>) -> Result<SocketAddr> {
    serve_with_failures(host, zone, Failures::default()).await
}

/// Like [`serve_on`], for a server that can fail for single clients.
///
/// # Errors
///
/// Fails if no port can be bound.
pub async fn serve_with_failures(
    host: IpAddr,
    zone: HashMap<&'static str, Entry>,
    failures: Failures,
) -> Result<SocketAddr> {
    let zone = Zone { records: Arc::new(Mutex::new(zone)), ..Zone::default() };
    listen(SocketAddr::new(host, 0), zone, failures).await
}

/// A zone that can change while it is served. Clones share the records.
#[derive(Clone, Debug)]
pub struct Zone {
    records: Arc<Mutex<HashMap<&'static str, Entry>>>,
    ttl_s: u16,
}

impl Default for Zone {
    fn default() -> Self {
        Self::with_ttl(1)
    }
}

impl Zone {
    /// An empty zone whose records may be cached for this many seconds.
    #[must_use]
    pub fn with_ttl(ttl_s: u16) -> Self {
        Self { records: Arc::default(), ttl_s }
    }

    /// Sets the records of a name.
    pub fn publish(&self, name: &'static str, entry: Entry) {
        self.records.lock().expect("the lock is not poisoned").insert(name, entry);
    }

    /// Like [`serve`], for this zone.
    ///
    /// # Errors
    ///
    /// Fails if no port can be bound.
    pub async fn serve(&self) -> Result<SocketAddr> {
        self.serve_at((Ipv4Addr::LOCALHOST, 0).into()).await
    }

    pub(crate) async fn serve_at(&self, address: SocketAddr) -> Result<SocketAddr> {
        listen(address, self.clone(), Failures::default()).await
    }

    pub(crate) fn answer(&self, packet: &[u8], failure: Option<Failure>) -> Option<Vec<u8>> {
        answer(packet, &self.records.lock().expect("the lock is not poisoned"), self.ttl_s, failure)
    }
}

async fn listen(address: SocketAddr, zone: Zone, failures: Failures) -> Result<SocketAddr> {
    let socket = Arc::new(UdpSocket::bind(address).await?);
    let address = socket.local_addr()?;
    tokio::spawn(async move {
        let mut packet = [0; 512];
        while let Ok((size, peer)) = socket.recv_from(&mut packet).await {
            let (query, failure) = (&packet[..size], failures.of(peer.ip()));
            let Some(reply) = zone.answer(query, failure) else { continue };
            let fault = Question::parse(query).and_then(|it| it.misbehaviour(failure));
            let socket = Arc::clone(&socket);
            tokio::spawn(async move {
                if let Some(late @ Misbehaviour::Delay(_)) = fault {
                    tokio::time::sleep(late.delay()).await;
                }
                // A send error means that the client is gone.
                let _ = socket.send_to(&reply, peer).await;
            });
        }
    });
    Ok(address)
}

/// The question of a query.
pub(crate) struct Question {
    pub(crate) labels: Vec<String>,
    pub(crate) kind: u16,
    /// The offset of the first byte after it.
    pub(crate) end: usize,
}

impl Question {
    pub(crate) fn parse(packet: &[u8]) -> Option<Self> {
        let (mut labels, mut at) = (Vec::new(), 12);
        loop {
            let length = usize::from(*packet.get(at)?);
            at += 1;
            if length == 0 {
                break;
            }
            labels.push(String::from_utf8_lossy(packet.get(at..at + length)?).to_lowercase());
            at += length;
        }
        let kind = u16::from_be_bytes([*packet.get(at)?, *packet.get(at + 1)?]);
        Some(Self { labels, kind, end: at + 4 })
    }

    fn misbehaviour(&self, failure: Option<Failure>) -> Option<Misbehaviour> {
        let Some(Failure::Middlebox(stage, misbehaviour)) = failure else { return None };
        let is_hit = matches!(
            (stage, self.kind),
            (Stage::AnyQuery, _)
                | (Stage::MxQuery, TYPE_MX)
                | (Stage::AddressQuery, TYPE_A | TYPE_AAAA)
        );
        is_hit.then_some(misbehaviour)
    }
}

/// Builds the response; `None` if the packet is not a query, or is to get no response.
fn answer(
    packet: &[u8],
    zone: &HashMap<&'static str, Entry>,
    ttl_s: u16,
    failure: Option<Failure>,
) -> Option<Vec<u8>> {
    let asked = Question::parse(packet)?;
    let (fault, Question { labels, kind, end }) = (asked.misbehaviour(failure), asked);
    let wrong = if kind == TYPE_MX { Entry::Mx(vec![(0, ".")]) } else { Entry::Address(NO_SERVER) };
    let question = packet.get(12..end)?;
    let wildcard = format!("*.{}", labels.get(1..).unwrap_or_default().join("."));
    let entry = match failure {
        Some(Failure::Silent) => return None,
        Some(Failure::ServFail) => Some(&Entry::Broken),
        _ if fault == Some(Misbehaviour::WrongAnswer) => Some(&wrong),
        _ => zone.get(labels.join(".").as_str()).or_else(|| zone.get(wildcard.as_str())),
    };
    let records: Vec<Vec<u8>> = match (entry, kind) {
        (Some(Entry::Address(address)), TYPE_A) => vec![address.octets().to_vec()],
        (Some(Entry::Addresses(all)), TYPE_A) => {
            all.iter().map(|it| it.octets().to_vec()).collect()
        }
        (Some(Entry::Ipv6Address(address)), TYPE_AAAA) => vec![address.octets().to_vec()],
        (Some(Entry::Mx(hosts)), TYPE_MX) => hosts.iter().map(mx_data).collect(),
        (Some(Entry::Text(text) | Entry::TextAndMx(text)), TYPE_TXT) => vec![text_data(text)],
        (Some(Entry::TextAndMx(_)), TYPE_MX) => vec![mx_data(&(10, "mx.example"))],
        (Some(Entry::Pointer(host)), TYPE_PTR) => vec![name_data(host)],
        _ => Vec::new(),
    };
    let flags = match entry {
        Some(Entry::Broken) => FLAGS | SERVFAIL,
        Some(_) => FLAGS,
        None => FLAGS | NXDOMAIN,
    };
    let mut reply = packet[..2].to_vec();
    for word in [flags, 1, u16::try_from(records.len()).ok()?, 0, 0] {
        reply.extend(word.to_be_bytes());
    }
    reply.extend(question);
    for data in records {
        // A compression pointer to the query name, then the type, class IN and the TTL.
        reply.extend([0xc0, 12]);
        for word in [kind, 1, 0, ttl_s, u16::try_from(data.len()).ok()?] {
            reply.extend(word.to_be_bytes());
        }
        reply.extend(data);
    }
    match fault {
        Some(fault) => fault.on_dns(&reply, end),
        None => Some(reply),
    }
}

fn text_data(text: &str) -> Vec<u8> {
    let mut data = Vec::new();
    for string in text.as_bytes().chunks(255) {
        data.push(u8::try_from(string.len()).unwrap_or(u8::MAX));
        data.extend(string);
    }
    data
}

fn mx_data((preference, host): &(u16, &'static str)) -> Vec<u8> {
    [preference.to_be_bytes().to_vec(), name_data(host)].concat()
}

fn name_data(host: &str) -> Vec<u8> {
    let mut data = Vec::new();
    for label in host.split('.').filter(|label| !label.is_empty()) {
        data.push(u8::try_from(label.len()).unwrap_or(63));
        data.extend(label.as_bytes());
    }
    data.push(0);
    data
}
