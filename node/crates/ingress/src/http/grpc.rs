//! Submission over gRPC. A call is treated like a transmission with a complete message; the node
//! supplies the server.

mod body;
mod fields;
mod refusal;

use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use actix_rt::ArbiterHandle;
use bytes::Bytes;
use convoy_base::fair_share::Party;
use convoy_config::settings::Config;
use convoy_message::schedule::Timing;
use convoy_proto::objects::Tenant;
use convoy_proto::submission::{RejectedRecipient, SubmitReply, SubmitRequest};
use convoy_secret::login::{self, FailureKind, Protocol};
use convoy_state::idempotency::KeyedRequest;
use convoy_state::model::SubmitError;
use convoy_state::sharing::BodyOwner;
use tokio::sync::oneshot;

pub use self::body::GrpcBody;
pub use self::fields::FieldCounter;
pub use self::refusal::GrpcRefusal;
use super::credential::{Credential, KeyError, authenticate, lapsed_key};
use super::response::ApiError;
use super::storing::{Job, KEY_CONFLICT, NotStored, Stored, keyed_request};
use super::transmission::RequestParser;
use super::{MAX_BODY_BYTES, api_source_settings, footprint};
use crate::admission::bytes::Class;
use crate::admission::party;
use crate::admission::workers::WorkError;
use crate::context::IngressContext;
use crate::replies::{busy, refusal};
use crate::submission::sharing::Submitter;
use crate::submission::{ConnectionInfo, RequestOptions, SubmitChannel};

/// Maximum size of an encoded request.
pub const MAX_GRPC_REQUEST_BYTES: usize = MAX_BODY_BYTES as usize;
/// The address that a gRPC caller has in source settings, trace fields and accounting.
const CLIENT: IpAddr = IpAddr::V4(Ipv4Addr::LOCALHOST);
/// A message up to this size is copied out of the request's buffer, which may be much larger.
const MAX_COPIED_BYTES: usize = 1024 * 1024;

/// The caller of a gRPC submission.
#[derive(Clone, Copy)]
pub enum GrpcCaller<'a> {
    /// A caller that the server has authorised as an operator, with its name.
    Operator(&'a str),
    /// A caller with this `authorization` metadata, which has not been checked yet.
    ApiKey(&'a [u8]),
}

/// Serves the gRPC calls of an ingress.
pub(crate) struct GrpcEndpoint<'a> {
    pub(crate) shared: &'a Arc<IngressContext>,
    pub(crate) arbiters: &'a [ArbiterHandle],
}

