//! Webhooks as objects: the gRPC service that manages them, and the tasks that post their events.
//!
//! The meta group stores each webhook with its position in the message history. The collector runs
//! one poster per webhook and reports its progress to the meta group, so any node can show it and
//! the next collector continues there.

mod backlog;
mod changes;
mod context;
mod edit;
mod pace;
mod pauses;
mod poster;
pub(crate) mod secrets;
mod sender;
pub(crate) mod settings;
mod skipped;
mod supervisor;

use std::sync::Arc;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_proto::objects::{ApiKey, DeleteReply, ListRequest, Scope as KeyScope};
use convoy_proto::webhooks::{
    CreateWebhookRequest, RetryWebhookReply, StoredWebhook, TestWebhookReply, UpdateWebhookRequest,
    Webhook, WebhookPage, WebhookReply, WebhookRequest, WebhookStatus,
};
use convoy_state::meta::webhooks::{key_of, value, waits_since};
use tonic::{Request, Response, Status};

use self::sender::Sender;
pub use self::sender::{POST_TIMEOUT, Post, Transport};
use crate::actions::{Action, Arguments};
use crate::objects::commit::{check_tenant, directory};
use crate::objects::page::{PageTokens, page_size};
use crate::ports::Ports;
use crate::rpc::caller;
use crate::rpc::reply::Reply;
use crate::webhook_url;

/// All webhooks if this node is the collector, and otherwise none.
pub(crate) fn posted_here(ports: &Ports) -> Vec<Arc<StoredWebhook>> {
    if context::is_collector(ports) { directory(ports).all_webhooks() } else { Vec::new() }
}

/// The age of the oldest event that is skipped or in the backlog, or 0.
pub(crate) fn oldest_age_s(status: &WebhookStatus, now: Timestamp) -> u64 {
    waits_since(status).map_or(0, |since| now.since(since).as_secs())
}

/// The `Webhooks` service of a node.
pub struct Service {
    pub(crate) ports: Arc<Ports>,
    sender: Arc<Sender>,
}

impl Service {
    /// Creates the service on top of `ports`, with an HTTP client.
    #[must_use]
    pub fn new(ports: Arc<Ports>, transport: Arc<dyn Transport>) -> Self {
        let sender = Arc::new(Sender::new(Arc::clone(&ports), transport));
        Self { ports, sender }
    }

    /// Posts events whenever this node is the collector, until the future is dropped.
    pub fn post_events(&self) -> impl Future<Output = ()> + use<> {
        supervisor::run(Arc::clone(&self.ports), Arc::clone(&self.sender))
    }

    /// Seals the secrets again after the sealing key has changed, until the future is dropped.
    pub fn reseal_secrets(&self) -> impl Future<Output = ()> + use<> {
        secrets::upkeep(Arc::clone(&self.ports))
    }

    /// Whether the caller is an API key with the scope `webhooks`, which customers get.
    fn is_self_service<T>(&self, request: &Request<T>) -> bool {
        let key = request.extensions().get::<caller::FromKey>();
        let key = key.and_then(|key| directory(&self.ports).get::<ApiKey>(&key.0));
        key.is_some_and(|key| KeyScope::Webhooks.is_held_by(&key.value))
    }

    /// Begins an action. Keys with the scope `webhooks` use the second log, even without a tenant.
    async fn begin<Q: Arguments + Sync>(&self, verb: &str, request: &Request<Q>) -> Action {
        let action = Action::begin(&self.ports, verb, request).await;
        if self.is_self_service(request) { action.in_second_log() } else { action }
    }

    /// A webhook as the caller may see it.
    fn shown<T>(&self, request: &Request<T>, stored: &StoredWebhook) -> Webhook {
        let mut webhook = value(stored).clone();
        if caller::may_see_secrets(request).is_err() && !self.is_self_service(request) {
            webhook.url = webhook_url::masked_url(&webhook.url);
        }
        webhook
    }

    async fn post_test(&self, request: WebhookRequest) -> Result<TestWebhookReply, Status> {
        let stored = edit::find(&self.ports, &request)?;
        let slot = tokio::time::timeout(POST_TIMEOUT, self.sender.slot(&stored, true)).await;
        let slot =
            slot.map_err(|_| Status::unavailable("too many tests and retries are running"))?;
        let (began, key) = (monotonic(), format!("test-{:032x}", rand::random::<u128>()));
        let (status, error) = match self.sender.send(&stored, slot, key, &[]).await {
            Ok(status) => (status, String::new()),
            Err(failure) => (failure.status, failure.text),
        };
        let duration_ms = began.elapsed().as_millis().try_into().unwrap_or(u64::MAX);
        Ok(TestWebhookReply { status: status.into(), error, duration_ms })
    }

    pub(crate) async fn create(
        &self,
        request: Request<CreateWebhookRequest>,
    ) -> Reply<WebhookReply> {
        let action = self.begin("webhook create", &request).await;
        action.run(edit::create(&self.ports, &self.sender, request.into_inner())).await
    }

    pub(crate) async fn update(
        &self,
        request: Request<UpdateWebhookRequest>,
    ) -> Reply<WebhookReply> {
        let action = self.begin("webhook update", &request).await;
        action.run(edit::update(&self.ports, &self.sender, request.into_inner())).await
    }

    pub(crate) async fn get(&self, request: Request<WebhookRequest>) -> Reply<WebhookReply> {
        let stored = edit::find(&self.ports, request.get_ref())?;
        let webhook = Some(self.shown(&request, &stored));
        Ok(Response::new(WebhookReply { webhook, ..WebhookReply::default() }))
    }

    pub(crate) async fn list(&self, request: Request<ListRequest>) -> Reply<WebhookPage> {
        let list = request.get_ref();
        let (size, tenant) = (page_size(list)?, list.tenant.as_deref());
        check_tenant(&self.ports, tenant.unwrap_or_default())?;
        let tokens = PageTokens::of("webhook", tenant);
        let after = tokens.decode(&list.page_token)?.max(list.start_after.clone());
        let found = directory(&self.ports).webhooks(tenant, &after, size + 1);
        let last = found.get(size - 1).filter(|_| found.len() > size);
        let listed = |stored: &Arc<StoredWebhook>| {
            let mut webhook = self.shown(&request, stored);
            // A page with all these lists could exceed the size limit of a reply.
            if let Some(status) = &mut webhook.status {
                status.skipped_events.clear();
                status.posted_pauses.clear();
            }
            webhook
        };
        Ok(Response::new(WebhookPage {
            webhooks: found.iter().take(size).map(listed).collect(),
            next_page_token: last.map(|last| tokens.encode(&key_of(last))).unwrap_or_default(),
        }))
    }

    pub(crate) async fn delete(&self, request: Request<WebhookRequest>) -> Reply<DeleteReply> {
        let action = self.begin("webhook delete", &request).await;
        action.run(edit::delete(&self.ports, request.into_inner())).await
    }

    pub(crate) async fn retry(&self, request: Request<WebhookRequest>) -> Reply<RetryWebhookReply> {
        let action = self.begin("webhook retry", &request).await;
        action.run(edit::retry(&self.ports, request.into_inner())).await
    }

    pub(crate) async fn test(&self, request: Request<WebhookRequest>) -> Reply<TestWebhookReply> {
        let action = self.begin("webhook test", &request).await;
        action.run(self.post_test(request.into_inner())).await
    }
}
