//! Proposal batching (group commit): one proposer per group turns waiting commands into log
//! entries.
//!
//! Commands accumulate while earlier entries are in flight; up to 64 of them, or a megabyte, then
//! form one entry. Normally only one entry is in flight at a time, but a few additional entries are
//! allowed if they are full. An entry counts as in flight until it is applied, so a lagging state
//! machine exerts backpressure. The waiting commands are bounded in number and in bytes. If commits
//! are slow, an entry may [`linger`] to wait for clients, and commands that are not urgent wait for
//! others ([`batch_wait`]).
//!
//! If the quorum is far away, a command would wait up to a round trip for the entry in flight, and
//! another for its own. Several entries are then sent per round trip.

mod batch_wait;
mod linger;

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{self, Instant, Timestamp};
use convoy_base::id::Locator;
use convoy_state::command::{self, Draft, ENTRY_BYTES, ENTRY_COMMANDS, ENTRY_ROWS};
use convoy_state::format::formats;
use convoy_state::machine::CommandResult;
use convoy_state::meta::model::Cluster;
use convoy_state::model::BatchDelay;
use convoy_state::watchdog::{Affects, Watchdog};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot, watch};

use self::batch_wait::BatchWait;
use self::linger::Linger;
use crate::raft::group::{Group, ProposeError, Proposed};

/// The maximum number of entries in flight. With more, each entry would be smaller, and an entry
/// costs about the same regardless of its size.
const IN_FLIGHT: u32 = 1;
/// The number of additional entries that may be in flight if they are full, since delaying those
/// would gain nothing.
const FULL_IN_FLIGHT: u32 = 3;
/// From this round-trip time on, the quorum counts as distant.
const DISTANT: Duration = Duration::from_millis(8);
/// The maximum number of entries in flight to a distant quorum.
const DISTANT_IN_FLIGHT: u32 = 16;
/// The number of entries per round trip to a distant quorum, unless they are full.
const ENTRIES_PER_ROUND_TRIP: u32 = 6;
/// The minimum interval between those entries.
const MIN_SPACING: Duration = Duration::from_millis(4);
/// An entry of this size counts as full, as does one with the maximum number of commands.
const FULL_BYTES: usize = ENTRY_BYTES / 2;
/// The maximum number of waiting commands.
const MAX_WAITING: usize = 4096;
/// The maximum total size of waiting and in-flight commands, in KiB.
const MAX_WAITING_KIB: u32 = 64 << 10;
/// How long a proposal is retried while this node's leadership is unconfirmed.
const RETRY_FOR: Duration = Duration::from_secs(2);
/// The delay between retries of a proposal.
const RETRY_EVERY: Duration = Duration::from_millis(20);

/// Why a command was not committed, or may not have been.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ProposalFailure {
    /// Too many commands are waiting; nothing was stored.
    Busy,
    /// This node is not the leader; nothing was stored.
    NotLeader,
    /// Leadership was lost or the group stopped before the result was known; the command may have
    /// been stored.
    Unknown,
    /// The proposer has stopped; nothing was stored.
    Stopping,
    /// The command does not fit into an entry; nothing was stored.
    TooLarge,
}

/// The stage at which a proposed command is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AckWhen {
    /// When a quorum has stored it.
    Committed,
    /// When this node has applied it.
    Applied,
}

/// The acknowledgement of a committed command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ProposalReceipt {
    /// The command's log entry and its slot within that entry.
    pub at: Locator,
    /// The state machine's result, if the caller waited until the command was applied.
    pub answer: Option<CommandResult>,
}

/// A watch on the cluster metadata, which determines the format in which entries are written.
pub(crate) type ClusterWatch = watch::Receiver<Arc<Cluster>>;

/// The state that proposing needs: the target group, the cluster format and the delays.
#[derive(Clone)]
struct ProposerContext {
    group: Arc<Group>,
    level: ClusterWatch,
    linger: Arc<Linger>,
    batch_wait: Arc<BatchWait>,
}

struct PendingCommand {
    draft: Draft,
    /// Whether the command is a client's submission, so that the client may send another once it is
    /// acknowledged.
    is_offered: bool,
    when: AckWhen,
    /// Whether an earlier attempt may have been committed.
    in_doubt: bool,
    tx: oneshot::Sender<Result<ProposalReceipt, ProposalFailure>>,
    _bytes: OwnedSemaphorePermit,
}

/// A handle to the proposer task of one group.
pub(crate) struct Proposer {
    tx: mpsc::Sender<PendingCommand>,
    /// The remaining capacity for commands, one permit per KiB.
    pub(crate) bytes: Arc<Semaphore>,
    linger: Arc<Linger>,
    batch_wait: Arc<BatchWait>,
    stop: watch::Sender<bool>,
    idle: Arc<Semaphore>,
}

