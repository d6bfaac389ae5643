//! DNSSEC test zones, served by a private `named` on loopback: a private root, and zones below it
//! that are signed correctly, signed with the wrong key, or unsigned.

use std::fmt::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use tokio::net::UdpSocket;
use tokio::process::{Child, Command};

use crate::node::eventually;
use crate::programs::{free_port, run};

/// How a zone is signed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signing {
    /// Signed, with a valid chain of trust from the root.
    Valid,
    /// Signed with a key that does not match the parent's DS record.
    WrongKey,
    /// Unsigned, with an insecure delegation from the parent.
    None,
}

/// A zone directly below the root.
#[derive(Clone, Debug)]
pub struct Zone {
    /// The zone's name, without the trailing dot.
    pub name: &'static str,
    /// How the zone is signed.
    pub signing: Signing,
    /// Records in zone file syntax, with names relative to the zone.
    pub records: String,
}

/// Signed zones on disk.
#[derive(Clone, Debug)]
pub struct Files {
    /// The `named.conf` clauses that serve the zones.
    pub clauses: String,
    /// The trust anchor file, with the root's key.
    pub anchors: PathBuf,
}

impl Files {
    /// Signs `zones` and a root above them, and writes the files to `directory`.
    ///
    /// # Errors
    ///
    /// Fails if a bind9 tool is missing or fails.
    pub async fn write(directory: &Path, zones: &[Zone]) -> Result<Self> {
        let mut root = format!("{SOA}ns.nic. 300 IN A 127.0.0.1\n");
        let mut clauses = String::new();
        for zone in zones {
            let text = format!("{SOA}{}", zone.records);
            let file = directory.join(format!("{}.zone", zone.name));
            std::fs::write(&file, text)?;
            writeln!(root, "{}. 300 IN NS ns.nic.", zone.name)?;
            let file = if zone.signing == Signing::None {
                file
            } else {
                let key = sign(directory, zone.name, &file).await?;
                let named = match zone.signing {
                    Signing::WrongKey => keygen(directory, zone.name).await?,
                    Signing::Valid | Signing::None => key,
                };
                root.push_str(&delegation(directory, &named).await?);
                signed(&file)
            };
            clauses.push_str(&clause(zone.name, &file));
        }
        let file = directory.join("root.zone");
        std::fs::write(&file, root)?;
        let key = sign(directory, ".", &file).await?;
        clauses.push_str(&clause(".", &signed(&file)));
        let anchors = directory.join("anchors");
        std::fs::copy(directory.join(format!("{key}.key")), &anchors)?;
        Ok(Self { clauses, anchors })
    }
}

/// A running name server; it stops when dropped.
#[derive(Debug)]
pub struct SignedZones {
    /// The address on which it listens.
    pub address: SocketAddr,
    /// The trust anchor file, with the root's key.
    pub anchors: PathBuf,
    _server: Child,
}

const SOA: &str = "@ 300 IN SOA ns.nic. root.nic. 1 3600 600 86400 5\n@ 300 IN NS ns.nic.\n";

impl SignedZones {
    /// Signs `zones` and serves them from `directory`.
    ///
    /// # Errors
    ///
    /// Fails if a bind9 tool is missing or fails.
    pub async fn start(directory: &Path, zones: &[Zone]) -> Result<Self> {
        let Files { clauses, anchors } = Files::write(directory, zones).await?;
        let (address, server) = serve(directory, &clauses).await?;
        Ok(Self { address, anchors, _server: server })
    }
}

/// The kinds of forged response that a man in the middle can send between a node and its name
/// server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Forgery {
    /// Claims that there are no TLSA records.
    NoTlsa,
    /// Answers with TLSA records of a name other than the queried one.
    OtherTlsa,
    /// Answers MX queries with NXDOMAIN.
    NoDomain,
}

