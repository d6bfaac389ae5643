//! The calls of `top`. Each has a timeout, and the call after a failed one opens a new connection.

use std::sync::Arc;
use std::time::Duration;

use convoy_proto::admin::{
    OverviewReply, OverviewRequest, TrafficReply, TrafficRequest, TrafficSpan,
};
use convoy_proto::senders::ListSendersRequest;
use convoy_proto::senders::senders_client::SendersClient;
use tonic::{Code, Response, Status};

use super::causes::{Causes, QUEUES_MAX, SENDERS_MAX};
use crate::client::{Connection, Target, admin_client, open};
use crate::commands::queues::why::states;
use crate::error::Error;

/// A node answers within about 3 seconds even while other nodes are down.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the node, and the means to replace it.
#[derive(Clone)]
pub(super) struct Link {
    target: Arc<Target>,
    local: bool,
    connection: Option<Connection>,
}

impl Link {
    pub(super) fn new(target: Target, local: bool, connection: Connection) -> Self {
        Self { target: Arc::new(target), local, connection: Some(connection) }
    }

    /// The node's socket or address.
    pub(super) fn place(&self) -> String {
        match &*self.target {
            Target::Socket(path) => path.display().to_string(),
            Target::Node { address, .. } => address.clone(),
        }
    }

    pub(super) async fn overview(&mut self) -> Result<OverviewReply, Error> {
        self.call(async |to| admin_client(to).overview(OverviewRequest {}).await).await
    }

    /// The traffic counts, or the reason why there are none.
    pub(super) async fn traffic(&mut self, span: TrafficSpan) -> Result<TrafficReply, String> {
        let request = TrafficRequest { span: span.into() };
        let reply = self.call(async |to| admin_client(to).traffic(request).await).await;
        reply.map_err(|error| error.to_string())
    }

    /// The top senders, and the states of `queues`. What cannot be read is taken from `old`.
    pub(super) async fn causes(&mut self, queues: &[String], old: &Causes) -> Causes {
        let state = async |mut link: Self, index: usize| {
            let queue = queues.get(index)?;
            let state = link.call(async |to| states::of_queue(&to, queue).await.map(Response::new));
            state.await.unwrap_or_else(|_| old.queues.iter().find(|it| it.queue == *queue).cloned())
        };
        let [first, second, third]: [_; QUEUES_MAX] =
            std::array::from_fn(|index| Box::pin(state(self.clone(), index)));
        let request = ListSendersRequest { max_items: SENDERS_MAX, ..Default::default() };
        let senders = self.call(async |to| SendersClient::new(to).list(request).await);
        let (senders, first, second, third) = tokio::join!(senders, first, second, third);
        Causes {
            queues: [first, second, third].into_iter().flatten().collect(),
            senders: senders.map_or_else(|_| old.senders.clone(), |reply| reply.senders),
        }
    }

    async fn call<T>(
        &mut self,
        call: impl AsyncFnOnce(Connection) -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        let calling = async {
            let connection = match self.connection.take() {
                Some(connection) => connection,
                None => open(&self.target, self.local).await?,
            };
            let reply = call(connection.clone()).await;
            let is_refusal = |status: &Status| status.code() == Code::FailedPrecondition;
            if reply.as_ref().err().is_none_or(is_refusal) {
                self.connection = Some(connection);
            }
            Ok(reply?.into_inner())
        };
        let answer = tokio::time::timeout(TIMEOUT, Box::pin(calling)).await;
        answer.unwrap_or_else(|_| {
            let reason = format!("no answer within {} s", TIMEOUT.as_secs());
            Err(Error::Unreachable { place: self.place(), reason })
        })
    }
}
