//! Rate limiting for a queue: decides whether its recipient and data volume limits allow a message
//! now.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_base::clock::Instant;
use convoy_base::id::Locator;
use convoy_state::api::DeliverySource;

use super::Destination;
use super::cursor::Batch;
use crate::limits::{REFUND_POLL, SourceLimits};

impl Destination {
    /// Charges a batch to the rate limits if they allow it now. Otherwise returns the time to try
    /// again.
    pub(super) fn may_send(
        &self,
        batch: &mut Batch,
        source: Option<IpAddr>,
        now: Instant,
    ) -> Result<(), Instant> {
        let count = u32::try_from(batch.claim.recipients.len()).unwrap_or(u32::MAX);
        let of_sources = SourceLimits::new(&self.settings, &self.queue);
        if self.limits.needs_sizes {
            let of_source = source.map(|source| of_sources.volumes(source)).unwrap_or_default();
            let bounds = self.limits.volumes.iter().cloned().chain(of_source).collect();
            batch.volumes.extend(self.shared.limits.charge(bounds, batch.size_bytes, now)?);
        }
        let of_source = source.map(|source| of_sources.messages(source)).unwrap_or_default();
        let spent = if of_source.is_empty() {
            self.shared.limits.spend(&self.limits.messages, count, now)
        } else {
            let all: Vec<_> = self.limits.messages.iter().cloned().chain(of_source).collect();
            self.shared.limits.spend(&all, count, now)
        };
        if spent.is_err() {
            batch.volumes.clear();
        }
        spent
    }

    /// Whether a rate limit currently forbids opening a connection or sending a message on it. If
    /// so, the caller requests no connection slot, since the request could needlessly preempt a
    /// lower-priority connection.
    pub(super) fn is_rate_limited(&mut self, now: Instant) -> bool {
        let limits = &self.shared.limits;
        if let Err(when) = limits.ready(&self.limits.charged_upfront, now) {
            self.connect_hold = Some(when);
            return true;
        }
        let volumes = limits.ready(&self.limits.volumes, now);
        let volumes = volumes.map_err(|when| when.min(now + REFUND_POLL));
        let hold = limits.ready(&self.limits.messages, now).and(volumes).err();
        self.message_hold = hold.or(self.message_hold);
        hold.is_some()
    }

    /// Looks up the message size of each batch, then adds the batches to the ready list.
    pub(super) fn load_sizes(&mut self, batches: VecDeque<Batch>, ctx: &mut Context<Self>) {
        if batches.is_empty() {
            return;
        }
        self.reading = true;
        let loading = with_sizes(Arc::clone(&self.shared.store.source), batches);
        ctx.spawn(loading.into_actor(self).map(|batches, this, ctx| {
            this.reading = false;
            this.ready.extend(batches);
            this.pump(ctx);
        }));
    }

    /// Discards the ready batches so that they are read again with their sizes, after a volume
    /// limit was added.
    pub(super) fn reload_with_sizes(&mut self) {
        if !self.ready.is_empty() {
            self.ready.clear();
            self.reader.rewind();
        }
    }
}

/// Looks up the size of each message without reading its body.
async fn with_sizes(
    source: Arc<dyn DeliverySource>,
    mut batches: VecDeque<Batch>,
) -> VecDeque<Batch> {
    // Batches of the same message are adjacent, so remember the last size.
    let mut last: Option<(Locator, u32)> = None;
    for batch in &mut batches {
        let locator = batch.claim.locator;
        batch.size_bytes = match last {
            Some((known, size_bytes)) if known == locator => size_bytes,
            Some(_) | None => {
                // A message that no longer exists will not be sent, so it counts as zero bytes.
                let size = source.excerpt(locator, &[]).await.map_or(0, |m| m.envelope.size_bytes);
                u32::try_from(size).unwrap_or(u32::MAX)
            }
        };
        last = Some((locator, batch.size_bytes));
    }
    batches
}
