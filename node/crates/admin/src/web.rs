//! The router of `http-mgmt-port`. It has the routes of the REST API and the console, and answers
//! all other paths as the web monitor: status pages, and an API for clients of PowerMTA's monitor.
//!
//! [`WebAccess`] decides which clients may read and which may give commands. It is checked on every
//! request, so a reload takes effect at once. Only `listqueue` and `confirmDelete` scan the store.
//!
//! [`WebAccess`]: convoy_config::model::monitor::WebAccess

mod api;
mod command;
mod commands_post;
pub mod data;
mod form;
mod handler;
mod key_check;
mod port;
mod proxy_user;
pub mod request;
mod request_headers;
mod responses;
mod show;
mod token_clients;

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use axum::Router;
use axum::extract::State;
use axum::middleware::from_fn_with_state;
use convoy_base::clock::Timestamp;
use convoy_base::fair_share::Party;
use convoy_config::Config;
use convoy_config::model::http_proxy::HttpProxy;
use convoy_config::model::monitor::WebMonitor;
use http_body_util::BodyExt as _;
use hyper::header::{ALLOW, AUTHORIZATION, HeaderValue};
use hyper::{HeaderMap, Method, StatusCode, Uri};
use rustls::{ServerConfig, ServerConnection};
use tokio::net::TcpListener;
use tracing::info;

use self::data::{Frame, PageData};
pub use self::handler::Pages;
pub use self::port::{Templates, WebPort};
use self::request::{PageRequest, ResponseFormat, Route, Topic};
pub use self::request_headers::ProxyUser;
use self::request_headers::{FOREIGN_HOST, HttpRequest, api_key, author};
use self::responses::{
    add_security_headers, media_type, on_blocking_pool, redirect, redirect_to_https, status_code,
};
use self::show::Replies;
use self::token_clients::LOGGED_MAX;
pub use self::token_clients::{API_PREFIX, Client, ConsoleConnection, Refused};
use crate::actions::access_log;
use crate::http::{HttpResponse, Listener, PLAIN, Site, reply};
use crate::ports::Ports;
use crate::rpc::redaction::Redact as _;

/// Maximum number of bytes that `http-log-data` logs of a body.
const DATA_MAX: usize = 64 * 1024;

/// The web monitor's listener on one socket. It stops when dropped.
#[derive(Debug)]
pub struct Web(Listener);

impl Web {
    /// Starts serving on `socket`. Must be called within the multi-thread runtime.
    ///
    /// # Errors
    ///
    /// When the socket cannot be used.
    pub fn start(socket: std::net::TcpListener, pages: &Arc<Pages>) -> io::Result<Self> {
        Ok(Self(Listener::start(TcpListener::from_std(socket)?, Arc::clone(pages))?))
    }

    /// The local address of the listener.
    #[must_use]
    pub const fn address(&self) -> SocketAddr {
        self.0.address()
    }

    /// Stops the listener, and returns once the address can be bound again.
    pub async fn close(self) {
        self.0.close().await;
    }
}

impl Site for Pages {
    const NAME: &'static str = "web monitor";

    fn is_known_client(&self, client: IpAddr) -> bool {
        let config = self.port.config();
        let access = &config.server.web.access;
        access.role(client, None).is_some() || access.auth_proxy().trusted.hold(client)
    }

    fn proxy(&self) -> HttpProxy {
        self.port.config().server.web.access.proxy().clone()
    }

    fn party(&self, headers: &HeaderMap) -> Option<Party> {
        let (_scheme, token) = headers.get(AUTHORIZATION)?.to_str().ok()?.split_once(' ')?;
        let cluster = self.ports.cluster.cluster();
        let key = cluster.directory.authenticate(token.trim().as_bytes(), Timestamp::now())?;
        Some(Party::of(Some(&key.value.tenant)))
    }

    fn tls(&self) -> Option<Arc<ServerConfig>> {
        self.port.tls()
    }

    fn on_handshake(&self, client: IpAddr, ended: Result<&ServerConnection, &io::Error>) {
        self.port.shook_hands(client, ended);
    }

    fn routes(self: Arc<Self>) -> Router {
        let clients = from_fn_with_state(Arc::clone(&self.token_clients), token_clients::serve);
        let monitor = async |pages: State<Arc<Self>>, asked| Box::pin(pages.answer(asked)).await;
        Router::new()
            .fallback(monitor)
            .with_state(Arc::clone(&self))
            .merge(self.routes.clone().route_layer(clients))
            .layer(from_fn_with_state(self, proxy_user::identify))
    }
}

impl Pages {
    async fn answer(&self, mut asked: HttpRequest) -> HttpResponse {
        let config = self.port.config();
        let web = &config.server.web;
        let mut answer = match self.check_key(&mut asked, &config) {
            Some(refusal) => refusal,
            None => self.respond(&asked, &config).await,
        };
        if web.log_requests {
            let HttpRequest { client, method, uri, .. } = &asked;
            let (uri, status) = (shown(uri), answer.status().as_u16());
            info!("web monitor: {client} {method} {uri} {status}");
        }
        if web.log_data {
            self.log(asked.client, ">>>", asked.content.as_deref().unwrap_or_default());
            let Ok(sent) = answer.body().clone().collect().await;
            self.log(asked.client, "<<<", &sent.to_bytes());
        }
        add_security_headers(&mut answer, web, asked.encrypted);
        answer
    }

