//! The submission API (`<transmissions-api>`): mail submission over HTTP/1.1 with TLS.
//!
//! This module handles the connection and authorisation. A request then takes the same path as a
//! message received over SMTP: status `200` gives the same guarantee as reply `250`, and duplicate
//! submissions are detected in the same way.

mod address_fields;
mod address_list;
mod annotations;
mod attachments;
mod authorize;
mod common_text;
mod credential;
mod data;
mod field_tokens;
mod field_writer;
mod footprint;
pub(crate) mod grpc;
mod json_values;
mod lines;
mod link_attributes;
mod management;
mod message_data;
mod mime_builder;
mod options;
mod personaliser;
mod request;
mod response;
mod stable_lines;
mod storing;
mod structured_fields;
mod submit;
mod template;
mod transmission;
mod unknown_fields;
mod upload;
mod whole_template;

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_base::fair_share::{GRACE, Party};
use convoy_config::settings::{AddDate, Config, InboundChecks, SourceSettings};
use convoy_smtp::server::Tls;
use convoy_tls::connector::verify::Verdict;
use convoy_tls::suite::openssl_names::Negotiated;
use http_body_util::{BodyExt as _, Full};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, EXPECT, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::{TokioIo, TokioTimer};
use rustls::HandshakeKind;
use rustls_pki_types::UnixTime;
use tokio::net::TcpStream;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_rustls::server::TlsStream;
use tracing::info;

use self::authorize::authorize;
use self::response::ApiResponse;
use crate::accepted::{AcceptedConnection, ListenerState};
use crate::address_watch::{AddressWatch, FIRST_MESSAGE_WAIT};
use crate::admission;
use crate::admission::bytes::Class;
use crate::admission::connections::ConnectionSlot;
use crate::context::{IngressContext, Phase, Unconfirmed};
use crate::policy::auth::FAILURE_DELAY;
use crate::tls_handshake;

/// The URL path to which transmissions are posted.
const PATH: &str = "/api/v1/transmissions";
/// Timeout for receiving the request headers, which is also the idle timeout of a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Maximum size of the request line and headers.
const MAX_HEAD_BYTES: usize = 16 * 1024;
/// Maximum size of the request body.
const MAX_BODY_BYTES: u64 = 64 * 1024 * 1024;
/// Limits on the time and bytes spent discarding the body of a rejected request. Closing a socket
/// with unread data causes a TCP reset, which could make the client lose the response.
const LINGER: Duration = Duration::from_secs(1);
const MAX_LINGER_BYTES: usize = 1024 * 1024;
/// Maximum bytes of a request logged under `log-data`.
const MAX_LOGGED_BYTES: usize = 64 * 1024;

/// The state of one HTTP connection.
struct ApiConnection {
    shared: Arc<IngressContext>,
    /// The connection number shown in logs.
    number: u64,
    /// The address from the socket or from the PROXY header. It may be that of a reverse proxy.
    peer: IpAddr,
    local: IpAddr,
    listener: Arc<ArcSwap<ListenerState>>,
    slot: Arc<ConnectionSlot>,
    tls: Tls,
}

/// A drop guard for a stored message whose response may not have reached the client. Unless it is
/// confirmed first, dropping it records the message for duplicate detection.
struct UnconfirmedGuard {
    shared: Arc<IngressContext>,
    unconfirmed: Option<Unconfirmed>,
}

impl UnconfirmedGuard {
    fn confirm(mut self) {
        if let Some(known) = self.unconfirmed.take() {
            self.shared.confirm(known);
        }
    }
}

impl Drop for UnconfirmedGuard {
    fn drop(&mut self) {
        if let Some(lost) = self.unconfirmed.take() {
            self.shared.remember(lost);
        }
    }
}

/// Serves a client until the connection ends.
pub(crate) async fn serve(shared: Arc<IngressContext>, accepted: AcceptedConnection) {
    let AcceptedConnection { stream, ends, listener, current_listener, slot } = accepted;
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    // If this fails the socket still works, only more slowly.
    let _ = stream.set_nodelay(true);
    let Ok(local) = stream.local_addr() else { return };
    let mut address = AddressWatch::new(&shared, local.ip());
    let (number, peer, watched) = (shared.next_connection(), ends.client, Arc::clone(&slot));
    let session = Box::pin(async move {
        slot.expect_input();
        let accepted = accept_tls(&shared, &listener, (number, peer), stream).await;
        let Some((stream, tls)) = accepted else { return };
        slot.expect_input();
        let (local, listener) = (ends.local.ip().to_canonical(), current_listener);
        let caller = ApiConnection { shared, number, peer, local, listener, slot, tls };
        serve_requests(stream, Arc::new(caller), &mut address).await;
    });
    tokio::select! {
        biased;
        () = session => {}
        () = watched.overdue(GRACE) => {}
    }
}

