//! The gRPC service for submitting mail, on the admin socket and the cluster listener.

use std::sync::Arc;

use convoy_base::id::{Peer, Role};
use convoy_ingress::{GrpcCaller, GrpcRefusal, Ingress, MAX_GRPC_REQUEST_BYTES};
use convoy_proto::submission::submission_server::{Submission, SubmissionServer};
use convoy_proto::submission::{SubmitReply, SubmitRequest};
use tonic::body::Body;
use tonic::codegen::http;
use tonic::metadata::MetadataMap;
use tonic::service::interceptor::InterceptedService;
use tonic::service::{LayerExt as _, RoutesBuilder};
use tonic::{Request, Response, Status};
use tower::util::MapRequestLayer;

/// Adds the service to `routes`. It authenticates a caller before it reads the request, and reads
/// that under admission control.
pub(super) fn add_service(routes: &mut RoutesBuilder, ingress: &Arc<Ingress>) {
    let server = SubmissionServer::new(SubmissionService(Arc::clone(ingress)))
        .max_decoding_message_size(MAX_GRPC_REQUEST_BYTES);
    let (admitting, checking) = (Arc::clone(ingress), Arc::clone(ingress));
    let admit = MapRequestLayer::new(move |request: http::Request<Body>| {
        let (head, body) = request.into_parts();
        let key = head.headers.get("authorization").map(http::HeaderValue::as_bytes);
        let body = Body::new(admitting.grpc_body(key, body, status));
        http::Request::from_parts(head, body)
    });
    let check = move |request: Request<()>| authenticate(&checking, request);
    routes.add_service(InterceptedService::new(admit.named_layer(server), check));
}

struct SubmissionService(Arc<Ingress>);

#[tonic::async_trait]
impl Submission for SubmissionService {
    async fn submit(
        &self,
        request: Request<SubmitRequest>,
    ) -> Result<Response<SubmitReply>, Status> {
        let (metadata, extensions, request) = request.into_parts();
        let caller = caller(&metadata, extensions.get::<Peer>())?;
        self.0.submit_request(caller, request).await.map(Response::new).map_err(status)
    }
}

fn authenticate(ingress: &Ingress, request: Request<()>) -> Result<Request<()>, Status> {
    let peer = request.extensions().get::<Peer>();
    if let GrpcCaller::ApiKey(key) = caller(request.metadata(), peer)?
        && let Err(refusal) = ingress.check_api_key(key)
    {
        if matches!(refusal, GrpcRefusal::Unauthenticated(_)) {
            // The caller has a certificate or the admin socket, so it is named and not locked out.
            let who = peer.map_or_else(|| "a local client".to_owned(), Peer::to_string);
            tracing::warn!("gRPC submission by {who} refused: the API key is not valid");
        }
        return Err(status(refusal));
    }
    Ok(request)
}

fn caller<'a>(metadata: &'a MetadataMap, peer: Option<&'a Peer>) -> Result<GrpcCaller<'a>, Status> {
    match (metadata.get("authorization"), peer) {
        (Some(key), _) => Ok(GrpcCaller::ApiKey(key.as_encoded_bytes())),
        // Only a client of the admin socket has no certificate.
        (None, None | Some(Peer::Node(_))) => Ok(GrpcCaller::Operator("")),
        (None, Some(Peer::Operator { name, role })) if *role >= Role::Operator => {
            Ok(GrpcCaller::Operator(name))
        }
        (None, Some(Peer::Operator { .. })) => Err(Status::permission_denied(
            "this needs the role operator, or an API key in `authorization`",
        )),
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_role_monitor_needs_an_api_key() {
        let operator = |role| Peer::Operator { name: "ann".to_owned(), role };
        let (monitor, operator) = (operator(Role::Monitor), operator(Role::Operator));
        let mut metadata = MetadataMap::new();
        assert!(caller(&metadata, Some(&monitor)).is_err());
        assert!(matches!(caller(&metadata, Some(&operator)), Ok(GrpcCaller::Operator("ann"))));
        metadata.insert("authorization", "key".parse().unwrap());
        for peer in [None, Some(&monitor), Some(&operator)] {
            assert!(matches!(caller(&metadata, peer), Ok(GrpcCaller::ApiKey(b"key"))));
        }
    }
}
