//! One proposer per group: turns what waits into entries.
//!
//! While earlier entries are on their way, commands gather; then up to 64 of them, or a megabyte,
//! make one entry. One entry is on its way at a time, and a few more that are full. An entry is so
//! until it is applied, so that a state that lags holds the proposer back. What waits is bounded in
//! number and in bytes. Where commits are slow, an entry may [`linger`] for clients.

mod linger;
pub(crate) mod linger_backoff;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Instant};
use convoy_base::id::Locator;
use convoy_state::command::{self, Draft, ENTRY_BYTES, ENTRY_COMMANDS, ENTRY_ROWS};
use convoy_state::format::FORMATS;
use convoy_state::machine::Answer;
use convoy_state::meta::model::Cluster;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use self::linger::Linger;
use crate::raft::group::{Group, ProposeError, Proposed};

/// Entries on their way at a time. With more of them each would be smaller, and an entry costs much
/// the same whatever it holds.
const IN_FLIGHT: u32 = 1;
/// Those beside them that are full: nothing would be gained if more came before they go.
const FULL_IN_FLIGHT: u32 = 3;
/// An entry with so many bytes counts as full, like one with all the commands that it may have.
const FULL_BYTES: usize = ENTRY_BYTES / 2;
/// Commands that may wait.
const WAITING: usize = 4096;
/// Kilobytes of commands that may wait or be on their way.
const WAITING_KIB: u32 = 64 << 10;
/// How long a leader that is not confirmed yet is tried again.
const RETRY_FOR: Duration = Duration::from_secs(2);
/// How often.
const RETRY_EVERY: Duration = Duration::from_millis(20);

/// Why a command was not, or perhaps not, committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Too much waits already; nothing was stored.
    Busy,
    /// This node does not lead; nothing was stored.
    NotLeader,
    /// Leadership or the group ended before the answer came; it may be stored.
    Unknown,
    /// The proposer has stopped; nothing was stored.
    Stopping,
    /// The command does not fit into an entry; nothing was stored.
    TooLarge,
}

/// When a command is answered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum When {
    /// When a majority has it.
    Committed,
    /// When this node has applied it.
    Applied,
}

/// A command that was committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Told {
    /// Its entry and its number therein.
    pub at: Locator,
    /// What the machine answered, when it was waited for.
    pub answer: Option<Answer>,
}

/// The cluster, which knows what format of entries all its members read.
pub(crate) type Level = watch::Receiver<Arc<Cluster>>;

/// Where entries go, and in which format.
#[derive(Clone)]
struct Way {
    group: Arc<Group>,
    level: Level,
    linger: Arc<Linger>,
}

struct Item {
    draft: Draft,
    /// Its client may bring another one when it is answered.
    is_offered: bool,
    when: When,
    /// An earlier try may be committed.
    in_doubt: bool,
    tx: oneshot::Sender<Result<Told, Failure>>,
    _bytes: OwnedSemaphorePermit,
}

/// The way to the proposer of one group.
pub(crate) struct Proposer {
    tx: mpsc::Sender<Item>,
    /// Kilobytes that may still come.
    pub(crate) bytes: Arc<Semaphore>,
    linger: Arc<Linger>,
    stop: watch::Sender<bool>,
    idle: Arc<Semaphore>,
}

impl Proposer {
    /// Starts it on the current runtime.
    pub(crate) fn start(group: Arc<Group>, level: Level) -> Self {
        let (tx, rx) = mpsc::channel(WAITING);
        let (stop, stopped) = watch::channel(false);
        let idle = Arc::new(Semaphore::new(0));
        let linger = Arc::<Linger>::default();
        tokio::spawn(run(Way { group, level, linger: linger.clone() }, rx, stopped, idle.clone()));
        Self { tx, bytes: Arc::new(Semaphore::new(WAITING_KIB as usize)), linger, stop, idle }
    }

