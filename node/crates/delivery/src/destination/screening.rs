//! Keeps paused and throttled mail from the sessions, where it would use up the rate limits of the
//! other mail.
//!
//! A queue's rows name neither the job, the sender nor the recipient's domain, so screening costs
//! one more read per message. It therefore begins only when a session has met paused mail, or when
//! the provider has a narrow limit or refuses all mail.

use std::sync::Arc;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_message::sender_domains::SenderDomains;
use convoy_schema::pauses::PauseType;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::Excerpt;
use futures_util::{StreamExt as _, stream};

use super::Destination;
use super::narrow::Sorted;
use crate::context::SharedContext;
use crate::messages::Batch;
use crate::queue_limits::narrow::NarrowLimits;
use crate::store::commit::wait_for_marks;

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
        let pauses_queues =
            || !self.shared.store.pause_rules.borrow().list(PauseType::Queue, "").is_empty();
        self.is_screening
            || self.is_refused
            || self.narrow.is_some()
            || !self.reroute_targets.is_empty() && pauses_queues()
    }

    /// Ends a read with those recipients of `batches` that no pause or narrow limit holds.
    pub(super) fn screen(&self, batches: Vec<Batch>, changes: u64, ctx: &mut Context<Self>) {
        let loading =
            with_messages(Arc::clone(&self.shared), self.narrow.clone(), self.is_refused, batches);
        ctx.spawn(loading.into_actor(self).map(move |loaded, this, ctx| {
            // Read the rules only now: any later change causes a `Refresh`, which rewinds.
            let held = PauseMatcher::new(&this.shared.store.pause_rules.borrow());
            let (narrow, mut sorted) = (this.narrow.clone(), Sorted::default());
            for (mut batch, message) in loaded {
                if let Some((stored, _)) = &message {
                    batch.size_bytes = stored.envelope.size_bytes.try_into().unwrap_or(u32::MAX);
                    this.remove_paused(&mut batch, stored, &held);
                    sorted.rescheduled.extend(this.postpone_for_waves(&mut batch, stored));
                }
                match narrow.as_ref().zip(message) {
                    _ if batch.claim.recipients.is_empty() => {}
                    Some((limits, message)) => this.sort(limits, batch, message, &mut sorted),
                    None => sorted.ready.push(batch),
                }
            }
            this.reschedule(sorted.rescheduled, ctx);
            this.end_read(sorted.ready, changes, ctx);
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

/// Reads the envelope of each batch; `None` if the message is gone. The sender domains are empty
/// unless a limit depends on them.
async fn with_messages(
    shared: Arc<SharedContext>,
    narrow: Option<NarrowLimits>,
    is_refused: bool,
    batches: Vec<Batch>,
) -> Vec<(Batch, Option<(Excerpt, SenderDomains)>)> {
    let (store, senders, narrow) = (&*shared.store, &shared.content.senders, narrow.as_ref());
    let load = |batch: Batch| async move {
        let (locator, recipients) = (batch.claim.locator, &batch.claim.recipients);
        if narrow.is_some() || is_refused {
            // A recipient whose last attempt has an unknown result must not be postponed.
            wait_for_marks(store, locator, batch.term).await;
        }
        let message = if narrow.is_some_and(NarrowLimits::has_senders) {
            senders.read(store, locator, recipients).await
        } else {
            store.source.load_excerpt(locator, recipients).await.zip(Some(SenderDomains::default()))
        };
        (batch, message)
    };
    stream::iter(batches).map(load).buffered(CONCURRENCY).collect().await
}
