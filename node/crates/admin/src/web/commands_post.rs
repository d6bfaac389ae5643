//! Handles commands posted by browsers and API clients: authorisation, CSRF protection and the
//! response.
//!
//! A malicious web site can make a browser post a command from its user's IP address. A command
//! therefore needs a secret: an API key, or the CSRF token embedded in the monitor's pages. With
//! DNS rebinding, such a site could read those pages and obtain the token. To prevent that, the
//! token is shown and accepted only over HTTPS, or if the `Host` header is the node's own name or
//! address.

use std::sync::Arc;
use std::time::Duration;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use convoy_base::id::Role;
use convoy_config::settings::Server;
use hyper::StatusCode;
use hyper::header::CONTENT_TYPE;
use tokio::time::timeout;
use tracing::{error, info};

use super::api;
use super::command::{Command, REQUIRED_ROLE};
use super::form::CommandForm;
use super::handler::Pages;
use super::request::ResponseFormat;
use super::request_headers::{
    FOREIGN_HOST, HttpRequest, ProxyUser, api_key, author, is_rebinding_safe,
};
use super::responses::{media_type, on_blocking_pool, status_code};
use super::show::{self, Replies, Show};
use crate::actions::access_log::record_refusal;
use crate::http::{HttpResponse, reply};
use crate::rpc::redaction;

/// How long the response waits for a command. The command keeps running after that.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);

/// Whether `path` accepts commands. Browsers post to `/ui/command`, and API clients to `/command`.
pub(super) fn is_command_path(path: &str) -> bool {
    ["/command", "/ui/command"].contains(&path)
}

/// The HTTP status and the message for the client.
type CommandResponse = (StatusCode, String);

/// A command that the client may give.
enum Permitted {
    Change(Command),
    Show(Show),
}

impl Pages {
    /// The CSRF token to embed in a page. It is empty if the request is not safe from DNS
    /// rebinding, because another web site could then read the token and use it to post commands to
    /// this node.
    pub(super) fn token_for(&self, asked: &HttpRequest, server: &Server) -> Arc<str> {
        match is_rebinding_safe(&asked.headers, asked.encrypted, &server.host_name) {
            true => Arc::clone(&self.token),
            false => Arc::from(""),
        }
    }

    /// Handles a command from a client that has at least read access.
    pub(super) async fn handle_command(
        &self,
        asked: &HttpRequest,
        role: Role,
        server: &Server,
    ) -> HttpResponse {
        let kind = asked.headers.get(CONTENT_TYPE).and_then(|kind| kind.to_str().ok());
        let content = asked.content.as_deref().unwrap_or_default();
        let posted = CommandForm::read(asked.uri.path(), kind.unwrap_or_default(), content);
        let replies = replies_for(asked, role, server);
        let (status, text) = match self.authorize(asked, &posted, role, server) {
            Ok(Permitted::Show(show)) => {
                let (form, as_text) = (posted.form, posted.as_text);
                let ports = Arc::clone(&self.ports);
                let work = async move { show::respond(&ports, show, form, as_text, replies).await };
                return on_blocking_pool(&self.render_permits, work).await;
            }
            Ok(Permitted::Change(command)) => {
                let by_key = server.web.access.knows(api_key(asked));
                let how = if by_key { " with an API key" } else { "" };
                info!("web monitor: command from {}{how}: {}", asked.client, posted.command);
                self.run_command(command, author(asked, &server.web.access)).await
            }
            Err(refusal) => refusal,
        };
        let text = match posted.form {
            ResponseFormat::Html => return (self.templates.result)(status, &text),
            form if status != StatusCode::OK => api::failure(form, &text),
            form => api::command_result(form, &text),
        };
        reply(status, media_type(posted.form), text)
    }