/// Performs the TLS handshake. Returns `None` if it fails or the client presents a certificate that
/// does not verify.
async fn accept_tls(
    shared: &IngressContext,
    listener: &ListenerState,
    (number, client): (u64, IpAddr),
    stream: TcpStream,
) -> Option<(TlsStream<TcpStream>, Tls)> {
    let setup = listener.tls.as_ref()?;
    let logs = shared.config.load().api.log_tls;
    let stream = match tls_handshake::accept(shared, &setup.config, client, stream).await {
        Ok(stream) => stream,
        Err(failed) => {
            if logs {
                info!("({number}) tls:handshake failed: {failed}");
            }
            return None;
        }
    };
    let (_, connection) = stream.get_ref();
    let negotiated = Negotiated::of(connection)?;
    let resumed = connection.handshake_kind() == Some(HandshakeKind::Resumed);
    let now = Duration::from_millis(Timestamp::now().as_millis());
    let presented = connection.peer_certificates();
    let judged = setup.authorities.judge(presented, UnixTime::since_unix_epoch(now));
    if logs {
        info!("({number}) tls:{}", negotiated.summary());
    }
    if presented.is_some() && judged.verdict < Verdict::Trusted {
        let why = judged.words.unwrap_or_default();
        info!("({number}) closed: the client certificate is {why}");
        return None;
    }
    let tls = Tls {
        protocol: negotiated.info.protocol,
        cipher: negotiated.info.cipher,
        client_certificate: judged.words.map(str::to_owned),
        certificate_user: None,
    };
    shared.counters.record_handshake(&tls.protocol, &tls.cipher, resumed);
    Some((stream, tls))
}

/// Serves requests until the client disconnects, another party needs the slot, the local address
/// moves, or the node stops accepting mail.
async fn serve_requests(
    stream: TlsStream<TcpStream>,
    caller: Arc<ApiConnection>,
    address: &mut AddressWatch,
) {
    let (mut phase, slot) = (caller.shared.phase.clone(), Arc::clone(&caller.slot));
    let (busy, first_request) =
        (address.busy().cloned().unwrap_or_default(), Arc::new(Notify::new()));
    let began = Arc::clone(&first_request);
    let service = service_fn(move |request: Request<Incoming>| {
        let (caller, busy) = (Arc::clone(&caller), busy.clone());
        began.notify_one();
        async move {
            busy.set(true);
            let response = caller.handle(request).await;
            busy.set(false);
            Ok::<_, Infallible>(response)
        }
    });
    let connection = http1::Builder::new()
        .timer(TokioTimer::new())
        .header_read_timeout(HEAD_TIMEOUT)
        .max_buf_size(MAX_HEAD_BYTES)
        .serve_connection(TokioIo::new(stream), service);
    let mut connection = pin!(connection);
    // Errors are ignored: a client that disconnects or does not speak HTTP needs no handling, and a
    // closed phase channel means that the node has stopped.
    if !address.is_leaving() {
        tokio::select! {
            _ = connection.as_mut() => return,
            _ = phase.wait_for(|phase| *phase != Phase::Running) => {}
            _ = address.next() => {}
            () = slot.revoked() => {}
        }
    }
    // A client that has just connected gets its request answered.
    tokio::select! {
        biased;
        () = slot.revoked() => {}
        _ = timeout(FIRST_MESSAGE_WAIT, first_request.notified()) => {}
        _ = connection.as_mut() => return,
    }
    connection.as_mut().graceful_shutdown();
    tokio::select! {
        _ = connection => {}
        () = address.lost() => {}
        _ = phase.wait_for(|phase| *phase == Phase::Ending) => {}
    }
}

