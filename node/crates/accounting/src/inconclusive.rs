//! Sends a node's counts of failed attempts that have no accounting record, such as refused
//! connections, to the collector, so that reports include them.
//!
//! Records travel through the outboxes of the partitions. These counts go straight to the collector
//! instead, because a node that is about to stop no longer leads a partition, and so has no outbox.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::id::{GroupId, NodeId};
use convoy_base::retry::Retry;
use convoy_proto::outcomes::InconclusiveSums;
use convoy_state::outcomes::inconclusive::Inconclusive;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};
use tonic::{Request, Response, Status};

use crate::collector::status::CollectorRequest;
use crate::collector::task::not_collector;
use crate::service::CollectorService;
use crate::streamer::Connect;
use crate::wire;
use crate::wire::inconclusive_attempts_client::InconclusiveAttemptsClient;
use crate::wire::inconclusive_attempts_server::InconclusiveAttempts;

/// The time between two sets of sums. A crash loses the attempts since the last one.
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(5);

#[tonic::async_trait]
impl InconclusiveAttempts for CollectorService {
    async fn count(
        &self,
        request: Request<InconclusiveSums>,
    ) -> Result<Response<wire::Counted>, Status> {
        let (reply, counted) = oneshot::channel();
        let ask = CollectorRequest::Count(request.into_inner(), reply);
        self.requests.send(ask).await.map_err(|_| not_collector())?;
        counted.await.map(|()| Response::new(wire::Counted {})).map_err(|_| not_collector())
    }
}

/// Sends the sums of node `me` until the future is dropped.
pub(crate) async fn run(
    me: NodeId,
    attempts: Arc<Inconclusive>,
    own: CollectorService,
    connect: Arc<dyn Connect>,
) {
    let mut retry = Retry::default();
    loop {
        sleep(INTERVAL).await;
        let Some(sums) = attempts.next(me, rand::random()) else { continue };
        let send = async {
            if own.propose.leads(GroupId::ACCOUNTING).is_some() {
                return own.count(Request::new(sums)).await;
            }
            let collector = connect.collector().await.map_err(|it| Status::unavailable(it.0))?;
            InconclusiveAttemptsClient::new(collector).count(sums).await
        };
        let late = |_| Err(Status::deadline_exceeded("the collector does not answer"));
        let sent = timeout(TIMEOUT, send).await.unwrap_or_else(late);
        if sent.is_ok() {
            attempts.confirm();
        }
        // The interval stays the same, because a crash loses the sums that wait.
        retry.note("report inconclusive attempts", sent.as_ref().map_err(Status::message));
    }
}