/// Starts a proxy between a node and `server` that forges responses. Each forged response carries
/// the SOA record of the unsigned zone `unsigned`, so that its lack of signatures looks legitimate.
/// Returns the proxy's address; the proxy runs for as long as the runtime lives.
///
/// # Errors
///
/// Fails if no port can be bound.
pub async fn forge(
    server: SocketAddr,
    forgery: Forgery,
    unsigned: &'static str,
) -> Result<SocketAddr> {
    let socket = Arc::new(UdpSocket::bind("127.0.0.1:0").await?);
    let address = socket.local_addr()?;
    tokio::spawn(async move {
        let mut packet = [0; 4096];
        while let Ok((size, peer)) = socket.recv_from(&mut packet).await {
            let (question, socket) = (packet[..size].to_vec(), Arc::clone(&socket));
            tokio::spawn(async move {
                let reply = match forged(&question, forgery, unsigned) {
                    Some(forged) => Ok(forged),
                    None => forward_query(server, &question).await,
                };
                if let Ok(reply) = reply {
                    // A send error means that the client is gone.
                    let _ = socket.send_to(&reply, peer).await;
                }
            });
        }
    });
    Ok(address)
}

/// The forged response to a query; `None` for queries that are passed through.
fn forged(packet: &[u8], forgery: Forgery, unsigned: &str) -> Option<Vec<u8>> {
    let mut at = 12;
    while *packet.get(at)? != 0 {
        at += 1 + usize::from(packet[at]);
    }
    let question = packet.get(12..at + 5)?;
    // The flags of a recursive resolver's response. The last digit is the response code: NOERROR or
    // NXDOMAIN.
    let (asked, flags) = match forgery {
        Forgery::NoTlsa | Forgery::OtherTlsa => (TYPE_TLSA, 0x8180_u16),
        Forgery::NoDomain => (TYPE_MX, 0x8183),
    };
    if packet[at + 1..at + 3] != asked.to_be_bytes() {
        return None;
    }
    let mut zone = vec![u8::try_from(unsigned.len()).ok()?];
    zone.extend(unsigned.bytes());
    zone.push(0);
    // The SOA data: two names, both the root, and five numbers.
    let mut soa = vec![0, 0];
    soa.extend([0_u8, 0, 0, 60].repeat(5));
    let mut tlsa = vec![3, 1, 1];
    tlsa.extend([0_u8; 32]);
    let reason = record(&zone, TYPE_SOA, &soa);
    let (others, records) = if forgery == Forgery::OtherTlsa {
        // The queried record is included too, but in the additional section, where signatures are
        // not checked.
        let asked = record(&QUESTION, TYPE_TLSA, &tlsa);
        (1, [record(&zone, TYPE_TLSA, &tlsa), reason, asked].concat())
    } else {
        (0, reason)
    };
    let mut reply = packet[..2].to_vec();
    // The flags, then the counts of the question, answer, authority and additional sections.
    for word in [flags, 1, others, 1, others] {
        reply.extend(word.to_be_bytes());
    }
    reply.extend(question);
    reply.extend(records);
    Some(reply)
}

const TYPE_SOA: u16 = 6;
const TYPE_MX: u16 = 15;
const TYPE_TLSA: u16 = 52;
/// A compression pointer to the query name.
const QUESTION: [u8; 2] = [0xC0, 12];

/// Encodes a record with a TTL of one minute.
fn record(owner: &[u8], kind: u16, data: &[u8]) -> Vec<u8> {
    let mut record = owner.to_vec();
    record.extend(kind.to_be_bytes());
    record.extend([0, 1, 0, 0, 0, 60]);
    record.extend(u16::try_from(data.len()).unwrap_or_default().to_be_bytes());
    record.extend(data);
    record
}

async fn forward_query(server: SocketAddr, question: &[u8]) -> Result<Vec<u8>> {
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    socket.send_to(question, server).await?;
    let mut reply = vec![0; 4096];
    let waiting = socket.recv_from(&mut reply);
    let (size, _) = tokio::time::timeout(std::time::Duration::from_secs(5), waiting).await??;
    reply.truncate(size);
    Ok(reply)
}