impl Proposer {
    /// Spawns the proposer on the current runtime.
    pub(crate) fn start(group: Arc<Group>, level: ClusterWatch, watchdog: &Watchdog) -> Self {
        let affects = Affects::Group(group.id());
        let (tx, rx) = mpsc::channel(MAX_WAITING);
        let (stop, stopped) = watch::channel(false);
        let idle = Arc::new(Semaphore::new(0));
        let (linger, batch_wait) = (Arc::<Linger>::default(), Arc::<BatchWait>::default());
        let running = run(
            ProposerContext {
                group,
                level,
                linger: linger.clone(),
                batch_wait: batch_wait.clone(),
            },
            rx,
            stopped,
            idle.clone(),
        );
        tokio::spawn(watchdog.watch("proposer", affects, running));
        let bytes = Arc::new(Semaphore::new(MAX_WAITING_KIB as usize));
        Self { tx, bytes, linger, batch_wait, stop, idle }
    }

    /// Queues a command without waiting; fails with `Busy` if there is no room.
    pub(crate) fn offer(
        &self,
        draft: Draft,
        when: AckWhen,
    ) -> Result<oneshot::Receiver<Result<ProposalReceipt, ProposalFailure>>, ProposalFailure> {
        check_size(&draft)?;
        let bytes = self.bytes.clone().try_acquire_many_owned(kib(&draft));
        let bytes = bytes.map_err(|_| ProposalFailure::Busy)?;
        let (tx, rx) = oneshot::channel();
        let wait = draft.wait;
        let item =
            PendingCommand { draft, is_offered: true, when, in_doubt: false, tx, _bytes: bytes };
        match self.tx.try_send(item) {
            Ok(()) => {
                self.linger.record_arrival();
                self.queued(wait);
                Ok(rx)
            }
            Err(mpsc::error::TrySendError::Full(_)) => Err(ProposalFailure::Busy),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(ProposalFailure::Stopping),
        }
    }

    /// Queues a command, waiting for room if necessary, and waits for its result.
    pub(crate) async fn propose(
        &self,
        draft: Draft,
        when: AckWhen,
    ) -> Result<ProposalReceipt, ProposalFailure> {
        check_size(&draft)?;
        let bytes = self.bytes.clone().acquire_many_owned(kib(&draft)).await;
        let bytes = bytes.map_err(|_| ProposalFailure::Stopping)?;
        let (tx, rx) = oneshot::channel();
        let wait = draft.wait;
        let item =
            PendingCommand { draft, is_offered: false, when, in_doubt: false, tx, _bytes: bytes };
        self.tx.send(item).await.map_err(|_| ProposalFailure::Stopping)?;
        self.queued(wait);
        rx.await.unwrap_or(Err(ProposalFailure::Unknown))
    }

    /// Shortens the wait of the next entry for a command that was just queued. The proposer does so
    /// itself for the entry's first command, which it takes from the queue at once.
    fn queued(&self, wait: BatchDelay) {
        match MAX_WAITING - self.tx.capacity() {
            0 => {}
            others if others + 1 >= ENTRY_COMMANDS => {
                self.batch_wait.queued(BatchDelay::No, Timestamp::now)
            }
            _ => self.batch_wait.queued(wait, Timestamp::now),
        }
    }

    /// Proposes the queued commands without waiting for more.
    pub(crate) fn hurry(&self) {
        self.batch_wait.hurry();
    }

    /// Stops accepting commands and waits until the pending ones have completed.
    pub(crate) async fn stop(&self) {
        self.stop.send_replace(true);
        // The semaphore is closed only if the task has panicked.
        let _ = self.idle.acquire().await;
    }
}

/// The final size check before the log: an entry that peers refuse to receive would block its
/// group.
pub(crate) fn check_size(draft: &Draft) -> Result<(), ProposalFailure> {
    if draft.fits_an_entry() {
        return Ok(());
    }
    let Draft { size_bytes, rows, .. } = draft;
    tracing::warn!(
        "refused a command of {size_bytes} bytes and {rows} rows: too large to replicate"
    );
    Err(ProposalFailure::TooLarge)
}

fn kib(draft: &Draft) -> u32 {
    let kib = u32::try_from(draft.size_bytes / 1024 + 1).unwrap_or(u32::MAX);
    kib.min(MAX_WAITING_KIB)
}

