//! The transmissions API (`<transmissions-api>`): mail submission over HTTP/1.1 with TLS.
//!
//! This module handles the connection and authorisation. A request then takes the same path as a
//! message received over SMTP: status `200` gives the same guarantee as reply `250`, and duplicate
//! submissions are detected in the same way.

mod address_fields;
mod credential;
pub(crate) mod grpc;
mod mime_builder;
mod options;
pub(crate) mod personaliser;
mod request;
mod response;
mod stable_lines;
mod storing;
mod template;
mod transmission;
mod whole_template;

use std::convert::Infallible;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::settings::{AddDate, Config, InboundChecks, SourceSettings};
use convoy_secret::login::{self, Protocol, Reason};
use convoy_smtp::merge::MessageOrBatch;
use convoy_smtp::server::Tls;
use convoy_state::idempotency::KeyedRequest;
use convoy_state::model::SubmitError;
use convoy_state::sharing::BodyOwner;
use convoy_tls::connector::verify::Verdict;
use convoy_tls::suite::openssl_names::Negotiated;
use http_body_util::{BodyExt as _, Full};
use hyper::body::{Body as _, Incoming};
use hyper::header::{AUTHORIZATION, EXPECT, HeaderValue};
use hyper::http::request::Parts;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use rustls::HandshakeKind;
use rustls_pki_types::UnixTime;
use tokio::net::TcpStream;
use tokio::task::spawn_blocking;
use tokio::time::timeout;
use tokio_rustls::server::TlsStream;
use tracing::{error, info};

use self::credential::{Credential, KeyError, authenticate, lapsed_key};
use self::response::{ApiError, ApiResponse};
use self::storing::{Job, KEY_CONFLICT, NotStored, Stored, keyed_request};
use self::transmission::{RequestParser, Transmission};
use crate::address_watch::AddressWatch;
use crate::admission::ByteLease;
use crate::context::{IngressContext, Phase, Unconfirmed, refusal};
use crate::policy::auth::FAILURE_DELAY;
use crate::smtp::connection::AcceptedConnection;
use crate::smtp::listener::ListenerState;
use crate::smtp::tls_handshake;
use crate::submission::{ConnectionInfo, RequestOptions, SubmitChannel};

/// The URL path to which transmissions are posted.
const PATH: &str = "/api/v1/transmissions";
/// The request header by which a client marks the repetitions of a request.
const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// Timeout for receiving the request headers, which is also the idle timeout of a connection.
const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// Timeout for receiving the request body.
const BODY_TIMEOUT: Duration = Duration::from_secs(300);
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
    client: IpAddr,
    local: IpAddr,
    tls: Tls,
    /// The most recently stored message. It is kept here until the client is known to have received
    /// the response.
    last: Mutex<Option<UnconfirmedGuard>>,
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
    let AcceptedConnection { stream, peer, listener, current_listener: _, permit } = accepted;
    let Ok(stream) = TcpStream::from_std(stream) else { return };
    // If this fails the socket still works, only more slowly.
    let _ = stream.set_nodelay(true);
    let Ok(local) = stream.local_addr() else { return };
    let mut address = AddressWatch::new(&shared, local.ip());
    let (number, client) = (shared.next_connection(), peer.ip().to_canonical());
    if let Some((stream, tls)) = accept_tls(&shared, &listener, (number, client), stream).await {
        let (local, last) = (local.ip().to_canonical(), Mutex::default());
        let caller = ApiConnection { shared, number, client, local, tls, last };
        serve_requests(stream, Arc::new(caller), &mut address).await;
    }
    drop(permit);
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

