//! The gRPC service for submitting mail, on the admin socket and the cluster listener.

use std::sync::Arc;

use convoy_base::id::{Peer, Role};
use convoy_ingress::{GrpcCaller, GrpcRefusal, Ingress, MAX_GRPC_REQUEST_BYTES};
use convoy_proto::submission::submission_server::{Submission, SubmissionServer};
use convoy_proto::submission::{SubmitReply, SubmitRequest};
use tonic::{Request, Response, Status};

pub(crate) struct SubmissionService(Arc<Ingress>);

impl SubmissionService {
    pub(crate) fn server(ingress: Arc<Ingress>) -> SubmissionServer<Self> {
        SubmissionServer::new(Self(ingress)).max_decoding_message_size(MAX_GRPC_REQUEST_BYTES)
    }
}

#[tonic::async_trait]
impl Submission for SubmissionService {
    async fn submit(
        &self,
        request: Request<SubmitRequest>,
    ) -> Result<Response<SubmitReply>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let caller = match (metadata.get("authorization"), extensions.get::<Peer>()) {
            (Some(key), _) => GrpcCaller::ApiKey(key.as_encoded_bytes()),
            // Only a client of the admin socket has no certificate.
            (None, None | Some(Peer::Node(_))) => GrpcCaller::Operator(""),
            (None, Some(Peer::Operator { name, role })) if *role >= Role::Operator => {
                GrpcCaller::Operator(name)
            }
            (None, Some(Peer::Operator { .. })) => {
                let text = "this needs the role operator, or an API key in `authorization`";
                return Err(Status::permission_denied(text));
            }
        };
        let submitted = self.0.submit(caller, request).await;
        if let Err(GrpcRefusal::Unauthenticated(_)) = submitted {
            // The caller has a certificate or the admin socket, so it is named and not locked out.
            let who =
                extensions.get::<Peer>().map_or_else(|| "a local client".into(), Peer::to_string);
            tracing::warn!("gRPC submission by {who} refused: the API key is not valid");
        }
        submitted.map(Response::new).map_err(status)
    }
}

fn status(refusal: GrpcRefusal) -> Status {
    match refusal {
        GrpcRefusal::Unauthenticated(text) => Status::unauthenticated(text),
        GrpcRefusal::PermissionDenied(text) => Status::permission_denied(text),
        GrpcRefusal::InvalidArgument(text) => Status::invalid_argument(text),
        GrpcRefusal::AlreadyExists(text) => Status::already_exists(text),
        GrpcRefusal::ResourceExhausted(text) => Status::resource_exhausted(text),
        GrpcRefusal::Unavailable(text) => Status::unavailable(text),
    }
}
