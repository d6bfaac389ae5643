//! Outbound TLS connections to other nodes.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::NodeId;
use convoy_dns::happy_eyeballs::connect_to_peer;
use convoy_state::api::Peers as _;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use rustls_pki_types::ServerName;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

use super::transport::{Dial, Io, Transport};
use crate::pki::credentials::Credentials;
use crate::pki::subject;

/// Size of the socket's read buffer.
const SOCKET_BYTES: usize = 64 << 10;
/// Timeout for connecting, including the TLS handshake.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Connects with the node's credentials, and verifies that the server is the intended node.
pub struct TlsDial {
    credentials: Arc<Credentials>,
}

impl TlsDial {
    /// Creates a dialer. Each connection uses the credentials that are current at that time.
    #[must_use]
    pub const fn new(credentials: Arc<Credentials>) -> Self {
        Self { credentials }
    }
}

/// Creates the transport to the other nodes, seeded with the member addresses that this node
/// received when it joined.
#[must_use]
pub fn transport(credentials: &Arc<Credentials>) -> Arc<Transport> {
    let transport = Transport::new(Arc::new(TlsDial::new(Arc::clone(credentials))));
    if let Some(card) = credentials.card() {
        transport.learn(&card.members);
    }
    transport
}

/// The socket underneath TLS connections between nodes.
pub(crate) type Socket = BufReader<TcpStream>;

/// Adds a read buffer, because the TLS library reads only 4 KiB at a time and log entries are
/// larger.
pub(crate) fn buffered(tcp: TcpStream) -> Socket {
    BufReader::with_capacity(SOCKET_BYTES, tcp)
}

impl Dial for TlsDial {
    fn dial(&self, node: NodeId, address: String) -> BoxFuture<'static, io::Result<Box<dyn Io>>> {
        let loaded = self.credentials.loaded();
        async move {
            let Some(loaded) = loaded else {
                return Err(io::Error::other("this node belongs to no cluster"));
            };
            let connecting = async {
                let tcp = connect_to_peer(&address).await?;
                tcp.set_nodelay(true)?;
                let name =
                    ServerName::try_from(subject::name_of(node)).map_err(io::Error::other)?;
                let socket = buffered(tcp);
                TlsConnector::from(Arc::clone(&loaded.client)).connect(name, socket).await
            };
            let stream = tokio::time::timeout(CONNECT_TIMEOUT, connecting)
                .await
                .map_err(|_| io::Error::new(io::ErrorKind::TimedOut, "no answer in time"))??;
            Ok(Box::new(stream) as Box<dyn Io>)
        }
        .boxed()
    }
}