fn signed(file: &Path) -> PathBuf {
    let mut name = file.as_os_str().to_owned();
    name.push(".signed");
    name.into()
}

fn clause(name: &str, file: &Path) -> String {
    format!("zone \"{name}\" {{ type primary; file \"{}\"; }};\n", file.display())
}

/// Generates a combined signing key for a zone, and returns the stem of its file names.
async fn keygen(directory: &Path, zone: &str) -> Result<String> {
    let directory = directory.display().to_string();
    let arguments = ["-q", "-K", &directory, "-a", "ECDSAP256SHA256", "-f", "KSK", zone];
    Ok(run("dnssec-keygen", &arguments).await?.trim().to_owned())
}

async fn sign(directory: &Path, zone: &str, file: &Path) -> Result<String> {
    let key = keygen(directory, zone).await?;
    let (place, file) = (directory.display().to_string(), file.display().to_string());
    let key_file = format!("{place}/{key}");
    let record = std::fs::read_to_string(format!("{key_file}.key"))?;
    let text = std::fs::read_to_string(&file)?;
    std::fs::write(&file, format!("{text}\n{record}"))?;
    // `-z` signs everything with the one key, and `-P` skips the verification that would object to
    // that.
    let arguments = ["-z", "-P", "-K", &place, "-d", &place, "-o", zone, &file, &key_file];
    run("dnssec-signzone", &arguments).await?;
    Ok(key)
}

/// The DS record for a key.
async fn delegation(directory: &Path, key: &str) -> Result<String> {
    let file = directory.join(format!("{key}.key")).display().to_string();
    run("dnssec-dsfromkey", &["-2", &file]).await
}

async fn serve(directory: &Path, zones: &str) -> Result<(SocketAddr, Child)> {
    let (port, place) = (free_port()?, directory.display());
    let options = format!(
        "options {{\n directory \"{place}\";\n listen-on port {port} {{ 127.0.0.1; }};\n\
         listen-on-v6 {{ none; }};\n recursion no;\n pid-file none;\n session-keyfile none;\n\
         minimal-responses yes;\n dnssec-validation no;\n}};\ncontrols {{ }};\n{zones}"
    );
    let file = directory.join("named.conf");
    std::fs::write(&file, options)?;
    let log = std::fs::File::create(directory.join("named.log"))?;
    let server = Command::new(named())
        .args(["-g", "-n", "1", "-c"])
        .arg(&file)
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(log)
        .kill_on_drop(true)
        .spawn()
        .context("cannot start named; it is in the package bind9")?;
    let address = SocketAddr::from(([127, 0, 0, 1], port));
    let answers = eventually("named to respond", async || {
        is_serving(address).await.unwrap_or_default().then_some(())
    });
    let log = directory.join("named.log");
    answers.await.with_context(|| std::fs::read_to_string(log).unwrap_or_default())?;
    Ok((address, server))
}

/// The path of `named`. Debian installs it in `/usr/sbin`, which only root has on the `PATH`.
fn named() -> PathBuf {
    let usual = PathBuf::from("/usr/sbin/named");
    if usual.exists() { usual } else { "named".into() }
}

/// Whether the server answers a query for the root's SOA record.
async fn is_serving(server: SocketAddr) -> Result<bool> {
    let socket = UdpSocket::bind("127.0.0.1:0").await?;
    let question = [0, 7, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 6, 0, 1];
    socket.send_to(&question, server).await?;
    let mut answer = [0; 512];
    let waiting = socket.recv_from(&mut answer);
    let (size, _) = tokio::time::timeout(std::time::Duration::from_secs(1), waiting).await??;
    ensure!(size > 12, "the DNS response is too short");
    // Require NOERROR and at least one answer record.
    Ok(answer[3] & 15 == 0 && answer[7] > 0)
}
