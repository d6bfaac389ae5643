//! The streamer: the task that sends the rows of this node's partitions to the collector.
//!
//! A stream starts by querying the collector's high-water mark for each partition. Batches are then
//! pipelined within a sliding window. A response either acknowledges rows, which the partition then
//! drops, or makes the streamer rewind. When a stream breaks, the next one queries the marks again,
//! so exactly the rows that the collector has not stored are resent. A stream also ends when
//! another node becomes the collector or the current one stops responding, because an old collector
//! may be partitioned from the cluster without knowing it.
//!
//! Two nodes may briefly stream the same partition, if one has not yet learned that it lost
//! leadership. Both send the same committed rows, and the collector accepts each row once.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::{GroupId, NodeId};
use convoy_base::serial::Mutex;
use convoy_message::RecordType;
use convoy_state::api::Outbox;
use convoy_state::codec::entry_size::OUTBOX_PAGE_BYTES;
use convoy_state::codec::{self, CollectedRow};
use convoy_state::model::{NEXT_ENTRY_WAIT, OutboxPosition, OutboxRow};
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt as _, StreamExt as _};
use tokio::sync::{mpsc, watch};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Channel;
use tonic::{Status, Streaming};
use tracing::warn;

use crate::wire;
use crate::wire::accounting_collector_client::AccountingCollectorClient;

/// Maximum number of rows in a batch.
const BATCH_ROWS: usize = 256;
/// Byte limit of a batch, which may be exceeded by one row.
const BATCH_BYTES: usize = OUTBOX_PAGE_BYTES;
/// Maximum number of rows in flight per partition.
const WINDOW_ROWS: usize = 2048;
/// Maximum number of batches in flight per partition. It is low enough that their responses can
/// never fill the connection's buffers.
const WINDOW_BATCHES: usize = 16;
/// Capacity of the request channel between this task and the connection.
const REQUEST_BUFFER: usize = 64;
/// How long rows accumulate before the outboxes are read again. Each pass reads every partition,
/// and each batch becomes a log entry of the accounting group.
const BATCH_DELAY: Duration = Duration::from_millis(200);
/// How long a few rows that only tell of new mail wait for those of its first attempts, which then
/// share their log entry.
const RECEIPTS_DELAY: Duration = Duration::from_secs(1);
/// More rows than this are worth a log entry.
const FEW_ROWS: usize = 8;
/// How often acknowledged rows are dropped and newly led partitions are picked up.
const TICK: Duration = Duration::from_millis(250);
/// Once this many rows are acknowledged, they are dropped from the outbox without waiting for the
/// next tick.
const ACKNOWLEDGE_ROWS: usize = 1000;
/// Timeout for dropping acknowledged rows: a partition without a quorum must not block the others.
const ACKNOWLEDGE_TIMEOUT: Duration = NEXT_ENTRY_WAIT.saturating_add(Duration::from_secs(5));
/// The stream is abandoned if the collector does not respond for this long.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
const BACKOFF_FIRST: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(5);
/// Connection errors are logged only once the backoff exceeds this. Shorter outages are normal at
/// startup and during a change of collector.
const BACKOFF_QUIET: Duration = Duration::from_secs(1);

/// The collector is not known or not reachable.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct NoCollector(pub String);

/// Finds the collector.
pub trait Connect: Send + Sync + 'static {
    /// The node currently believed to lead the accounting group.
    fn leader(&self) -> Option<NodeId>;

    /// A channel to the node that leads the accounting group now.
    fn collector(&self) -> BoxFuture<'_, Result<Channel, NoCollector>>;
}

/// The streaming progress of a partition, as shown to operators.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lag {
    /// Rows up to this position are on stable storage at the collector.
    pub acknowledged: OutboxPosition,
    /// Number of rows sent but not yet acknowledged.
    pub in_flight: usize,
}

/// The status that the streamer publishes.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    pub lags: HashMap<GroupId, Lag>,
    /// The error that currently prevents rows from being sent.
    pub error: Option<String>,
    /// Whether a caller has waited for all rows since the last tick, so that none is held back.
    pub is_awaited: bool,
}

impl Progress {
    /// The position up to which the collector is known to have the rows of a partition.
    pub(crate) fn collected(&self, group: GroupId) -> OutboxPosition {
        self.lags.get(&group).map(|lag| lag.acknowledged).unwrap_or_default()
    }
}

