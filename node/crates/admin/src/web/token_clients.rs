//! What the REST API and the console have in common on the listener: one limit on failed logins,
//! the request log and the security headers.

use std::net::IpAddr;
use std::sync::Arc;

use convoy_base::clock::monotonic;
use convoy_base::id::Role;
use convoy_config::Config;
use convoy_secret::lockout::Lockout;
use convoy_secret::login::{self, FailureKind, Protocol};
use convoy_state::meta::directory::LapsedKey;
use hyper::{Method, StatusCode, Uri};
use tracing::info;

use super::port::WebPort;
use super::responses::{add_retry_after, add_security_headers};
use crate::actions::access_log;
use crate::http::HttpResponse;
use crate::ports::Ports;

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

/// The extension of a request whose user a trusted proxy has authenticated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProxyUser {
    /// The user's name in the action log.
    pub author: String,
    /// The highest role of its groups.
    pub role: Role,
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
    pub(super) port: Arc<dyn WebPort>,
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

    /// Records a refusal for lack of a role, if the response reports one.
    pub(super) fn record_refusal(&self, (method, uri): &(Method, Uri), reply: &HttpResponse) {
        if let Some(Refused { author, tenant }) = reply.extensions().get::<Refused>() {
            let request = format!("{method} {}", uri.path());
            access_log::record(&self.ports, tenant, author, &request, "refused");
        }
    }

    /// Logs and counts a failed login, if the response to a request with a token reports one.
    pub(super) fn record_login(&self, config: &Config, client: Client, reply: &mut HttpResponse) {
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

/// Logs the request, and adds the security headers to its response.
pub(super) fn finish(
    config: &Config,
    client: Client,
    (method, uri): (Method, Uri),
    mut response: HttpResponse,
) -> HttpResponse {
    let web = &config.server.web;
    if web.log_requests {
        // The query is left out, in case a client has put its token there.
        let path: String = uri.path().chars().take(LOGGED_MAX).collect();
        info!("web monitor: {} {method} {path} {}", client.address, response.status().as_u16());
    }
    add_security_headers(&mut response, web, client.encrypted);
    response
}

/// Whether `path` is `prefix` or lies below it.
pub(super) fn is_below(prefix: &str, path: &str) -> bool {
    path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}
