//! How a destination gets its work: by reading pages of its queue or, under light load, directly
//! from new-mail notifications.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_state::model::Arrivals;
use futures_util::future::join_all;

use super::cursor::{DuePageRequest, Page};
use super::{Destination, PAUSE, READY_LOW};
use crate::context::Environment;

/// High-water mark for ready batches: above it, new recipients stay in the store until a page read
/// reaches them.
const READY_HIGH: usize = 128;

impl Destination {
    /// Fast path: makes newly arrived recipients ready without reading the queue, since most mail
    /// arrives at an empty queue. Returns false if they must be read from the store instead.
    pub(super) fn accept_arrivals(&mut self, group: GroupId, arrivals: &Arrivals) -> bool {
        let is_free = !self.reading && self.ready.len() < READY_HIGH && self.may_work();
        // Volume limits need message sizes, which are only looked up after a page read.
        if !is_free || self.limits.needs_sizes || !self.reroute_targets.is_empty() {
            return false;
        }
        let taken =
            self.reader.claim_arrivals(group, arrivals, Timestamp::now(), self.limits.batch_max);
        let is_taken = taken.is_some();
        self.ready.extend(taken.into_iter().flatten());
        is_taken
    }

    /// After a delay, re-reads rows that were claimed by another owner. A task that moves mail into
    /// this queue releases its claim shortly afterwards, without a notification.
    pub(super) fn reread_claimed(&mut self) {
        let now = monotonic();
        if self.reread_at.is_some_and(|at| at <= now) {
            self.reread_at = None;
            self.reader.reread_claimed();
        } else if self.reread_at.is_none() && self.reader.has_foreign_claims() {
            self.reread_at = Some(now + PAUSE);
        }
    }

    /// Reads the next pages if few batches are ready.
    pub(super) fn read(&mut self, ctx: &mut Context<Self>) {
        let held = self.read_hold.is_some_and(|hold| hold > monotonic());
        if self.reading || held || self.ready.len() >= READY_LOW {
            return;
        }
        let in_flight = self.ready.iter().map(|batch| batch.claim.recipients.len()).sum::<usize>()
            + self.sessions.recipients();
        let now = Timestamp::now();
        let requests = self.reader.requests(now, in_flight);
        if requests.is_empty() {
            return;
        }
        self.reading = true;
        let pages = pages(Arc::clone(&self.env), self.queue.clone(), requests, now);
        ctx.spawn(pages.into_actor(self).map(|pages, this, ctx| {
            this.reading = false;
            let before = this.ready.len();
            for page in pages {
                this.ready.extend(this.reader.take(&page, this.limits.batch_max));
            }
            if this.limits.needs_sizes {
                let new = this.ready.split_off(before);
                this.load_sizes(new, ctx);
            }
            this.pump(ctx);
        }));
    }
}

/// Reads the requested pages from the store.
async fn pages(
    env: Arc<Environment>,
    queue: QueueName,
    requests: Vec<DuePageRequest>,
    now: Timestamp,
) -> Vec<Page> {
    let terms: BTreeMap<GroupId, u64> = env.work.led().into_iter().collect();
    let read = |request: DuePageRequest| {
        let (env, queue, term) = (&env, queue.clone(), terms.get(&request.group).copied());
        async move {
            let DuePageRequest { group, from, limit } = request;
            if term.is_none() {
                return Page { request, term, rows: Vec::new(), later: None };
            }
            let (rows, later) = env.work.due_page(group, queue, from, now, limit).await;
            Page { request, term, rows, later }
        }
    };
    join_all(requests.into_iter().map(read)).await
}