pub(crate) struct Streamer {
    pub outbox: Arc<dyn Outbox>,
    pub connect: Arc<dyn Connect>,
    pub progress: Arc<Mutex<Progress>>,
    /// Becomes true when the node stops.
    pub stopping: watch::Receiver<bool>,
}

/// The state of one partition within a stream.
#[derive(Debug)]
struct PartitionStream {
    phase: Phase,
    /// Whether the outbox may contain unsent rows.
    has_more: bool,
    /// When the unsent rows must be sent, if they are being held back.
    held_until: Option<Instant>,
    /// The row count of each unacknowledged batch, oldest first.
    in_flight: VecDeque<usize>,
    acknowledged: OutboxPosition,
    /// Number of acknowledged rows that the partition has not been asked to drop yet.
    to_drop: usize,
}

/// The phase of a partition's stream.
#[derive(Clone, Copy, Debug)]
enum Phase {
    /// Waiting for the collector to report its high-water mark.
    Querying,
    /// Rows up to this position have been sent.
    Sending(OutboxPosition),
    /// The collector rejected a batch and will also reject those sent after it. Once all their
    /// responses have arrived, sending resumes from the collector's high-water mark.
    Rewinding,
}

impl PartitionStream {
    const fn querying() -> Self {
        Self {
            phase: Phase::Querying,
            has_more: true,
            held_until: None,
            in_flight: VecDeque::new(),
            acknowledged: OutboxPosition { index: 0, n: 0 },
            to_drop: 0,
        }
    }

    /// Whether a response is outstanding.
    fn awaits_response(&self) -> bool {
        matches!(self.phase, Phase::Querying) || !self.in_flight.is_empty()
    }

    fn rows_in_flight(&self) -> usize {
        self.in_flight.iter().sum()
    }

    /// The position from which to send the next batch, if one may be sent now.
    fn ready(&self) -> Option<OutboxPosition> {
        let open = self.in_flight.len() < WINDOW_BATCHES && self.rows_in_flight() < WINDOW_ROWS;
        match self.phase {
            Phase::Sending(sent) if open && self.has_more => Some(sent),
            Phase::Sending(_) | Phase::Querying | Phase::Rewinding => None,
        }
    }

    /// Whether these unsent rows wait for others.
    fn holds_back(&mut self, rows: &[OutboxRow], now: Instant) -> bool {
        let are_few = !self.has_more && (1..=FEW_ROWS).contains(&rows.len());
        let can_wait = are_few && rows.iter().all(is_receipt);
        let until = self.held_until.unwrap_or(now + RECEIPTS_DELAY);
        self.held_until = (can_wait && now < until).then_some(until);
        self.held_until.is_some()
    }

    /// Handles a response, which says that rows up to `upto` are stored.
    fn on_response(&mut self, upto: OutboxPosition, rewind: bool) {
        match self.phase {
            Phase::Querying => {
                self.phase = Phase::Sending(upto);
                // The outbox may still hold rows that an earlier stream delivered. A nonzero
                // `to_drop` triggers a request to drop them.
                self.to_drop = usize::from(upto > OutboxPosition::default());
            }
            Phase::Sending(_) | Phase::Rewinding => {
                self.to_drop += self.in_flight.pop_front().unwrap_or(0);
                if rewind {
                    self.phase = Phase::Rewinding;
                }
            }
        }
        if matches!(self.phase, Phase::Rewinding) && self.in_flight.is_empty() {
            self.phase = Phase::Sending(upto);
            self.has_more = true;
        }
        self.acknowledged = self.acknowledged.max(upto);
    }
}

