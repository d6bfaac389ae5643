//! Admission control for gRPC requests that are still arriving.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use convoy_state::model::SubmitError;
use hyper::body::{Body, Frame};
use tokio::time::{Sleep, sleep};

use super::GrpcRefusal;
use crate::Ingress;
use crate::admission::ByteLease;
use crate::context::refusal;
use crate::http::BODY_TIMEOUT;

/// A request body whose bytes count towards `max-bytes-in-flight` from their arrival until it is
/// dropped. It fails if they do not fit or arrive too slowly.
pub struct GrpcBody<B: Body> {
    inner: B,
    lease: ByteLease,
    max_in_flight: u64,
    deadline: Pin<Box<Sleep>>,
    to_error: fn(GrpcRefusal) -> B::Error,
}

impl<B: Body> GrpcBody<B> {
    /// Wraps the body of a call to `ingress`. Must be called within a runtime.
    pub fn new(ingress: &Ingress, inner: B, to_error: fn(GrpcRefusal) -> B::Error) -> Self {
        Self {
            inner,
            lease: ingress.shared.admission.lease(),
            max_in_flight: ingress.shared.config.load().server.max_bytes_in_flight,
            deadline: Box::pin(sleep(BODY_TIMEOUT)),
            to_error,
        }
    }

    fn admit(&mut self, more_bytes: usize) -> Result<(), GrpcRefusal> {
        let (bytes, max) = (self.lease.held_bytes() + more_bytes as u64, self.max_in_flight);
        if bytes > max {
            let text = format!("the request has more than {max} bytes (max-bytes-in-flight)");
            return Err(GrpcRefusal::InvalidArgument(text));
        }
        if self.lease.resize(bytes, max) { Ok(()) } else { Err(refusal(&SubmitError::Busy).into()) }
    }
}

impl<B: Body<Data = Bytes> + Unpin> Body for GrpcBody<B> {
    type Data = Bytes;
    type Error = B::Error;

    fn poll_frame(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Self::Error>>> {
        let this = self.get_mut();
        if this.deadline.as_mut().poll(cx).is_ready() {
            let text = format!("the request must arrive within {} s", BODY_TIMEOUT.as_secs());
            return Poll::Ready(Some(Err((this.to_error)(GrpcRefusal::Unavailable(text)))));
        }
        let next = ready!(Pin::new(&mut this.inner).poll_frame(cx));
        if let Some(Ok(frame)) = &next
            && let Err(refused) = this.admit(frame.data_ref().map_or(0, Bytes::len))
        {
            return Poll::Ready(Some(Err((this.to_error)(refused))));
        }
        Poll::Ready(next)
    }
}
