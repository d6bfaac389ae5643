//! Makes one request to a webhook's endpoint, within its tenant's share of the connections.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::descriptors;
use convoy_base::fair_share::{Party, Permit, Policy, Pool};
use convoy_config::settings::WebhookSecret;
use convoy_config::syntax::url::WebUrl;
use convoy_presentation::event_formats::{EventFormat, render};
use convoy_proto::events::MessageEvent;
use convoy_proto::format::plain;
use convoy_proto::webhooks::{StoredWebhook, Webhook};
use convoy_state::meta::webhooks::value;
use convoy_state::webhook_policy::{Failure, Fault};
use data_encoding::BASE64;
use futures_util::future::BoxFuture;
use tokio::time::sleep;
use tonic::Status;

use super::secrets;
use crate::ports::Ports;
use crate::webhook_url;

/// The time for a whole request, from the DNS lookup to the response.
pub const POST_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request may take before it has to give way to that of another tenant.
const GRACE: Duration = Duration::from_secs(2);
/// The most requests in each of the two pools.
const MAX_SLOTS: u32 = 128;
/// The length at which an error is truncated. It may quote the endpoint's certificate.
const MAX_ERROR_BYTES: usize = 300;

/// The HTTP client of webhooks.
pub trait Transport: Send + Sync + 'static {
    /// Makes a request, and returns the status with which it was accepted. A failure never quotes
    /// the body, which may be that of a server that the caller must not read.
    fn post(&self, post: Post) -> BoxFuture<'_, Result<u16, Failure>>;

    /// Whether a tenant's webhook may connect to this address.
    fn permits(&self, address: IpAddr) -> bool;
}

/// A request with a JSON body.
pub struct Post {
    /// Where to post.
    pub url: WebUrl,
    /// Whether only the addresses that [`Transport::permits`] may be used.
    pub is_guarded: bool,
    /// The idempotency key.
    pub key: String,
    /// The events.
    pub body: Bytes,
    /// The key of the signature.
    pub secret: WebhookSecret,
    /// The value of `Authorization`.
    pub authorization: Option<String>,
}

/// The requests of all webhooks on this node.
pub(super) struct Sender {
    ports: Arc<Ports>,
    transport: Arc<dyn Transport>,
    healthy: Pool,
    /// Retries and tests have their own pool, so that endpoints that hang cannot fill the other.
    doubtful: Pool,
}

impl Sender {
    pub(super) fn new(ports: Arc<Ports>, transport: Arc<dyn Transport>) -> Self {
        // The process reserve is a sixteenth of the open file limit. Both pools take a quarter.
        let slots = descriptors::budget().map_or(MAX_SLOTS, |budget| budget.limit() / 128);
        let pool = || Pool::new(slots.clamp(2, MAX_SLOTS).into(), Policy::Revocation);
        Self { ports, transport, healthy: pool(), doubtful: pool() }
    }

    /// Refuses a tenant's URL whose host is a forbidden address. A name is checked at each request.
    pub(super) fn check_host(&self, webhook: &Webhook) -> Result<(), Status> {
        let url = webhook_url::url(&webhook.url).map_err(Status::invalid_argument)?;
        match url.host.parse::<IpAddr>() {
            Ok(address) if !webhook.tenant.is_empty() && !self.transport.permits(address) => {
                Err(Status::invalid_argument(format!(
                    "a tenant's webhook cannot post to the internal address {address}, unless the \
                     operator allows it with webhook-allow-network"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Waits for the right to make one request.
    pub(super) async fn slot(&self, stored: &StoredWebhook, is_doubtful: bool) -> Permit {
        let pool = if is_doubtful { &self.doubtful } else { &self.healthy };
        pool.acquire(&Party::of(Some(value(stored).tenant.as_str())), 1).await
    }

    /// Posts events, and returns the status with which the endpoint has accepted them.
    pub(super) async fn send(
        &self,
        stored: &StoredWebhook,
        slot: Permit,
        key: String,
        events: &[MessageEvent],
    ) -> Result<u16, Failure> {
        let post = self.request(stored, key, events);
        let posting = async {
            let post = post.map_err(|text| Failure::unanswered(Fault::Unavailable, text))?;
            self.transport.post(post).await
        };
        let displaced = async {
            sleep(GRACE).await;
            slot.revoked().await;
        };
        let response = tokio::select! {
            biased;
            response = posting => response,
            () = sleep(POST_TIMEOUT) => {
                let text = format!("no answer within {} s", POST_TIMEOUT.as_secs());
                Err(Failure::unanswered(Fault::Slow, text))
            }
            // The endpoint has not had its time, so this says nothing about the events.
            () = displaced => {
                let text = "no answer before the connection had to give way".to_owned();
                Err(Failure::unanswered(Fault::Unavailable, text))
            }
        };
        response.map_err(|failure| {
            let text = plain(&failure.text[..failure.text.floor_char_boundary(MAX_ERROR_BYTES)]);
            Failure { text, ..failure }
        })
    }

    fn request(
        &self,
        stored: &StoredWebhook,
        key: String,
        events: &[MessageEvent],
    ) -> Result<Post, String> {
        let webhook = value(stored);
        let secrets = secrets::open(&self.ports.runtime.config().sealing.keys, stored)?;
        let authorization = (!webhook.username.is_empty()).then(|| {
            let credentials = format!("{}:{}", webhook.username, secrets.password);
            format!("Basic {}", BASE64.encode(credentials.as_bytes()))
        });
        Ok(Post {
            url: webhook_url::url(&webhook.url)?,
            is_guarded: !webhook.tenant.is_empty(),
            key,
            body: render(EventFormat::parse(&webhook.format).unwrap_or_default(), events).into(),
            secret: WebhookSecret(secrets.signing_key.to_vec()),
            authorization,
        })
    }
}