    /// Logs a request or response body.
    fn log(&self, client: IpAddr, direction: &str, data: &[u8]) {
        for line in logged(data, &self.token).lines() {
            info!("web monitor: {client} {direction} {}", line.replace(char::is_control, "?"));
        }
    }

    async fn respond(&self, asked: &HttpRequest, config: &Arc<Config>) -> HttpResponse {
        let web = &config.server.web;
        let of_user = asked.extensions.get::<ProxyUser>().map(|user| user.role);
        let Some(role) = of_user.or_else(|| web.access.role(asked.client, api_key(asked))) else {
            let text = format!("{} may not read this: see http-access\n", asked.client);
            return reply(StatusCode::FORBIDDEN, PLAIN, text);
        };
        let takes = commands_post::is_command_path(asked.uri.path());
        let (fits, allowed) = match takes {
            true => (asked.method == Method::POST, "POST"),
            false => ([Method::GET, Method::HEAD].contains(&asked.method), "GET, HEAD"),
        };
        if !fits {
            let text = "Use GET for pages, and POST for commands to /command.\n".to_owned();
            let mut refusal = reply(StatusCode::METHOD_NOT_ALLOWED, PLAIN, text);
            refusal.headers_mut().insert(ALLOW, HeaderValue::from_static(allowed));
            return refusal;
        }
        if !asked.encrypted && web.redirect_to_https && self.port.has_certificate() {
            return redirect_to_https(&asked.headers, &asked.uri);
        }
        if takes {
            return self.handle_command(asked, role, &config.server).await;
        }
        let token = (role >= command::REQUIRED_ROLE).then(|| self.token_for(asked, &config.server));
        let replies = commands_post::replies_for(asked, role, &config.server);
        match request::route(asked.uri.path(), asked.uri.query().unwrap_or_default()) {
            Route::Page(ask)
                if replies == Replies::Removed
                    && (ask.form == ResponseFormat::Html || ask.topic == Topic::Recipients) =>
            {
                reply(StatusCode::FORBIDDEN, PLAIN, format!("{FOREIGN_HOST}\n"))
            }
            Route::Page(ask) if replies == Replies::Redacted && ask.topic == Topic::Recipients => {
                let line = format!("{} {}", asked.method, asked.uri.path());
                access_log::record_refusal(&self.ports, &author(asked, &web.access), &line);
                reply(StatusCode::FORBIDDEN, PLAIN, "this needs the role operator\n".to_owned())
            }
            Route::Page(ask) => {
                if ask.topic == Topic::Recipients {
                    let author = author(asked, &config.server.web.access);
                    access_log::search_by(&self.ports, &author, "", &data::list_request(&ask));
                }
                let permits =
                    if ask.topic.scans() { &self.scan_permits } else { &self.render_permits };
                let (ports, config) = (Arc::clone(&self.ports), Arc::clone(config));
                let (encrypted, page) = (asked.encrypted, self.templates.page);
                let work = async move {
                    let web = &config.server.web;
                    render(&ports, (&ask, page), encrypted, web, token.as_deref(), replies).await
                };
                on_blocking_pool(permits, Box::pin(work)).await
            }
            Route::Redirect(location) => redirect(&location),
            Route::Unknown => reply(StatusCode::NOT_FOUND, PLAIN, "no such page\n".to_owned()),
            Route::BadRequest(text) => reply(StatusCode::BAD_REQUEST, PLAIN, text + "\n"),
        }
    }
}

async fn render(
    ports: &Arc<Ports>,
    (ask, page): (&PageRequest, fn(&PageData, &Frame<'_>) -> HttpResponse),
    encrypted: bool,
    web: &WebMonitor,
    token: Option<&str>,
    replies: Replies,
) -> HttpResponse {
    let kind = media_type(ask.form);
    let mut found = match data::find(ports, ask, web).await {
        Ok(found) => found,
        Err(status) => {
            let code = status_code(status.code());
            return match ask.form {
                ResponseFormat::Html => reply(code, PLAIN, format!("{}\n", status.message())),
                form => reply(code, kind, api::failure(form, status.message())),
            };
        }
    };
    match (&mut found, replies) {
        (PageData::Queues(listed), Replies::Removed) => listed.remove_replies(),
        (PageData::Domains(listed), Replies::Removed) => listed.remove_replies(),
        (PageData::Queues(listed), Replies::Redacted) => listed.rows.redact(),
        (PageData::Domains(listed), Replies::Redacted) => listed.rows.redact(),
        (PageData::Cluster(status), Replies::Redacted) => status.redact(),
        _ => {}
    }
    if ask.form != ResponseFormat::Html {
        return match api::answer(&found, ask.form, encrypted) {
            Some(text) => reply(StatusCode::OK, kind, text),
            None => reply(StatusCode::NOT_FOUND, PLAIN, "no such page\n".to_owned()),
        };
    }
    let node = ports.runtime.figures();
    let frame = Frame {
        ask,
        host_name: &node.host_name,
        node: node.node.0,
        now_ms: Timestamp::now().as_millis(),
        nodes: ports.cluster.cluster().members.len(),
        token,
    };
    page(&found, &frame)
}

fn shown(uri: &Uri) -> String {
    uri.to_string().chars().take(LOGGED_MAX).collect()
}

/// Prepares a body for the log. The CSRF token is masked before truncation, so that not even a part
/// of it appears.
fn logged(data: &[u8], token: &str) -> String {
    let mut text = String::from_utf8_lossy(data).replace(token, "...");
    text.truncate(text.floor_char_boundary(DATA_MAX));
    text
}

#[cfg(test)]
mod tests;
