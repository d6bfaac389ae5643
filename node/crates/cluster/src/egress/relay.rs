//! The tunnel relay on the address owner: copies bytes between the TCP connection to the server and
//! the leader's gRPC call.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use convoy_base::clock::{Instant, monotonic};
use convoy_base::serial::Mutex;
use convoy_outbound::connection::describe_io_error;
use convoy_proto::egress as proto;
use convoy_proto::egress::failed::Reason;
use convoy_proto::egress::frame::Frame as Kind;
use convoy_state::local_address::LocalAddress;
use convoy_state::planned::BusyTime;
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::net::tcp::{ReadHalf, WriteHalf};
use tokio::sync::{Notify, mpsc};
use tonic::{Status, Streaming};

use super::admission::TunnelPermit;
use super::flow_control::{ReceiveWindow, SendWindow};
use super::wire::{failed, frame};

/// Maximum number of bytes read from the server at once.
const READ_BYTES: usize = 16 << 10;
/// Maximum number of frames from the leader that are queued for the server. The flow control window
/// limits their total size.
const MAX_QUEUED_FRAMES: usize = 1024;
/// A tunnel that is idle for this long is closed. SMTP sessions have shorter timeouts.
const IDLE_TIMEOUT: Duration = Duration::from_secs(1800);

/// The channel for frames to the leader.
pub(super) type Outgoing = mpsc::Sender<Result<proto::Frame, Status>>;

