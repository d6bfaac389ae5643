//! Handles a transmission of an authorised client: admission, reading, parsing and storing.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use convoy_config::settings::{Config, SourceSettings};
use convoy_proto::objects::Tenant;
use convoy_smtp::merge::MessageOrBatch;
use convoy_state::idempotency::KeyedRequest;
use convoy_state::model::SubmitError;
use convoy_state::sharing::BodyOwner;
use hyper::body::Incoming;
use hyper::header::{EXPECT, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use tokio::time::timeout;
use tracing::error;

use super::credential::Credential;
use super::data::Json;
use super::request::{MAX_ITEMS, read_json};
use super::response::{ApiError, ApiResponse};
use super::storing::{Job, KEY_CONFLICT, NotStored, Stored, keyed_request};
use super::template::RenderMemory;
use super::transmission::{RequestParser, Transmission};
use super::upload::{TOO_SLOW, Upload};
use super::{ApiConnection, MAX_BODY_BYTES, PATH, UnconfirmedGuard, footprint};
use crate::admission::bytes::{Class, Interruption};
use crate::admission::workers::WorkError;
use crate::admission::{self, ByteLease};
use crate::replies::{busy, refusal};
use crate::submission::{ConnectionInfo, Personalise, RequestOptions, SubmitChannel};

/// The request header by which a client marks the repetitions of a request.
const IDEMPOTENCY_KEY: &str = "idempotency-key";
/// The request header that selects a subaccount. Here, only the API key selects a tenant.
const SUBACCOUNT: &str = "x-msys-subaccount";
/// How long a request waits for its turn to be read, and again for the memory to be parsed.
const MEMORY_WAIT: Duration = Duration::from_secs(30);
/// Maximum size of a body that is no transmission.
const MAX_LIST_BYTES: u64 = 4 << 20;
/// A body up to this size is measured on the connection's thread.
const MAX_INLINE_BYTES: usize = 32 * 1024;
/// Limits on the time and bytes spent discarding a body that is too large.
const OVERSIZED_LINGER: Duration = Duration::from_secs(1);
const MAX_OVERSIZED_LINGER_BYTES: u64 = 1024 * 1024;

/// A request without its body, and who has sent it.
struct Call<'a> {
    config: &'a Arc<Config>,
    client: IpAddr,
    settings: SourceSettings,
    credential: Credential,
    head: &'a Parts,
}

impl ApiConnection {
    /// Answers the request of an authorised client.
    pub(super) async fn transmit(
        &self,
        config: &Arc<Config>,
        client: IpAddr,
        settings: SourceSettings,
        credential: Credential,
        head: &Parts,
        body: Incoming,
    ) -> ApiResponse {
        let party = admission::party(credential.tenant.as_deref(), true, &settings, client);
        let mut upload = Upload::new(body, self.shared.lease(party, Class::Request));
        let call = Call { config, client, settings, credential, head };
        let read = match self.admit_request(&call, &upload) {
            Ok(()) => read_body(config, head, &mut upload).await,
            Err(refusal) => Err(refusal),
        };
        let lease = upload.lease.take();
        let answer = match read {
            Ok(json) => Box::pin(self.accept_request(call, json, lease)).await,
            Err(refusal) => {
                discard(upload, head, refusal.status);
                Err(refusal)
            }
        };
        answer.unwrap_or_else(|refusal| refusal)
    }

    /// The checks that need no body.
    fn admit_request(&self, call: &Call<'_>, upload: &Upload<Incoming>) -> Result<(), ApiResponse> {
        let Call { config, settings, credential, head, .. } = call;
        if head.uri.path().trim_end_matches('/') != PATH {
            return Err(refused(StatusCode::NOT_FOUND, "resource not found", PATH));
        }
        if head.method != Method::POST {
            let text = "transmissions must be sent with POST; to list the scheduled ones, use \
                        GET /api/v1/mail/scheduled of the REST API";
            return Err(refused(StatusCode::METHOD_NOT_ALLOWED, "method not allowed", text));
        }
        check_length(config, head, upload.announced_bytes())?;
        let named = head.headers.get(SUBACCOUNT).and_then(|name| name.to_str().ok());
        let is_tenant = |name: &str| self.shared.directory.get::<Tenant>(name).is_some();
        if credential.tenant.is_none() && named.is_some_and(is_tenant) {
            let text = "X-MSYS-SUBACCOUNT is not supported: use an API key of that tenant";
            return Err(ApiResponse::unparsed(&[ApiError::invalid(text)]));
        }
        // The tenant's limits come later: they do not refuse the repetition of a stored request.
        let tenant = self.shared.tenants.find(credential.tenant.as_deref(), settings);
        tenant.map_err(|reply| ApiResponse::from_reply(&reply))?;
        let party = || upload.lease.party().clone();
        if self.shared.conditions(config, settings, party).overloaded {
            return Err(unavailable());
        }
        Ok(())
    }

