//! Version check for the admin protocol, performed before every call.

use convoy_proto::admin as proto;
use convoy_proto::admin::admin_server::AdminServer;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use crate::service::Service;

/// The metadata key in which a client sends its [`proto::Api`] version.
pub const API_KEY: &str = "convoy-api";

/// An interceptor that rejects clients with a newer API version than this node's.
pub type CheckApi = fn(Request<()>) -> Result<Request<()>, Status>;

/// Wraps the service in a tonic server that checks the API version.
#[must_use]
pub fn server(service: Service) -> InterceptedService<AdminServer<Service>, CheckApi> {
    AdminServer::with_interceptor(service, check_api)
}

/// The interceptor of [`server`].
///
/// # Errors
///
/// Fails if the client speaks a newer version.
pub fn check_api(request: Request<()>) -> Result<Request<()>, Status> {
    let ours = proto::Api::Current as u32;
    let theirs: Option<u32> =
        request.metadata().get(API_KEY).and_then(|v| v.to_str().ok()?.parse().ok());
    match theirs {
        Some(theirs) if theirs > ours => Err(Status::failed_precondition(format!(
            "mtactl speaks version {theirs} of the administration protocol, but this mtad only \
             version {ours}: use the mtactl that came with mtad ({})",
            convoy_base::version()
        ))),
        Some(_) | None => Ok(request),
    }
}