impl Streamer {
    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        let mut stopping = self.stopping.clone();
        let mut backoff = BACKOFF_FIRST;
        loop {
            let mut answered = false;
            let ended = tokio::select! {
                ended = self.stream(&mut answered) => ended,
                _ = stopping.wait_for(|stopping| *stopping) => return,
            };
            if answered {
                backoff = BACKOFF_FIRST;
            }
            if backoff > BACKOFF_QUIET {
                self.report_error(&ended);
            }
            tokio::select! {
                () = sleep(backoff) => {}
                _ = stopping.wait_for(|stopping| *stopping) => return,
            }
            backoff = (backoff * 2).min(BACKOFF_MAX);
        }
    }

    fn report_error(&self, ended: &NoCollector) {
        let mut progress = self.progress.lock();
        if progress.error.as_deref() != Some(ended.0.as_str()) {
            warn!("cannot send accounting rows to the collector, will retry: {ended}");
            progress.error = Some(ended.0.clone());
        }
        progress.lags.clear();
    }

    /// Runs one stream until it breaks, and returns the reason.
    async fn stream(&mut self, answered: &mut bool) -> NoCollector {
        let collector = self.connect.leader();
        match self.open().await {
            Ok((requests, responses)) => {
                let mut session = Session {
                    outbox: Arc::clone(&self.outbox),
                    connect: Arc::clone(&self.connect),
                    collector,
                    progress: Arc::clone(&self.progress),
                    requests,
                    partitions: HashMap::new(),
                    drops: FuturesUnordered::new(),
                    last_response: monotonic(),
                };
                session.run(responses, answered).await
            }
            Err(e) => e,
        }
    }

    async fn open(
        &self,
    ) -> Result<(mpsc::Sender<wire::CollectRequest>, Streaming<wire::CollectResponse>), NoCollector>
    {
        let opening = async {
            let channel = self.connect.collector().await?;
            let (requests, outgoing) = mpsc::channel(REQUEST_BUFFER);
            let responses = AccountingCollectorClient::new(channel)
                .collect(ReceiverStream::new(outgoing))
                .await
                .map_err(|status| stream_error(&status))?;
            Ok((requests, responses.into_inner()))
        };
        timeout(RESPONSE_TIMEOUT, opening).await.unwrap_or_else(|_| Err(timed_out()))
    }
}

fn stream_error(status: &Status) -> NoCollector {
    NoCollector(format!("the collector returned an error: {}", status.message()))
}

fn timed_out() -> NoCollector {
    NoCollector("the collector does not answer".into())
}

/// One open stream.
struct Session {
    outbox: Arc<dyn Outbox>,
    connect: Arc<dyn Connect>,
    /// The node to which the stream is connected.
    collector: Option<NodeId>,
    progress: Arc<Mutex<Progress>>,
    requests: mpsc::Sender<wire::CollectRequest>,
    partitions: HashMap<GroupId, PartitionStream>,
    /// Pending requests to drop acknowledged rows. They run concurrently, so that a partition
    /// without a quorum does not block the others.
    drops: FuturesUnordered<BoxFuture<'static, Dropped>>,
    /// The start of the response timeout: the later of when the last response arrived and when the
    /// streamer last saw that no response was outstanding.
    last_response: Instant,
}

/// The result of dropping acknowledged rows.
struct Dropped {
    group: GroupId,
    has_failed: bool,
}

/// The event that woke the session.
enum Event {
    Response(Result<Option<wire::CollectResponse>, Status>),
    Dropped(Dropped),
    Changed,
    Tick,
}

impl Session {
    async fn run(
        &mut self,
        mut responses: Streaming<wire::CollectResponse>,
        answered: &mut bool,
    ) -> NoCollector {
        let outbox = Arc::clone(&self.outbox);
        let mut tick = interval(TICK);
        tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
        // A change that occurs while this future is not being polled is not lost.
        let mut changed = outbox.changed();
        loop {
            if let Err(gone) = self.send().await {
                return gone;
            }
            self.publish_progress();
            let event = tokio::select! {
                response = responses.message() => Event::Response(response),
                Some(dropped) = self.drops.next() => Event::Dropped(dropped),
                () = &mut changed => Event::Changed,
                _ = tick.tick() => Event::Tick,
            };
            match event {
                Event::Changed => {
                    self.partitions
                        .values_mut()
                        .for_each(|partition_stream| partition_stream.has_more = true);
                    let outbox = &outbox;
                    changed = Box::pin(async move {
                        sleep(BATCH_DELAY).await;
                        outbox.changed().await;
                    });
                }
                Event::Tick => {
                    self.release_held_rows();
                    self.drop_acknowledged();
                    if let Some(left) = self.abandon_reason() {
                        return left;
                    }
                }
                Event::Dropped(dropped) => self.dropped(&dropped),
                Event::Response(Ok(Some(response))) => {
                    *answered = true;
                    if self.handle_response(&response) >= ACKNOWLEDGE_ROWS {
                        self.drop_acknowledged();
                    }
                }
                Event::Response(Ok(None)) => return NoCollector("the stream has ended".into()),
                Event::Response(Err(status)) => return stream_error(&status),
            }
            // Process all responses that have already arrived, so that the outboxes are read only
            // once for them.
            while let Some(Ok(Some(response))) = responses.message().now_or_never() {
                self.handle_response(&response);
            }
        }
    }

