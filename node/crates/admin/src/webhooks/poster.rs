//! The task that posts the events of one webhook, at least once, and in order unless it skips one.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_presentation::event_formats::EventFormat;
use convoy_proto::events::{MessageEvent, MessageEventPage};
use convoy_proto::webhooks::{StoredWebhook, WebhookAttempt};
use convoy_state::history::EventsError;
use convoy_state::meta::webhooks::value;
use convoy_state::webhook_policy::{Failure, Fault};
use tokio::sync::watch;
use tracing::{info, warn};

use super::backlog::{BACKOFF, Backlog, MAX_BATCH, Progress};
use super::context::{Context, ReadResult};
use super::pace::{Next, Pace};
use super::skipped::Schedule;
use crate::text_codec::{NO_HISTORY, lacks_history};

/// The most pages that are counted between two requests.
const PAGES_PER_ROUND: usize = 50;
/// Dropped events are logged again only after this long without any.
const DROP_LOG_QUIET: Duration = Duration::from_secs(600);
/// The minimum time between two warnings that the history cannot be read.
const WARNING_INTERVAL: Duration = Duration::from_secs(600);
/// How long a new collector may take to apply the events that its predecessor has posted.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(60);

/// The poster of one version of a webhook.
pub(super) struct Poster<C> {
    context: C,
    stored: Arc<StoredWebhook>,
    backlog: Backlog,
    pace: Pace,
    retries: Schedule,
    /// How often in a row `pause` events have failed, and when to try them again.
    pause_retry: (u32, Instant),
    progress: watch::Sender<Progress>,
    /// The pause between two looks for new events.
    interval: watch::Receiver<Duration>,
    /// Since when the position has been beyond the end of the history.
    ahead_since: Option<Instant>,
    /// When a failure to read the history was last logged.
    warned_at: Mutex<Option<Instant>>,
}

impl<C: Context> Poster<C> {
    /// Continues at the current value of `progress`.
    pub(super) fn new(
        context: C,
        stored: Arc<StoredWebhook>,
        progress: watch::Sender<Progress>,
        interval: watch::Receiver<Duration>,
    ) -> Self {
        let backlog = Backlog::new(progress.borrow().clone());
        let retries = Schedule::new(backlog.skipped.0.len(), monotonic());
        Self {
            context,
            stored,
            backlog,
            pace: Pace::new(),
            retries,
            pause_retry: (0, monotonic()),
            progress,
            interval,
            ahead_since: None,
            warned_at: Mutex::default(),
        }
    }