/// Serves requests until the client disconnects, the local address moves, or the node stops
/// accepting mail.
async fn serve_requests(
    stream: TlsStream<TcpStream>,
    caller: Arc<ApiConnection>,
    address: &mut AddressWatch,
) {
    let mut phase = caller.shared.phase.clone();
    let service = service_fn(move |request: Request<Incoming>| {
        let caller = Arc::clone(&caller);
        async move { Ok::<_, Infallible>(caller.handle(request).await) }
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
        }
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
        // A new request shows that the client received the previous response.
        let last = self.last.lock().take();
        if let Some(last) = last {
            last.confirm();
        }
        if crate::unsubscribe::is_request(&request) {
            return crate::unsubscribe::handle(&self.shared, self.number, request).await;
        }
        let config = self.shared.config.load_full();
        let (head, mut body) = request.into_parts();
        let answer = match self.respond(&config, &head, &mut body).await {
            Ok(answer) => answer,
            Err(refusal) => {
                // A client that sent `Expect` waits for permission to send the body, so after a
                // rejection there is no body to discard.
                let has_body = !head.headers.contains_key(EXPECT);
                let discarding = timeout(LINGER, discard_body(body));
                if has_body && refusal.status == StatusCode::PAYLOAD_TOO_LARGE {
                    // The response does not wait for a body that may never arrive.
                    actix_rt::spawn(discarding);
                } else if has_body {
                    let _ended = discarding.await;
                }
                refusal
            }
        };
        if config.api.log_requests {
            let (client, method, status) = (self.client, &head.method, answer.status.as_u16());
            let path = sanitize(head.uri.path());
            info!("({}) api: {client} {method} {path} {status}", self.number);
        }
        if config.api.log_data {
            self.log("<<<", answer.text.as_bytes());
        }
        answer.into_http()
    }

    /// Handles one request. Both `Ok` and `Err` carry the response to send.
    async fn respond(
        &self,
        config: &Arc<Config>,
        head: &Parts,
        body: &mut Incoming,
    ) -> Result<ApiResponse, ApiResponse> {
        let settings = api_source_settings(config, self.client);
        let Credential { owner, tenant } =
            self.authorize(config, &settings, head.headers.get(AUTHORIZATION)).await?;
        let no = |status, message, description: &str| {
            let code = StatusCode::as_u16(&status);
            ApiResponse::refused(
                status,
                &[ApiError { message, description: description.into(), code }],
            )
        };
        if head.uri.path().trim_end_matches('/') != PATH {
            return Err(no(StatusCode::NOT_FOUND, "resource not found", PATH));
        }
        if head.method != Method::POST {
            let text = "transmissions must be sent with POST";
            return Err(no(StatusCode::METHOD_NOT_ALLOWED, "method not allowed", text));
        }
        check_length(config, body.size_hint().lower())?;
        if self.shared.conditions(config, &settings).overloaded {
            return Err(ApiResponse::from_reply(&refusal(&SubmitError::Busy)));
        }
        let mut lease = self.shared.admission.lease();
        let reading = read_body(config, body, &mut lease);
        let late = |_| {
            no(StatusCode::REQUEST_TIMEOUT, "timed out", "the request body did not arrive in time")
        };
        let json = timeout(BODY_TIMEOUT, reading).await.map_err(late)??;
        if config.api.log_data {
            self.log(">>>", &json);
        }
        let key = head.headers.get(IDEMPOTENCY_KEY).map(|key| (owner, key.clone()));
        let json_bytes = json.len() as u64;
        let (transmission, key) = self.parse(config, settings, json, key).await?;
        let Transmission { posting, accepted, rejected, warnings, transactional, personaliser } =
            transmission;
        // Adjust the lease from the size of the request to that of the built message, unless the
        // messages are yet to be built. If the lease cannot grow that far, it keeps its size and
        // the message is submitted anyway.
        let held = if personaliser.is_some() { json_bytes } else { held_bytes(&posting) };
        lease.resize(held, config.server.max_bytes_in_flight);
        let request = RequestOptions { tenant, transactional, keyed_id: None, personaliser };
        let (channel, client, local) = (SubmitChannel::Api, self.client, self.local);
        let passage = ConnectionInfo { channel, client, local, owner, request };
        let job = Job { config: Arc::clone(config), passage, posting, key, lease };
        let stored = self.submit(job).await.map_err(|why| match why {
            NotStored::Refused(reply) => ApiResponse::from_reply(&reply),
            NotStored::KeyConflict => {
                no(StatusCode::UNPROCESSABLE_ENTITY, "conflict", KEY_CONFLICT)
            }
        })?;
        let warnings: Vec<_> = warnings.into_iter().chain(stored.warning).collect();
        Ok(ApiResponse::stored(stored.id, accepted, &rejected, &warnings))
    }

    /// Checks the client's API key. A failure is answered after a delay, and a client with too many
    /// failures is locked out.
    async fn authorize(
        &self,
        config: &Config,
        settings: &SourceSettings,
        key: Option<&HeaderValue>,
    ) -> Result<Credential, ApiResponse> {
        let (failures, rate) = (&self.shared.auth_failures, settings.max_auth_failure_rate);
        let is_locked = failures.is_locked_out(monotonic(), self.client, rate);
        let key = key.filter(|_| !is_locked).ok_or(KeyError::Unknown);
        let error = match key
            .and_then(|key| authenticate(config, &self.shared.directory, key.as_bytes()))
        {
            Ok(credential) => return Ok(credential),
            Err(error) => error,
        };
        if !is_locked {
            failures.record(monotonic(), self.client, rate);
        }
        let lapsed =
            key.ok().and_then(|key| lapsed_key(config, &self.shared.directory, key.as_bytes()));
        let reason = match &lapsed {
            Some(key) => Reason::of_lapsed_key(key.is_revoked),
            None if is_locked => Reason::LockedOut,
            None => Reason::Invalid,
        };
        login::failed(Protocol::Api, self.client, lapsed.as_ref().map(|key| &*key.name), reason);
        tokio::time::sleep(FAILURE_DELAY).await;
        let description = error.description().to_owned();
        let fault = ApiError { message: "forbidden", description, code: 403 };
        Err(ApiResponse::refused(StatusCode::FORBIDDEN, &[fault]))
    }

    /// Parses a request into messages on a blocking thread. `key` is the idempotency key and the
    /// credential that it belongs to.
    async fn parse(
        &self,
        config: &Config,
        settings: SourceSettings,
        json: BytesMut,
        key: Option<(BodyOwner, HeaderValue)>,
    ) -> Result<(Transmission, Option<KeyedRequest>), ApiResponse> {
        let parser = RequestParser::new(config, settings, self.client, Some(self.tls.clone()));
        let parsing = spawn_blocking(move || {
            let key = key.map(|(owner, key)| key_of(owner, &key, &json));
            let key = key.transpose().map_err(|fault| vec![fault])?;
            parser.parse(json).map(|transmission| (transmission, key))
        });
        let read = parsing.await.map_err(|failed| {
            error!("({}) cannot parse an API request: {failed}", self.number);
            let description = "see the server log".to_owned();
            let fault = ApiError { message: "internal error", description, code: 500 };
            ApiResponse::refused(StatusCode::INTERNAL_SERVER_ERROR, &[fault])
        })?;
        read.map_err(|faults| ApiResponse::refused(StatusCode::BAD_REQUEST, &faults))
    }

    /// Stores the messages in a separate task, which continues if the client disconnects.
    async fn submit(&self, job: Job) -> Result<Stored, NotStored> {
        let shared = Arc::clone(&self.shared);
        let storing = actix_rt::spawn(async move {
            let stored = job.run(&shared).await?;
            Ok((UnconfirmedGuard { shared, unconfirmed: stored.unconfirmed }, stored))
        });
        let (guard, stored) = storing.await.unwrap_or_else(|failed| {
            error!("({}) the task storing a message failed: {failed}", self.number);
            Err(NotStored::Refused(refusal(&SubmitError::Unknown)))
        })?;
        // The client is still connected, so the response will most likely arrive. A message without
        // a Message-ID is therefore confirmed at once: if the client sends the same content again,
        // that counts as a new message.
        if guard.unconfirmed.is_some_and(|known| !known.has_message_id) {
            guard.confirm();
        } else {
            *self.last.lock() = Some(guard);
        }
        Ok(stored)
    }

    fn log(&self, direction: &str, text: &[u8]) {
        let shown = &text[..text.len().min(MAX_LOGGED_BYTES)];
        for line in String::from_utf8_lossy(shown).lines() {
            info!("({}) {direction} {}", self.number, sanitize(line));
        }
    }
}