    /// Queues a command if there is room.
    pub(crate) fn offer(
        &self,
        draft: Draft,
        when: When,
    ) -> Result<oneshot::Receiver<Result<Told, Failure>>, Failure> {
        check_size(&draft)?;
        let bytes = self.bytes.clone().try_acquire_many_owned(kib(&draft));
        let bytes = bytes.map_err(|_| Failure::Busy)?;
        let (tx, rx) = oneshot::channel();
        let item = Item { draft, is_offered: true, when, in_doubt: false, tx, _bytes: bytes };
        match self.tx.try_send(item) {
            Ok(()) => {
                self.linger.came();
                Ok(rx)
            }
            Err(mpsc::error::TrySendError::Full(_)) => Err(Failure::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(Failure::Stopping),
        }
    }

    /// Queues a command when there is room, and waits for its answer.
    pub(crate) async fn propose(&self, draft: Draft, when: When) -> Result<Told, Failure> {
        check_size(&draft)?;
        let bytes = self.bytes.clone().acquire_many_owned(kib(&draft)).await;
        let bytes = bytes.map_err(|_| Failure::Stopping)?;
        let (tx, rx) = oneshot::channel();
        let item = Item { draft, is_offered: false, when, in_doubt: false, tx, _bytes: bytes };
        self.tx.send(item).await.map_err(|_| Failure::Stopping)?;
        rx.await.unwrap_or(Err(Failure::Unknown))
    }

    /// Takes no more commands, and waits until those that wait are answered.
    pub(crate) async fn stop(&self) {
        self.stop.send_replace(true);
        // Closed only if the task has panicked.
        let _ = self.idle.acquire().await;
    }
}

/// The last guard before the log: an entry that peers refuse would block its group.
pub(crate) fn check_size(draft: &Draft) -> Result<(), Failure> {
    if draft.fits_an_entry() {
        return Ok(());
    }
    let Draft { size_bytes, rows, .. } = draft;
    tracing::warn!(
        "refused a command of {size_bytes} bytes and {rows} rows: too large to replicate"
    );
    Err(Failure::TooLarge)
}

fn kib(draft: &Draft) -> u32 {
    let kib = u32::try_from(draft.size_bytes / 1024 + 1).unwrap_or(u32::MAX);
    kib.min(WAITING_KIB)
}

async fn run(
    way: Way,
    mut rx: mpsc::Receiver<Item>,
    mut stopped: watch::Receiver<bool>,
    idle: Arc<Semaphore>,
) {
    let flights = Arc::new(Semaphore::new(IN_FLIGHT as usize));
    let full_flights = Arc::new(Semaphore::new(FULL_IN_FLIGHT as usize));
    let mut carried = None;
    loop {
        // First, since what comes meanwhile need not wake anybody.
        let Ok(flight) = flights.clone().acquire_owned().await else { break };
        let first = match carried.take() {
            Some(item) => item,
            None => {
                way.linger.wait(ENTRY_COMMANDS.saturating_sub(rx.len())).await;
                let Some(item) = next(&mut rx, &mut stopped).await else { break };
                item
            }
        };
        let batch;
        (batch, carried) = gather(first, &mut rx);
        // With a place among the full ones it lets the next entry go at once.
        let place =
            if is_full(&batch) { full_flights.clone().try_acquire_owned().ok() } else { None };
        propose(&way, batch, place.unwrap_or(flight)).await;
    }
    // Every flight gives its permit back.
    let _ = flights.acquire_many(IN_FLIGHT).await;
    let _ = full_flights.acquire_many(FULL_IN_FLIGHT).await;
    idle.add_permits(Semaphore::MAX_PERMITS >> 1);
}

/// The next command; `None` when the proposer stops and nothing waits.
async fn next(rx: &mut mpsc::Receiver<Item>, stopped: &mut watch::Receiver<bool>) -> Option<Item> {
    tokio::select! {
        biased;
        item = rx.recv() => return item,
        // An error means that the proposer itself is gone.
        _ = stopped.wait_for(|stopped| *stopped) => {}
    }
    rx.close();
    rx.recv().await
}

/// Takes what waits into one entry, and the command that did not fit.
fn gather(first: Item, rx: &mut mpsc::Receiver<Item>) -> (Vec<Item>, Option<Item>) {
    let (mut size, mut rows) = (first.draft.size_bytes, first.draft.rows);
    let mut term = first.draft.term;
    let mut batch = Vec::with_capacity(ENTRY_COMMANDS.min(1 + rx.len()));
    batch.push(first);
    while batch.len() < ENTRY_COMMANDS {
        let Ok(item) = rx.try_recv() else { break };
        size += item.draft.size_bytes;
        rows += item.draft.rows;
        let conflict = term.is_some() && item.draft.term.is_some() && term != item.draft.term;
        if conflict || size > ENTRY_BYTES || rows > ENTRY_ROWS {
            return (batch, Some(item));
        }
        term = term.or(item.draft.term);
        batch.push(item);
    }
    (batch, None)
}

fn is_full(batch: &[Item]) -> bool {
    batch.len() >= ENTRY_COMMANDS
        || batch.iter().map(|item| item.draft.size_bytes).sum::<usize>() >= FULL_BYTES
}

/// Proposes a batch, and leaves the rest to a task, so that the next batch can follow at once.
async fn propose(way: &Way, mut batch: Vec<Item>, flight: OwnedSemaphorePermit) {
    let mut began = clock::monotonic();
    let proposed = start(way, &mut batch).await;
    let way = way.clone();
    tokio::spawn(async move {
        let until = began + RETRY_FOR;
        let mut attempt = Some((batch, proposed));
        while let Some((batch, proposed)) = attempt.take() {
            let mut left = finish(&way, batch, proposed, began).await;
            if left.is_empty() {
                break;
            }
            if clock::monotonic() >= until || way.group.is_led_elsewhere() {
                fail(left, Failure::NotLeader);
                break;
            }
            tokio::time::sleep(RETRY_EVERY).await;
            began = clock::monotonic();
            let proposed = start(&way, &mut left).await;
            attempt = Some((left, proposed));
        }
        drop(flight);
    });
}

async fn start(way: &Way, batch: &mut [Item]) -> Result<Proposed, ProposeError> {
    let term = batch.iter().find_map(|item| item.draft.term);
    let drafts = batch.iter_mut().map(|item| &mut item.draft);
    let format = FORMATS.to_write(way.level.borrow().level);
    way.group.propose(term, command::entry(format, way.group.now(), drafts)).await
}

/// Answers the commands of an entry; gives those that should be proposed again.
async fn finish(
    Way { group, linger, .. }: &Way,
    batch: Vec<Item>,
    proposed: Result<Proposed, ProposeError>,
    began: Instant,
) -> Vec<Item> {
    let mut proposed = match proposed {
        Ok(proposed) => proposed,
        Err(error) => return again(batch, error),
    };
    let entry = match proposed.committed().await {
        Ok(id) => id,
        Err(error) => return again(batch, error),
    };
    if !is_full(&batch) {
        let clients = batch.iter().filter(|item| item.is_offered).count();
        linger.answered(clients, clock::monotonic() - began);
    }
    let mut waiting = Vec::new();
    for (slot, item) in (0u16..).zip(batch) {
        let at = Locator { group: group.id(), index: entry.index, slot };
        match item.when {
            // Nobody may be waiting any more: the connection is gone.
            When::Committed => drop(item.tx.send(Ok(Told { at, answer: None }))),
            When::Applied => waiting.push((at, item)),
        }
    }
    match proposed.applied().await {
        Ok(answers) => {
            for (at, item) in waiting {
                let answer = answers.get(usize::from(at.slot)).copied();
                let _ = item.tx.send(Ok(Told { at, answer }));
            }
        }
        Err(_) => fail(waiting.into_iter().map(|(_, item)| item).collect(), Failure::Unknown),
    }
    Vec::new()
}

/// Answers what cannot be proposed again after `error`, and gives the rest.
fn again(batch: Vec<Item>, error: ProposeError) -> Vec<Item> {
    let (mut left, mut lost) = (Vec::new(), Vec::new());
    let failure = match error {
        ProposeError::NotLeader => Failure::NotLeader,
        ProposeError::Discarded | ProposeError::Stopped => Failure::Unknown,
    };
    for mut item in batch {
        let retry = match error {
            ProposeError::NotLeader => item.draft.term.is_none(),
            ProposeError::Discarded => item.draft.term.is_none() && item.draft.is_repeatable(),
            ProposeError::Stopped => false,
        };
        if !retry || item.tx.is_closed() {
            lost.push(item);
            continue;
        }
        if error == ProposeError::Discarded {
            // The first one may be committed: only the state knows which of the two counts.
            (item.when, item.in_doubt) = (When::Applied, true);
        }
        left.push(item);
    }
    fail(lost, failure);
    left
}

fn fail(items: Vec<Item>, failure: Failure) {
    for item in items {
        // Whoever hears that nothing was stored takes it elsewhere, and it would be there twice.
        let failure = if item.in_doubt { Failure::Unknown } else { failure };
        let _ = item.tx.send(Err(failure));
    }
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;

    use super::*;

    #[tokio::test]
    async fn what_may_be_committed_is_never_said_not_to_be() {
        for (errors, expected) in [
            (vec![ProposeError::NotLeader], Failure::NotLeader),
            (vec![ProposeError::Discarded], Failure::Unknown),
            (vec![ProposeError::Discarded, ProposeError::NotLeader], Failure::Unknown),
        ] {
            let (tx, rx) = oneshot::channel();
            let bytes = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let (draft, when) = (Draft::expire(Timestamp(1)), When::Committed);
            let mut left =
                vec![Item { draft, is_offered: true, when, in_doubt: false, tx, _bytes: bytes }];
            for error in &errors {
                left = again(left, *error);
                assert_eq!(left.len(), 1, "it is tried again after {errors:?}");
            }
            // Another node leads: there is no point in one more try.
            fail(left, Failure::NotLeader);
            assert_eq!(rx.await.unwrap(), Err(expected), "{errors:?}");
        }
    }
}
