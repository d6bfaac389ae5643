//! Admits a new connection: finds its client's address, and gets it a slot or refuses it.

use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::Arc;

use arc_swap::ArcSwap;
use convoy_base::descriptors::{self, Consumer, Lease};
use convoy_base::fair_share::{Newcomer, Party, Slot};
use convoy_proto::objects::Tenant;
use tracing::{info, warn};

use crate::accepted::{AcceptedConnection, ListenerProtocol, ListenerState};
use crate::admission::connections::ConnectionSlot;
use crate::context::IngressContext;
use crate::proxy_protocol::{Endpoints, HEADER_TIMEOUT, ProxyReadError};
use crate::smtp::refusal::{TOO_MANY_CONNECTIONS, refuse};

/// The admission of one listener's connections.
#[derive(Clone)]
pub(super) struct Entrance {
    pub(super) state: Arc<ArcSwap<ListenerState>>,
    pub(super) shared: Arc<IngressContext>,
}

impl Entrance {
    /// Makes the checks that need no wait. Returns the connection's share of the file descriptor
    /// budget, or `None` if the client was refused.
    pub(super) fn check(&self, stream: &TcpStream, peer: SocketAddr) -> Option<Lease> {
        let listener = self.state.load();
        let settings = &listener.settings;
        if settings.proxies.as_ref().is_some_and(|proxies| !proxies.hold(peer.ip())) {
            info!("refused {peer} on {}: not a proxy-trusted-source", settings.address);
            return None;
        }
        let descriptor = if self.shared.is_declining() {
            None
        } else {
            descriptors::try_lease(Consumer::Inbound)
        };
        if descriptor.is_none() {
            self.refuse(stream);
        }
        descriptor
    }

    /// Waits for the PROXY header and for a slot. Returns `None` if the client was refused.
    pub(super) async fn admit(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
        descriptor: Lease,
    ) -> Option<AcceptedConnection> {
        let (stream, ends) = self.endpoints(stream, peer).await?;
        let Some(slot) = self.take_slot(ends.client, descriptor).await else {
            self.refuse(&stream);
            return None;
        };
        // A reload may have happened during the wait.
        let (listener, current_listener) = (self.state.load_full(), Arc::clone(&self.state));
        Some(AcceptedConnection { stream, ends, listener, current_listener, slot: Arc::new(slot) })
    }

    /// Determines the client and server addresses, from the socket or from the PROXY header.
    /// Returns `None` if a required header is missing or invalid.
    async fn endpoints(
        &self,
        stream: TcpStream,
        peer: SocketAddr,
    ) -> Option<(TcpStream, Endpoints)> {
        let local = stream.local_addr().ok()?;
        if self.state.load().settings.proxies.is_none() {
            return Some((stream, Endpoints::from_socket(peer, local)));
        }
        let mut stream = tokio::net::TcpStream::from_std(stream).ok()?;
        match Endpoints::from_proxy_header(&mut stream, peer, local, HEADER_TIMEOUT).await {
            Ok(ends) => Some((stream.into_std().ok()?, ends)),
            Err(ProxyReadError::Empty) => None,
            Err(reason) => {
                warn!("closed the connection from proxy {peer} on {local}: {reason}");
                None
            }
        }
    }

    async fn take_slot(&self, client: IpAddr, descriptor: Lease) -> Option<ConnectionSlot> {
        let (config, listener) = (self.shared.config.load_full(), self.state.load_full());
        let connections = &self.shared.admission.connections;
        let source = config.source(client, listener.settings.source.as_deref(), None);
        let membership = match &source.source_group {
            Some(group) => Some(connections.join(&config, group)?),
            None => None,
        };
        // Where there are tenants, any newcomer may turn out to be one of them. Elsewhere a trusted
        // client has no reason to displace its own connections.
        let is_operator = listener.protocol == ListenerProtocol::Smtp
            && source.always_allow_relaying
            && !self.has_tenants();
        let party = if is_operator { Party::Operator } else { Party::address(client) };
        let slot = match membership.as_ref().and_then(|it| connections.reserved_slot(it, &party)) {
            Some(reserved) => reserved,
            None => self.wait_for_slot(connections.arrive(&config, party)).await?,
        };
        Some(connections.open(&config, slot, membership, descriptor))
    }

    async fn wait_for_slot(&self, newcomer: Newcomer<'_>) -> Option<Slot> {
        while self.awaits_slot() && !newcomer.is_ready_soon().await {
            if self.shared.is_declining() {
                return None;
            }
            self.shared.admission.connections.follow(&self.shared.config.load());
            if self.has_tenants() {
                newcomer.replace_idle();
            }
        }
        if newcomer.is_promised() || self.has_tenants() {
            newcomer.slot_in_time().await
        } else {
            None
        }
    }

    /// Whether a client waits for as long as it takes. It does not wait for a reserved slot.
    fn awaits_slot(&self) -> bool {
        self.state.load().settings.awaits_slot
            && !self.shared.admission.connections.has_unused_reservation(&self.shared.config.load())
    }

    fn has_tenants(&self) -> bool {
        self.shared.directory.count::<Tenant>() > 0
    }

    /// Refuses a client because the node takes no mail or has no room. A client that expects TLS
    /// could not read the reply, so it gets none.
    fn refuse(&self, stream: &TcpStream) {
        let why = if self.shared.is_declining() {
            "this server takes no mail now, try another one"
        } else {
            self.shared.counters.refuse_connection();
            TOO_MANY_CONNECTIONS
        };
        if !self.state.load().settings.immediate_tls {
            refuse(stream, why);
        }
    }
}