/// How a tunnel ended.
#[derive(Debug)]
pub(super) enum TunnelEnd {
    /// Both sides closed cleanly.
    Finished,
    /// The leader ended the call, with or without first sending its `End` frame.
    LeaderGone,
    /// The connection to the server broke.
    Server(io::Error),
    /// The leader violated the tunnel protocol.
    Rules(&'static str),
    /// The idle timeout expired.
    Idle,
    /// This node is stopping.
    Stopping,
    /// The source address has disappeared from this node.
    AddressLost(String),
}

/// Counters of relayed bytes.
#[derive(Debug, Default)]
pub(super) struct ByteCounters {
    pub(super) to_server: AtomicU64,
    pub(super) from_server: AtomicU64,
}

/// State shared by the concurrent parts of a relay.
struct Shared {
    receive_window: Mutex<ReceiveWindow>,
    send_window: Mutex<SendWindow>,
    granted: Notify,
    last_activity: Mutex<Instant>,
    /// Whether a write to the server has failed. The operating system reports a connection reset
    /// only once, so after a write has seen it, a read would mistake it for a clean close.
    is_broken: AtomicBool,
    count: Arc<ByteCounters>,
    /// Runs while the server owes a reply.
    busy: BusyTime,
}

impl Shared {
    fn record_transfer(&self, counter: &AtomicU64, count: usize) {
        counter.fetch_add(count as u64, Ordering::Relaxed);
        *self.last_activity.lock() = monotonic();
    }
}

/// Relays bytes until one side is gone. Unless the tunnel closed cleanly, the connection is reset,
/// so that the server does not mistake partial data for complete.
pub(super) async fn relay(
    mut stream: TcpStream,
    mut incoming: Streaming<proto::Frame>,
    outgoing: &Outgoing,
    count: Arc<ByteCounters>,
    (permit, address): (&TunnelPermit, &mut LocalAddress),
) -> TunnelEnd {
    let shared = Shared {
        receive_window: Mutex::default(),
        send_window: Mutex::default(),
        granted: Notify::new(),
        last_activity: Mutex::new(monotonic()),
        is_broken: AtomicBool::new(false),
        count,
        busy: address.usage.busy().clone(),
    };
    let (queue, waiting) = mpsc::channel(MAX_QUEUED_FRAMES);
    let (read, write) = stream.split();
    let both = async {
        // A write error must not end the tunnel, because the server's remaining data still has to
        // be read. Wrap it in `Ok`, so that only a read error ends `try_join!`.
        let writing = async {
            let wrote = to_server(&shared, write, waiting, outgoing).await;
            shared.is_broken.store(wrote.is_err(), Ordering::Relaxed);
            Ok(wrote)
        };
        let ((), wrote) = tokio::try_join!(from_server(&shared, read, outgoing), writing)?;
        wrote
    };
    let mut has_ended = false;
    let end = tokio::select! {
        end = from_leader(&shared, &mut incoming, queue, &mut has_ended) => end,
        passed = both => passed.map_or_else(TunnelEnd::Server, |()| TunnelEnd::Finished),
        () = idle_timeout(&shared) => TunnelEnd::Idle,
        () = permit.ended() => TunnelEnd::Stopping,
        () = ask_to_leave(permit, address.usage.leaving(), outgoing) => TunnelEnd::LeaderGone,
        reason = address.loss.happened() => TunnelEnd::AddressLost(reason),
    };
    match &end {
        TunnelEnd::Finished => {}
        TunnelEnd::LeaderGone if has_ended => {}
        TunnelEnd::LeaderGone
        | TunnelEnd::Server(_)
        | TunnelEnd::Rules(_)
        | TunnelEnd::Idle
        | TunnelEnd::Stopping
        | TunnelEnd::AddressLost(_) => {
            // Reset the connection: data still in the kernel's buffer must not reach the server
            // after the leader is gone.
            let _gone = stream.set_zero_linger();
        }
    }
    drop(stream);
    if let TunnelEnd::Server(error) = &end {
        let reset = proto::Reset { phrase: describe_io_error(error) };
        let _gone = outgoing.send(Ok(frame(Kind::Reset(reset)))).await;
    }
    if let TunnelEnd::AddressLost(reason) = &end {
        // A reset would blame the server, and the mere end of the call this whole node.
        let _gone = outgoing.send(Ok(failed(Reason::Source, reason.as_str()))).await;
    }
    end
}

/// Reads the leader's frames without ever blocking on the server, so that other calls on the same
/// HTTP/2 connection are not stalled.
async fn from_leader(
    shared: &Shared,
    incoming: &mut Streaming<proto::Frame>,
    queue: mpsc::Sender<Bytes>,
    has_ended: &mut bool,
) -> TunnelEnd {
    let mut queue = Some(queue);
    loop {
        let Ok(Some(proto::Frame { frame })) = incoming.message().await else {
            return TunnelEnd::LeaderGone;
        };
        match frame {
            Some(Kind::Data(bytes)) => {
                if shared.receive_window.lock().on_received(bytes.len()).is_err() {
                    return TunnelEnd::Rules("the leader exceeded the flow control window");
                }
                let Some(queue) = &queue else {
                    return TunnelEnd::Rules("the leader sent data after the end of the stream");
                };
                // A closed channel is ignored: after a write error, the tunnel continues until the
                // server's side has been read to its end.
                if let Err(mpsc::error::TrySendError::Full(_)) = queue.try_send(bytes) {
                    return TunnelEnd::Rules("the leader sent too many small frames");
                }
            }
            Some(Kind::Credit(count)) => {
                if shared.send_window.lock().grant(count).is_err() {
                    return TunnelEnd::Rules("the leader granted more credit than the window size");
                }
                shared.granted.notify_one();
            }
            Some(Kind::End(_)) => {
                queue = None;
                *has_ended = true;
            }
            Some(
                Kind::Start(_)
                | Kind::Connected(_)
                | Kind::Failed(_)
                | Kind::Reset(_)
                | Kind::Leave(_),
            ) => {
                return TunnelEnd::Rules("the leader sent an unexpected frame");
            }
            // An unknown frame type from a later version.
            None => {}
        }
    }
}

/// Writes queued data to the server, and returns flow control credit to the leader.
async fn to_server(
    shared: &Shared,
    mut write: WriteHalf<'_>,
    mut waiting: mpsc::Receiver<Bytes>,
    outgoing: &Outgoing,
) -> io::Result<()> {
    while let Some(bytes) = waiting.recv().await {
        shared.busy.set(true);
        write.write_all(&bytes).await?;
        shared.record_transfer(&shared.count.to_server, bytes.len());
        let credit = shared.receive_window.lock().on_forwarded(bytes.len());
        if let Some(credit) = credit {
            // If the leader is gone, `from_leader` detects that.
            let _gone = outgoing.send(Ok(frame(Kind::Credit(credit)))).await;
        }
    }
    write.shutdown().await
}

/// Reads from the server as far as the leader's flow control window allows.
async fn from_server(shared: &Shared, read: ReadHalf<'_>, outgoing: &Outgoing) -> io::Result<()> {
    loop {
        let max_bytes = shared.send_window.lock().max_frame_bytes().min(READ_BYTES);
        if max_bytes == 0 {
            shared.granted.notified().await;
            continue;
        }
        // Allocate the buffer only when there is something to read.
        read.readable().await?;
        let mut buffer = BytesMut::zeroed(max_bytes);
        let count = match read.try_read(&mut buffer) {
            Ok(count) => count,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => continue,
            Err(error) => return Err(error),
        };
        if count == 0 {
            if !shared.is_broken.load(Ordering::Relaxed) {
                let _gone = outgoing.send(Ok(frame(Kind::End(proto::End {})))).await;
            }
            return Ok(());
        }
        buffer.truncate(count);
        shared.busy.set(false);
        shared.send_window.lock().spend(count);
        shared.record_transfer(&shared.count.from_server, count);
        let _gone = outgoing.send(Ok(frame(Kind::Data(buffer.freeze())))).await;
    }
}

/// Notifies the leader once when this node is about to stop or the address is leaving. Resolves
/// when the leader is gone.
async fn ask_to_leave(
    permit: &TunnelPermit,
    leaving: impl Future<Output = ()>,
    outgoing: &Outgoing,
) {
    tokio::select! {
        () = permit.draining() => {}
        () = leaving => {}
    }
    let _gone = outgoing.send(Ok(frame(Kind::Leave(proto::Leave {})))).await;
    outgoing.closed().await;
}

/// Resolves when the idle timeout expires.
async fn idle_timeout(shared: &Shared) {
    loop {
        let until = *shared.last_activity.lock() + IDLE_TIMEOUT;
        if until <= monotonic() {
            return;
        }
        tokio::time::sleep_until(until.into()).await;
    }
}