    /// Checks the client's role and the CSRF protection, and parses the command.
    fn authorize(
        &self,
        asked: &HttpRequest,
        posted: &CommandForm,
        role: Role,
        server: &Server,
    ) -> Result<Permitted, CommandResponse> {
        if asked.content.is_none() {
            return Err((
                StatusCode::BAD_REQUEST,
                "The request body is incomplete or too large.".to_owned(),
            ));
        }
        let invalid = |text: String| (StatusCode::BAD_REQUEST, text);
        let is_api = posted.form != ResponseFormat::Html;
        let show = Show::read(&posted.command).filter(|_| is_api).transpose().map_err(invalid)?;
        // These commands change nothing, and show what the client can also read with `GET`.
        let show = match show {
            Some(show) if !show.reveals_configuration() => return Ok(Permitted::Show(show)),
            other => other,
        };
        let refusal = |text: &str| Err((StatusCode::FORBIDDEN, text.to_owned()));
        if role < REQUIRED_ROLE {
            record_refusal(&self.ports, &author(asked, &server.web.access), &posted.command);
            return refusal("Commands need the level operator: see http-access.");
        }
        // A proxy's cookie works from anywhere, so its users are always protected.
        let is_user = asked.extensions.get::<ProxyUser>().is_some();
        if is_user || (server.web.csrf_protection && !server.web.access.knows(api_key(asked))) {
            if is_foreign(asked, server) {
                return refusal(FOREIGN_HOST);
            }
            let (known, token) = (self.token.as_bytes(), posted.token.as_bytes());
            if verify_slices_are_equal(known, token).is_err() {
                return refusal("Reload the queue's page, or send an http-api-key.");
            }
        }
        let change = || Command::read(&posted.command).map(Permitted::Change);
        show.map(Permitted::Show).or_else(change).ok_or_else(|| {
            let text = "Commands are show, pause, resume, schedule and delete, which takes \
                        --queue, --jobid and --dsn: see docs/how-to/monitoring.md.";
            invalid(text.to_owned())
        })
    }

    /// Runs the command in its own task, so that it finishes and its result is logged even if the
    /// client stops waiting.
    async fn run_command(&self, command: Command, author: String) -> CommandResponse {
        let Ok(place) = Arc::clone(&self.command_permits).try_acquire_owned() else {
            let text = "Too many commands are running: try again later.";
            return (StatusCode::SERVICE_UNAVAILABLE, text.to_owned());
        };
        let ports = Arc::clone(&self.ports);
        let working = tokio::spawn(async move {
            let _place = place;
            Box::pin(command.run(&ports, author)).await
        });
        match timeout(COMMAND_TIMEOUT, working).await {
            Ok(Ok(Ok(text))) => (StatusCode::OK, text),
            Ok(Ok(Err(status))) => (status_code(status.code()), status.message().to_owned()),
            Ok(Err(failed)) => {
                error!("a command of the web monitor failed: {failed}");
                (StatusCode::INTERNAL_SERVER_ERROR, "Internal error: see the log.".to_owned())
            }
            Err(_late) => (
                StatusCode::ACCEPTED,
                "The command is still running; its result will be in the log.".to_owned(),
            ),
        }
    }
}

/// Whether the request has no API key, and may come from another web site by DNS rebinding. It then
/// gets only the counters that exporters read, without any text that could name a recipient.
fn is_foreign(asked: &HttpRequest, server: &Server) -> bool {
    !server.web.access.knows(api_key(asked))
        && !is_rebinding_safe(&asked.headers, asked.encrypted, &server.host_name)
}

/// How much a client with this role sees of recipients.
pub(super) fn replies_for(asked: &HttpRequest, role: Role, server: &Server) -> Replies {
    if is_foreign(asked, server) {
        Replies::Removed
    } else if redaction::applies_to_role(role) {
        Replies::Redacted
    } else {
        Replies::Whole
    }
}
#[cfg(test)]
mod tests {
    use hyper::HeaderMap;
    use hyper::header::{HOST, HeaderValue};

    use super::*;

    #[test]
    fn only_own_names_are_trusted() {
        for (host, expected) in [
            (Some("mx1.example.com:8080"), true),
            (Some("MX1.example.com"), true),
            (Some("localhost:8080"), true),
            (Some("10.0.0.1:8080"), true),
            (Some("[::1]:8080"), true),
            (Some("evil.example"), false),
            (Some("10.0.0.1.evil.example:8080"), false),
            (Some("evil.example/mx1.example.com"), false),
            (None, false),
        ] {
            let mut headers = HeaderMap::new();
            headers.extend(host.map(|host| (HOST, HeaderValue::from_static(host))));
            assert_eq!(is_rebinding_safe(&headers, false, "mx1.example.com"), expected, "{host:?}");
        }
    }
}
