//! The noisy tenant's HTTP clients. They have the same address as the other tenants' clients, and
//! connect again whenever the node has refused or closed a connection.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use rustls::pki_types::ServerName;
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::sleep;
use tokio_rustls::TlsConnector;

use crate::bench::source::{SERVER_NAME, Session};
use crate::bench::wire::{Wire, for_tls};

const SECOND: Duration = Duration::from_secs(1);
/// The bytes that a slow upload sends at once, which include the head of its request.
const SLOW_START_BYTES: usize = 1024;

/// What a client does with a connection.
#[derive(Clone, Copy)]
enum Conduct {
    /// Sends its request, and disconnects after the response.
    Post,
    /// Sends its request, and then keeps the connection open.
    Hold,
    /// Sends the body of its request at one byte per second.
    Trickle,
}

/// A whole request to the transmissions API.
pub(in crate::bench) fn request(key: &str, body: &str) -> Arc<[u8]> {
    let text = format!(
        "POST /api/v1/transmissions HTTP/1.1\r\nHost: {SERVER_NAME}\r\nAuthorization: {key}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    text.into_bytes().into()
}

/// Connects to the transmissions API.
#[derive(Clone)]
pub(in crate::bench) struct Client {
    pub(in crate::bench) api: SocketAddr,
    pub(in crate::bench) tls: Arc<rustls::ClientConfig>,
}

impl Client {
    /// Starts all clients, with a large and a small request, and one that has a revoked key.
    pub(super) fn start_all(
        &self,
        large: &Arc<[u8]>,
        small: &Arc<[u8]>,
        revoked: &Arc<[u8]>,
    ) -> JoinSet<()> {
        let (mut clients, nothing) = (JoinSet::new(), Arc::default());
        for (count, conduct, request, pause) in [
            (8, Conduct::Post, large, SECOND),
            (8, Conduct::Trickle, large, SECOND),
            (5, Conduct::Post, revoked, SECOND / 10),
            (100, Conduct::Hold, small, SECOND),
            (100, Conduct::Hold, &nothing, SECOND),
        ] {
            for number in 0..count {
                let (client, request) = (self.clone(), Arc::clone(request));
                clients.spawn(async move {
                    sleep(pause * number / count).await;
                    loop {
                        // The node may refuse this tenant in any way.
                        let _ = client.connection(conduct, &request).await;
                        sleep(pause).await;
                    }
                });
            }
        }
        clients
    }

    /// Sends a request on a new connection, and returns the status of the response.
    pub(super) async fn post(&self, request: &[u8]) -> Result<u16> {
        let mut wire = self.connect().await?;
        wire.write(request).await?;
        while !wire.take_line() {
            wire.fill().await?;
        }
        let status = str::from_utf8(wire.line())?.split(' ').nth(1);
        Ok(status.context("the response has no status")?.parse()?)
    }

    async fn connection(&self, conduct: Conduct, request: &[u8]) -> Result<()> {
        match conduct {
            Conduct::Post => self.post(request).await.map(drop),
            Conduct::Hold => {
                let mut wire = self.connect().await?;
                wire.write(request).await?;
                loop {
                    wire.fill().await?;
                    wire.take(wire.ahead().len());
                }
            }
            Conduct::Trickle => {
                let mut wire = self.connect().await?;
                let (start, rest) = request.split_at(SLOW_START_BYTES.min(request.len()));
                wire.write(start).await?;
                for byte in rest.chunks(1) {
                    sleep(SECOND).await;
                    wire.write(byte).await?;
                }
                Ok(())
            }
        }
    }

    pub(in crate::bench) async fn connect(&self) -> Result<Session> {
        let stream = for_tls(TcpStream::connect(self.api).await?);
        let connector = TlsConnector::from(Arc::clone(&self.tls));
        Ok(Wire::for_client(connector.connect(ServerName::try_from(SERVER_NAME)?, stream).await?))
    }
}
