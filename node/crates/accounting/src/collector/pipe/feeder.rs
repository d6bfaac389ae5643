//! The task of one pipe: runs its program, feeds it the rows of its queue, and stores its position.
//!
//! A program that exits, stops reading or cannot start is started again, with back-off. It gets the
//! rows that it may not have handled again, one at a time, so that a second failure repeats only
//! one row. A row on which it keeps failing moves to the end of the queue.

use std::collections::VecDeque;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_base::serial::Mutex;
use convoy_state::api::Propose;
use convoy_state::pipes::{self, Place, place};
use prost::Message as _;
use tokio::process::{Child, Command};
use tokio::sync::{oneshot, watch};
use tokio::time::{sleep, timeout};
use tracing::{error, warn};

use super::input::Input;
use crate::collector::status::SharedState;
use crate::format::row::Format;
use crate::wire;

/// How long a program may take to read the waiting rows once its pipe is to be closed, and to exit
/// after that.
const CLOSE_DELAY: Duration = Duration::from_secs(1);
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check how much a program has read, and to store its position.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often to check while it gets one row at a time.
const SINGLE_ROW_INTERVAL: Duration = Duration::from_millis(2);
/// A position that is not committed in this time is proposed again, or left to the next collector.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3);
/// The delay before a restart doubles between these bounds.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(250);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(15);
/// After so many failures on one row, the later rows overtake it.
const FAILURES_PER_ROW: u32 = 2;

#[derive(Clone, Debug, Default)]
pub(super) struct Stats {
    pub is_running: bool,
    /// The rows that the running program has read, but may not have handled.
    pub read: Vec<Place>,
    pub failures: u64,
    pub last_failure_ms: u64,
    pub last_error: String,
}

/// The queue of one pipe, as its task sees it.
#[derive(Clone)]
struct Queue {
    command: Vec<String>,
    shared: Arc<SharedState>,
    propose: Arc<dyn Propose>,
}

struct Row {
    at: Place,
    header: Bytes,
    text: Bytes,
}

impl Queue {
    /// The next rows after a place.
    async fn read(&self, after: Place) -> VecDeque<Row> {
        let id = {
            let queues = self.shared.pipe_queues.borrow();
            let own = queues.iter().find(|queue| pipes::command(queue) == self.command);
            own.filter(|it| it.rows > 0 && place(it.last) > after).map(|it| (it.id, it.removed))
        };
        let Some((id, removed)) = id else { return VecDeque::new() };
        let chunks = self.propose.pipe_chunks(id, after.max(place(removed))).await;
        let rows = chunks.iter().flat_map(|chunk| {
            pipes::rows(chunk).map(|(at, text)| Row {
                at,
                header: chunk.header.clone(),
                text: text.clone(),
            })
        });
        rows.filter(|row| row.at > after).collect()
    }

    /// Removes the rows up to a place on all replicas. Returns whether that is committed.
    async fn commit(&self, (index, n): Place, postpones_last: bool) -> bool {
        let (now, upto) = (Timestamp::now(), Some(wire::Position { index, n }));
        let entry = wire::Entry {
            now_ms: now.as_millis(),
            utc_offset_s: now.local().offset().seconds(),
            pipe_done: Some(wire::PipeDone { command: self.command.clone(), upto, postpones_last }),
            ..wire::Entry::default()
        };
        let proposed = self.propose.propose(GroupId::ACCOUNTING, entry.encode_to_vec().into());
        matches!(timeout(COMMIT_TIMEOUT, proposed).await, Ok(Ok(_)))
    }

    /// Commits the changes of the position, until its sender is dropped.
    async fn store_position(self, mut handled: watch::Receiver<Place>) {
        let (mut stored, mut is_open) = (Place::default(), true);
        while is_open {
            is_open = timeout(CHECK_INTERVAL, handled.wait_for(|_| false)).await.is_err();
            let position = *handled.borrow();
            if position > stored && self.commit(position, false).await {
                stored = position;
            }
        }
    }
}

pub(super) struct Feeder {
    definition: wire::AcctFile,
    queue: Queue,
    stats: Arc<Mutex<Stats>>,
    /// Closes when the pipe is to be closed.
    handle: oneshot::Sender<()>,
    /// The last row that the program has handled.
    handled: watch::Sender<Place>,
    /// The rows up to this one were in doubt after a failure.
    doubted: Place,
    /// The row on which the program has last failed, and how often.
    suspect: (Place, u32),
}

