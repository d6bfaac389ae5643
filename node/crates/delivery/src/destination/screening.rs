//! Keeps paused mail from the sessions, where it would use up the rate limits of the other mail.
//!
//! A queue's rows name neither the job nor the recipient's domain, so screening costs one more read
//! per message. It therefore begins only when a session has met paused mail.

use std::sync::Arc;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_state::api::DeliverySource;
use convoy_state::excerpt::Excerpt;
use convoy_state::meta::queue_pattern::PauseMatcher;
use futures_util::{StreamExt as _, stream};

use super::Destination;
use crate::messages::Batch;

/// How many messages are read concurrently.
const CONCURRENCY: usize = 16;

impl Destination {
    /// Starts to screen pages. The ready batches are given up, so that they are screened too.
    pub(super) fn begin_screening(&mut self) {
        if !std::mem::replace(&mut self.is_screening, true) {
            self.lanes.release();
        }
    }

    /// Whether pages are screened. A queue that is being rerouted has no session that could meet
    /// the mail of a paused domain.
    pub(super) fn screens(&self) -> bool {
        let pauses_queues = || !self.shared.store.pause_rules.borrow().paused_queues.is_empty();
        self.is_screening || !self.reroute_targets.is_empty() && pauses_queues()
    }

    /// Ends a read with those recipients of `batches` that no pause holds.
    pub(super) fn screen(&self, batches: Vec<Batch>, changes: u64, ctx: &mut Context<Self>) {
        let loading = with_envelopes(Arc::clone(&self.shared.store.source), batches);
        ctx.spawn(loading.into_actor(self).map(move |loaded, this, ctx| {
            // Read the rules only now: any later change causes a `Refresh`, which rewinds.
            let held = PauseMatcher::new(&this.shared.store.pause_rules.borrow());
            let mut batches = Vec::new();
            for (mut batch, stored) in loaded {
                if let Some(stored) = stored {
                    batch.size_bytes = stored.envelope.size_bytes.try_into().unwrap_or(u32::MAX);
                    this.remove_paused(&mut batch, &stored, &held);
                }
                if !batch.claim.recipients.is_empty() {
                    batches.push(batch);
                }
            }
            this.end_read(batches, changes, ctx);
        }));
    }

    fn remove_paused(&mut self, batch: &mut Batch, stored: &Excerpt, held: &PauseMatcher) {
        let is_paused = |number: &u16| {
            stored.numbers().binary_search(number).is_ok()
                && held.holds_recipient(&stored.envelope, stored.recipient(*number))
        };
        let paused = batch.claim.release(is_paused);
        if !paused.is_empty() {
            self.has_paused = true;
            self.lanes.skip_paused(&batch.lane, batch.claim.locator.group, batch.due, &paused);
            self.lanes.pass_turn(&batch.lane, paused.len());
        }
    }
}

/// Reads the envelope of each batch; `None` if the message is gone.
async fn with_envelopes(
    source: Arc<dyn DeliverySource>,
    batches: Vec<Batch>,
) -> Vec<(Batch, Option<Excerpt>)> {
    let source = &source;
    let load = |batch: Batch| async move {
        let stored = source.excerpt(batch.claim.locator, &batch.claim.recipients).await;
        (batch, stored)
    };
    stream::iter(batches).map(load).buffered(CONCURRENCY).collect().await
}
