//! The receiving servers of a case, and the cluster through which delivery reaches them.
//!
//! Both source addresses are on other nodes, so every connection is a tunnel. A tunnel is a pipe in
//! memory. Without sockets, the clock can be paused, and advances only when all tasks wait for it.

use std::future::{pending, ready};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::NodeId;
use convoy_dns::Mx;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, DuplexStream, duplex, split};
use tokio::sync::watch;

use crate::route::egress::{Egress, OpenTunnelError, SourceLocation, Tunnel, TunnelRoute};
use crate::route::nodes::{DefaultSource, Lookups, Nodes, Observation};
use crate::testing::{FakePolicies, FakeResolver};

/// The source addresses, with their names in the table.
pub(super) const SOURCES: [(char, IpAddr); 2] = [('a', loopback(2)), ('b', loopback(3))];
/// The addresses of the MX hosts, in order of preference.
const HOSTS: [IpAddr; 2] = [loopback(11), loopback(12)];
/// Further connections hang. A paused clock would never end a loop of connections.
const CONNECTIONS_MAX: usize = 50;

const fn loopback(last: u8) -> IpAddr {
    IpAddr::V4(Ipv4Addr::new(127, 0, 0, last))
}

/// The point of a session at which the servers give the reply.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Greeting,
    Hello,
    Mail,
    Rcpt,
    Data,
    End,
}

impl Stage {
    pub(super) const ALL: [Self; 6] =
        [Self::Greeting, Self::Hello, Self::Mail, Self::Rcpt, Self::Data, Self::End];

    pub(super) const fn letter(self) -> char {
        ['G', 'H', 'M', 'R', 'D', 'E'][self as usize]
    }

    /// The reply of a server that accepts the mail.
    const fn acceptance(self) -> &'static str {
        match self {
            Self::Greeting => "220 mx.example ready",
            Self::Hello => "250-mx.example\r\n250 PIPELINING",
            Self::Mail | Self::Rcpt | Self::End => "250 ok",
            Self::Data => "354 go on",
        }
    }
}

/// A connection on which a server has given the reply.
pub(super) struct Refusal {
    /// The source address and the number of the host, such as `a1`.
    pub(super) path: String,
    pub(super) at: Timestamp,
}

/// Two MX hosts that give the same reply to every client, as seen from a cluster.
pub(super) struct Receiver {
    stage: Stage,
    reply: &'static str,
    /// Whether each source address is on a node of its own, and those nodes can repeat an attempt.
    is_cluster: bool,
    pub(super) resolver: Arc<FakeResolver>,
    pub(super) refusals: Arc<Mutex<Vec<Refusal>>>,
    connections: Mutex<usize>,
    address_changes: watch::Sender<u64>,
    leaving: watch::Sender<bool>,
}

impl Receiver {
    /// The hosts of `x.example` are `mx1` and `mx2` in `mx_domain`.
    pub(super) fn new(
        stage: Stage,
        reply: &'static str,
        mx_domain: &str,
        is_cluster: bool,
    ) -> Self {
        let mut resolver = FakeResolver::default();
        let mut records = Vec::new();
        for (preference, address) in (1..).zip(HOSTS) {
            let host = format!("mx{preference}.{mx_domain}");
            resolver.hosts.insert(host.clone(), vec![address]);
            records.push(Mx { preference, host });
        }
        resolver.mx.insert("x.example".to_owned(), Ok(records));
        Self {
            stage,
            reply,
            is_cluster,
            resolver: Arc::new(resolver),
            refusals: Arc::default(),
            connections: Mutex::default(),
            address_changes: watch::Sender::default(),
            leaving: watch::Sender::default(),
        }
    }
}