    fn release_held_rows(&mut self) {
        let (now, is_awaited) = (monotonic(), std::mem::take(&mut self.progress.lock().is_awaited));
        for partition_stream in self.partitions.values_mut() {
            if partition_stream.held_until.is_some_and(|until| is_awaited || until <= now) {
                (partition_stream.held_until, partition_stream.has_more) = (Some(now), true);
            }
        }
    }

    /// Returns the reason to abandon the stream, if there is one.
    fn abandon_reason(&mut self) -> Option<NoCollector> {
        if let Some(leader) = self.connect.leader()
            && self.collector != Some(leader)
        {
            return Some(NoCollector(format!("{leader} is the collector now")));
        }
        if !self.partitions.values().any(PartitionStream::awaits_response) {
            self.last_response = monotonic();
        }
        (self.last_response.elapsed() >= RESPONSE_TIMEOUT).then(timed_out)
    }

    /// Tracks which partitions this node leads, and sends as many rows as the windows allow.
    async fn send(&mut self) -> Result<(), NoCollector> {
        let led = self.outbox.led();
        self.partitions.retain(|group, _| led.contains(group));
        for group in led {
            if let Entry::Vacant(vacant) = self.partitions.entry(group) {
                vacant.insert(PartitionStream::querying());
                let question = wire::Question { partition: group.0 };
                self.request(wire::collect_request::Request::Question(question)).await?;
            }
            self.send_rows(group).await?;
        }
        Ok(())
    }

    async fn send_rows(&mut self, group: GroupId) -> Result<(), NoCollector> {
        while let Some(sent) = self.partitions.get(&group).and_then(PartitionStream::ready) {
            let rows = self.outbox.rows(group, sent, BATCH_ROWS).await;
            let batch = batch(group, sent, &rows);
            let Some(partition_stream) = self.partitions.get_mut(&group) else { break };
            // Guess whether the page was full. The outbox counts keys towards its page limit, so
            // the records of a full page total somewhat less than `BATCH_BYTES`; treat half the
            // limit as full.
            let bytes: usize = rows.iter().map(|row| row.record.len()).sum();
            partition_stream.has_more = rows.len() == BATCH_ROWS || bytes >= BATCH_BYTES / 2;
            if partition_stream.holds_back(&rows, monotonic()) {
                break;
            }
            let Some(last) = batch.rows.last().map(|row| row.position) else { break };
            partition_stream.phase = Phase::Sending(wire::position(last));
            partition_stream.in_flight.push_back(batch.rows.len());
            self.request(wire::collect_request::Request::Batch(batch)).await?;
        }
        Ok(())
    }

    async fn request(
        &mut self,
        request: wire::collect_request::Request,
    ) -> Result<(), NoCollector> {
        let request = wire::CollectRequest { request: Some(request) };
        self.requests.send(request).await.map_err(|_| NoCollector("the stream has ended".into()))
    }

    /// Handles a response. Returns the number of rows that the partition may now drop.
    fn handle_response(&mut self, response: &wire::CollectResponse) -> usize {
        self.last_response = monotonic();
        let group = wire::partition(response.partition);
        let Some(partition_stream) = self.partitions.get_mut(&group) else { return 0 };
        partition_stream.on_response(wire::position(response.upto), response.rewind);
        partition_stream.to_drop
    }

    /// Asks the partitions to drop the rows that the collector has stored, including those sent by
    /// an earlier leader. Rows that stay longer are not sent again, so a few are not worth a log
    /// entry.
    fn drop_acknowledged(&mut self) {
        for (group, partition_stream) in &mut self.partitions {
            let rows = std::mem::take(&mut partition_stream.to_drop);
            if rows == 0 {
                continue;
            }
            let (group, upto) = (*group, partition_stream.acknowledged);
            let outbox = Arc::clone(&self.outbox);
            self.drops.push(Box::pin(async move {
                let dropping = match rows {
                    ACKNOWLEDGE_ROWS.. => outbox.acknowledge(group, upto),
                    _ => outbox.acknowledge_later(group, upto),
                };
                let done = timeout(ACKNOWLEDGE_TIMEOUT, dropping).await;
                Dropped { group, has_failed: !matches!(done, Ok(Ok(()))) }
            }));
        }
    }