    /// Parses and stores a complete request. Both `Ok` and `Err` carry the response to send.
    async fn accept_request(
        &self,
        call: Call<'_>,
        json: BytesMut,
        lease: ByteLease,
    ) -> Result<ApiResponse, ApiResponse> {
        let Call { config, client, settings, credential, head } = call;
        let Credential { owner, tenant, api_key } = credential;
        if config.api.log_data {
            self.log(">>>", &json);
        }
        let (json, lease) = self.reserve_memory(json, lease).await?;
        let key = head.headers.get(IDEMPOTENCY_KEY).cloned();
        let mut parser = RequestParser::new(config, settings, client, Some(self.tls.clone()));
        parser.memory = Some(RenderMemory::of(&lease));
        let parse = move || -> Result<_, Vec<ApiError>> {
            let key = key.map(|key| key_of(owner, &key, &json));
            let key = key.transpose().map_err(|fault| vec![fault])?;
            parser.parse(json).map(|transmission| (transmission, key))
        };
        let (parsed, mut lease) = self.work(lease, parse).await?;
        let (transmission, key) = parsed.map_err(|faults| ApiResponse::unparsed(&faults))?;
        let Transmission {
            posting,
            accepted,
            rejected,
            warnings,
            transactional,
            timing,
            personaliser,
            annotations,
        } = transmission;
        // Unless the messages are yet to be built, the rest of the request has been freed.
        let built_bytes = text_bytes(&posting) + footprint::of_recipients(accepted);
        if personaliser.is_none() && !lease.grow(built_bytes).await {
            return Err(unavailable());
        }
        let request = RequestOptions {
            tenant,
            transactional,
            timing,
            api_key,
            keyed_id: None,
            personaliser: personaliser.map(|it| it as Arc<dyn Personalise>),
            annotations,
            session: None,
        };
        let (channel, local) = (SubmitChannel::Api, self.local);
        let passage = ConnectionInfo { channel, client, local, owner, request };
        let job = Job { config: Arc::clone(config), passage, posting, key, lease };
        let stored = self.store(job).await.map_err(|why| match why {
            NotStored::Refused(reply) => ApiResponse::from_reply(&reply),
            NotStored::KeyConflict => {
                refused(StatusCode::UNPROCESSABLE_ENTITY, "conflict", KEY_CONFLICT)
            }
        })?;
        let unused = head.headers.get(SUBACCOUNT).filter(|name| *name != "0");
        let unused =
            unused.map(|_| ApiError::ignored("X-MSYS-SUBACCOUNT has no effect".to_owned()));
        let warnings: Vec<_> = warnings.into_iter().chain(unused).collect();
        Ok(ApiResponse::stored(stored.id, accepted, &rejected, &warnings))
    }

    /// Grows the lease to what the request will become.
    async fn reserve_memory(
        &self,
        json: BytesMut,
        lease: ByteLease,
    ) -> Result<(BytesMut, ByteLease), ApiResponse> {
        let is_small = json.len() <= MAX_INLINE_BYTES;
        let measure = move || (footprint::of_request(&json, MAX_ITEMS), json);
        let ((bytes, json), mut lease) =
            if is_small { (measure(), lease) } else { self.work(lease, measure).await? };
        let bytes = bytes.map_err(|why| ApiResponse::unparsed(&[ApiError::invalid(why)]))?;
        if !lease.wait_for(bytes, MEMORY_WAIT).await {
            return Err(unavailable());
        }
        lease.end_upload();
        Ok((json, lease))
    }

    /// Runs `work` on a blocking thread.
    async fn work<T: Send + 'static>(
        &self,
        lease: ByteLease,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<(T, ByteLease), ApiResponse> {
        self.shared.admission.workers.run_with(lease, work).await.map_err(|why| match why {
            WorkError::Revoked => unavailable(),
            WorkError::Failed(failed) => {
                error!("({}) cannot parse an API request: {failed}", self.number);
                refused(StatusCode::INTERNAL_SERVER_ERROR, "internal error", "see the server log")
            }
        })
    }

