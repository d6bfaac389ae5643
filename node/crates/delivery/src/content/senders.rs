//! Reads the sender domains of a queued message, for which the store must supply its body.

use std::collections::VecDeque;

use convoy_base::id::Locator;
use convoy_base::serial::Mutex;
use convoy_message::sender_domains::SenderDomains;
use convoy_state::api::DeliverySource;
use convoy_state::model::Excerpt;
use tokio::sync::Semaphore;

use super::body_cache::SMALL_BODY_BYTES;
use crate::store::QueueStore;

/// The number of large messages whose sender domains are remembered.
const REMEMBERED_MAX: usize = 256;
/// How many large bodies are read at the same time.
const LARGE_READS_MAX: usize = 4;

/// The node's reader of sender domains. The large bodies that it reads do not count towards
/// `max-bytes-in-delivery`, because a wait for that memory would delay a queue's small messages.
pub(crate) struct SenderReader {
    large: Mutex<VecDeque<(Locator, SenderDomains)>>,
    large_reads: Semaphore,
}

impl Default for SenderReader {
    fn default() -> Self {
        Self { large: Mutex::default(), large_reads: Semaphore::new(LARGE_READS_MAX) }
    }
}

impl SenderReader {
    /// Loads some recipients of a message, and its sender domains. Returns `None` if the message is
    /// finished. If the body cannot be read, only the envelope's domain is known.
    pub(crate) async fn read(
        &self,
        store: &QueueStore,
        locator: Locator,
        recipients: &[u16],
    ) -> Option<(Excerpt, SenderDomains)> {
        let source = &*store.source;
        let (stored, body) =
            source.load_excerpt_and_body(locator, recipients, SMALL_BODY_BYTES).await?;
        let senders = match body {
            None if stored.envelope.size_bytes > SMALL_BODY_BYTES => {
                self.read_large(source, &stored).await
            }
            body => SenderDomains::of(&stored.envelope.sender, &body.unwrap_or_default()),
        };
        let senders = senders.for_tenant(store.metadata.borrow().shaped_tenant(&stored.envelope));
        Some((stored, senders))
    }

    async fn read_large(&self, source: &dyn DeliverySource, stored: &Excerpt) -> SenderDomains {
        // Never fails: the semaphore is not closed.
        let _permit = self.large_reads.acquire().await;
        if let Some((_, senders)) = self.large.lock().iter().find(|(at, _)| *at == stored.locator) {
            return senders.clone();
        }
        let body = source.body(stored.locator).await;
        let header = body.as_deref().unwrap_or_default();
        let senders = SenderDomains::of(&stored.envelope.sender, header);
        if body.is_some() {
            let mut known = self.large.lock();
            known.truncate(REMEMBERED_MAX - 1);
            known.push_front((stored.locator, senders.clone()));
        }
        senders
    }
}
