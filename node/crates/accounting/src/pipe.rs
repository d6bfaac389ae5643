//! Accounting pipes: external programs that receive rows on their standard input. They run only on
//! the collector.
//!
//! A program that exits, stops reading or cannot start is started again, with back-off, and gets
//! the rows that it has not begun to read. Rows that do not fit into the buffer meanwhile are lost
//! for that pipe (the files still have them), and accounting continues.

mod input;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_proto::admin::AcctPipe;
use convoy_state::watchdog::{Affects, Watchdog};
use tokio::process::{Child, Command};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{MissedTickBehavior, interval, sleep, timeout};
use tracing::{error, warn};

use self::input::Input;
use crate::format::row::Format;
use crate::wire;

/// Maximum bytes of rows buffered for one program, enough for a burst of about 200,000 deliveries.
const MAX_BUFFERED_BYTES: usize = 64 << 20;
/// How long a program may take to exit after its input is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);
/// How often to check how much a program has read.
const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// The delay before a restart doubles between these bounds.
const MIN_RESTART_DELAY: Duration = Duration::from_millis(250);
const MAX_RESTART_DELAY: Duration = Duration::from_secs(15);
/// How many stopped pipes keep their counts.
const MAX_STOPPED: usize = 64;

/// The pipes of this node, by command.
#[derive(Debug, Default)]
pub(crate) struct Pipes {
    all: Mutex<BTreeMap<Vec<String>, Entry>>,
}

#[derive(Debug, Default)]
struct Entry {
    /// `None` once the pipe has been removed, or another node has become the collector.
    handle: Option<PipeHandle>,
    stats: Arc<Mutex<Stats>>,
}

/// Dropping the handle closes the pipe.
#[derive(Debug)]
struct PipeHandle {
    definition: wire::AcctFile,
    /// The rows waiting for the program. The channel itself is unbounded; `waiting_bytes` is used
    /// to limit how much it holds.
    rows: mpsc::UnboundedSender<Bytes>,
    _open: oneshot::Receiver<()>,
}

#[derive(Debug, Default)]
struct Stats {
    /// After a change of the definition, the old program and the new one run for a moment.
    programs: usize,
    waiting_rows: u64,
    waiting_bytes: usize,
    lost_rows: u64,
    /// How many of the lost rows the log has reported.
    logged_rows: u64,
    failures: u64,
    last_failure_ms: u64,
    last_error: String,
}

impl Stats {
    fn remove(&mut self, row: &[u8]) {
        self.waiting_rows -= 1;
        self.waiting_bytes -= row.len();
    }

    fn lose(&mut self, row: &[u8]) {
        self.remove(row);
        self.lost_rows += 1;
    }
}

impl Pipes {
    /// Starts the pipes of the layout that are not running yet, and stops those that were removed
    /// or changed. Must be called inside the Tokio runtime.
    pub(crate) fn set(&self, layout: &wire::Layout, watchdog: &Watchdog) {
        let (mut all, mut stopped) = (self.all.lock(), 0);
        all.retain(|_, entry| {
            entry.handle.take_if(|handle| !layout.files.contains(&handle.definition));
            stopped += usize::from(entry.handle.is_none());
            entry.handle.is_some() || stopped <= MAX_STOPPED
        });
        for file in layout.files.iter().filter(|file| !file.command.is_empty()) {
            let Entry { handle, stats } = all.entry(file.command.clone()).or_default();
            handle.get_or_insert_with(|| start(file, Arc::clone(stats), watchdog));
        }
    }

    /// Queues a row for a program. The row is lost if the pipe is closed or its buffer is full.
    pub(crate) fn feed(&self, command: &[String], row: Vec<u8>) {
        let all = self.all.lock();
        let Some(entry) = all.get(command) else { return };
        let (mut stats, bytes) = (entry.stats.lock(), row.len());
        let send = |handle: &PipeHandle| handle.rows.send(row.into_boxed_slice().into()).is_ok();
        let has_room = stats.waiting_bytes + bytes <= MAX_BUFFERED_BYTES;
        if has_room && entry.handle.as_ref().is_some_and(send) {
            stats.waiting_rows += 1;
            stats.waiting_bytes += bytes;
        } else {
            stats.lost_rows += 1;
        }
    }

    /// The open pipes, and the closed ones that have lost rows.
    pub(crate) fn status(&self) -> Vec<AcctPipe> {
        let status = |(command, entry): (&Vec<String>, &Entry)| {
            let stats = entry.stats.lock();
            (entry.handle.is_some() || stats.lost_rows > 0).then(|| AcctPipe {
                node: 0,
                command: public_name(command),
                running: stats.programs > 0,
                waiting_rows: stats.waiting_rows,
                lost_rows: stats.lost_rows,
                failures: stats.failures,
                last_failure_ms: stats.last_failure_ms,
                last_error: stats.last_error.clone(),
            })
        };
        self.all.lock().iter().filter_map(status).collect()
    }
}

