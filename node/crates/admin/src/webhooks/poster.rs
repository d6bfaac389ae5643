//! The task that posts the events of one webhook, in order and at least once.

use std::borrow::Cow;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::fair_share::Permit;
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_schema::event_formats::EventFormat;
use convoy_schema::events::{MessageEvent, MessageEventPage, ReadEventsRequest};
use convoy_schema::objects::Tenant;
use convoy_schema::webhooks::{StoredWebhook, WebhookAttempt};
use convoy_state::format::Feature;
use convoy_state::history::{EventQuery, EventsError};
use convoy_state::meta::webhooks::{value, version};
use tokio::sync::watch;
use tracing::{info, warn};

use super::backlog::{Backlog, Limits, MAX_BATCH, Progress};
use super::pace::{Fault, Next, Pace};
use super::sender::{Failure, Sender};
use super::settings;
use crate::accounting::history;
use crate::objects::commit::directory;
use crate::ports::Ports;

/// The most pages that are counted between two requests.
const PAGES_PER_ROUND: usize = 50;
/// Dropped events are logged again only after this long without any.
const DROP_LOG_QUIET: Duration = Duration::from_secs(600);
/// The minimum time between two warnings that the history cannot be read.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// How long a new collector may take to apply the events that its predecessor has posted.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);
const NO_HISTORY: &str = "there are no events, because `history no` is set";

/// The poster of one version of a webhook.
pub(super) struct Poster {
    pub(super) ports: Arc<Ports>,
    pub(super) sender: Arc<Sender>,
    pub(super) stored: Arc<StoredWebhook>,
    pub(super) backlog: Backlog,
    pub(super) pace: Pace,
    pub(super) progress: watch::Sender<Progress>,
    /// The pause between two looks for new events.
    pub(super) interval: watch::Receiver<Duration>,
    /// Since when the position has been beyond the end of the history.
    pub(super) ahead_since: Option<Instant>,
    /// When a failure to read the history was last logged.
    pub(super) warned_at: Mutex<Option<Instant>>,
}

pub(super) fn is_collector(ports: &Ports) -> bool {
    ports.meta.leader(GroupId::ACCOUNTING) == Some(ports.meta.me())
}

impl Poster {
    /// Runs until it is aborted.
    pub(super) async fn run(mut self) {
        let mut retry_at = monotonic();
        loop {
            let mut is_busy = self.count().await;
            self.publish();
            if !value(&self.stored).disabled && retry_at <= monotonic() {
                match Box::pin(self.post()).await {
                    Ok(has_more) => is_busy |= has_more,
                    Err(failure) => retry_at = self.fail(failure),
                }
                self.publish();
            }
            if !is_busy {
                let interval = *self.interval.borrow();
                tokio::time::sleep(interval).await;
            }
        }
    }

    /// Adds new events to the backlog, and returns whether there are more.
    async fn count(&mut self) -> bool {
        if history::check_enabled(&self.ports).is_err() {
            self.backlog.fail(NO_HISTORY.to_owned(), None, Timestamp::now());
            return false;
        }
        if self.progress.borrow().status.error == NO_HISTORY {
            self.backlog.recover();
        }
        let limits = self.limits();
        for _ in 0..PAGES_PER_ROUND {
            let Some(page) = self.next_page(limits.batch()).await else { return false };
            let has_more = page.more || page.missed;
            if self.backlog.count(page, limits, Timestamp::now()) {
                self.pace.forget();
            }
            if !has_more {
                return false;
            }
        }
        true
    }

