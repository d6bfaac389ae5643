//! The collector task: batches requests into log entries of the accounting group. It is active on
//! the group's leader.
//!
//! Only one entry is in flight at a time, and all requests that arrive in the meantime go into the
//! next one. Entries with few rows are also spaced out, but an idle collector responds immediately.
//!
//! The leader makes no decisions from its local state, because another node may already have
//! replaced it. It only puts its clock and time zone into the entry. The replicated state machine
//! then decides which rows are new and which log ID (the random ID of the accounting log) is valid,
//! and keeps time from running backwards.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::GroupId;
use convoy_proto::outcomes::InconclusiveSums;
use convoy_state::api::Propose;
use convoy_state::model::OutboxPosition;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior, interval, sleep, timeout_at};
use tonic::Status;

use super::status::{AppliedState, CollectorRequest, SharedState};
use crate::collector::pipe::Pipes;
use crate::collector::webhook::Webhooks;
use crate::files::rotation;
use crate::wire;

/// Capacity of the collector's request channel.
pub(crate) const MAX_PENDING_REQUESTS: usize = 256;
/// Row and byte limits of one entry. An entry may exceed them by one batch.
const MAX_ENTRY_ROWS: usize = 4096;
const ENTRY_BYTES: usize = 1 << 20;
/// The interval between entries with few rows. The statistics update a row of the state for each
/// provider and job in an entry, so larger entries cost less per row.
const ROWS_SPACING: Duration = Duration::from_millis(250);
/// An entry with this many rows does not wait for more.
const AMPLE_ROWS: usize = 1024;
/// How often the collector checks for time-based rotation and configuration changes.
const TICK: Duration = Duration::from_secs(1);
/// The shortest wait for a webhook batch, so that the task cannot spin on one that is overdue.
const MIN_BATCH_WAIT: Duration = Duration::from_millis(50);

/// Returns the layout of the accounting files in the current configuration.
pub(crate) type LayoutSource = Arc<dyn Fn() -> Arc<wire::Layout> + Send + Sync>;

pub(crate) struct Collector {
    pub shared: Arc<SharedState>,
    pub propose: Arc<dyn Propose>,
    pub layouts: LayoutSource,
    pub webhooks: Arc<Webhooks>,
    pub pipes: Arc<Pipes>,
    /// Becomes true when the node stops.
    pub stopping: watch::Receiver<bool>,
}

/// The requests that go into one log entry.
#[derive(Default)]
struct EntryRequests {
    batches: Vec<(wire::Batch, oneshot::Sender<Result<wire::CollectResponse, Status>>)>,
    rotate: Option<(wire::Rotate, oneshot::Sender<Result<wire::Rotated, Status>>)>,
    posted: Vec<(wire::Posted, oneshot::Sender<Result<(), Status>>)>,
    sums: Vec<(InconclusiveSums, oneshot::Sender<()>)>,
    rows: usize,
    bytes: usize,
}

impl EntryRequests {
    fn add(&mut self, request: CollectorRequest) {
        match request {
            CollectorRequest::Batch(batch, reply) => {
                self.rows += batch.rows.len();
                self.bytes += batch.encoded_len();
                self.batches.push((batch, reply));
            }
            CollectorRequest::Rotate(rotate, reply) => self.rotate = Some((rotate, reply)),
            CollectorRequest::Posted(posted, reply) => {
                self.bytes += posted.encoded_len();
                self.posted.push((posted, reply));
            }
            CollectorRequest::Count(sums, reply) => {
                self.bytes += sums.encoded_len();
                self.sums.push((sums, reply));
            }
        }
    }

    /// Whether the entry can take no more requests. An entry holds at most one rotation, so a
    /// rotation fills it.
    const fn is_full(&self) -> bool {
        self.rotate.is_some() || self.rows >= MAX_ENTRY_ROWS || self.bytes >= ENTRY_BYTES
    }

    /// Whether the entry has only a few rows, and no request of an operator or a webhook.
    const fn can_wait(&self) -> bool {
        !self.is_full() && self.posted.is_empty() && 0 < self.rows && self.rows < AMPLE_ROWS
    }

    const fn is_empty(&self) -> bool {
        self.rotate.is_none() && self.bytes == 0
    }

    fn reject(self) {
        for (_, reply) in self.batches {
            // The requester may have gone away.
            let _ = reply.send(Err(not_collector()));
        }
        if let Some((_, reply)) = self.rotate {
            let _ = reply.send(Err(not_collector()));
        }
        for (_, reply) in self.posted {
            let _ = reply.send(Err(not_collector()));
        }
    }
}

/// The error that makes a sender look for the collector on another node.
pub(crate) fn not_collector() -> Status {
    Status::unavailable("this node is not the accounting collector")
}