impl GrpcEndpoint<'_> {
    /// See [`Ingress::check_api_key`](crate::Ingress::check_api_key).
    pub(crate) fn check_api_key(&self, field: &[u8]) -> Result<(), GrpcRefusal> {
        let config = self.shared.config.load_full();
        let error = match authenticate(&config, &self.shared.directory, field) {
            Ok(Credential { tenant, .. }) => {
                self.shared.tenants.find(tenant.as_deref(), &config.api_source(CLIENT))?;
                return Ok(());
            }
            Err(error) => error,
        };
        let lapsed = lapsed_key(&config, &self.shared.directory, field);
        let reason =
            lapsed.map_or(FailureKind::Invalid, |key| FailureKind::of_lapsed_key(key.is_revoked));
        login::count(Protocol::Api, reason);
        Err(key_refusal(error))
    }

    /// See [`Ingress::submit_request`](crate::Ingress::submit_request).
    pub(crate) async fn submit(
        &self,
        caller: GrpcCaller<'_>,
        mut request: SubmitRequest,
    ) -> Result<SubmitReply, GrpcRefusal> {
        let (shared, config) = (self.shared, self.shared.config.load_full());
        let Credential { owner, tenant, api_key } =
            self.credential(&config, caller, &request.tenant)?;
        let settings = api_source_settings(&config, CLIENT);
        if matches!(caller, GrpcCaller::ApiKey(_))
            && !request.vmta.is_empty()
            && !settings.process_x_virtual_mta
        {
            let text = "vmta needs process-x-virtual-mta yes";
            return Err(GrpcRefusal::PermissionDenied(text.to_owned()));
        }
        shared.tenants.find(tenant.as_deref(), &settings)?;
        let party = party(tenant.as_deref(), true, &settings, CLIENT);
        let is_busy = shared.is_declining()
            || shared.conditions(&config, &settings, || party.clone()).overloaded;
        let parser = RequestParser::new(&config, settings, CLIENT, None);
        parser.check_size(request.message.len())?;
        let timing = Timing::parse(&request.start_time, &request.expires_at, parser.now)
            .map_err(GrpcRefusal::InvalidArgument)?;
        if request.message.len() <= MAX_COPIED_BYTES {
            request.message = Bytes::copy_from_slice(&request.message);
        }
        let mut lease = shared.lease(party, Class::Request);
        if is_busy || !lease.grow(footprint_of(&request)).await {
            return Err(busy().into());
        }
        let options = RequestOptions {
            tenant,
            transactional: request.transactional,
            timing,
            api_key,
            ..RequestOptions::default()
        };
        let parsing = shared.admission.workers.run_with(lease, move || {
            Ok::<_, ApiError>((key_of(owner, &request)?, parser.parse_message(&request)?))
        });
        let (parsed, lease) = parsing.await.map_err(|why| match why {
            WorkError::Revoked => busy(),
            WorkError::Failed(error) => refusal(&SubmitError::Failed(error.to_string())),
        })?;
        let (key, (posting, accepted, rejected)) = parsed?;
        let channel = SubmitChannel::Api;
        let passage =
            ConnectionInfo { channel, client: CLIENT, local: CLIENT, owner, request: options };
        let stored = self.run(Job { config, passage, posting, key, lease }).await?;
        let rejection =
            |(address, why)| RejectedRecipient { address, reply: format!("501 5.1.3 {why}") };
        Ok(SubmitReply {
            message_id: stored.id.to_string(),
            accepted: u32::try_from(accepted).unwrap_or(u32::MAX),
            rejected: rejected.into_iter().map(rejection).collect(),
            warnings: Vec::new(),
        })
    }

    /// Checks the caller and the tenant that its request names.
    fn credential(
        &self,
        config: &Config,
        caller: GrpcCaller<'_>,
        tenant: &str,
    ) -> Result<Credential, GrpcRefusal> {
        let (directory, named) = (&self.shared.directory, (!tenant.is_empty()).then_some(tenant));
        let field = match caller {
            GrpcCaller::ApiKey(field) => field,
            GrpcCaller::Operator(_)
                if named.is_some() && directory.get::<Tenant>(tenant).is_none() =>
            {
                let text = format!("there is no tenant {tenant:.100}");
                return Err(GrpcRefusal::InvalidArgument(text));
            }
            GrpcCaller::Operator(name) => {
                // No API key contains a NUL.
                let owner =
                    Submitter::ApiKey(format!("\0{name}\0{tenant}").as_bytes()).body_owner();
                return Ok(Credential { owner, tenant: named.map(Arc::from), api_key: None });
            }
        };
        let key = authenticate(config, directory, field).map_err(key_refusal)?;
        if named.is_some() && named != key.tenant.as_deref() {
            let text = "an API key can submit only for its own tenant";
            return Err(GrpcRefusal::PermissionDenied(text.to_owned()));
        }
        Ok(key)
    }

    /// Runs a job on one of the threads that store the mail of the other channels.
    async fn run(&self, job: Job) -> Result<Stored, GrpcRefusal> {
        let (shared, (answer, answered)) = (Arc::clone(self.shared), oneshot::channel());
        let turn = shared.next_connection() as usize % self.arbiters.len();
        self.arbiters[turn].spawn_fn(move || {
            actix_rt::spawn(async move {
                let mut result = job.run(&shared).await;
                let unconfirmed = result.as_mut().ok().and_then(|stored| stored.unconfirmed.take());
                match (unconfirmed, answer.send(result).is_ok()) {
                    (Some(known), true) => shared.confirm(known),
                    (Some(lost), false) => shared.remember(lost),
                    (None, _) => {}
                }
            });
        });
        answered.await.map_err(|_| refusal(&SubmitError::Stopping))?.map_err(|why| match why {
            NotStored::Refused(reply) => reply.into(),
            NotStored::KeyConflict => GrpcRefusal::AlreadyExists(KEY_CONFLICT.to_owned()),
        })
    }
}

/// The party of a call whose request has not been read. An operator names its tenant only there.
pub(crate) fn party_of_key(shared: &IngressContext, key: Option<&[u8]>) -> Party {
    let config = shared.config.load();
    let credential = key.and_then(|key| authenticate(&config, &shared.directory, key).ok());
    let tenant = credential.and_then(|credential| credential.tenant);
    party(tenant.as_deref(), true, &config.api_source(CLIENT), CLIENT)
}

/// The memory for a request and for the message that is made of it.
fn footprint_of(request: &SubmitRequest) -> u64 {
    let SubmitRequest { sender, recipients, vmta, job_id, env_id, idempotency_key, .. } = request;
    let texts = [sender, vmta, job_id, env_id, idempotency_key].into_iter().chain(recipients);
    let text_bytes = request.message.len() + texts.map(String::len).sum::<usize>();
    2 * text_bytes as u64 + footprint::of_recipients(recipients.len())
}

fn key_refusal(error: KeyError) -> GrpcRefusal {
    match error {
        KeyError::Unknown => {
            GrpcRefusal::Unauthenticated("the API key is unknown, revoked or expired".to_owned())
        }
        KeyError::NoScope => GrpcRefusal::PermissionDenied(error.description().to_owned()),
    }
}

fn key_of(owner: BodyOwner, request: &SubmitRequest) -> Result<Option<KeyedRequest>, ApiError> {
    let SubmitRequest { sender, recipients, message, vmta, job_id, env_id, .. } = request;
    if request.idempotency_key.is_empty() {
        return Ok(None);
    }
    let flags = [u8::from(request.transactional)];
    let texts = [sender, vmta, job_id, env_id].into_iter().chain(recipients).map(String::as_bytes);
    let mut content: Vec<&[u8]> = [&flags[..], &message[..]].into_iter().chain(texts).collect();
    // A request without times has the same digest in all releases.
    let times = [request.start_time.as_bytes(), request.expires_at.as_bytes()];
    if times.iter().any(|time| !time.is_empty()) {
        content.extend(times);
    }
    keyed_request(owner, request.idempotency_key.as_bytes(), &content).map(Some)
}