impl ApiConnection {
    async fn handle(&self, request: Request<Incoming>) -> Response<Full<Bytes>> {
        let client = self.client_of(request.headers());
        if crate::unsubscribe::is_request(&request) {
            self.slot.assign(Party::address(client));
            let _busy = self.slot.busy();
            return crate::unsubscribe::handle(&self.shared, self.number, request).await;
        }
        let config = self.shared.config.load_full();
        let (head, body) = request.into_parts();
        let answer = self.respond(&config, client, &head, body).await;
        if config.api.log_requests {
            let (method, status) = (&head.method, answer.status.as_u16());
            let path = sanitize(head.uri.path());
            info!("({}) api: {client} {method} {path} {status}", self.number);
        }
        if config.api.log_data {
            self.log("<<<", answer.text.as_bytes());
        }
        answer.into_http()
    }

    /// The address of a request's client, which a trusted proxy may have reported.
    fn client_of(&self, headers: &HeaderMap) -> IpAddr {
        let values =
            |name: &'static str| headers.get_all(name).into_iter().map(HeaderValue::as_bytes);
        let reported = self.listener.load().http_proxy.client(self.peer, values);
        reported.map_or(self.peer, |client| client.address)
    }

    /// Checks the API key before any of the body is read. A failure is answered after a delay,
    /// during which the connection gives way like an idle one.
    async fn respond(
        &self,
        config: &Arc<Config>,
        client: IpAddr,
        head: &Parts,
        body: Incoming,
    ) -> ApiResponse {
        let settings = api_source_settings(config, client);
        let is_management = Self::is_management(head);
        if is_management
            && let Some(key) = credential::key_object(config, &self.shared.directory, &head.headers)
        {
            let tenant = Some(key.tenant.as_str()).filter(|name| !name.is_empty());
            let party = admission::party(tenant, true, &settings, client);
            self.slot.assign(party.clone());
            let _busy = self.slot.busy();
            let lease = self.shared.lease(party, Class::Request);
            return Box::pin(self.manage(head, body, lease)).await;
        }
        let field = head.headers.get(AUTHORIZATION).map(HeaderValue::as_bytes);
        match authorize(&self.shared, config, &settings, client, field) {
            Ok(_) if is_management => {
                let _ended = timeout(LINGER, discard_body(body)).await;
                Self::needs_key_object()
            }
            Ok(credential) => {
                let tenant = credential.tenant.as_deref();
                self.slot.assign(admission::party(tenant, true, &settings, client));
                let _busy = self.slot.busy();
                self.transmit(config, client, settings, credential, head, body).await
            }
            Err(refusal) => {
                self.slot.assign(Party::address(client));
                sleep(FAILURE_DELAY).await;
                // A client that sent `Expect` waits for permission to send the body, so after a
                // rejection there is no body to discard.
                if !head.headers.contains_key(EXPECT) {
                    let _ended = timeout(LINGER, discard_body(body)).await;
                }
                refusal
            }
        }
    }

    fn log(&self, direction: &str, text: &[u8]) {
        let shown = &text[..text.len().min(MAX_LOGGED_BYTES)];
        for line in String::from_utf8_lossy(shown).lines() {
            info!("({}) {direction} {}", self.number, sanitize(line));
        }
    }
}

/// Reads and discards the request body, up to a limit.
async fn discard_body(mut body: Incoming) {
    let mut passed_bytes = 0;
    while let Some(Ok(frame)) = body.frame().await {
        passed_bytes += frame.data_ref().map_or(0, Bytes::len);
        if passed_bytes > MAX_LINGER_BYTES {
            return;
        }
    }
}

fn sanitize(text: &str) -> String {
    text.replace(char::is_control, "?")
}

/// The source settings for mail submitted through the API. `Date` and `Message-ID` are always added
/// if missing, so that the message is complete.
fn api_source_settings(config: &Config, client: IpAddr) -> SourceSettings {
    let settings = SourceSettings::clone(&config.api_source(client));
    SourceSettings {
        add_date_header: match settings.add_date_header {
            AddDate::No | AddDate::Yes => AddDate::Yes,
            AddDate::Override => AddDate::Override,
        },
        add_message_id_header: true,
        // The API key has authenticated the client, so it may relay and needs no sender checks.
        always_allow_relaying: true,
        checks: InboundChecks::default(),
        ..settings
    }
}

#[cfg(test)]
mod tests;
