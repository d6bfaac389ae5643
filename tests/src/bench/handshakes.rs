//! The TLS handshake benchmark: how many full handshakes per second a server completes. The
//! baseline is a minimal server that only performs the handshake and sends one line.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::Result;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::pki_types::ServerName;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::Instant;
use tokio_rustls::{TlsAcceptor, TlsConnector};

use super::flow::{Workload, measure};
use super::results::{Metric, Sample};
use super::source::{Amount, Load, SERVER_NAME};
use super::testbed::Testbed;
use super::wire::Wire;

/// The duration of the measurement if the workload does not specify one.
const DEFAULT_DURATION: Duration = Duration::from_secs(3);
const QUIT: &[u8] = b"QUIT\r\n";
const BYE: &[u8] = b"221 2.0.0 bye\r\n";

/// The server to connect to.
#[derive(Clone)]
struct Endpoint {
    to: Vec<SocketAddr>,
    tls: TlsConnector,
    /// Whether the server sends a greeting.
    greets: bool,
}

/// Measures the rate of connections that complete a handshake and close, without session
/// resumption.
///
/// # Errors
///
/// Fails if a handshake fails.
pub async fn handshakes(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let tls = TlsConnector::from(without_tickets(&stage.bench.client));
    let Workload { sessions, amount, .. } = *workload;
    let time = if let Amount::Time(time) = amount { time } else { DEFAULT_DURATION };
    let rate = if stage.running.processes.is_empty() {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let endpoint = Endpoint { to: vec![listener.local_addr()?], tls, greets: false };
        let acceptor = TlsAcceptor::from(Arc::clone(&stage.bench.server));
        // The server task is aborted when this set is dropped.
        let mut server = JoinSet::new();
        server.spawn(serve(listener, acceptor));
        rate(&endpoint, sessions, time).await?
    } else {
        let load = stage.load(workload)?;
        stage.warm_up(&load).await?;
        rate(&Endpoint { to: load.to, tls, greets: true }, sessions, time).await?
    };
    Ok(Sample { metrics: [(Metric::Handshakes, rate)].into(), ..Sample::default() })
}

/// Sends each message over a new connection, without session resumption.
///
/// # Errors
///
/// Fails if the system rejects or loses a message.
pub async fn connections(stage: &Testbed<'_>, workload: &Workload) -> Result<Sample> {
    let load = Load { tls: without_tickets(&stage.bench.client), ..stage.load(workload)? };
    stage.warm_up(&load).await?;
    measure(stage, load).await
}

fn without_tickets(tls: &ClientConfig) -> Arc<ClientConfig> {
    let mut tls = tls.clone();
    tls.resumption = Resumption::disabled();
    Arc::new(tls)
}

/// Measures connections per second.
async fn rate(endpoint: &Endpoint, sessions: u32, time: Duration) -> Result<f64> {
    let (count, began) = (Arc::new(AtomicU32::new(0)), Instant::now());
    let mut clients = JoinSet::new();
    for number in 0..sessions as usize {
        let (endpoint, count) = (endpoint.clone(), Arc::clone(&count));
        clients.spawn(async move {
            let to = endpoint.to[number % endpoint.to.len()];
            while began.elapsed() < time {
                endpoint.connect(to).await?;
                count.fetch_add(1, Ordering::Relaxed);
            }
            anyhow::Ok(())
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    Ok(f64::from(count.load(Ordering::Relaxed)) / began.elapsed().as_secs_f64())
}

impl Endpoint {
    async fn connect(&self, to: SocketAddr) -> Result<()> {
        let stream = TcpStream::connect(to).await?;
        stream.set_nodelay(true)?;
        let stream = self.tls.connect(ServerName::try_from(SERVER_NAME)?, stream).await?;
        let mut wire = Wire::for_client(stream);
        if self.greets {
            wire.expect(220).await?;
        }
        wire.write(QUIT).await?;
        Ok(wire.expect(221).await?)
    }
}

async fn serve(listener: TcpListener, acceptor: TlsAcceptor) {
    while let Ok((stream, _)) = listener.accept().await {
        let acceptor = acceptor.clone();
        tokio::spawn(async move { answer(acceptor, stream).await.ok() });
    }
}

async fn answer(acceptor: TlsAcceptor, stream: TcpStream) -> std::io::Result<()> {
    stream.set_nodelay(true)?;
    let mut stream = acceptor.accept(stream).await?;
    let mut line = [0; QUIT.len()];
    stream.read_exact(&mut line).await?;
    stream.write_all(BYE).await?;
    stream.shutdown().await
}