async fn run(
    context: ProposerContext,
    mut rx: mpsc::Receiver<PendingCommand>,
    mut stopped: watch::Receiver<bool>,
    idle: Arc<Semaphore>,
) {
    let flights = Arc::new(Semaphore::new(IN_FLIGHT as usize));
    let full_flights = Arc::new(Semaphore::new(FULL_IN_FLIGHT as usize));
    let distant_flights = Arc::new(Semaphore::new(DISTANT_IN_FLIGHT as usize));
    let mut carried = None;
    loop {
        // Acquire the permit before receiving a command, so that commands that arrive while an
        // entry is in flight do not wake this task.
        let Ok(flight) = flights.clone().acquire_owned().await else { break };
        let Ok(distant_flight) = distant_flights.clone().acquire_owned().await else { break };
        let first = match carried.take() {
            Some(item) => item,
            None => {
                context.linger.wait(ENTRY_COMMANDS.saturating_sub(rx.len())).await;
                let Some(item) = next(&mut rx, &mut stopped).await else { break };
                if item.draft.wait != BatchDelay::No {
                    context.batch_wait.queued(item.draft.wait, Timestamp::now);
                    tokio::select! {
                        biased;
                        () = context.batch_wait.wait() => {}
                        _ = stopped.wait_for(|stopped| *stopped) => {}
                    }
                }
                item
            }
        };
        let batch;
        context.batch_wait.begin_entry();
        (batch, carried) = gather(first, &mut rx);
        if !rx.is_empty() {
            context.batch_wait.queued(BatchDelay::No, Timestamp::now);
        }
        if let Some(spacing) = spacing(context.group.round_trip()) {
            let is_full = is_full(&batch) || carried.is_some();
            propose(&context, batch, distant_flight).await;
            if !is_full {
                tokio::time::sleep(spacing).await;
            }
            continue;
        }
        // A full entry uses one of the additional permits if possible, so that the next entry can
        // start immediately.
        let place =
            if is_full(&batch) { full_flights.clone().try_acquire_owned().ok() } else { None };
        propose(&context, batch, place.unwrap_or(flight)).await;
    }
    // Wait until every entry in flight has returned its permit.
    let _ = flights.acquire_many(IN_FLIGHT).await;
    let _ = full_flights.acquire_many(FULL_IN_FLIGHT).await;
    let _ = distant_flights.acquire_many(DISTANT_IN_FLIGHT).await;
    idle.add_permits(Semaphore::MAX_PERMITS >> 1);
}

/// The interval between entries to a distant quorum; `None` if the quorum is near.
fn spacing(round_trip: Duration) -> Option<Duration> {
    (round_trip >= DISTANT).then(|| (round_trip / ENTRIES_PER_ROUND_TRIP).max(MIN_SPACING))
}

/// Receives the next command; `None` once the proposer is stopping and no command is left.
async fn next(
    rx: &mut mpsc::Receiver<PendingCommand>,
    stopped: &mut watch::Receiver<bool>,
) -> Option<PendingCommand> {
    tokio::select! {
        biased;
        item = rx.recv() => return item,
        // An error means that the `Proposer` handle was dropped.
        _ = stopped.wait_for(|stopped| *stopped) => {}
    }
    rx.close();
    rx.recv().await
}

