//! The gRPC service that receives the open transactions of other nodes.

use std::sync::Arc;

use convoy_base::id::Peer;
use convoy_proto::indoubt as proto;
use convoy_proto::indoubt::in_doubt_server::{InDoubt, InDoubtServer};
use tonic::{Request, Response, Status};

use super::peers::PeerTransactions;

/// The service that other nodes call.
pub struct InDoubtService(Arc<PeerTransactions>);

impl InDoubtService {
    /// Creates a service that stores the updates it receives in `peer_state`.
    #[must_use]
    pub const fn new(peer_state: Arc<PeerTransactions>) -> Self {
        Self(peer_state)
    }

    /// Creates the service and wraps it in a gRPC server.
    #[must_use]
    pub fn server(peer_state: Arc<PeerTransactions>) -> InDoubtServer<Self> {
        InDoubtServer::new(Self::new(peer_state))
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
        let again = self.0.apply_update(node, request.into_inner());
        Ok(Response::new(proto::TellReply { again }))
    }
}
