//! A fault-injecting TCP proxy in front of a node's cluster listener. It can add delay and jitter,
//! stall traffic, or refuse connections.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::Result;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;

/// The network conditions that the proxy emulates.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkConditions {
    /// The delay added to every chunk of data.
    pub delay: Duration,
    /// The maximum additional random delay. Data stays in order.
    pub jitter: Duration,
    /// Whether all data is held back. Connections stay open.
    pub stalled: bool,
    /// Whether connections are closed immediately.
    pub refused: bool,
    /// A connection stalls once it has carried this many bytes in one direction. This stops a bulk
    /// transfer at a known point, while heartbeats continue on another connection.
    pub stalled_after_bytes: Option<u64>,
}

impl LinkConditions {
    /// A link with this round-trip time. Timers add up to a millisecond in each direction.
    #[must_use]
    pub fn round_trip(time: Duration) -> Self {
        Self { delay: time / 2, ..Self::default() }
    }
}

/// A running proxy; it stops when dropped.
pub struct Proxy {
    /// The address on which it listens.
    pub address: SocketAddr,
    conditions: watch::Sender<LinkConditions>,
    has_stalled: Arc<AtomicBool>,
    _tasks: JoinSet<()>,
}

/// The number of chunks buffered per direction. Further data waits in the sender's socket.
const MAX_BUFFERED_CHUNKS: usize = 64;
/// The same for a link with a delay, where the buffer must not limit the bandwidth.
const MAX_DELAYED_CHUNKS: usize = 8192;
const CHUNK_BYTES: usize = 16 * 1024;

impl Proxy {
    /// Starts a proxy that listens on `listen` and forwards to `to`.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound.
    pub async fn start(listen: SocketAddr, to: SocketAddr) -> Result<Self> {
        Self::start_with_source(listen, to, |_| Ipv4Addr::UNSPECIFIED.into()).await
    }

    /// Like [`Self::start`]. `source` maps a client's address to the one from which the proxy
    /// connects for that client.
    ///
    /// # Errors
    ///
    /// Fails if the address cannot be bound.
    pub async fn start_with_source(
        listen: SocketAddr,
        to: SocketAddr,
        source: fn(IpAddr) -> IpAddr,
    ) -> Result<Self> {
        let listener = TcpListener::bind(listen).await?;
        let address = listener.local_addr()?;
        let (conditions, watched) = watch::channel(LinkConditions::default());
        let mut tasks = JoinSet::new();
        let has_stalled = Arc::new(AtomicBool::new(false));
        tasks.spawn(accept(listener, to, source, watched, Arc::clone(&has_stalled)));
        Ok(Self { address, conditions, has_stalled, _tasks: tasks })
    }

    /// Changes the network conditions, including for open connections.
    pub fn set(&self, conditions: LinkConditions) {
        self.has_stalled.store(false, Ordering::SeqCst);
        self.conditions.send_replace(conditions);
    }

    /// Whether data has been held back since the last [`Self::set`].
    #[must_use]
    pub fn has_stalled(&self) -> bool {
        self.has_stalled.load(Ordering::SeqCst)
    }
}

async fn accept(
    listener: TcpListener,
    to: SocketAddr,
    source: fn(IpAddr) -> IpAddr,
    conditions: watch::Receiver<LinkConditions>,
    has_stalled: Arc<AtomicBool>,
) {
    let mut links = JoinSet::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => {
                if let Ok((stream, client)) = accepted {
                    let (from, has_stalled) = (source(client.ip()), Arc::clone(&has_stalled));
                    links.spawn(link(stream, from, to, conditions.clone(), has_stalled));
                }
            }
            Some(_) = links.join_next() => {}
        }
    }
}

async fn connect(from: IpAddr, to: SocketAddr) -> std::io::Result<TcpStream> {
    let socket = TcpSocket::new_v4()?;
    socket.bind((from, 0).into())?;
    socket.connect(to).await
}

async fn link(
    near: TcpStream,
    from: IpAddr,
    to: SocketAddr,
    mut conditions: watch::Receiver<LinkConditions>,
    has_stalled: Arc<AtomicBool>,
) {
    if conditions.borrow().refused {
        return;
    }
    let Ok(far) = connect(from, to).await else { return };
    // Disable Nagle's algorithm. Errors are ignored, because a dead socket will fail soon anyway.
    let _ = (near.set_nodelay(true), far.set_nodelay(true));
    let (near_read, near_write) = near.into_split();
    let (far_read, far_write) = far.into_split();
    let there = forward(near_read, far_write, conditions.clone(), &has_stalled);
    let back = forward(far_read, near_write, conditions.clone(), &has_stalled);
    tokio::select! {
        _ = async { tokio::join!(there, back) } => {}
        _ = conditions.wait_for(|conditions| conditions.refused) => {}
    }
}

