//! Opens the TCP connection: directly, or through the node or proxy that has the source address.

use std::net::{IpAddr, SocketAddr};

use tokio::sync::watch;

use super::origin::Origin;
use crate::route::connection::{self, ConnectError, Wire};
use crate::route::egress::{NoTunnel, Route, Tunnel};
use crate::route::proxies;
use crate::session::Spec;

/// Why the connection could not be opened.
pub(crate) enum NoConnection {
    /// The server cannot be reached.
    Server(String),
    /// The source address is unusable, or its node or proxy is down. Another origin may work.
    Origin(String),
}

/// A newly opened connection.
pub(crate) struct Reached {
    pub(crate) wire: Wire,
    /// The connection's local address, if this node knows it.
    pub(crate) local: Option<SocketAddr>,
    pub(crate) leaving: Option<watch::Receiver<bool>>,
}

/// Connects to `address`, directly or through the node or proxy that has the source address.
pub(crate) async fn reach(
    spec: &Spec,
    origin: Origin<'_>,
    source: Option<IpAddr>,
    address: SocketAddr,
) -> Result<Reached, NoConnection> {
    let timeout = spec.settings.connect_timeout;
    if let (Some(source), Some(way)) = (source, origin.way()) {
        let source = SocketAddr::new(source, way.port);
        let connected = proxies::connect(&spec.env, way, source, address, timeout).await;
        let stream = connected.map_err(NoConnection::Origin)?;
        return Ok(Reached { wire: Wire::Straight(stream), local: None, leaving: None });
    }
    let (Some(source), Some(node)) = (source, origin.node) else {
        return match connection::connect(address, source, timeout).await {
            Ok(stream) => {
                let local = stream.local_addr().ok();
                Ok(Reached { wire: Wire::Straight(stream), local, leaving: None })
            }
            Err(ConnectError::Server(reason)) => Err(NoConnection::Server(reason)),
            Err(ConnectError::Source(reason)) => {
                let others = source.is_some_and(|source| spec.env.egress.missing(source));
                let why = if others { NoConnection::Origin } else { NoConnection::Server };
                Err(why(reason))
            }
        };
    };
    let route = Route { source, destination: address, timeout };
    match spec.env.egress.connect(node, route).await {
        Ok(Tunnel { local, stream, leaving }) => {
            Ok(Reached { wire: Wire::tunnel(stream), local: Some(local), leaving: Some(leaving) })
        }
        Err(NoTunnel::Server(reason)) => Err(NoConnection::Server(reason)),
        Err(NoTunnel::Node(reason)) => {
            Err(NoConnection::Origin(format!("cannot send from {source} on {node}: {reason}")))
        }
    }
}
