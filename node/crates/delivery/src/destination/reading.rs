//! How a destination gets its work: by searching its queue for lanes and reading pages of them or,
//! under light load, directly from new-mail notifications.

use std::collections::BTreeMap;
use std::sync::Arc;

use actix::{ActorFutureExt as _, AsyncContext as _, Context, WrapFuture as _};
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_state::api::DeliverySource;
use convoy_state::lane::{DueLanes, Lane, LaneRead};
use convoy_state::model::Arrivals;
use futures_util::future::join_all;

use super::cursor::{DuePageRequest, Page};
use super::rate_budget::with_sizes;
use super::{Destination, PAUSE};
use crate::messages::Batch;

impl Destination {
    /// Records newly arrived recipients, which may become ready without a read.
    pub(super) fn accept_arrivals(&mut self, group: GroupId, arrivals: &Arrivals) {
        // Message sizes, pauses and narrow limits are only looked up after a page read.
        let needs_lookup = self.limits.needs_sizes
            || self.is_screening
            || self.is_refused
            || self.narrow.is_some();
        let is_free = self.may_work() && !needs_lookup && self.reroute_targets.is_empty();
        self.lanes.set_time(Timestamp::now());
        self.lanes.add_arrivals(group, arrivals, is_free.then_some(self.batch_max()));
    }

    /// After a delay, re-reads the rows that were skipped because another task had claimed them. A
    /// task that moves mail into this queue releases its claim shortly after the move, but does not
    /// notify the destination.
    pub(super) fn reread_claimed(&mut self) {
        let now = monotonic();
        if self.reread_at.is_some_and(|at| at <= now) {
            self.reread_at = None;
            self.lanes.reread_claimed();
        } else if self.reread_at.is_none() && self.lanes.has_foreign_claims() {
            self.reread_at = Some(now + PAUSE);
        }
    }

    /// Gives up the ready batches if priorities have changed, since some may be in the wrong lane.
    pub(super) fn follow_priorities(&mut self) {
        let changes = self.shared.store.source.priority_changes(&self.queue);
        if std::mem::replace(&mut self.priority_changes, changes) != changes {
            self.lanes.release();
        }
    }

    /// Takes up the partitions that have regained their lease, or that another node leads now.
    pub(super) fn follow_leases(&mut self) {
        let source = &self.shared.store.source;
        self.lanes.resume(|group| {
            source.led().into_iter().any(|(id, term)| id == group && !source.may_begin(id, term))
        });
    }

    /// Whether this node may begin to send the mail of a partition.
    pub(super) fn has_lease(&self, group: GroupId) -> bool {
        let source = &self.shared.store.source;
        source.led().into_iter().any(|(id, term)| id == group && source.may_begin(id, term))
    }

    fn may_read(&self) -> bool {
        !self.reading && self.read_hold.is_none_or(|hold| hold <= monotonic()) && self.may_work()
    }

    /// Searches for lanes if there is new work, and reads pages if few batches are ready.
    pub(super) fn read(&mut self, ctx: &mut Context<Self>) {
        if !self.may_read() {
            return;
        }
        let searches = self.lanes.take_searches();
        if searches.is_empty() {
            return self.read_pages(ctx);
        }
        self.reading = true;
        let searching = search(Arc::clone(&self.shared.store.source), self.queue.clone(), searches);
        ctx.spawn(searching.into_actor(self).map(|found, this, ctx| {
            this.reading = false;
            this.lanes.set_time(Timestamp::now());
            for (group, found) in found {
                this.lanes.found(group, found);
            }
            this.follow_priorities();
            // Read before the next search, so that a stream of new work cannot prevent reads.
            if this.may_read() {
                this.read_pages(ctx);
            }
            this.pump(ctx);
        }));
    }