/// Identifies a request regardless of its white space and the order of its fields, which differs
/// between runs of some clients.
fn key_of(owner: BodyOwner, key: &HeaderValue, json: &[u8]) -> Result<KeyedRequest, ApiError> {
    let mut value: serde_json::Value = request::read_json(json).map_err(ApiError::invalid)?;
    value.sort_all_objects();
    keyed_request(owner, key.as_bytes(), &[value.to_string().as_bytes()])
}

/// Rejects a request body of `length` bytes, announced or received, if it is too large.
fn check_length(config: &Config, length: u64) -> Result<(), ApiResponse> {
    // Allow only half of the memory limit, because the content is briefly in memory twice: as JSON
    // and as a message, or as a template and its expansion.
    let longest = (config.server.max_bytes_in_flight / 2).min(MAX_BODY_BYTES);
    if length <= longest {
        return Ok(());
    }
    let description = format!("the request body may have at most {longest} bytes");
    let fault = ApiError { message: "request too big", description, code: 413 };
    Err(ApiResponse::refused(StatusCode::PAYLOAD_TOO_LARGE, &[fault]))
}

/// Reads the request body, subject to the size and memory limits.
async fn read_body(
    config: &Config,
    body: &mut Incoming,
    lease: &mut ByteLease,
) -> Result<BytesMut, ApiResponse> {
    let max = config.server.max_bytes_in_flight;
    let mut json = BytesMut::new();
    while let Some(frame) = body.frame().await {
        let frame = frame.map_err(|error| {
            ApiResponse::refused(StatusCode::BAD_REQUEST, &[ApiError::invalid(error.to_string())])
        })?;
        // A frame without data is a trailer, which is ignored.
        let Ok(piece) = frame.into_data() else { continue };
        let length = (json.len() + piece.len()) as u64;
        check_length(config, length)?;
        if !lease.resize(2 * length, max) {
            return Err(ApiResponse::from_reply(&refusal(&SubmitError::Busy)));
        }
        json.extend_from_slice(&piece);
    }
    Ok(json)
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

/// The bytes of message data waiting to be stored.
fn held_bytes(posting: &MessageOrBatch) -> u64 {
    let bytes = match posting {
        MessageOrBatch::Whole(one) => one.body.len(),
        MessageOrBatch::Each(batch) => batch.parts.values().map(Bytes::len).sum(),
    };
    bytes as u64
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