impl Collector {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self, mut requests: mpsc::Receiver<CollectorRequest>) {
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut next_entry = Instant::now();
        loop {
            let mut gathered = EntryRequests::default();
            let batch_wait = self.batch_wait();
            tokio::select! {
                request = requests.recv() => match request {
                    Some(request) => gathered.add(request),
                    None => break,
                },
                _ = tick.tick() => {}
                () = sleep(batch_wait.unwrap_or(TICK)), if batch_wait.is_some() => {}
                _ = self.stopping.wait_for(|stopping| *stopping) => break,
            }
            while !gathered.is_full()
                && let Ok(request) = requests.try_recv()
            {
                gathered.add(request);
            }
            while gathered.can_wait()
                && let Ok(Some(request)) = timeout_at(next_entry, requests.recv()).await
            {
                gathered.add(request);
            }
            if gathered.rows > 0 {
                next_entry = Instant::now() + ROWS_SPACING;
            }
            self.step(gathered).await;
        }
        self.stop_exports();
        self.pipes.stop().await;
    }

    /// The time until this node must close a webhook batch, if the tick could be too late for it.
    fn batch_wait(&self) -> Option<Duration> {
        let wait = self.shared.next_batch_due()?.since(Timestamp::now());
        let is_needed = wait <= TICK && self.propose.leads(GroupId::ACCOUNTING).is_some();
        is_needed.then(|| wait.max(MIN_BATCH_WAIT))
    }

    /// Stops pipes and webhooks; the next collector takes them over.
    fn stop_exports(&self) {
        self.pipes.set(&wire::Layout::default());
        self.webhooks.set(&wire::Layout::default());
    }

    async fn step(&self, gathered: EntryRequests) {
        if self.propose.leads(GroupId::ACCOUNTING).is_none() {
            self.stop_exports();
            gathered.reject();
            return;
        }
        let mut layout = (self.layouts)();
        self.pipes.set(&layout);
        self.webhooks.set(&layout);
        let state = self.shared.applied_state();
        if *layout != *state.layout && !self.propose.has_active_configuration() {
            keep_stored_records(Arc::make_mut(&mut layout), &state.layout);
        }
        let now = Timestamp::now();
        let utc_offset_s = now.local().offset().seconds();
        // The very first entry assigns the log's ID, so it is proposed even if no file is
        // configured.
        let new_layout = (state.log_id.is_none() || *layout != *state.layout)
            .then(|| wire::Layout::clone(&layout));
        let due =
            state.rotations.due(now, utc_offset_s) || state.expiry_due.is_some_and(|at| at <= now);
        if gathered.is_empty() && new_layout.is_none() && !due {
            return;
        }
        let entry = wire::Entry {
            now_ms: now.as_millis(),
            utc_offset_s,
            pipe_max_bytes: Some(self.shared.pipe_max_bytes),
            layout: new_layout,
            batches: gathered.batches.iter().map(|(batch, _)| batch.clone()).collect(),
            rotate: gathered.rotate.as_ref().map(|(rotate, _)| rotate.clone()),
            founding: state.log_id.unwrap_or_else(rand::random),
            posted: gathered.posted.iter().map(|(posted, _)| posted.clone()).collect(),
            inconclusive: gathered.sums.iter().map(|(sums, _)| sums.clone()).collect(),
            ..wire::Entry::default()
        };
        let rotated = gathered.rotate.as_ref().map(|(rotate, _)| rotated(rotate, &state));
        if self.commit(&entry).await {
            self.respond(gathered, rotated);
        } else {
            gathered.reject();
        }
    }

    /// Proposes an entry. Returns false if it is not known to be applied, because this node lost
    /// leadership or is stopping. A leader without a quorum keeps waiting here, and its senders
    /// switch to the next leader.
    async fn commit(&self, entry: &wire::Entry) -> bool {
        let mut stopping = self.stopping.clone();
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let proposed = self.propose.propose(GroupId::ACCOUNTING, entry.encode_to_vec().into());
        tokio::pin!(proposed);
        loop {
            tokio::select! {
                result = &mut proposed => return result.is_ok(),
                _ = stopping.wait_for(|stopping| *stopping) => return false,
                _ = tick.tick() => {
                    if self.propose.leads(GroupId::ACCOUNTING).is_none() {
                        return false;
                    }
                }
            }
        }
    }

    /// Responds to the requests of an applied entry. The outcome of each batch is read from the
    /// high-water marks that the state machine has published.
    fn respond(&self, gathered: EntryRequests, rotated: Option<Result<wire::Rotated, Status>>) {
        let state = self.shared.applied_state();
        for (batch, reply) in gathered.batches {
            let last = wire::position(batch.rows.last().and_then(|row| row.position));
            let _ = reply.send(Ok(progress_response(&state, batch.partition, last)));
        }
        if let (Some((_, reply)), Some(rotated)) = (gathered.rotate, rotated) {
            let _ = reply.send(rotated);
        }
        for (_, reply) in gathered.posted {
            let _ = reply.send(Ok(()));
        }
        gathered.sums.into_iter().for_each(|(_, reply)| _ = reply.send(()));
    }
}

/// Undoes the changes of an outdated configuration that could delete the event stream, the history
/// or outcomes.
fn keep_stored_records(outdated: &mut wire::Layout, current: &wire::Layout) {
    if current.event_stream.is_some() {
        outdated.event_stream.clone_from(&current.event_stream);
    }
    outdated.history.clone_from(&current.history);
    outdated.outcome_days = current.outcome_days;
}

/// Builds the response for a sender that has sent rows up to `last`. It contains the partition's
/// high-water mark, and whether the sender must go back and resend from that mark.
pub(crate) fn progress_response(
    state: &AppliedState,
    partition: u32,
    last: OutboxPosition,
) -> wire::CollectResponse {
    let mark = state.marks.get(&wire::partition(partition)).copied().unwrap_or_default();
    wire::CollectResponse { partition, upto: Some(wire::position_of(mark)), rewind: mark < last }
}

fn rotated(rotate: &wire::Rotate, state: &AppliedState) -> Result<wire::Rotated, Status> {
    let mut files = state.layout.files.iter().filter(|file| file.command.is_empty());
    if !rotate.file.is_empty() && !files.any(|file| rotation::selects(rotate, file)) {
        return Err(Status::not_found(format!("no accounting file \"{}\"", rotate.file)));
    }
    Ok(wire::Rotated { files: state.rotations.selected_by(rotate) })
}