    /// Runs until it is aborted.
    pub(super) async fn run(mut self) {
        let mut retry_at = monotonic();
        loop {
            let mut is_busy = self.count().await;
            self.publish();
            if !value(&self.stored).disabled && retry_at <= monotonic() {
                match Box::pin(self.step()).await {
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
        if !self.context.has_history() {
            self.backlog.fail(NO_HISTORY.to_owned(), None, Timestamp::now());
            return false;
        }
        if lacks_history(&self.progress.borrow().status) {
            self.backlog.recover();
        }
        let limits = self.context.limits();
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

    /// Makes the requests that are due, and returns whether there is more to do. Skipped events go
    /// first for as long as the endpoint accepts them.
    async fn step(&mut self) -> Result<bool, Failure> {
        Box::pin(self.post_pauses()).await;
        if self.retries.is_due(monotonic())
            && let Some(index) = self.backlog.skipped.choose(Timestamp::now())
        {
            let slot = self.context.slot(true).await;
            let began = monotonic();
            let Err(failure) = Box::pin(self.retry(index, slot)).await else {
                self.retries.finished(monotonic());
                return Ok(true);
            };
            self.retries.failed(&failure, began.elapsed(), monotonic());
        }
        Box::pin(self.post()).await
    }

    /// Posts the new `pause` events. They have their own back-off, because an endpoint that refuses
    /// this type must still get the others.
    async fn post_pauses(&mut self) {
        let (mut events, (failures, retry_at)) = (self.context.pauses(), self.pause_retry);
        let posted = self.backlog.posted_pauses();
        posted.retain(|id| events.iter().any(|event| event.id == *id));
        events.retain(|event| !posted.contains(&event.id));
        if events.is_empty() || monotonic() < retry_at {
            return;
        }
        let slot = self.context.slot(failures > 0).await;
        if !self.context.is_current() {
            return;
        }
        if let Err(failure) = Box::pin(self.send(slot, &events)).await {
            let wait = BACKOFF.pause(failures + 1, failure.retry_after);
            self.pause_retry = (failures + 1, monotonic() + wait);
        } else {
            self.pause_retry = (0, retry_at);
            self.backlog.posted_pauses().extend(events.into_iter().map(|event| event.id));
        }
    }

    /// Posts a skipped event again. Fails if it stays in the list.
    async fn retry(&mut self, index: usize, slot: C::Slot) -> Result<(), Failure> {
        let id = self.backlog.skipped.0[index].id.clone();
        for _ in 0..PAGES_PER_ROUND {
            let after = self.backlog.skipped.0[index].after.clone();
            let page = self.read(&after, 1, false).await.ok();
            let Some(page) = page.filter(|_| self.context.is_current()) else { break };
            if page.missed {
                self.backlog.drop_skipped(|it| it.id == id, Timestamp::now());
                return Ok(());
            }
            let end = match compare(&page, &id) {
                Ordering::Less => {
                    self.backlog.skipped.0[index].after = page.position;
                    continue;
                }
                Ordering::Equal if self.format().includes(&page.events[0]) => {
                    let sent = Box::pin(self.send(slot, &page.events)).await;
                    sent.inspect_err(|it| self.backlog.skipped.0[index].status = it.status.into())?;
                    page.position
                }
                // The webhook has been changed, and no longer selects the event.
                Ordering::Equal | Ordering::Greater => after,
            };
            if let Some(position) = self.backlog.skipped.finish(index, end) {
                self.backlog.rewind(position);
                self.pace.forget();
            }
            return Ok(());
        }
        Err(Failure::unanswered(Fault::Unavailable, format!("event {id} cannot be read")))
    }

    /// Posts the oldest events, if there are any, and returns whether more are waiting.
    async fn post(&mut self) -> Result<bool, Failure> {
        let format = self.format();
        let size = if format.has_batches() { self.pace.size() } else { 1 };
        let Some((after, size)) = self.backlog.next_request(size) else { return Ok(false) };
        // The events are read after the wait, so that the slots also bound the memory.
        let slot = self.context.slot(self.backlog.is_failing()).await;
        let page = self.read(after, size, false).await.ok();
        let Some(page) = page.filter(|_| self.context.is_current()) else { return Ok(false) };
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
            let sent = Box::pin(self.send(slot, &due)).await;
            self.retries.observe(sent.is_ok());
            match sent {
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
    async fn send(&mut self, slot: C::Slot, events: &[MessageEvent]) -> Result<Duration, Failure> {
        let id = |event: Option<&MessageEvent>| event.map(|it| it.id.clone()).unwrap_or_default();
        let first_event = id(events.first());
        let key = format!("{}-{first_event}-{}", self.stored.id, id(events.last()));
        let began = monotonic();
        let sent = self.context.send(slot, key, events).await;
        let (took, now, events) = (began.elapsed(), Timestamp::now(), events.len() as u64);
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
        sent?;
        if self.backlog.is_failing() {
            info!("{} is accepting events again", self.name());
        }
        self.backlog.posted(events, now);
        Ok(took)
    }

    /// Acts on the failure to post a page. Returns the failure if a pause is to follow.
    async fn react(&mut self, failure: Failure, page: MessageEventPage) -> Result<bool, Failure> {
        let id = page.events.first().map(|it| it.id.clone()).unwrap_or_default();
        match self.pace.failed(page.events.len() as u64, failure.fault) {
            Next::Retry => {}
            Next::Smaller => self.backlog.hurry(),
            Next::Probe(index) => {
                if failure.retry_after.is_none() && self.probe(&page.position, index).await {
                    return Ok(true);
                }
            }
            Next::Skip => {
                warn!(
                    "{} keeps refusing event {id}, which is skipped and retried later: {}",
                    self.name(),
                    failure.text
                );
                self.backlog.skip(page, failure.status);
                self.retries.restart(monotonic());
                return Ok(true);
            }
        }
        Err(failure)
    }

    /// Posts one of the events after a position ahead of its turn. Returns whether it was accepted.
    async fn probe(&mut self, after: &str, index: usize) -> bool {
        let slot = self.context.slot(true).await;
        let (format, mut page) = (self.format(), MessageEventPage::default());
        after.clone_into(&mut page.position);
        // Other tenants' events, and those that the format leaves out, can fill whole pages.
        for _ in 0..PAGES_PER_ROUND {
            let next = self.read(&page.position, MAX_BATCH, false).await.ok();
            let Some(next) = next.filter(|it| !it.missed && self.context.is_current()) else {
                break;
            };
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
    async fn read(&self, after: &str, events: u64, brief: bool) -> ReadResult {
        self.context.read(after, events, brief).await.inspect_err(|error| {
            // A new cluster has no history until its first event.
            let is_new = after.is_empty() && *error == EventsError::NotStarted;
            let (mut warned_at, now) = (self.warned_at.lock(), monotonic());
            if !is_new && warned_at.is_none_or(|at| at + WARNING_INTERVAL <= now) {
                *warned_at = Some(now);
                warn!("cannot read the events of {}: {error}", self.name());
            }
        })
    }

    fn format(&self) -> EventFormat {
        EventFormat::parse(&value(&self.stored).format).unwrap_or_default()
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

/// Whether a page of at most one event is before the event with this id, has it, or is past it.
fn compare(page: &MessageEventPage, id: &str) -> Ordering {
    match page.events.first() {
        // Ids are decimal numbers that grow with the position.
        Some(event) => (event.id.len(), event.id.as_str()).cmp(&(id.len(), id)),
        None if page.more => Ordering::Less,
        None => Ordering::Greater,
    }
}

#[cfg(test)]
mod tests;