    fn dropped(&mut self, dropped: &Dropped) {
        if let Some(partition_stream) = self.partitions.get_mut(&dropped.group) {
            // If dropping failed, the rows are dropped at the next tick or by the partition's next
            // leader.
            partition_stream.to_drop += usize::from(dropped.has_failed);
        }
    }

    fn publish_progress(&self) {
        let lag = |partition_stream: &PartitionStream| Lag {
            acknowledged: partition_stream.acknowledged,
            in_flight: partition_stream.rows_in_flight(),
        };
        let mut progress = self.progress.lock();
        progress.error = None;
        progress.lags = self
            .partitions
            .iter()
            .map(|(group, partition_stream)| (*group, lag(partition_stream)))
            .collect();
    }
}

fn is_receipt(row: &OutboxRow) -> bool {
    match codec::read_row(&row.record) {
        Ok(CollectedRow::Acceptance(_)) => true,
        Ok(CollectedRow::Record(record)) => record.kind == RecordType::Receipt,
        Ok(CollectedRow::Delay(_)) | Err(_) => false,
    }
}

fn batch(group: GroupId, previous: OutboxPosition, rows: &[OutboxRow]) -> wire::Batch {
    let mut bytes = 0;
    let mut batch = wire::Batch {
        partition: group.0,
        previous: Some(wire::position_of(previous)),
        rows: Vec::with_capacity(rows.len()),
    };
    for row in rows {
        let position = Some(wire::position_of(wire::row_position(row)));
        let record = row.record.clone();
        bytes += record.len();
        batch.rows.push(wire::Row { position, record });
        if bytes >= BATCH_BYTES {
            break;
        }
    }
    batch
}

#[cfg(test)]
mod tests {
    use convoy_base::clock::Timestamp;
    use convoy_message::Record;

    use super::*;

    /// A batch that exceeds the maximum message size would be rejected and resent forever.
    #[test]
    fn batches_are_bounded() {
        let row = |index, length| OutboxRow { index, n: 0, record: vec![b'x'; length].into() };
        let check = |length, expected| {
            let rows: Vec<_> = (1..=100).map(|index| row(index, length)).collect();
            let batch = batch(GroupId::partition(0), OutboxPosition::default(), &rows);
            assert_eq!(batch.rows.len(), expected, "{length}");
        };
        check(10, 100);
        check(100 << 10, 3);
        check(5 << 20, 1);
    }

    #[test]
    fn only_a_few_receipts_wait_for_other_rows() {
        let row = |kind| {
            let record = codec::record(&Record::new(kind, Timestamp(0)));
            OutboxRow { index: 1, n: 0, record }
        };
        let (receipt, now) = (row(RecordType::Receipt), monotonic());
        let mut stream = PartitionStream { has_more: false, ..PartitionStream::querying() };
        let few = vec![receipt.clone(); FEW_ROWS];
        assert!(stream.holds_back(&few[..1], now));
        assert!(stream.holds_back(&few, now + RECEIPTS_DELAY / 2));
        assert!(!stream.holds_back(&few, now + RECEIPTS_DELAY));
        assert!(!stream.holds_back(&vec![receipt.clone(); FEW_ROWS + 1], now));
        assert!(!stream.holds_back(&[receipt, row(RecordType::Delivery)], now));
    }

    #[test]
    fn rejected_batch_rewinds_the_partition_after_all_responses() {
        let at = |index| OutboxPosition { index, n: 0 };
        let mut partition_stream = PartitionStream::querying();
        partition_stream.on_response(at(5), false);
        assert_eq!(partition_stream.ready(), Some(at(5)));
        partition_stream.in_flight.extend([10, 10]);
        partition_stream.phase = Phase::Sending(at(7));
        partition_stream.on_response(at(5), true);
        assert_eq!(partition_stream.ready(), None, "the second batch will be rejected too");
        partition_stream.on_response(at(5), true);
        assert_eq!(partition_stream.ready(), Some(at(5)));
    }
}
