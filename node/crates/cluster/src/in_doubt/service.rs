//! The gRPC service that receives the open transactions of other nodes.

use std::sync::Arc;

use convoy_base::id::Peer;
use convoy_proto::indoubt as proto;
use convoy_proto::indoubt::in_doubt_server::{InDoubt, InDoubtServer};
use tonic::{Request, Response, Status};

use super::Foreign;

/// The service that other nodes call.
pub struct InDoubtService(Arc<Foreign>);

impl InDoubtService {
    /// Creates a service that stores the updates it receives in `peer_state`.
    #[must_use]
    pub const fn new(foreign: Arc<Foreign>) -> Self {
        Self(foreign)
    }

    /// Creates the service and wraps it in a gRPC server.
    #[must_use]
    pub fn server(foreign: Arc<Foreign>) -> InDoubtServer<Self> {
        InDoubtServer::new(Self::new(foreign))
    }
}

#[tonic::async_trait]
impl InDoubt for InDoubtService {
    async fn tell(
        &self,
        request: Request<proto::TellRequest>,
    ) -> Result<Response<proto::TellReply>, Status> {
        let Some(Peer::Node(node)) = request.extensions().get::<Peer>().cloned() else {
            return Err(Status::permission_denied("only cluster nodes may make this call"));
        };
        let again = self.0.take(node, request.into_inner());
        Ok(Response::new(proto::TellReply { again }))
    }
}
