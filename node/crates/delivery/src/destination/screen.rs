//! Filters out the mail that must wait, such as that of a paused job, before it is given to a
//! session. It would otherwise use up rate limits that the queue's other mail needs.
//!
//! The queue's index does not have a message's job, sender, recipient domain or size, so this
//! screening costs an extra read per message. It is therefore off until there is a reason for it: a
//! session has met paused mail, adaptive shaping limits a sender or recipient domain at this
//! provider, a hold stops first attempts or has the queue's addresses, or a limit on bytes applies.

use std::sync::Arc;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_message::sender_domains::SenderDomains;
use convoy_proto::pauses::PauseType;
use convoy_proto::waves::{Wave, WaveScope};
use convoy_state::blocker::{Mail, QueueFacts, WaitFor, blocker};
use convoy_state::lane::Lane;
use convoy_state::meta::queue_pattern::PauseMatcher;
use convoy_state::model::{DueCursor, Excerpt};
use futures_util::{FutureExt as _, StreamExt as _, stream};

use super::lanes::Lanes;
use super::narrow::Sorted;
use super::waves;
use crate::bulk::postpone::{self, Rescheduled};
use crate::messages::Batch;
use crate::queue_context::QueueContext;
use crate::queue_limits::narrow::NarrowLimits;
use crate::store::QueueStore;
use crate::store::commit::wait_for_marks;
use crate::waves::routing::hold_of;

/// How many messages are read concurrently.
const CONCURRENCY: usize = 16;
/// While more recipients than this are being rescheduled, no lane with throttled mail is read.
const RESCHEDULING_MAX: usize = 1024;

/// A batch with its message, unless that is gone. The sender domains are empty unless a limit
/// depends on them.
type Loaded = (Batch, Option<(Excerpt, SenderDomains)>);
/// The number of rescheduled recipients, and the positions from which lanes must be read again.
type Committed = (usize, Vec<(Lane, GroupId, DueCursor)>);

pub(super) struct Screen {
    /// Whether paused mail was skipped, so that a change of the pause rules requires a rewind.
    has_paused: bool,
    /// Whether pages are screened because a session has met paused mail.
    expects_paused: bool,
    /// Whether pages are screened because a hold stops first attempts or has the queue's addresses.
    is_refused: bool,
    /// The narrow limits under which pages are screened, if there are any.
    narrow: Option<NarrowLimits>,
    /// The number of screened recipients whose new due time or queue is being committed.
    rescheduling: usize,
}

impl Screen {
    pub(super) const fn new(has_paused: bool) -> Self {
        let expects_paused = has_paused;
        Self { has_paused, expects_paused, is_refused: false, narrow: None, rescheduling: 0 }
    }

    /// Whether pages are screened, at least for the sizes of their messages.
    pub(super) fn applies(&self, queue: &QueueContext) -> bool {
        queue.limits.needs_sizes || self.needs_recipients(queue)
    }

    /// A queue that is being rerouted has no session that could meet the mail of a paused domain.
    fn needs_recipients(&self, queue: &QueueContext) -> bool {
        let rules = &queue.shared.store.pause_rules;
        self.expects_paused
            || self.is_refused
            || self.narrow.is_some()
            || queue.is_rerouted() && !rules.borrow().list(PauseType::Queue, "").is_empty()
    }

    pub(super) const fn narrow(&self) -> Option<&NarrowLimits> {
        self.narrow.as_ref()
    }

    pub(super) const fn is_rescheduling(&self) -> bool {
        self.rescheduling > 0
    }

    /// Whether paused mail has been skipped since the pause rules changed.
    pub(super) fn has_paused(&mut self, lanes: &mut Lanes) -> bool {
        self.has_paused |= lanes.take_skipped();
        self.has_paused
    }

    /// Starts to screen for pauses. The ready batches are given up, so that they are screened too.
    pub(super) fn expect_paused(&mut self, lanes: &mut Lanes) {
        if !std::mem::replace(&mut self.expects_paused, true) {
            lanes.release();
        }
    }

    /// Stops screening for pauses, whose rules have changed. Returns whether paused mail has been
    /// skipped, and so must be read again.
    pub(super) fn take_paused(&mut self, lanes: &mut Lanes) -> bool {
        self.expects_paused = false;
        std::mem::take(&mut self.has_paused) | lanes.take_skipped()
    }

    /// Takes over changed controllers and waves. Returns whether the ready batches were given up,
    /// to be screened again. Call this only between reads, so that each page has one set of limits.
    pub(super) fn follow(&mut self, queue: &QueueContext, lanes: &mut Lanes) -> bool {
        let (shaping, provider) = (&queue.shared.shaping, &queue.name.domain);
        let limits = shaping
            .interval(&queue.settings)
            .and_then(|period| NarrowLimits::new(shaping.controllers(), provider, period))
            .filter(|limits| {
                // A reroute that takes all mail to the same targets needs no screening.
                !queue.is_rerouted()
                    || (limits.has_senders() && queue.reroute_targets != queue.permanent_targets)
            });
        let has_queue = |it: &WaveScope| it.has_path(&queue.path_scope());
        let stops = |wave: &Wave| wave.refuses_all && wave.scope.as_ref().is_some_and(has_queue);
        let rows = queue.shared.waves.rows();
        let is_refused =
            rows.iter().any(stops) || hold_of(&rows, &queue.config, &queue.name).is_some();
        let must_screen_again = match (&self.narrow, &limits) {
            _ if is_refused && !self.is_refused => true,
            (Some(old), Some(new)) => new.has_more_than(old),
            (old, new) => old.is_some() != new.is_some(),
        };
        (self.narrow, self.is_refused) = (limits, is_refused);
        if must_screen_again {
            lanes.release();
        }
        lanes.set_draining(self.narrow.is_some() && queue.is_rerouted());
        must_screen_again
    }

