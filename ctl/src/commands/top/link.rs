//! The calls of `top`. Each has a timeout, and the call after a failed one opens a new connection.

use std::sync::Arc;
use std::time::Duration;

use convoy_schema::admin::{
    OverviewReply, OverviewRequest, TrafficReply, TrafficRequest, TrafficSpan,
};
use tonic::{Code, Response, Status};

use crate::client::{Client, Target, connect};
use crate::error::Error;

/// A node answers within about 3 seconds even while other nodes are down.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A connection to the node, and the means to replace it.
#[derive(Clone)]
pub(super) struct Link {
    target: Arc<Target>,
    local: bool,
    client: Option<Client>,
}

impl Link {
    pub(super) fn new(target: Target, local: bool, client: Client) -> Self {
        Self { target: Arc::new(target), local, client: Some(client) }
    }

    /// The node's socket or address.
    pub(super) fn place(&self) -> String {
        match &*self.target {
            Target::Socket(path) => path.display().to_string(),
            Target::Node { address, .. } => address.clone(),
        }
    }

    pub(super) async fn overview(&mut self) -> Result<OverviewReply, Error> {
        self.call(async |client| client.overview(OverviewRequest {}).await).await
    }

    /// The traffic counts, or the reason why there are none.
    pub(super) async fn traffic(&mut self, span: TrafficSpan) -> Result<TrafficReply, String> {
        let request = TrafficRequest { span: span.into() };
        let reply = self.call(async |client| client.traffic(request).await).await;
        reply.map_err(|error| match error {
            Error::Refused(status) if status.code() == Code::Unimplemented => {
                "this mtad is too old to count traffic".to_owned()
            }
            error => error.to_string(),
        })
    }

    async fn call<T>(
        &mut self,
        call: impl AsyncFnOnce(&mut Client) -> Result<Response<T>, Status>,
    ) -> Result<T, Error> {
        let calling = async {
            let mut client = match self.client.take() {
                Some(client) => client,
                None => connect(&self.target, self.local).await?,
            };
            let reply = call(&mut client).await;
            let is_refusal = |status: &Status| {
                matches!(status.code(), Code::FailedPrecondition | Code::Unimplemented)
            };
            if reply.as_ref().err().is_none_or(is_refusal) {
                self.client = Some(client);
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
