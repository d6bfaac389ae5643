//! An HTTP/1.1 connection. It has no task of its own: the caller of an exchange drives it, and
//! dropping it closes the socket.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::task::{Context, Waker};
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Instant, monotonic};
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::client::conn::http1;
use hyper::header::{CONNECTION, TRANSFER_ENCODING};
use hyper::http::response::Parts;
use hyper::{Request, Version};
use hyper_util::rt::TokioIo;
use tokio::time::timeout;

use crate::stream::{ActivityStream, HalfClose, Progress, Stream};

/// Maximum size of the response headers.
const MAX_HEADER_BYTES: usize = 16 << 10;

/// How much of a response body is read, and for how long.
#[derive(Clone, Copy)]
pub(crate) struct BodyLimits {
    pub(crate) max_bytes: usize,
    pub(crate) time: Option<Duration>,
}

/// A response, with as much of its body as was read.
pub(crate) struct Received {
    pub(crate) head: Parts,
    pub(crate) body: Vec<u8>,
    pub(crate) end: BodyEnd,
}

/// Why the reading of a response body ended.
pub(crate) enum BodyEnd {
    Complete,
    LimitReached,
    Failed(hyper::Error),
}

/// The reason why an exchange has no response. The server may still have received the request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ExchangeError {
    #[error("HTTP failed: {0}")]
    Failed(#[from] hyper::Error),
    #[error("no answer within {} s", .0.as_secs())]
    TimedOut(Duration),
}

/// A connection for one exchange at a time.
pub(crate) struct Connection {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: Driver,
    progress: Progress,
    half_close: HalfClose,
    pub(crate) opened: Instant,
}

/// hyper's side of a connection, which does the I/O. `None` once the connection has ended.
struct Driver(Option<Box<http1::Connection<TokioIo<ActivityStream>, Full<Bytes>>>>);

impl Driver {
    fn poll(&mut self, context: &mut Context<'_>) {
        // hyper also reports an error to the request or body that it affects.
        self.0.take_if(|connection| Pin::new(&mut **connection).poll(context).is_ready());
    }
}

impl Connection {
    pub(crate) async fn new(stream: Stream) -> Result<Self, ExchangeError> {
        let (stream, progress, half_close) = ActivityStream::new(stream);
        let mut builder = http1::Builder::new();
        builder.max_buf_size(MAX_HEADER_BYTES);
        let (sender, driver) = Box::pin(builder.handshake(TokioIo::new(stream))).await?;
        let driver = Driver(Some(Box::new(driver)));
        Ok(Self { sender, driver, progress, half_close, opened: monotonic() })
    }

    /// Sends a request and reads the response.
    pub(crate) async fn exchange(
        &mut self,
        request: Request<Full<Bytes>>,
        limits: BodyLimits,
    ) -> Result<Received, ExchangeError> {
        let keeps_alive = !request.headers().contains_key(CONNECTION);
        let response = self.sender.send_request(request);
        let mut receiving = pin!(async {
            let (head, incoming) = response.await?.into_parts();
            if keeps_alive && has_no_end(&head, &incoming) {
                self.half_close.request();
                // Lets the driver act on the request.
                tokio::task::yield_now().await;
            }
            let mut body = Vec::new();
            let reading = read_body(incoming, &mut body, limits.max_bytes);
            let end = match limits.time {
                Some(time) => timeout(time, reading).await.unwrap_or(BodyEnd::LimitReached),
                None => reading.await,
            };
            Ok(Received { head, body, end })
        });
        poll_fn(|context| {
            self.driver.poll(context);
            receiving.as_mut().poll(context)
        })
        .await
    }

    /// Like [`Self::exchange`], but fails if the server neither reads nor writes for `io_timeout`.
    pub(crate) async fn exchange_with_timeout(
        &mut self,
        request: Request<Full<Bytes>>,
        limits: BodyLimits,
        io_timeout: Duration,
    ) -> Result<Received, ExchangeError> {
        let progress = self.progress.clone();
        tokio::select! {
            received = Box::pin(self.exchange(request, limits)) => received,
            () = progress.idle_for(io_timeout) => Err(ExchangeError::TimedOut(io_timeout)),
        }
    }

    /// Whether the connection can take another request. It cannot if the server has closed it, has
    /// announced that it will, or has sent unsolicited data, or if the socket's runtime has stopped.
    pub(crate) fn is_ready(&mut self) -> bool {
        self.driver.poll(&mut Context::from_waker(Waker::noop()));
        self.driver.0.is_some() && self.sender.is_ready()
    }
}

/// Whether only the end of the connection can end the body, although the server has not said that
/// it will close. Such a server waits for the next request, until the client closes its side.
fn has_no_end(head: &Parts, body: &Incoming) -> bool {
    let has_length =
        body.size_hint().exact().is_some() || head.headers.contains_key(TRANSFER_ENCODING);
    let closes = head.version < Version::HTTP_11
        || head
            .headers
            .get(CONNECTION)
            .is_some_and(|value| value.as_bytes().eq_ignore_ascii_case(b"close"));
    !has_length && !closes
}

/// Reads the start of a response body, up to `max_bytes`.
async fn read_body(mut incoming: Incoming, body: &mut Vec<u8>, max_bytes: usize) -> BodyEnd {
    while body.len() < max_bytes {
        let frame = match incoming.frame().await {
            Some(Ok(frame)) => frame,
            Some(Err(error)) => return BodyEnd::Failed(error),
            None => return BodyEnd::Complete,
        };
        if let Some(piece) = frame.data_ref() {
            body.extend_from_slice(&piece[..piece.len().min(max_bytes - body.len())]);
        }
    }
    BodyEnd::LimitReached
}