/// The program and the paths that follow it, such as a script's. Other arguments may be secret.
fn public_name(command: &[String]) -> String {
    let is_path = |word: &&String| word.starts_with('/') && !word.contains(char::is_whitespace);
    let shown = 1 + command.iter().skip(1).take_while(is_path).count();
    command[..shown].join(" ") + if shown < command.len() { " ..." } else { "" }
}

/// The delay after a run of length `ran`, given the previous delay. A long run ends the back-off.
fn restart_delay(previous: Duration, ran: Duration, retry_interval: Duration) -> Duration {
    let delay = if ran < MAX_RESTART_DELAY { 2 * previous } else { Duration::ZERO };
    delay.min(retry_interval).clamp(MIN_RESTART_DELAY, MAX_RESTART_DELAY)
}

fn start(file: &wire::AcctFile, stats: Arc<Mutex<Stats>>, watchdog: &Watchdog) -> PipeHandle {
    let (rows, waiting) = mpsc::unbounded_channel();
    let (handle, open) = oneshot::channel();
    let pipe = Pipe {
        name: file.command.join(" "),
        command: file.command.clone(),
        header: Format::new(file).header().into(),
        write_timeout: Duration::from_millis(file.write_timeout_ms),
        retry_interval: Duration::from_millis(file.retry_interval_ms),
        unread: VecDeque::new(),
        rows: waiting,
        handle,
        stats,
    };
    tokio::spawn(watchdog.watch("accounting pipe", Affects::ACCOUNTING, pipe.run()));
    PipeHandle { definition: file.clone(), rows, _open: open }
}

struct Pipe {
    /// The command line, for log messages.
    name: String,
    command: Vec<String>,
    header: Bytes,
    write_timeout: Duration,
    retry_interval: Duration,
    /// The rows that an earlier run has left unread. They precede `rows`.
    unread: VecDeque<Bytes>,
    rows: mpsc::UnboundedReceiver<Bytes>,
    /// Closes when the handle is dropped, even if rows are waiting.
    handle: oneshot::Sender<()>,
    stats: Arc<Mutex<Stats>>,
}

