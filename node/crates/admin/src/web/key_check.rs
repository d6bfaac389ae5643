//! Records wrong API keys, and ignores the keys of clients that have sent too many.

use convoy_base::clock::monotonic;
use convoy_config::Config;
use convoy_secret::login::{self, FailureKind, Protocol};
use hyper::StatusCode;

use super::handler::Pages;
use super::request_headers::{HttpRequest, api_key};
use super::responses::{add_retry_after, redirect_to_https};
use crate::http::{HttpResponse, PLAIN, reply};

impl Pages {
    /// Removes the key from a remote request in plaintext, and from that of a client that is locked
    /// out, so that no response shows whether it was right. Returns a refusal if that client has no access without a key.
    pub(super) fn check_key(
        &self,
        asked: &mut HttpRequest,
        config: &Config,
    ) -> Option<HttpResponse> {
        let key = api_key(asked).filter(|key| !key.is_empty())?;
        let (client, access, now) = (asked.client, &config.server.web.access, monotonic());
        let rate = config.source(client, None, None).max_auth_failure_rate;
        if !self.token_clients.identify(config, client, asked.encrypted).may_send_tokens() {
            asked.headers.remove("x-api-key");
            let text =
                "An API key needs HTTPS, except on loopback: see smtp-server-tls-certificate.\n";
            let refusal = match config.server.web.redirect_to_https && self.port.has_certificate() {
                true => redirect_to_https(&asked.headers, &asked.uri),
                false => reply(StatusCode::FORBIDDEN, PLAIN, text.to_owned()),
            };
            return access.role(client, None).is_none().then_some(refusal);
        }
        if self.lockout.is_locked_out(now, client, rate) {
            login::failed(Protocol::Monitor, client, None, FailureKind::LockedOut);
            asked.headers.remove("x-api-key");
            let text = "too many wrong API keys, try again later\n".to_owned();
            let is_denied = access.role(client, None).is_none();
            let mut refusal = reply(StatusCode::TOO_MANY_REQUESTS, PLAIN, text);
            add_retry_after(&mut refusal, self.lockout.time_left(now, client));
            return is_denied.then_some(refusal);
        }
        if !access.knows(Some(key)) {
            login::failed(Protocol::Monitor, client, None, FailureKind::Invalid);
            self.lockout.record(now, client, rate);
        }
        None
    }
}