/// Collects waiting commands into one batch. Also returns the first command that did not fit.
fn gather(
    first: PendingCommand,
    rx: &mut mpsc::Receiver<PendingCommand>,
) -> (Vec<PendingCommand>, Option<PendingCommand>) {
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

fn is_full(batch: &[PendingCommand]) -> bool {
    batch.len() >= ENTRY_COMMANDS
        || batch.iter().map(|item| item.draft.size_bytes).sum::<usize>() >= FULL_BYTES
}

/// Proposes a batch and spawns a task to complete it, so that the next batch can follow
/// immediately.
async fn propose(
    context: &ProposerContext,
    mut batch: Vec<PendingCommand>,
    flight: OwnedSemaphorePermit,
) {
    let mut began = clock::monotonic();
    let proposed = start(context, &mut batch).await;
    let context = context.clone();
    tokio::spawn(async move {
        let until = began + RETRY_FOR;
        let mut attempt = Some((batch, proposed));
        while let Some((batch, proposed)) = attempt.take() {
            let mut left = finish(&context, batch, proposed, began).await;
            if left.is_empty() {
                break;
            }
            if clock::monotonic() >= until || context.group.is_led_elsewhere() {
                fail(left, ProposalFailure::NotLeader);
                break;
            }
            tokio::time::sleep(RETRY_EVERY).await;
            began = clock::monotonic();
            let proposed = start(&context, &mut left).await;
            attempt = Some((left, proposed));
        }
        drop(flight);
    });
}

async fn start(
    context: &ProposerContext,
    batch: &mut [PendingCommand],
) -> Result<Proposed, ProposeError> {
    // The entry's time determines what expires.
    if !clock::is_confirmed() {
        return Err(ProposeError::NotLeader);
    }
    let term = batch.iter().find_map(|item| item.draft.term);
    let drafts = batch.iter_mut().map(|item| &mut item.draft);
    let format = formats().to_write(context.level.borrow().level);
    context.group.propose(term, command::entry(format, Timestamp::now(), drafts)).await
}

/// Waits for an entry and acknowledges its commands. Returns those that should be proposed again.
async fn finish(
    ProposerContext { group, linger, .. }: &ProposerContext,
    batch: Vec<PendingCommand>,
    proposed: Result<Proposed, ProposeError>,
    began: Instant,
) -> Vec<PendingCommand> {
    let mut proposed = match proposed {
        Ok(proposed) => proposed,
        Err(error) => return retain_retryable(batch, error),
    };
    let entry = match proposed.committed().await {
        Ok(id) => id,
        Err(error) => return retain_retryable(batch, error),
    };
    if !is_full(&batch) && group.round_trip() < DISTANT {
        let clients = batch.iter().filter(|item| item.is_offered).count();
        linger.answered(clients, clock::monotonic() - began, !group.round_trip().is_zero());
    }
    let mut waiting = Vec::new();
    for (slot, item) in (0u16..).zip(batch) {
        let at = Locator { group: group.id(), index: entry.index, slot };
        match item.when {
            // The send fails if the caller has gone, for example because its connection closed.
            AckWhen::Committed => drop(item.tx.send(Ok(ProposalReceipt { at, answer: None }))),
            AckWhen::Applied => waiting.push((at, item)),
        }
    }
    match proposed.applied().await {
        Ok(answers) => {
            for (at, item) in waiting {
                let answer = answers.get(usize::from(at.slot)).copied();
                let _ = item.tx.send(Ok(ProposalReceipt { at, answer }));
            }
        }
        Err(_) => {
            fail(waiting.into_iter().map(|(_, item)| item).collect(), ProposalFailure::Unknown)
        }
    }
    Vec::new()
}

/// Fails the commands that cannot be retried after `error`, and returns the others.
fn retain_retryable(batch: Vec<PendingCommand>, error: ProposeError) -> Vec<PendingCommand> {
    let (mut left, mut lost) = (Vec::new(), Vec::new());
    let failure = match error {
        ProposeError::NotLeader => ProposalFailure::NotLeader,
        ProposeError::Discarded | ProposeError::Stopped => ProposalFailure::Unknown,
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
            // The first attempt may have been committed. Wait until the retry is applied, because
            // only the state machine can tell which attempt took effect.
            (item.when, item.in_doubt) = (AckWhen::Applied, true);
        }
        left.push(item);
    }
    fail(lost, failure);
    left
}

fn fail(items: Vec<PendingCommand>, failure: ProposalFailure) {
    for item in items {
        // If an in-doubt command were reported as not stored, the caller would store it elsewhere
        // and create a duplicate.
        let failure = if item.in_doubt { ProposalFailure::Unknown } else { failure };
        let _ = item.tx.send(Err(failure));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_to_a_distant_quorum_follow_each_other_without_waiting_for_a_commit() {
        for (round_trip_ms, expected_ms) in
            [(0, None), (2, None), (8, Some(4)), (30, Some(5)), (150, Some(25))]
        {
            let expected = expected_ms.map(Duration::from_millis);
            assert_eq!(spacing(Duration::from_millis(round_trip_ms)), expected);
        }
    }

    /// A discarded entry may have been committed after all, and return in the next leader's
    /// snapshot. If it were reported as not stored, the caller would store the message again in a
    /// second partition.
    #[tokio::test]
    async fn a_possibly_committed_command_is_never_reported_as_not_stored() {
        for (errors, expected) in [
            (vec![ProposeError::NotLeader], ProposalFailure::NotLeader),
            (vec![ProposeError::Discarded], ProposalFailure::Unknown),
            (vec![ProposeError::Discarded, ProposeError::NotLeader], ProposalFailure::Unknown),
        ] {
            let (tx, rx) = oneshot::channel();
            let bytes = Arc::new(Semaphore::new(1)).try_acquire_owned().unwrap();
            let (draft, when) = (Draft::expire(Timestamp(1)), AckWhen::Committed);
            let mut left = vec![PendingCommand {
                draft,
                is_offered: true,
                when,
                in_doubt: false,
                tx,
                _bytes: bytes,
            }];
            for error in &errors {
                left = retain_retryable(left, *error);
                assert_eq!(left.len(), 1, "it is tried again after {errors:?}");
            }
            // Another node is the leader, so a further retry is pointless.
            fail(left, ProposalFailure::NotLeader);
            assert_eq!(rx.await.unwrap(), Err(expected), "{errors:?}");
        }
    }
}