/// The operation on a program that failed, and the error.
struct Failure(&'static str, String);

impl Pipe {
    async fn run(mut self) {
        let mut delay = Duration::ZERO;
        loop {
            let started = monotonic();
            let Err(failure) = self.run_program().await else { break };
            self.report_failure(failure);
            self.report_lost();
            delay = restart_delay(delay, monotonic() - started, self.retry_interval);
            tokio::select! {
                () = self.handle.closed() => break,
                () = sleep(delay) => {}
            }
        }
        while let Some(row) = self.next().await {
            self.stats.lock().lose(&row);
        }
        self.report_lost();
    }

    /// Waits for the next row. Returns `None` once the pipe is closed and no row is left.
    async fn next(&mut self) -> Option<Bytes> {
        match self.unread.pop_front() {
            None => self.rows.recv().await,
            row => row,
        }
    }

    /// Runs the program until it fails or the pipe is closed, and requeues the unread rows.
    async fn run_program(&mut self) -> Result<(), Failure> {
        let (mut child, mut input) =
            self.spawn().await.map_err(|error| Failure("starting", error.to_string()))?;
        self.stats.lock().programs += 1;
        let result = self.feed(&mut child, &mut input).await;
        if result.is_ok() {
            input.close();
            if timeout(EXIT_TIMEOUT, child.wait()).await.is_err() {
                warn!("\"{}\" did not exit after its input was closed, killing it", self.name);
            }
        }
        input.drain();
        drop(child);
        self.forget_read(&mut input);
        let mut stats = self.stats.lock();
        stats.programs -= 1;
        for (row, is_partly_read) in input.into_rows().rev() {
            if is_partly_read {
                stats.lose(&row);
            } else {
                self.unread.push_front(row);
            }
        }
        result
    }

    async fn feed(&mut self, child: &mut Child, input: &mut Input) -> Result<(), Failure> {
        let (mut checks, mut progress_at) = (interval(CHECK_INTERVAL), monotonic());
        checks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut exit = std::pin::pin!(child.wait());
        loop {
            let wants_row = input.wants_row();
            tokio::select! {
                biased;
                _ = checks.tick() => {
                    if input.check_progress() {
                        progress_at = monotonic();
                        self.forget_read(input);
                        self.report_lost();
                    } else if wants_row {
                        // The program may be working on rows that a restart would lose.
                        progress_at = monotonic();
                    } else if monotonic() - progress_at > self.write_timeout {
                        let seconds = self.write_timeout.as_secs();
                        let why = format!("it did not read its input within {seconds} s");
                        return Err(Failure("writing to", why));
                    }
                }
                written = input.write(), if !wants_row => {
                    written.map_err(|error| Failure("writing to", error.to_string()))?;
                }
                row = self.next(), if wants_row => match row {
                    Some(row) => input.push(row),
                    None => return Ok(()),
                },
                status = &mut exit => {
                    let why = status.map_or_else(|e| e.to_string(), |s| s.to_string());
                    return Err(Failure("executing", why));
                }
            }
        }
    }

    async fn spawn(&self) -> io::Result<(Child, Input)> {
        let (program, arguments) = self.command.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let (input, stdin) = Input::open(self.header.clone())?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(stdin).stdout(Stdio::null()).kill_on_drop(true);
        // Starting a program waits for the disk, which the heartbeats on this thread must not do.
        let child = tokio::task::spawn_blocking(move || command.spawn()).await??;
        Ok((child, input))
    }

    fn forget_read(&self, input: &mut Input) {
        while let Some(row) = input.pop_read() {
            self.stats.lock().remove(&row);
        }
    }

    fn report_failure(&self, Failure(doing, why): Failure) {
        error!("error {doing} \"{}\": {why}", self.name);
        let mut stats = self.stats.lock();
        stats.failures += 1;
        stats.last_failure_ms = Timestamp::now().as_millis();
        stats.last_error = format!("error {doing} the program: {why}");
    }

    fn report_lost(&self) {
        let mut stats = self.stats.lock();
        let lost = stats.lost_rows - stats.logged_rows;
        stats.logged_rows = stats.lost_rows;
        drop(stats);
        if lost > 0 {
            warn!(
                "{lost} accounting records could not be passed to \"{}\" and were dropped",
                self.name
            );
        }
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::PermissionsExt as _;
    use std::path::Path;

    use super::*;

    fn script(directory: &Path, text: &str) -> Vec<String> {
        let path = directory.join("script");
        std::fs::write(&path, format!("#!/bin/sh\n{text}\n")).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        vec![path.display().to_string(), directory.join("out").display().to_string()]
    }

    fn layout(command: &[String]) -> wire::Layout {
        let columns =
            wire::Columns { r#type: "d".into(), names: vec!["type".into(), "rcpt".into()] };
        let file = wire::AcctFile {
            command: command.to_vec(),
            records: vec![columns],
            write_timeout_ms: 60_000,
            retry_interval_ms: 300_000,
            ..wire::AcctFile::default()
        };
        wire::Layout { files: vec![file], ..wire::Layout::default() }
    }

    /// Polls the script's output until it equals `expected`.
    async fn output_becomes(directory: &Path, expected: &str) {
        let path = directory.join("out");
        let wait = async {
            while std::fs::read_to_string(&path).unwrap_or_default() != expected {
                sleep(Duration::from_millis(5)).await;
            }
        };
        let read = || std::fs::read_to_string(&path);
        assert!(timeout(Duration::from_secs(20), wait).await.is_ok(), "{:?}", read());
    }

    #[tokio::test]
    async fn program_receives_the_header_then_the_rows_then_eof() {
        let directory = tempfile::tempdir().unwrap();
        let command = script(directory.path(), "cat > \"$1\"; echo end >> \"$1\"");
        let pipes = Pipes::default();
        pipes.set(&layout(&command), &Watchdog::default());
        for row in ["d,a\r\n", "d,b\r\n"] {
            pipes.feed(&command, row.into());
        }
        output_becomes(directory.path(), "type,rcpt\r\nd,a\r\nd,b\r\n").await;
        pipes.set(&wire::Layout::default(), &Watchdog::default());
        output_becomes(directory.path(), "type,rcpt\r\nd,a\r\nd,b\r\nend\n").await;
        pipes.feed(&command, "d,c\r\n".into());
    }

    #[tokio::test]
    async fn program_that_exits_is_restarted_with_a_header() {
        let directory = tempfile::tempdir().unwrap();
        // The first run reads one line and fails.
        let command = script(
            directory.path(),
            "if [ -e \"$1\" ]; then exec cat >> \"$1\"; fi; head -n 1 > \"$1\"; exit 3",
        );
        let pipes = Pipes::default();
        pipes.set(&layout(&command), &Watchdog::default());
        output_becomes(directory.path(), "type,rcpt\r\ntype,rcpt\r\n").await;
        pipes.feed(&command, "d,a\r\n".into());
        output_becomes(directory.path(), "type,rcpt\r\ntype,rcpt\r\nd,a\r\n").await;
    }

    #[tokio::test]
    async fn a_program_gets_every_row_of_a_burst() {
        const ROWS: usize = 30_000;
        let directory = tempfile::tempdir().unwrap();
        let command = script(directory.path(), "exec cat > \"$1\"");
        let pipes = Pipes::default();
        pipes.set(&layout(&command), &Watchdog::default());
        for _ in 0..ROWS {
            pipes.feed(&command, "d,a\r\n".into());
        }
        let expected = format!("type,rcpt\r\n{}", "d,a\r\n".repeat(ROWS));
        output_becomes(directory.path(), &expected).await;
    }

    #[tokio::test]
    async fn program_that_does_not_read_loses_rows_without_blocking() {
        let directory = tempfile::tempdir().unwrap();
        let command = script(directory.path(), "exec sleep 1000");
        let pipes = Pipes::default();
        pipes.set(&layout(&command), &Watchdog::default());
        for _ in 0..=MAX_BUFFERED_BYTES >> 20 {
            pipes.feed(&command, vec![b'x'; 1 << 20]);
        }
        let status = pipes.status().remove(0);
        assert_eq!((status.waiting_rows, status.lost_rows), (64, 1));
    }

    /// Polls the status until that of some pipe is as wanted.
    async fn status_when(pipes: &Pipes, is_wanted: impl Fn(&AcctPipe) -> bool) -> AcctPipe {
        for _ in 0..4000 {
            if let Some(status) = pipes.status().into_iter().find(&is_wanted) {
                return status;
            }
            sleep(Duration::from_millis(5)).await;
        }
        panic!("{:?}", pipes.status());
    }

    #[tokio::test]
    async fn a_failed_program_gets_each_row_once_and_in_order() {
        for (failure, error) in [
            ("exit 3", "exit status: 3"),
            ("kill -9 $$", "SIGKILL"),
            ("exec sleep 60", "did not read"),
            ("exec sleep 60 <&-", "did not read"),
        ] {
            let directory = tempfile::tempdir().unwrap();
            let text = format!(
                "read -r header; if [ -e \"$0\" ]; then exec cat >> \"$0\"; fi; \
                 read -r row; echo \"$row\" > \"$0\"; {failure}"
            );
            let out = directory.path().join("out").display().to_string();
            let command = ["/bin/sh".to_owned(), "-c".to_owned(), text, out];
            let (pipes, mut layout) = (Pipes::default(), layout(&command));
            layout.files[0].write_timeout_ms = 3000;
            pipes.set(&layout, &Watchdog::default());
            // The rows exceed the capacity of the pipe, and one is written only in part.
            let rows: Vec<_> = (0..30).map(|n| format!("d,{}\r\n", "x".repeat(n * 333))).collect();
            rows.iter().for_each(|row| pipes.feed(&command, row.as_bytes().to_vec()));
            output_becomes(directory.path(), &rows.concat()).await;
            let status = status_when(&pipes, |it| it.waiting_rows == 0).await;
            assert!(status.running && status.last_error.contains(error), "{status:?}");
            assert_eq!((status.command.as_str(), status.lost_rows), ("/bin/sh ...", 0));
        }
    }

    #[tokio::test]
    async fn rows_wait_for_a_missing_program_until_its_pipe_is_closed() {
        let directory = tempfile::tempdir().unwrap();
        let late = script(directory.path(), "exec cat > \"$1\"");
        let aside = directory.path().join("aside");
        std::fs::rename(&late[0], &aside).unwrap();
        let missing = vec![directory.path().join("missing").display().to_string()];
        let (pipes, mut both) = (Pipes::default(), layout(&late));
        both.files.extend(layout(&missing).files);
        pipes.set(&both, &Watchdog::default());
        for command in [&late, &missing] {
            pipes.feed(command, "d,a\r\n".into());
            let status =
                status_when(&pipes, |it| it.command == command.join(" ") && it.failures > 0).await;
            assert!(!status.running && status.last_error.contains("starting"), "{status:?}");
            assert_eq!((status.waiting_rows, status.lost_rows), (1, 0));
        }
        std::fs::rename(&aside, &late[0]).unwrap();
        output_becomes(directory.path(), "type,rcpt\r\nd,a\r\n").await;
        pipes.set(&layout(&late), &Watchdog::default());
        let status = status_when(&pipes, |it| it.lost_rows == 1).await;
        assert_eq!((&status.command, status.waiting_rows), (&missing[0], 0));
    }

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