/// Serves one connection, which ends after a 421. Calls `on_refusal` when it gives `reply`.
async fn serve(
    stream: DuplexStream,
    (stage, reply): (Stage, &str),
    mut on_refusal: impl FnMut(Stage),
) -> io::Result<()> {
    let (reader, mut writer) = split(stream);
    let mut lines = BufReader::new(reader).lines();
    // The examples have the lines of a reply joined by spaces.
    let code = &reply[..3];
    let reply = match reply[3..].starts_with('-') {
        true => reply.replace(&format!(" {code}"), &format!("\r\n{code}")),
        false => reply.to_owned(),
    };
    let mut reached = Some(Stage::Greeting);
    loop {
        let answer = match reached {
            Some(reached) if reached == stage => {
                on_refusal(reached);
                reply.as_str()
            }
            Some(reached) if reached < stage => reached.acceptance(),
            // A pipelined command follows the one that was refused.
            Some(_) => "503 5.5.1 bad sequence of commands",
            None => "250 ok",
        };
        writer.write_all(format!("{answer}\r\n").as_bytes()).await?;
        if answer.starts_with("421") {
            return Ok(());
        }
        if answer.starts_with("354") {
            while lines.next_line().await?.is_some_and(|line| line != ".") {}
            reached = Some(Stage::End);
            continue;
        }
        let Some(command) = lines.next_line().await? else { return Ok(()) };
        reached = match command.get(..4) {
            Some("EHLO" | "HELO") => Some(Stage::Hello),
            Some("MAIL") => Some(Stage::Mail),
            Some("RCPT") => Some(Stage::Rcpt),
            Some("DATA") => Some(Stage::Data),
            Some("QUIT") => return writer.write_all(b"221 bye\r\n").await,
            _ => None,
        };
    }
}

impl Egress for Receiver {
    fn places(&self, source: IpAddr) -> SourceLocation {
        let node = if self.is_cluster && source == SOURCES[1].1 { 3 } else { 2 };
        SourceLocation { here: false, nodes: vec![NodeId(node)], had: None }
    }

    fn connect(
        &self,
        _: NodeId,
        route: TunnelRoute,
    ) -> BoxFuture<'static, Result<Tunnel, OpenTunnelError>> {
        let mut connections = self.connections.lock();
        *connections += 1;
        if *connections > CONNECTIONS_MAX {
            return Box::pin(pending());
        }
        let (source, _) = SOURCES.into_iter().find(|(_, it)| *it == route.source).unwrap();
        let host = HOSTS.iter().position(|it| *it == route.destination.ip()).unwrap() + 1;
        let (refusals, mut was_refused) = (Arc::clone(&self.refusals), false);
        let on_refusal = move |stage: Stage| {
            // HELO after a refused EHLO belongs to the same try.
            if stage != Stage::Hello || !std::mem::replace(&mut was_refused, true) {
                let path = format!("{source}{host}");
                refusals.lock().push(Refusal { path, at: Timestamp::now() });
            }
        };
        let (client, server) = duplex(4096);
        // An error only means that the client has disconnected.
        tokio::spawn(serve(server, (self.stage, self.reply), on_refusal));
        let (local, leaving) = (SocketAddr::new(route.source, 1), self.leaving.subscribe());
        Box::pin(ready(Ok(Tunnel { local, stream: Box::new(client), leaving })))
    }

    fn missing(&self, _: IpAddr) -> bool {
        false
    }

    fn changes(&self) -> watch::Receiver<u64> {
        self.address_changes.subscribe()
    }
}

impl Nodes for Receiver {
    fn me(&self) -> NodeId {
        NodeId(1)
    }

    fn senders(&self) -> Vec<NodeId> {
        (1..=if self.is_cluster { 3 } else { 1 }).map(NodeId).collect()
    }

    fn lookups(&self, _: NodeId) -> Lookups {
        let (resolver, validator) = (self.resolver.clone(), self.resolver.clone());
        Lookups { resolver, validator, sts_policies: Arc::new(FakePolicies::default()) }
    }

    fn default_source(&self, node: NodeId, _: SocketAddr) -> BoxFuture<'_, Option<DefaultSource>> {
        Box::pin(ready(Some(DefaultSource { address: None, host_name: format!("{node}.example") })))
    }

    fn observe(&self, _: Observation) {}

    fn confirms_alone(&self, _: String, _: Option<IpAddr>) -> BoxFuture<'static, bool> {
        Box::pin(ready(false))
    }
}
