//! Replies: single ones, streams, and errors as statuses.

use convoy_state::api::ReportError;
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};

use crate::ports::Refusal;

/// A streamed reply.
pub(crate) type Stream<T> = ReceiverStream<Result<T, Status>>;

/// Items that may wait for a slow client.
const ITEMS_WAITING: usize = 64;

/// A reply that a task of its own produces. The task ends when the client goes away: sending then
/// fails.
pub(crate) fn stream<T, F>(
    produce: impl FnOnce(mpsc::Sender<Result<T, Status>>) -> F + Send + 'static,
) -> Stream<T>
where
    T: Send + 'static,
    F: Future<Output = Result<(), Status>> + Send + 'static,
{
    let (items, reply) = mpsc::channel(ITEMS_WAITING);
    tokio::spawn(async move {
        if let Err(status) = produce(items.clone()).await {
            let _gone = items.send(Err(status)).await;
        }
    });
    ReceiverStream::new(reply)
}

/// The request itself is at fault.
pub(crate) fn refused(error: impl std::fmt::Display) -> Status {
    Status::invalid_argument(error.to_string())
}

/// The queue did not record an operation.
pub(crate) fn not_recorded(error: ReportError) -> Status {
    match error {
        ReportError::LostLeadership => Status::unavailable(
            "no leader took it in time: either another node takes over, or no majority of the \
             nodes answers (mtactl cluster status). What was done so far stays done; repeat the \
             command",
        ),
        ReportError::Stopping => Status::unavailable("mtad is stopping"),
        ReportError::TooLarge => Status::invalid_argument("the change is too large to replicate"),
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::Refused(text) => Self::failed_precondition(text),
            Refusal::Unavailable(text) => Self::unavailable(text),
            Refusal::Failed(text) => Self::internal(text),
        }
    }
}

/// What a call gives.
pub(crate) type Reply<T> = Result<Response<T>, Status>;

/// Boxes the future, so that the large ones do not swell the generated code, and wraps the reply.
pub(crate) fn reply<'a, T: 'a>(
    work: impl Future<Output = Result<T, Status>> + Send + 'a,
) -> BoxFuture<'a, Reply<T>> {
    Box::pin(async move { work.await.map(Response::new) })
}
