//! The admin socket of a node that cannot serve yet. Every call fails with the reason.

use std::convert::Infallible;
use std::future::ready;
use std::path::Path;

use anyhow::Result;
use tonic::Status;
use tonic::body::Body;
use tonic::transport::Server;

use super::admin_socket;

/// Answers on the socket until the future is dropped.
pub(crate) async fn refuse_calls(path: &Path, reason: String) -> Result<()> {
    let listener = convoy_admin::rpc::socket::bind(path).await?;
    let service = tower::service_fn(move |_| {
        ready(Ok::<_, Infallible>(Status::failed_precondition(&reason).into_http::<Body>()))
    });
    Ok(Server::builder().serve_with_incoming(service, admin_socket::accept(listener)).await?)
}