    /// Reads the envelope of each batch, for [`Self::sort`].
    pub(super) fn load(
        &self,
        queue: Arc<QueueContext>,
        batches: Vec<Batch>,
    ) -> impl Future<Output = Vec<Loaded>> + use<> {
        let may_postpone = self.narrow.is_some() || self.is_refused;
        let needs_senders = self.narrow().is_some_and(NarrowLimits::has_senders);
        let needs_recipients = self.needs_recipients(&queue);
        async move {
            let (store, senders) = (&*queue.shared.store, &queue.shared.content.senders);
            if !needs_recipients {
                return with_sizes(store, batches).await;
            }
            let load = |batch: Batch| async move {
                let (locator, recipients) = (batch.claim.locator, &batch.claim.recipients);
                if may_postpone {
                    // A recipient whose last attempt has an unknown result must not be postponed.
                    wait_for_marks(store, locator, batch.term).await;
                }
                let message = if needs_senders {
                    senders.read(store, locator, recipients).await
                } else {
                    let stored = store.source.load_excerpt(locator, recipients).await;
                    stored.zip(Some(SenderDomains::default()))
                };
                (batch, message)
            };
            stream::iter(batches).map(load).buffered(CONCURRENCY).collect().await
        }
    }

    /// Decides whether the recipients of each batch are ready, wait, or leave the queue.
    pub(super) fn sort(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        all: Vec<Loaded>,
    ) -> Sorted {
        // Read the rules only now: any later change causes a `Refresh`, which rewinds.
        let pauses = PauseMatcher::new(&queue.shared.store.pause_rules.borrow());
        let mut sorted = Sorted::default();
        for (mut batch, message) in all {
            let Some((mut stored, senders)) = message else {
                sorted.ready.push(batch);
                continue;
            };
            batch.size_bytes = stored.envelope.size_bytes.try_into().unwrap_or(u32::MAX);
            self.remove_blocked(queue, lanes, &pauses, (&mut batch, &mut stored));
            if self.is_refused {
                if let Some(change) = waves::divert(queue, &pauses, &stored) {
                    sorted.rescheduled.push(Rescheduled { batch, change });
                    continue;
                }
                sorted.rescheduled.extend(waves::postpone(queue, &mut batch, &mut stored));
            }
            match &self.narrow {
                _ if stored.waiting.is_empty() => {}
                Some(limits) => sorted.add(queue, lanes, limits, batch, (stored, senders)),
                None => sorted.ready.push(batch),
            }
        }
        sorted
    }

    /// Reduces a batch and its message to the recipients that may go from this queue. The page may
    /// have been read just before some were held, rescheduled or moved.
    fn remove_blocked(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        pauses: &PauseMatcher,
        (batch, stored): (&mut Batch, &mut Excerpt),
    ) {
        let (group, now, mut paused) = (batch.claim.locator.group, Timestamp::now(), Vec::new());
        for one in std::mem::take(&mut stored.waiting) {
            let (envelope, recipient) = (&stored.envelope, stored.recipient(one.recipient));
            let mail = Mail { envelope, recipient, open: &one, pauses, waves: &[], now };
            match blocker(Some(&mail), &QueueFacts::default()).map(|it| it.waits_for) {
                _ if recipient.queue != queue.name => {}
                Some(WaitFor::Release) => {}
                Some(wait) if wait.is_pause() => paused.push((batch.claim.locator, one.recipient)),
                Some(_) if one.due > now => lanes.add_lane_work(&batch.lane, group, one.due.into()),
                // A session reschedules due mail that is outside its schedule.
                Some(_) | None => stored.waiting.push(one),
            }
        }
        batch.claim.release(|number| stored.waiting.iter().all(|one| one.recipient != *number));
        if !paused.is_empty() {
            self.has_paused = true;
            lanes.skip_paused(&batch.lane, group, batch.due, &paused);
            lanes.pass_turn(&batch.lane, paused.len());
        }
    }

    /// Commits changes, while the destination goes on with other mail. The result must go to
    /// [`Self::rescheduled`].
    pub(super) fn reschedule(
        &mut self,
        queue: Arc<QueueContext>,
        lanes: &mut Lanes,
        changes: Vec<Rescheduled>,
    ) -> impl Future<Output = Committed> + use<> {
        let count: usize = changes.iter().map(|one| one.batch.claim.recipients.len()).sum();
        self.rescheduling += count;
        lanes.set_congested(self.rescheduling > RESCHEDULING_MAX);
        postpone::commit(queue, changes).map(move |work| (count, work))
    }

    pub(super) fn rescheduled(&mut self, lanes: &mut Lanes, (count, work): Committed) {
        self.rescheduling -= count;
        lanes.set_congested(self.rescheduling > RESCHEDULING_MAX);
        lanes.set_time(Timestamp::now());
        work.into_iter().for_each(|(lane, group, from)| lanes.add_lane_work(&lane, group, from));
    }
}

/// Reads only the sizes of the messages, once for all the batches of each.
async fn with_sizes(store: &QueueStore, mut batches: Vec<Batch>) -> Vec<Loaded> {
    for same in batches.chunk_by_mut(|a, b| a.claim.locator == b.claim.locator) {
        let stored = store.source.load_excerpt(same[0].claim.locator, &[]).await;
        let size_bytes =
            stored.map_or(0, |it| it.envelope.size_bytes.try_into().unwrap_or(u32::MAX));
        same.iter_mut().for_each(|batch| batch.size_bytes = size_bytes);
    }
    batches.into_iter().map(|batch| (batch, None)).collect()
}