    /// Stores the messages in a separate task, which continues if the client disconnects.
    async fn store(&self, job: Job) -> Result<Stored, NotStored> {
        let (_pinned, shared) = (self.slot.pin(), Arc::clone(&self.shared));
        let interrupting = job.lease.interrupt_for(&self.slot);
        let storing = actix_rt::spawn(async move {
            let mut stored = job.run(&shared).await?;
            Ok((UnconfirmedGuard { shared, unconfirmed: stored.unconfirmed.take() }, stored))
        });
        let ended = tokio::select! {
            biased;
            ended = storing => ended,
            never = interrupting => match never {},
        };
        let (guard, stored) = ended.unwrap_or_else(|failed| {
            error!("({}) the task storing a message failed: {failed}", self.number);
            Err(NotStored::Refused(refusal(&SubmitError::Unknown)))
        })?;
        // The client is still connected, so it gets the response. If it sends the same content
        // again, that is a new message.
        guard.confirm();
        Ok(stored)
    }
}

/// Reads the request body, subject to the size and memory limits.
pub(super) async fn read_body(
    config: &Config,
    head: &Parts,
    upload: &mut Upload<Incoming>,
) -> Result<BytesMut, ApiResponse> {
    let interrupted = |why| match why {
        Interruption::Revoked => unavailable(),
        Interruption::TooSlow => refused(StatusCode::REQUEST_TIMEOUT, "timed out", TOO_SLOW),
    };
    let mut json = BytesMut::new();
    while let Some(frame) = upload.next(Some(MEMORY_WAIT)).await.map_err(interrupted)? {
        let frame = frame
            .map_err(|error| ApiResponse::unparsed(&[ApiError::invalid(error.to_string())]))?;
        // A frame without data is a trailer, which is ignored.
        let Ok(piece) = frame.into_data() else { continue };
        let length = upload.received_bytes();
        check_length(config, head, length.max(upload.announced_bytes()))?;
        if !upload.lease.grow(footprint::of_text(length)).await {
            return Err(unavailable());
        }
        json.extend_from_slice(&piece);
    }
    Ok(json)
}

/// Discards the rest of a refused body while the response is sent. Many clients read the response
/// only after they have sent everything, and would lose it if the connection were closed earlier.
pub(super) fn discard(upload: Upload<Incoming>, head: &Parts, status: StatusCode) {
    // A client that sent `Expect` waits for permission to send the body.
    let is_withheld = head.headers.contains_key(EXPECT) && !upload.has_begun();
    if is_withheld || status == StatusCode::REQUEST_TIMEOUT {
        return;
    }
    if status == StatusCode::PAYLOAD_TOO_LARGE && !ApiConnection::is_management(head) {
        actix_rt::spawn(timeout(OVERSIZED_LINGER, upload.discard(MAX_OVERSIZED_LINGER_BYTES)));
    } else {
        actix_rt::spawn(upload.discard(MAX_BODY_BYTES));
    }
}

/// Identifies a request regardless of its white space and the order of its fields, which differs
/// between runs of some clients.
fn key_of(owner: BodyOwner, key: &HeaderValue, json: &[u8]) -> Result<KeyedRequest, ApiError> {
    let Json(value) = read_json(json).map_err(ApiError::invalid)?;
    let text = serde_json::to_vec(&value).map_err(|error| ApiError::invalid(error.to_string()))?;
    keyed_request(owner, key.as_bytes(), &[&text])
}

/// Rejects a request body of `length` bytes, announced or received, if it is too large.
fn check_length(config: &Config, head: &Parts, length: u64) -> Result<(), ApiResponse> {
    let most = if ApiConnection::is_management(head) { MAX_LIST_BYTES } else { MAX_BODY_BYTES };
    let longest = (config.server.max_bytes_in_flight / 2).min(most);
    if length <= longest {
        return Ok(());
    }
    let description = format!("the request body may have at most {longest} bytes");
    Err(refused(StatusCode::PAYLOAD_TOO_LARGE, "request too big", &description))
}

/// The bytes of message data waiting to be stored.
fn text_bytes(posting: &MessageOrBatch) -> u64 {
    let bytes = match posting {
        MessageOrBatch::Whole(one) => one.body.len(),
        MessageOrBatch::Each(batch) => batch.parts.values().map(Bytes::len).sum(),
    };
    bytes as u64
}

pub(super) fn refused(status: StatusCode, message: &'static str, description: &str) -> ApiResponse {
    let fault = ApiError { message, description: description.to_owned(), code: status.as_u16() };
    ApiResponse::refused(status, &[fault])
}

pub(super) fn unavailable() -> ApiResponse {
    ApiResponse::from_reply(&busy())
}
