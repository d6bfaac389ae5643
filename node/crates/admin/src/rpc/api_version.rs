//! Which edition of the administration protocol a client speaks, looked at before every call.

use convoy_proto::admin as proto;
use convoy_proto::admin::admin_server::AdminServer;
use tonic::service::interceptor::InterceptedService;
use tonic::{Request, Status};

use crate::service::Service;

/// Metadata key in which a client says which [`proto::Api`] it speaks.
pub const API_KEY: &str = "convoy-api";

/// Refuses clients that speak a newer API than this node.
pub type CheckApi = fn(Request<()>) -> Result<Request<()>, Status>;

/// The service as tonic serves it.
#[must_use]
pub fn server(service: Service) -> InterceptedService<AdminServer<Service>, CheckApi> {
    AdminServer::with_interceptor(service, check_api)
}

fn check_api(request: Request<()>) -> Result<Request<()>, Status> {
    let ours = proto::Api::Current as u32;
    let theirs: Option<u32> =
        request.metadata().get(API_KEY).and_then(|v| v.to_str().ok()?.parse().ok());
    match theirs {
        Some(theirs) if theirs > ours => Err(Status::failed_precondition(format!(
            "mtactl speaks version {theirs} of the administration protocol and this mtad version \
             {ours}: use the mtactl that came with it ({})",
            convoy_base::VERSION
        ))),
        Some(_) | None => Ok(request),
    }
}