/// Forwards one direction with a constant delay.
pub(crate) async fn forward_after(
    from: impl AsyncRead + Unpin,
    to: impl AsyncWrite + Unpin,
    delay: Duration,
) {
    let conditions = watch::Sender::new(LinkConditions { delay, ..LinkConditions::default() });
    forward(from, to, conditions.subscribe(), &AtomicBool::new(false)).await;
}

/// Forwards one direction until EOF, then propagates the EOF.
async fn forward(
    mut from: impl AsyncRead + Unpin,
    mut to: impl AsyncWrite + Unpin,
    mut conditions: watch::Receiver<LinkConditions>,
    has_stalled: &AtomicBool,
) {
    let (pieces, mut due) = mpsc::channel::<(Instant, Arc<[u8]>)>(MAX_DELAYED_CHUNKS);
    let reading = {
        let conditions = conditions.clone();
        async move {
            let mut buffer = vec![0; CHUNK_BYTES];
            while let Ok(n @ 1..) = from.read(&mut buffer).await {
                let LinkConditions { delay, jitter, .. } = *conditions.borrow();
                let at = Instant::now() + delay + jitter.mul_f64(rand::random());
                let unused =
                    if delay.is_zero() { MAX_DELAYED_CHUNKS - MAX_BUFFERED_CHUNKS } else { 0 };
                let has_room = pieces.reserve_many(unused + 1).await.is_ok();
                if !has_room || pieces.send((at, buffer[..n].into())).await.is_err() {
                    return;
                }
            }
        }
    };
    let writing = async move {
        let mut carried_bytes = 0;
        while let Some((at, piece)) = due.recv().await {
            // A timer would round even a past deadline up to the next millisecond.
            if at > Instant::now() {
                tokio::time::sleep_until(at).await;
            }
            let is_open = |conditions: &LinkConditions| {
                let is_spent =
                    conditions.stalled_after_bytes.is_some_and(|most| carried_bytes >= most);
                let stalls = conditions.stalled || is_spent;
                has_stalled.fetch_or(stalls, Ordering::SeqCst);
                !stalls
            };
            let open = conditions.wait_for(is_open).await.is_ok();
            carried_bytes += piece.len() as u64;
            if !open || to.write_all(&piece).await.is_err() {
                return;
            }
        }
        // The peer may already have closed the connection.
        let _ = to.shutdown().await;
    };
    tokio::join!(reading, writing);
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn echo() -> SocketAddr {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        tokio::spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                tokio::spawn(async move {
                    let (mut read, mut write) = stream.split();
                    tokio::io::copy(&mut read, &mut write).await
                });
            }
        });
        address
    }

    #[tokio::test]
    async fn a_delay_does_not_limit_the_bandwidth() {
        let proxy = Proxy::start("127.0.0.1:0".parse().unwrap(), echo().await).await.unwrap();
        let round_trip = Duration::from_secs(1);
        proxy.set(LinkConditions::round_trip(round_trip));
        let (mut read, mut write) = TcpStream::connect(proxy.address).await.unwrap().into_split();
        let (sent, mut received, start) = (vec![1; 24 << 20], vec![0; 24 << 20], Instant::now());
        tokio::try_join!(write.write_all(&sent), read.read_exact(&mut received)).unwrap();
        assert!((round_trip..6 * round_trip).contains(&start.elapsed()), "{:?}", start.elapsed());
    }

    #[tokio::test]
    async fn the_proxy_delays_stalls_and_refuses_connections() {
        let any = "127.0.0.1:0".parse().unwrap();
        let proxy = Proxy::start(any, echo().await).await.unwrap();
        let mut stream = TcpStream::connect(proxy.address).await.unwrap();
        let mut buffer = [0; 4];

        proxy.set(LinkConditions { delay: Duration::from_millis(50), ..LinkConditions::default() });
        let sent = Instant::now();
        stream.write_all(b"ping").await.unwrap();
        stream.read_exact(&mut buffer).await.unwrap();
        assert!(sent.elapsed() >= Duration::from_millis(100), "both directions must be delayed");

        proxy.set(LinkConditions { stalled: true, ..LinkConditions::default() });
        stream.write_all(b"pong").await.unwrap();
        let wait = Duration::from_millis(100);
        let silent = tokio::time::timeout(wait, stream.read_exact(&mut buffer)).await;
        assert!(silent.is_err(), "a stalled proxy must not forward data");
        proxy.set(LinkConditions::default());
        stream.read_exact(&mut buffer).await.unwrap();
        assert_eq!(&buffer, b"pong");

        proxy.set(LinkConditions { refused: true, ..LinkConditions::default() });
        assert_eq!(stream.read(&mut buffer).await.unwrap(), 0, "closed");
    }
}
