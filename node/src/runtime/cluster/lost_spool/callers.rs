//! Detects members of a cluster that are trying to reach a node at this address.
//!
//! A member names the node that it expects in its TLS ClientHello. A node without credentials
//! cannot authenticate the caller, so it listens only once, before it creates its store.

use std::net::{IpAddr, SocketAddr};
use std::pin::pin;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_cluster::pki::subject;
use futures_util::{StreamExt as _, stream};
use rustls::server::Acceptor;
use tokio::io::AsyncReadExt as _;
use tokio::net::{TcpListener, TcpStream};

/// How long to listen. Members retry a node that is down at least twice in this time.
const WINDOW: Duration = Duration::from_secs(1);
/// Maximum number of connections that are read at a time.
const MAX_CONNECTIONS: usize = 64;

/// The node that a member expects at `address`, and that member's IP address. An address that
/// cannot be bound yields `None`: a node needs it only once it is a member.
pub(super) async fn listen(address: SocketAddr) -> Option<(NodeId, IpAddr)> {
    let listener = TcpListener::bind(address).await.ok()?;
    let connections = stream::unfold(listener, |listener| async {
        let accepted = listener.accept().await.ok()?;
        Some((accepted, listener))
    });
    let calls = connections
        .map(|(tcp, from)| async move { Some((expected_node(tcp).await?, from.ip())) })
        .buffer_unordered(MAX_CONNECTIONS)
        .filter_map(std::future::ready);
    let mut calls = pin!(calls);
    tokio::time::timeout(WINDOW, calls.next()).await.ok()?
}

async fn expected_node(mut tcp: TcpStream) -> Option<NodeId> {
    let (mut acceptor, mut buffer) = (Acceptor::default(), vec![0; 2048]);
    loop {
        let length = tcp.read(&mut buffer).await.ok().filter(|length| *length > 0)?;
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            acceptor.read_tls(&mut rest).ok().filter(|read| *read > 0)?;
        }
        if let Some(accepted) = acceptor.accept().ok()? {
            return node_named(accepted.client_hello().server_name()?);
        }
    }
}

/// The inverse of [`subject::name_of`]. Operators and joining nodes ask for no particular node.
fn node_named(name: &str) -> Option<NodeId> {
    let node = NodeId(name.strip_prefix('n')?.split('.').next()?.parse().ok()?);
    (subject::name_of(node) == name).then_some(node)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_name_of_a_particular_node_counts() {
        assert_eq!(node_named(&subject::name_of(NodeId(12))), Some(NodeId(12)));
        for name in [subject::ANY_NODE, "n1.example.com", "n1", ""] {
            assert_eq!(node_named(name), None, "{name}");
        }
    }
}
