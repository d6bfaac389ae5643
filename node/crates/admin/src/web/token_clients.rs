//! What the REST API and the console have in common on the listener: one limit on failed logins,
//! the request log and the security headers. Their routes answer a wrong token with 401, or with 429
//! if the client has failed too often. `http-log-data` does not apply, since bodies can have tokens.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use axum::Extension;
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::{IntoResponse as _, Response};
use convoy_base::clock::monotonic;
use convoy_base::id::Role;
use convoy_config::Config;
use convoy_secret::lockout::Lockout;
use convoy_secret::login::{self, FailureKind, Protocol};
use convoy_state::meta::directory::LapsedKey;
use hyper::StatusCode;
use hyper::header::AUTHORIZATION;
use tracing::info;

use super::port::WebPort;
use super::request_headers::is_rebinding_safe;
use super::responses::{add_retry_after, add_security_headers, redirect_to_https};
use crate::actions::access_log;
use crate::http::Arrival;
use crate::ports::Ports;

/// The path below which the REST API is served.
pub const API_PREFIX: &str = "/api/v1";
/// Maximum number of characters of a request's URI that are logged.
pub(super) const LOGGED_MAX: usize = 200;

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

impl Client {
    /// Whether the connection protects a token. A network with the level `admin` is trusted
    /// already, and may contain a proxy that terminates TLS.
    #[must_use]
    pub fn may_send_tokens(self) -> bool {
        self.encrypted || self.address.is_loopback() || self.role == Some(Role::Admin)
    }
}

/// The extension of a request to the console.
#[derive(Clone, Debug)]
pub struct ConsoleConnection {
    /// The client.
    pub client: Client,
    /// The `host-name` of this node.
    pub host_name: String,
    /// Whether the request uses HTTPS or names this node, so that it cannot come from another web
    /// site by DNS rebinding.
    pub is_rebinding_safe: bool,
    /// `http-session-idle-time`.
    pub idle_time: Option<Duration>,
}

/// The extension of a response whose request needs a higher role. The listener records it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused {
    /// The name of the client in the action log.
    pub author: String,
    /// The tenant of its API key, or empty.
    pub tenant: String,
}

/// The clients that authenticate with the tokens of API keys.
pub(super) struct TokenClients {
    port: Arc<dyn WebPort>,
    ports: Arc<Ports>,
    /// The clients that have sent wrong tokens.
    failures: Lockout,
}

impl TokenClients {
    pub(super) fn new(port: Arc<dyn WebPort>, ports: Arc<Ports>) -> Self {
        Self { port, ports, failures: Lockout::default() }
    }

    pub(super) fn identify(&self, config: &Config, address: IpAddr, encrypted: bool) -> Client {
        let role = config.server.web.access.role(address, None);
        let rate = config.source(address, None, None).max_auth_failure_rate;
        let has_failed_too_often = self.failures.is_locked_out(monotonic(), address, rate);
        Client { address, encrypted, role, has_failed_too_often }
    }

    /// Logs and counts a failed login, if the response to a request with a token reports one.
    fn record_login(&self, config: &Config, client: Client, reply: &mut Response) {
        let address = client.address;
        if reply.status() == StatusCode::UNAUTHORIZED {
            let key = reply.extensions().get::<LapsedKey>();
            let reason =
                key.map_or(FailureKind::Invalid, |key| FailureKind::of_lapsed_key(key.is_revoked));
            login::failed(Protocol::Api, address, key.map(|key| &*key.name), reason);
            let rate = config.source(address, None, None).max_auth_failure_rate;
            self.failures.record(monotonic(), address, rate);
        } else if reply.status() == StatusCode::TOO_MANY_REQUESTS {
            login::failed(Protocol::Api, address, None, FailureKind::LockedOut);
            add_retry_after(reply, self.failures.time_left(monotonic(), address));
        }
    }
}

/// Surrounds each route of the REST API and the console.
pub(super) async fn serve(
    State(clients): State<Arc<TokenClients>>,
    Extension(Arrival { client: address, encrypted, .. }): Extension<Arrival>,
    mut request: Request,
    next: Next,
) -> Response {
    let config = clients.port.config();
    let (web, client) = (&config.server.web, clients.identify(&config, address, encrypted));
    // The query is left out, in case a client has put its token there.
    let path: String = request.uri().path().chars().take(LOGGED_MAX).collect();
    let (line, is_console) =
        (format!("{} {path}", request.method()), !path.starts_with(API_PREFIX));
    let may_be_login = is_console || request.headers().contains_key(AUTHORIZATION);
    let wants_https = is_console && !encrypted && web.redirect_to_https;
    let mut response = if wants_https && clients.port.has_certificate() {
        redirect_to_https(request.headers(), request.uri()).into_response()
    } else {
        let (host_name, idle_time) = (config.server.host_name.to_string(), web.access.idle_time());
        let is_rebinding_safe = is_rebinding_safe(request.headers(), encrypted, &host_name);
        let extensions = request.extensions_mut();
        extensions.insert(ConsoleConnection { client, host_name, is_rebinding_safe, idle_time });
        extensions.insert(client);
        next.run(request).await
    };
    if let Some(Refused { author, tenant }) = response.extensions().get::<Refused>() {
        access_log::record(&clients.ports, tenant, author, &line, "refused");
    }
    if may_be_login {
        clients.record_login(&config, client, &mut response);
    }
    if web.log_requests {
        info!("web monitor: {address} {line} {}", response.status().as_u16());
    }
    add_security_headers(&mut response, web, encrypted);
    response
}
