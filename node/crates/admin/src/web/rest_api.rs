//! Passes the requests below `/api/v1` to the REST API, which shares the web monitor's listener.
//!
//! The API authenticates its clients itself. `http-log-data` does not apply to it, because its
//! bodies contain passwords, tokens and private keys.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::Role;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::{Request, Response};
use tracing::info;

use super::{LOGGED_MAX, WebPort, add_security_headers};
use crate::http::{HttpResponse, Mount};

/// The path below which the REST API is served.
pub const API_PREFIX: &str = "/api/v1";

/// What the listener knows about the client of a request.
#[derive(Clone, Copy, Debug)]
pub struct Client {
    /// The address of the client's socket.
    pub address: IpAddr,
    /// Whether the connection uses TLS.
    pub encrypted: bool,
    /// The role that `http-access` gives to the address.
    pub role: Option<Role>,
}

/// The REST API, as the listener sees it.
pub trait RestPort: Send + Sync + 'static {
    /// Handles one request. The implementation limits the size of the body and the time to read it.
    fn answer(
        &self,
        request: Request<Incoming>,
        client: Client,
    ) -> BoxFuture<'_, Response<Full<Bytes>>>;
}

/// The REST API with the settings of the listener.
pub(super) struct MountedApi {
    pub(super) api: Arc<dyn RestPort>,
    pub(super) port: Arc<dyn WebPort>,
}

/// Whether `path` belongs to the REST API.
pub(super) fn is_api_path(path: &str) -> bool {
    path.strip_prefix(API_PREFIX).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

impl Mount for MountedApi {
    fn answer(
        &self,
        request: Request<Incoming>,
        address: IpAddr,
        encrypted: bool,
    ) -> BoxFuture<'_, HttpResponse> {
        Box::pin(async move {
            let config = self.port.config();
            let web = &config.server.web;
            let client = Client { address, encrypted, role: web.access.role(address, None) };
            let (method, uri) = (request.method().clone(), request.uri().clone());
            let mut response = self.api.answer(request, client).await;
            if web.log_requests {
                // The query is left out, in case a client has put its token there.
                let path: String = uri.path().chars().take(LOGGED_MAX).collect();
                info!("web monitor: {address} {method} {path} {}", response.status().as_u16());
            }
            add_security_headers(&mut response, web, encrypted);
            response
        })
    }
}