/// Why the feeding of a program has ended.
enum End {
    /// The pipe is being closed, or the next row has other columns.
    Finished,
    Exited(ExitStatus),
}

/// The operation on a program that failed, and the error.
struct Failure(&'static str, String);

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        Self("writing to", error.to_string())
    }
}

impl Feeder {
    /// Runs until the receiver of `handle` is dropped.
    pub(super) async fn run(
        definition: wire::AcctFile,
        shared: Arc<SharedState>,
        propose: Arc<dyn Propose>,
        stats: Arc<Mutex<Stats>>,
        handle: oneshot::Sender<()>,
    ) {
        let queue = Queue { command: definition.command.clone(), shared, propose };
        let (handled, position) = watch::channel(Place::default());
        let storing = queue.clone().store_position(position);
        let (doubted, suspect) = Default::default();
        let feeder = Self { definition, queue, stats, handle, handled, doubted, suspect };
        tokio::join!(feeder.keep_running(), storing);
    }

    async fn keep_running(mut self) {
        let longest = Duration::from_millis(self.definition.retry_interval_ms);
        let mut delay = Duration::ZERO;
        while !self.handle.is_closed() {
            let started = monotonic();
            let Err(Failure(doing, why)) = self.run_program().await else { continue };
            error!("error {doing} \"{}\": {why}", self.definition.command.join(" "));
            {
                let mut stats = self.stats.lock();
                stats.failures += 1;
                stats.last_failure_ms = Timestamp::now().as_millis();
                stats.last_error = format!("error {doing} the program: {why}");
            }
            delay = restart_delay(delay, monotonic() - started, longest);
            let _is_closed = timeout(delay, self.handle.closed()).await;
        }
    }

    async fn run_program(&mut self) -> Result<(), Failure> {
        let handled = *self.handled.borrow();
        let rows = self.queue.read(handled).await;
        let header = rows.front().map(|row| row.header.clone());
        let header = header.unwrap_or_else(|| Format::new(&self.definition).header().into());
        let spawned = self.spawn(header.clone(), handled).await;
        let (mut child, mut input) = spawned.map_err(|it| Failure("starting", it.to_string()))?;
        self.stats.lock().is_running = true;
        let end = self.feed(&mut child, &mut input, &header, rows).await;
        self.stats.lock().read.clear();
        let closed = input.close(matches!(end, Ok(End::Finished)));
        let is_done = match &end {
            Ok(End::Finished) => self.await_exit(child).await,
            Ok(End::Exited(status)) => {
                status.success() && closed.as_ref().is_ok_and(|(_, in_doubt)| in_doubt.len() == 1)
            }
            Err(_) => {
                drop(child);
                false
            }
        };
        self.stats.lock().is_running = false;
        let (handled, in_doubt) = closed?;
        self.handled.send_replace(handled);
        match in_doubt[..] {
            [.., last] if is_done => _ = self.handled.send_replace(last),
            [] => {}
            [only] => self.blame(only).await,
            [.., last] => self.doubted = self.doubted.max(last),
        }
        match end? {
            End::Finished => Ok(()),
            End::Exited(status) => Err(Failure("executing", status.to_string())),
        }
    }

    /// Counts a failure on one row.
    async fn blame(&mut self, at: Place) {
        self.doubted = self.doubted.max(at);
        self.suspect = (at, if self.suspect.0 == at { self.suspect.1 + 1 } else { 1 });
        if self.suspect.1 >= FAILURES_PER_ROW && self.queue.commit(at, true).await {
            self.handled.send_replace(at);
        }
    }

    /// Whether the program has finished its input. If it takes too long, it is killed.
    async fn await_exit(&self, mut child: Child) -> bool {
        let Ok(status) = timeout(EXIT_TIMEOUT, child.wait()).await else {
            let name = self.definition.command.join(" ");
            warn!("\"{name}\" did not exit after its input was closed, killing it");
            return false;
        };
        status.is_ok_and(|it| it.success())
    }

