//! What a poster needs from its node: the history, the settings and the endpoint.

use std::sync::Arc;

use convoy_base::fair_share::Permit;
use convoy_base::id::GroupId;
use convoy_proto::events::{EventType, MessageEvent, MessageEventPage, ReadEventsRequest};
use convoy_proto::objects::Tenant;
use convoy_proto::webhooks::StoredWebhook;
use convoy_state::history::{EventQuery, EventsError};
use convoy_state::meta::webhooks::{value, version};
use convoy_state::webhook_policy::Failure;
use tokio::sync::watch;

use super::backlog::Limits;
use super::pauses::PauseEvents;
use super::sender::Sender;
use super::settings;
use crate::accounting::history;
use crate::objects::commit::directory;
use crate::ports::Ports;

pub(super) type ReadResult = Result<MessageEventPage, EventsError>;

/// The I/O for one version of a webhook.
pub(super) trait Context {
    /// The right to make one request.
    type Slot;

    /// Reads the webhook's events from this node's replica.
    async fn read(&self, after: &str, events: u64, brief: bool) -> ReadResult;
    /// See [`Sender::slot`].
    async fn slot(&self, is_doubtful: bool) -> Self::Slot;
    /// See [`Sender::send`].
    async fn send(
        &self,
        slot: Self::Slot,
        key: String,
        events: &[MessageEvent],
    ) -> Result<u16, Failure>;
    /// Whether this node is still to post this version. The supervisor notices a change later.
    fn is_current(&self) -> bool;
    /// The events of the pauses in force that the webhook selects.
    fn pauses(&self) -> Vec<MessageEvent>;

    fn has_history(&self) -> bool;
    fn limits(&self) -> Limits;
}

pub(super) struct NodeContext {
    pub(super) ports: Arc<Ports>,
    pub(super) sender: Arc<Sender>,
    pub(super) stored: Arc<StoredWebhook>,
    pub(super) pauses: watch::Receiver<PauseEvents>,
}

pub(super) fn is_collector(ports: &Ports) -> bool {
    ports.meta.leader(GroupId::ACCOUNTING) == Some(ports.meta.me())
}

impl Context for NodeContext {
    type Slot = Permit;

    async fn read(&self, after: &str, events: u64, brief: bool) -> ReadResult {
        let webhook = value(&self.stored);
        let tenant = directory(&self.ports).get::<Tenant>(&webhook.tenant);
        let request = ReadEventsRequest {
            tenant: webhook.tenant.clone(),
            types: settings::types(webhook).into_iter().map(i32::from).collect(),
            after: after.to_owned(),
            since_ms: webhook.revision.unwrap_or_default().created_at,
            // An earlier tenant of the same name may still get bounces and complaints.
            accepted_since_ms: tenant
                .and_then(|it| it.value.revision)
                .unwrap_or_default()
                .created_at,
            page_size: events.try_into().unwrap_or(u32::MAX),
            brief,
            ..ReadEventsRequest::default()
        };
        let history = self.ports.queue.history().ok_or(EventsError::NotStarted)?;
        history.events(EventQuery::new(request)?).await
    }

    async fn slot(&self, is_doubtful: bool) -> Permit {
        self.sender.slot(&self.stored, is_doubtful).await
    }

    async fn send(
        &self,
        slot: Permit,
        key: String,
        events: &[MessageEvent],
    ) -> Result<u16, Failure> {
        self.sender.send(&self.stored, slot, key, events).await
    }

    fn is_current(&self) -> bool {
        let webhook = value(&self.stored);
        let stored = directory(&self.ports).webhook(&webhook.tenant, &webhook.name);
        is_collector(&self.ports) && stored.is_some_and(|it| version(&it) == version(&self.stored))
    }

    fn pauses(&self) -> Vec<MessageEvent> {
        let webhook = value(&self.stored);
        let is_chosen = settings::types(webhook).contains(&EventType::Pause);
        let created_at = webhook.revision.unwrap_or_default().created_at;
        let mut events = self.pauses.borrow().get(&webhook.tenant).cloned().unwrap_or_default();
        events.retain(|event| is_chosen && event.at_ms >= created_at);
        events
    }

    fn has_history(&self) -> bool {
        history::check_enabled(&self.ports).is_ok()
    }

    fn limits(&self) -> Limits {
        let config = self.ports.runtime.config();
        Limits { events: config.webhooks.max_backlog, age: config.webhooks.max_backlog_age }
    }
}
