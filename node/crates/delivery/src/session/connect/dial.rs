//! Opens the TCP connection: directly, or through the node or proxy that has the source address.

use std::net::{IpAddr, SocketAddr};

use tokio::sync::watch;

use super::origin::Origin;
use crate::context::SharedContext;
use crate::route::connection::{self, ConnectError, RawStream};
use crate::route::egress::{OpenTunnelError, Tunnel, TunnelRoute};
use crate::route::proxy_dial;
use crate::session::SessionContext;

/// Why the connection could not be opened.
pub(crate) enum DialError {
    /// The server cannot be reached.
    Server(String),
    /// The source address is unusable, or its node or proxy is down. Another origin may work.
    Origin(String),
}

/// A newly opened connection.
pub(crate) struct Dialed {
    pub(crate) wire: RawStream,
    /// The connection's local address, if this node knows it.
    pub(crate) local: Option<SocketAddr>,
    pub(crate) leaving: Option<watch::Receiver<bool>>,
}

/// Connects to `address`, directly or through the node or proxy that has the source address.
pub(crate) async fn dial(
    session: &SessionContext,
    origin: Origin<'_>,
    source: Option<IpAddr>,
    address: SocketAddr,
) -> Result<Dialed, DialError> {
    let timeout = session.settings.connect_timeout;
    if let (Some(source), Some(way)) = (source, origin.proxy()) {
        let source = SocketAddr::new(source, way.port);
        let SharedContext { routing, runtime, config, .. } = &*session.shared;
        let connected =
            proxy_dial::connect(routing, runtime, config, way, source, address, timeout).await;
        let stream = connected.map_err(DialError::Origin)?;
        return Ok(Dialed { wire: RawStream::Direct(stream), local: None, leaving: None });
    }
    let (Some(source), Some(node)) = (source, origin.node) else {
        return match connection::connect(address, source, timeout).await {
            Ok(stream) => {
                let local = stream.local_addr().ok();
                Ok(Dialed { wire: RawStream::Direct(stream), local, leaving: None })
            }
            Err(ConnectError::Server(reason)) => Err(DialError::Server(reason)),
            Err(ConnectError::Source(reason)) => {
                let others =
                    source.is_some_and(|source| session.shared.routing.egress.missing(source));
                let why = if others { DialError::Origin } else { DialError::Server };
                Err(why(reason))
            }
        };
    };
    let route = TunnelRoute { source, destination: address, timeout };
    match session.shared.routing.egress.connect(node, route).await {
        Ok(Tunnel { local, stream, leaving }) => Ok(Dialed {
            wire: RawStream::tunnel(stream),
            local: Some(local),
            leaving: Some(leaving),
        }),
        Err(OpenTunnelError::Server(reason)) => Err(DialError::Server(reason)),
        Err(OpenTunnelError::Node(reason)) => {
            Err(DialError::Origin(format!("cannot send from {source} on {node}: {reason}")))
        }
    }
}