    /// Posts the oldest events, if there are any, and returns whether more are waiting.
    async fn post(&mut self) -> Result<bool, Failure> {
        let format = self.format();
        let size = if format.has_batches() { self.pace.size() } else { 1 };
        let Some((after, size)) = self.backlog.next_request(size) else { return Ok(false) };
        // The events are read after the wait, so that the slots also bound the memory.
        let slot = self.sender.slot(&self.stored, self.backlog.is_failing()).await;
        let page = self.read(after, size, false).await.ok();
        let Some(page) = page.filter(|_| self.is_current()) else { return Ok(false) };
        if page.missed || page.events.is_empty() && !page.more {
            self.pace.forget();
            return Ok(self.backlog.drop_first(Timestamp::now()));
        }
        let is_witness = |it: &MessageEvent| self.pace.witness.as_ref() == Some(&it.id);
        let has_witness = page.events.iter().any(is_witness);
        let due = page.events.iter().filter(|it| format.includes(it) && !is_witness(it));
        let due: Cow<'_, [MessageEvent]> = if due.clone().count() == page.events.len() {
            Cow::Borrowed(&page.events)
        } else {
            due.cloned().collect()
        };
        if !due.is_empty() {
            match Box::pin(self.send(slot, &due)).await {
                Ok(took) => self.pace.accepted(due.len() as u64, took),
                Err(failure) => return Box::pin(self.react(failure, page)).await,
            }
        }
        if has_witness {
            self.pace.forget();
        }
        self.backlog.advance(page);
        Ok(self.backlog.next_request(1).is_some())
    }

    /// Posts at least one event, and returns how long the endpoint took to accept the request.
    async fn send(&mut self, slot: Permit, events: &[MessageEvent]) -> Result<Duration, Failure> {
        let id = |event: Option<&MessageEvent>| event.map(|it| it.id.clone()).unwrap_or_default();
        let first_event = id(events.first());
        let key = format!("{}-{first_event}-{}", self.stored.id, id(events.last()));
        let began = monotonic();
        let sent = self.sender.send(&self.stored, slot, key, events).await;
        let (took, now, events) = (began.elapsed(), Timestamp::now(), events.len() as u64);
        let level = self.ports.meta.cluster().borrow().level;
        if Feature::WebhookAttempts.is_enabled_at(level) {
            let (status, error) = match &sent {
                Ok(status) => (*status, String::new()),
                Err(failure) => (failure.status, failure.text.clone()),
            };
            self.backlog.list(WebhookAttempt {
                at: now.0,
                duration_ms: took.as_millis().try_into().unwrap_or(u64::MAX),
                events,
                first_event,
                status: status.into(),
                error,
                skipped: false,
            });
        }
        sent?;
        if self.backlog.is_failing() {
            info!("{} is accepting events again", self.name());
        }
        self.backlog.posted(events, now);
        Ok(took)
    }

    /// Acts on the failure to post a page. Returns the failure if a pause is to follow.
    async fn react(&mut self, failure: Failure, page: MessageEventPage) -> Result<bool, Failure> {
        let fault = Fault::of(failure.status, &failure.text);
        let id = page.events.first().map(|it| it.id.clone()).unwrap_or_default();
        match self.pace.failed(page.events.len() as u64, fault) {
            Next::Retry => {}
            Next::Smaller => self.backlog.hurry(),
            Next::Probe(index) => {
                if failure.retry_after.is_none() && self.probe(&page.position, index).await {
                    return Ok(true);
                }
            }
            Next::Skip => {
                warn!(
                    "{} always refuses event {id}, which is dropped: {}",
                    self.name(),
                    failure.text
                );
                self.backlog.skip(page, Timestamp::now());
                // This drop is not one of those that `publish` logs.
                self.progress.send_replace(self.backlog.progress());
                return Ok(true);
            }
        }
        Err(failure)
    }

    /// Posts one of the events after a position ahead of its turn. Returns whether it was accepted.
    async fn probe(&mut self, after: &str, index: usize) -> bool {
        let slot = self.sender.slot(&self.stored, true).await;
        let (format, mut page) = (self.format(), MessageEventPage::default());
        after.clone_into(&mut page.position);
        // Other tenants' events, and those that the format leaves out, can fill whole pages.
        for _ in 0..PAGES_PER_ROUND {
            let next = self.read(&page.position, MAX_BATCH, false).await.ok();
            let Some(next) = next.filter(|it| !it.missed && self.is_current()) else { break };
            page = next;
            page.events.retain(|it| format.includes(it));
            if !page.events.is_empty() || !page.more {
                break;
            }
        }
        let Some(event) = page.events.get(index).or(page.events.last()) else { return false };
        let is_accepted = Box::pin(self.send(slot, std::slice::from_ref(event))).await.is_ok();
        if is_accepted {
            self.pace.witnessed(event.id.clone());
        }
        is_accepted
    }

    /// Records a failure, and returns when to try again.
    fn fail(&mut self, failure: Failure) -> Instant {
        if !self.backlog.is_failing() {
            warn!("cannot post to {}, its events wait: {}", self.name(), failure.text);
        }
        monotonic() + self.backlog.fail(failure.text, failure.retry_after, Timestamp::now())
    }

    /// The next page to count, if the history can answer. A position that stays beyond its end
    /// means that the history has lost its latest events, which is a gap.
    async fn next_page(&mut self, events: u64) -> Option<MessageEventPage> {
        let page = self.read(self.backlog.counted_to(), events, true).await;
        if !matches!(page, Err(EventsError::Ahead)) {
            self.ahead_since = None;
            return page.ok();
        }
        if monotonic() < *self.ahead_since.get_or_insert_with(monotonic) + CATCH_UP_TIMEOUT {
            return None;
        }
        let end = self.read("end", events, true).await.ok()?;
        Some(MessageEventPage { position: end.position, missed: true, ..Default::default() })
    }

    /// Reads from this node's replica, and logs a failure.
    async fn read(
        &self,
        after: &str,
        events: u64,
        brief: bool,
    ) -> Result<MessageEventPage, EventsError> {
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
        let page = async {
            let history = self.ports.queue.history().ok_or(EventsError::NotStarted)?;
            history.events(EventQuery::new(request)?).await
        };
        page.await.inspect_err(|error| {
            // A new cluster has no history until its first event.
            let is_new = after.is_empty() && *error == EventsError::NotStarted;
            let (mut warned_at, now) = (self.warned_at.lock(), monotonic());
            if !is_new && warned_at.is_none_or(|at| at + WARNING_INTERVAL <= now) {
                *warned_at = Some(now);
                warn!("cannot read the events of {}: {error}", self.name());
            }
        })
    }

    /// Whether this node is still to post this version. The supervisor notices a change later.
    fn is_current(&self) -> bool {
        let webhook = value(&self.stored);
        let stored = directory(&self.ports).webhook(&webhook.tenant, &webhook.name);
        is_collector(&self.ports) && stored.is_some_and(|it| version(&it) == version(&self.stored))
    }

    fn format(&self) -> EventFormat {
        EventFormat::parse(&value(&self.stored).format).unwrap_or_default()
    }

    fn limits(&self) -> Limits {
        let config = self.ports.runtime.config();
        Limits { events: config.webhooks.max_backlog, age: config.webhooks.max_backlog_age }
    }

    fn publish(&self) {
        let progress = self.backlog.progress();
        let dropped_at = Timestamp(progress.status.dropped_at);
        let before = self.progress.send_replace(progress);
        if dropped_at.since(Timestamp(before.status.dropped_at)) > DROP_LOG_QUIET {
            warn!("{} drops events: they exceed the limits of its backlog", self.name());
        }
    }

    fn name(&self) -> String {
        let webhook = value(&self.stored);
        match webhook.tenant.as_str() {
            "" => format!("the global webhook {}", webhook.name),
            tenant => format!("the webhook {} of tenant {tenant}", webhook.name),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use convoy_config::Config;
    use futures_util::future::BoxFuture;

    use super::*;
    use crate::testing::{Runtime, ports};
    use crate::webhooks::sender::{Post, PostResponse, Transport};

    struct Unused;

    impl Transport for Unused {
        fn post(&self, _: Post) -> BoxFuture<'_, Result<PostResponse, String>> {
            unreachable!("no event can be read")
        }

        fn permits(&self, _: IpAddr) -> bool {
            false
        }
    }

    #[tokio::test]
    async fn an_unreadable_history_skips_no_event_and_is_logged_once() {
        // These ports have no history.
        let ports = Arc::new(ports(Arc::new(Runtime::new(Config::from_text("").unwrap()))));
        let mut poster = Poster {
            sender: Arc::new(Sender::new(Arc::clone(&ports), Arc::new(Unused))),
            ports,
            stored: Arc::default(),
            backlog: Backlog::new(Progress::default()),
            pace: Pace::new(),
            progress: watch::Sender::new(Progress::default()),
            interval: watch::channel(Duration::ZERO).1,
            ahead_since: None,
            warned_at: Mutex::default(),
        };
        assert!(Box::pin(poster.next_page(1)).await.is_none());
        assert!(poster.warned_at.lock().is_none(), "a new cluster has no history yet");

        let limits = Limits { events: 10, age: Duration::MAX };
        for (position, events) in [("1", Vec::new()), ("2", vec![MessageEvent::default()])] {
            let page = MessageEventPage { events, position: position.into(), ..Default::default() };
            poster.backlog.count(page, limits, Timestamp(1));
        }
        assert!(!Box::pin(poster.post()).await.unwrap());
        let warned_at = *poster.warned_at.lock();
        assert!(warned_at.is_some());
        assert!(Box::pin(poster.next_page(1)).await.is_none());
        assert!(!Box::pin(poster.probe("1", 0)).await);
        assert_eq!(*poster.warned_at.lock(), warned_at);
        let Progress { position, status } = poster.backlog.progress();
        assert_eq!((position.as_str(), status.waiting, status.dropped), ("1", 1, 0));
    }
}
