//! Reads a queue's due mail from the store, page by page. It first finds the lanes that have any; a
//! lane is the part of a queue with one priority, tenant and job.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::{GroupId, QueueName};
use convoy_state::api::DeliverySource;
use convoy_state::lane::{DueLanes, Lane, LaneRead};
use futures_util::FutureExt as _;
use futures_util::future::join_all;

use super::cursor::{DuePageRequest, Page};
use super::lanes::Lanes;
use super::pool::SessionPool;
use crate::messages::Batch;
use crate::queue_context::QueueContext;

/// Delay before reading again after work was lost to another node, was claimed by another task, or
/// could not be moved.
const PAUSE: Duration = Duration::from_secs(1);
/// How often a partition that is set aside is checked for a lease.
const LEASE_POLL: Duration = Duration::from_millis(200);

/// Runs one search or read at a time.
pub(super) struct Reader {
    is_busy: bool,
    /// No page is read before this time.
    hold: Option<Instant>,
    /// When to re-read the rows that were skipped because another task had claimed them.
    reread_at: Option<Instant>,
    /// The store's count of priority changes when the ready batches were read.
    priority_changes: u64,
}

impl Reader {
    pub(super) fn new(queue: &QueueContext) -> Self {
        let priority_changes = queue.shared.store.source.priority_changes(&queue.name);
        Self { is_busy: false, hold: None, reread_at: None, priority_changes }
    }

    pub(super) const fn is_busy(&self) -> bool {
        self.is_busy
    }

    /// Whether the queue has, or is about to read, due mail that is not assigned to a session.
    pub(super) fn has_due_mail(&self, lanes: &Lanes) -> bool {
        self.is_busy || lanes.has_due_mail(Timestamp::now())
    }

    pub(super) fn pause(&mut self) {
        self.hold = Some(monotonic() + PAUSE);
    }

    pub(super) const fn set_priority_changes(&mut self, count: u64) {
        self.priority_changes = count;
    }

    /// Follows the changes in the store of which the destination is not notified.
    pub(super) fn follow(&mut self, queue: &QueueContext, lanes: &mut Lanes) {
        self.follow_priorities(queue, lanes);
        lanes.resume(|group| has_lease(queue, group) == Some(false));
        // A task that moves mail into this queue releases its claim shortly after the move.
        if self.reread_at.take_if(|at| *at <= monotonic()).is_some() {
            lanes.reread_claimed();
        } else if self.reread_at.is_none() && lanes.has_foreign_claims() {
            self.reread_at = Some(monotonic() + PAUSE);
        }
    }

    /// Gives up the ready batches if priorities have changed, since some may be in the wrong lane.
    fn follow_priorities(&mut self, queue: &QueueContext, lanes: &mut Lanes) {
        let changes = queue.shared.store.source.priority_changes(&queue.name);
        if std::mem::replace(&mut self.priority_changes, changes) != changes {
            lanes.release();
        }
    }

    /// When the reader next has something to do.
    pub(super) fn next_round(&self, lanes: &mut Lanes, may_work: bool) -> Option<Instant> {
        let (now, due) = (monotonic(), (may_work && !self.is_busy).then(|| lanes.next_read()));
        let read =
            due.flatten().and_then(|at| Some(now + at.since(Timestamp::now())).max(self.hold));
        let lease = lanes.has_set_aside().then(|| now + LEASE_POLL);
        [read, self.reread_at, lease].into_iter().flatten().min()
    }

    fn may_read(&self) -> bool {
        !self.is_busy && self.hold.is_none_or(|hold| hold <= monotonic())
    }

    /// Begins a search for lanes if there is new work. Its result must go to [`Self::end_search`].
    pub(super) fn search(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
    ) -> Option<impl Future<Output = Vec<(GroupId, DueLanes)>> + use<>> {
        let searches =
            self.may_read().then(|| lanes.take_searches()).filter(|it| !it.is_empty())?;
        self.is_busy = true;
        Some(search(Arc::clone(&queue.shared.store.source), queue.name.clone(), searches))
    }

    pub(super) fn end_search(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        found: Vec<(GroupId, DueLanes)>,
    ) {
        self.is_busy = false;
        lanes.set_time(Timestamp::now());
        found.into_iter().for_each(|(group, found)| lanes.found(group, found));
        self.follow_priorities(queue, lanes);
    }

    /// Begins to read pages if few batches are ready. They come with the present count of priority
    /// changes, and their batches must go to [`Self::end_read`].
    pub(super) fn read(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        sessions: &SessionPool,
    ) -> Option<impl Future<Output = (Vec<(Lane, Page)>, u64)> + use<>> {
        let requests = self.may_read().then(|| lanes.requests(|| sessions.recipients()));
        let requests = requests.filter(|it| !it.is_empty())?;
        self.is_busy = true;
        let (source, changes) = (Arc::clone(&queue.shared.store.source), self.priority_changes);
        let mut terms: BTreeMap<GroupId, u64> = source.led().into_iter().collect();
        // Batches that cannot be sent would keep their lane's turn, and so delay the other lanes.
        for (_, DuePageRequest { group, .. }) in &requests {
            if terms.get(group).is_some_and(|term| !source.may_begin(*group, *term)) {
                terms.remove(group);
                lanes.set_aside(*group);
            }
        }
        Some(pages(source, queue.name.clone(), terms, requests).map(move |it| (it, changes)))
    }

    pub(super) fn end_read(
        &mut self,
        queue: &QueueContext,
        lanes: &mut Lanes,
        batches: Vec<Batch>,
    ) {
        self.is_busy = false;
        self.follow_priorities(queue, lanes);
        lanes.end_read(batches);
    }
}

/// Whether this node may begin to send the mail of a partition, or `None` if it does not lead it.
pub(super) fn has_lease(queue: &QueueContext, group: GroupId) -> Option<bool> {
    let source = &queue.shared.store.source;
    source.led().into_iter().find(|(id, _)| *id == group).map(|(_, it)| source.may_begin(group, it))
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