    fn read_pages(&mut self, ctx: &mut Context<Self>) {
        let requests = self.lanes.requests(|| self.sessions.recipients());
        if requests.is_empty() {
            return;
        }
        self.reading = true;
        let changes = self.priority_changes;
        let source = Arc::clone(&self.shared.store.source);
        let mut terms: BTreeMap<GroupId, u64> = source.led().into_iter().collect();
        // Batches that cannot be sent would keep their lane's turn, and so delay the other lanes.
        for (_, DuePageRequest { group, .. }) in &requests {
            if terms.get(group).is_some_and(|term| !source.may_begin(*group, *term)) {
                terms.remove(group);
                self.lanes.set_aside(*group);
            }
        }
        let pages = pages(source, self.queue.clone(), terms, requests);
        ctx.spawn(pages.into_actor(self).map(move |pages, this, ctx| {
            let batches = this.lanes.take(&pages, this.batch_max());
            if this.screens() && !batches.is_empty() {
                return this.screen(batches, changes, ctx);
            }
            if !this.limits.needs_sizes || batches.is_empty() {
                return this.end_read(batches, changes, ctx);
            }
            let loading = with_sizes(Arc::clone(&this.shared.store.source), batches);
            let loading = loading.into_actor(this);
            ctx.spawn(loading.map(move |batches, this, ctx| this.end_read(batches, changes, ctx)));
        }));
    }

    /// `changes` is the count of priority changes when the read began.
    pub(super) fn end_read(&mut self, batches: Vec<Batch>, changes: u64, ctx: &mut Context<Self>) {
        self.reading = false;
        self.follow_priorities();
        self.lanes.end_read(batches);
        self.pump(ctx);
        // The pages may predate a change. Sessions get the first batches even so, or a long
        // `set priority` would stop the queue; the next event gives up the others.
        self.priority_changes = changes;
    }
}

/// Searches the partitions that this node leads, each from its due time.
async fn search(
    source: Arc<dyn DeliverySource>,
    queue: QueueName,
    searches: Vec<(GroupId, Timestamp)>,
) -> Vec<(GroupId, DueLanes)> {
    let (led, now) = (source.led(), Timestamp::now());
    let (led, source, queue) = (&led, &source, &queue);
    let search = |(group, from): (GroupId, Timestamp)| async move {
        if !led.iter().any(|(known, _)| *known == group) {
            return (group, DueLanes::default());
        }
        (group, source.due_lanes(group, queue.clone(), from, now).await)
    };
    join_all(searches.into_iter().map(search)).await
}

/// Reads the requested pages of the partitions in `terms` from the store.
async fn pages(
    source: Arc<dyn DeliverySource>,
    queue: QueueName,
    terms: BTreeMap<GroupId, u64>,
    requests: Vec<(Lane, DuePageRequest)>,
) -> Vec<(Lane, Page)> {
    // One read serves all lanes of a partition but the default lane.
    let mut reads: BTreeMap<(GroupId, bool), Vec<_>> = BTreeMap::new();
    for (lane, request) in requests {
        reads.entry((request.group, lane.is_default())).or_default().push((lane, request));
    }
    let read = |((group, _), requests)| {
        partition_pages(&*source, queue.clone(), terms.get(&group).copied(), requests)
    };
    join_all(reads.into_iter().map(read)).await.into_iter().flatten().collect()
}

/// Reads either the default lane or other lanes of one partition, if this node leads it.
async fn partition_pages(
    source: &dyn DeliverySource,
    queue: QueueName,
    term: Option<u64>,
    requests: Vec<(Lane, DuePageRequest)>,
) -> Vec<(Lane, Page)> {
    let now = Timestamp::now();
    let read = match requests.first().filter(|_| term.is_some()) {
        None => Vec::new(),
        Some((lane, DuePageRequest { group, from, limit })) if lane.is_default() => {
            vec![source.due_page(*group, queue, *from, now, *limit).await]
        }
        Some((_, DuePageRequest { group, .. })) => {
            let read = |(lane, request): &(Lane, DuePageRequest)| LaneRead {
                lane: lane.clone(),
                from: request.from,
                limit: request.limit,
            };
            source.lane_pages(*group, queue, requests.iter().map(read).collect(), now).await
        }
    };
    let mut read = read.into_iter();
    let page = |(lane, request)| {
        let (rows, later) = read.next().unwrap_or_default();
        (lane, Page { request, term, rows, later })
    };
    requests.into_iter().map(page).collect()
}
