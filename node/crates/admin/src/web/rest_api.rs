//! Passes the requests below `/api/v1` to the REST API, which shares the web monitor's listener.
//!
//! The API authenticates its clients itself. `http-log-data` does not apply to it, because its
//! bodies contain passwords, tokens and private keys.

use std::net::IpAddr;
use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::monotonic;
use convoy_base::id::Role;
use convoy_secret::lockout::Lockout;
use convoy_secret::login::{self, Protocol, Reason};
use convoy_state::meta::directory::LapsedKey;
use futures_util::future::BoxFuture;
use http_body_util::Full;
use hyper::body::Incoming;
use hyper::header::AUTHORIZATION;
use hyper::{Request, Response, StatusCode};
use tracing::info;

use super::key_check::add_retry_after;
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
    /// Whether the address has reached its limit of failed logins.
    pub has_failed_too_often: bool,
}

/// The REST API, as the listener sees it.
pub trait RestPort: Send + Sync + 'static {
    /// Handles one request. The implementation limits the size of the body and the time to read it.
    /// It answers a wrong token with 401, or with 429 if the client has failed too often. The
    /// listener adds `Retry-After` to a 429. A [`LapsedKey`] among the extensions of a 401 is
    /// named in the log.
    fn answer(
        &self,
        request: Request<Incoming>,
        client: Client,
    ) -> BoxFuture<'_, Response<Full<Bytes>>>;
}

/// The REST API with the settings of the listener.
pub(super) struct MountedApi {
    api: Arc<dyn RestPort>,
    port: Arc<dyn WebPort>,
    /// The clients that have sent wrong tokens.
    failures: Lockout,
}

impl MountedApi {
    pub(super) fn new(api: Arc<dyn RestPort>, port: Arc<dyn WebPort>) -> Self {
        Self { api, port, failures: Lockout::default() }
    }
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
            let role = web.access.role(address, None);
            let rate = config.source(address, None, None).max_auth_failure_rate;
            let has_failed_too_often = self.failures.is_locked_out(monotonic(), address, rate);
            let client = Client { address, encrypted, role, has_failed_too_often };
            let has_token = request.headers().contains_key(AUTHORIZATION);
            let (method, uri) = (request.method().clone(), request.uri().clone());
            let mut response = self.api.answer(request, client).await;
            if has_token && response.status() == StatusCode::UNAUTHORIZED {
                let key = response.extensions().get::<LapsedKey>();
                let reason = key.map_or(Reason::Invalid, |k| Reason::of_lapsed_key(k.is_revoked));
                login::failed(Protocol::Api, address, key.map(|key| &*key.name), reason);
                self.failures.record(monotonic(), address, rate);
            } else if response.status() == StatusCode::TOO_MANY_REQUESTS {
                login::failed(Protocol::Api, address, None, Reason::LockedOut);
                add_retry_after(&mut response, self.failures.time_left(monotonic(), address));
            }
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