    async fn feed(
        &mut self,
        child: &mut Child,
        input: &mut Input,
        header: &Bytes,
        mut rows: VecDeque<Row>,
    ) -> Result<End, Failure> {
        let limit = Duration::from_millis(self.definition.write_timeout_ms);
        let mut changes = self.queue.shared.pipe_queues.subscribe();
        let (mut pushed, mut progress_at, mut closes_at) = (input.handled, monotonic(), None);
        loop {
            let now = monotonic();
            if input.check_progress()? {
                progress_at = now;
            } else if input.is_all_in_doubt() && waits_for_input(child) {
                while input.handle_first() {}
            } else if !input.has_unread_row() && now - progress_at > limit {
                // Without further rows there is no later read, but a row may take only so long.
                input.handle_first();
                progress_at = now;
            }
            self.handled.send_replace(input.handled);
            if rows.is_empty() && input.is_written() {
                rows = self.queue.read(pushed).await;
            }
            let is_careful = pushed <= self.doubted && input.has_unread_row();
            let may_push = input.is_written() && !is_careful;
            if may_push && let Some(row) = rows.pop_front_if(|row| row.header == *header) {
                progress_at = if input.has_unread_row() { progress_at } else { now };
                pushed = row.at;
                input.push(row.at, row.text);
            } else {
                let read: Vec<_> = input.in_doubt().collect();
                // The program may be working on the rows in its buffer.
                let allowed = if may_push { limit * read.len().max(1) as u32 } else { limit };
                self.stats.lock().read = read;
                if input.has_unread_row() && now - progress_at > allowed {
                    let why = format!("it did not read its input within {} s", limit.as_secs());
                    return Err(Failure("writing to", why));
                }
            }
            let is_read = input.is_written() && !input.has_unread_row();
            if is_read && (closes_at.is_some() || !rows.is_empty())
                || closes_at.is_some_and(|at| at <= now)
            {
                return Ok(End::Finished);
            }
            let is_hurried = is_careful || closes_at.is_some();
            tokio::select! {
                biased;
                status = child.wait() => return Ok(End::Exited(status?)),
                () = self.handle.closed(), if closes_at.is_none() => {
                    closes_at = Some(now + CLOSE_DELAY);
                }
                written = input.write(), if !input.is_written() => written?,
                _ = changes.changed() => {}
                () = sleep(if is_hurried { SINGLE_ROW_INTERVAL } else { CHECK_INTERVAL }) => {}
            }
        }
    }

    async fn spawn(&self, header: Bytes, handled: Place) -> io::Result<(Child, Input)> {
        let words = self.definition.command.split_first();
        let (program, arguments) = words.ok_or(io::ErrorKind::InvalidInput)?;
        let (input, stdin) = Input::open(header, handled)?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(stdin).stdout(Stdio::null()).kill_on_drop(true);
        // Starting a program waits for the disk, which the heartbeats on this thread must not do.
        let child = tokio::task::spawn_blocking(move || command.spawn()).await??;
        Ok((child, input))
    }
}

/// Whether a program is blocked in a read of its standard input. That is a later read too.
fn waits_for_input(child: &Child) -> bool {
    let read = |name| std::fs::read_to_string(format!("/proc/{}/{name}", child.id()?)).ok();
    read("wchan").is_some_and(|function| function.ends_with("pipe_read"))
        && read("syscall").is_some_and(|call| call.split(' ').nth(1) == Some("0x0"))
}

/// The delay after a run of length `ran`, given the previous delay. A long run ends the back-off.
fn restart_delay(previous: Duration, ran: Duration, retry_interval: Duration) -> Duration {
    let delay = if ran < MAX_RESTART_DELAY { 2 * previous } else { Duration::ZERO };
    delay.min(retry_interval).clamp(MIN_RESTART_DELAY, MAX_RESTART_DELAY)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_restart_delay_doubles_within_its_bounds() {
        for case in [
            [0, 0, 300_000, 250],
            [250, 10, 300_000, 500],
            [8000, 10, 300_000, 15_000],
            [8000, 15_000, 300_000, 250],
            [1000, 10, 1000, 1000],
            [250, 10, 0, 250],
        ] {
            let [previous, ran, retry_interval, expected] = case.map(Duration::from_millis);
            assert_eq!(restart_delay(previous, ran, retry_interval), expected, "{case:?}");
        }
    }
}
