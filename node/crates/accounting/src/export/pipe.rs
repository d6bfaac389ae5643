//! Accounting pipes: external programs that receive rows on their standard input. They run only on
//! the collector.
//!
//! A program may be slow, exit or fail to start. Rows that it cannot take are dropped for that pipe
//! (the files still have them), and accounting continues.

use std::collections::HashMap;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use convoy_base::serial::Mutex;
use convoy_state::watchdog::{Affects, Watchdog};
use tokio::io::AsyncWriteExt as _;
use tokio::process::{Child, ChildStdin, Command};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tracing::{error, warn};

use crate::format::row::Format;
use crate::wire;

/// Maximum bytes of rows buffered for one program, enough for a burst of about 200,000 deliveries.
const MAX_BUFFERED_BYTES: usize = 64 << 20;
/// How long a program may take to exit after its input is closed.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The pipe programs that are currently running.
#[derive(Debug, Default)]
pub(crate) struct Pipes {
    running: Mutex<HashMap<Vec<String>, PipeHandle>>,
}

#[derive(Debug)]
struct PipeHandle {
    definition: wire::AcctFile,
    /// The rows waiting for the program. The channel itself is unbounded; `waiting_bytes` is used
    /// to limit how much it holds.
    rows: mpsc::UnboundedSender<Vec<u8>>,
    waiting_bytes: Arc<AtomicUsize>,
    lost: Arc<AtomicU64>,
}

impl PipeHandle {
    fn add(&self, mut row: Vec<u8>) {
        row.shrink_to_fit();
        let bytes = row.len();
        let before = self.waiting_bytes.fetch_add(bytes, Ordering::Relaxed);
        if before + bytes > MAX_BUFFERED_BYTES || self.rows.send(row).is_err() {
            self.waiting_bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }
}

impl Pipes {
    /// Starts the pipes of the layout that are not running yet, and stops those that were removed
    /// or changed. Must be called inside the Tokio runtime.
    pub(crate) fn set(&self, layout: &wire::Layout, watchdog: &Watchdog) {
        let wanted = |d: &wire::AcctFile| layout.files.iter().any(|file| file == d);
        let mut running = self.running.lock();
        running.retain(|_, feed| wanted(&feed.definition));
        for file in layout.files.iter().filter(|file| !file.command.is_empty()) {
            running.entry(file.command.clone()).or_insert_with(|| start(file, watchdog));
        }
    }

    /// Queues a row for a program. The row is dropped if the program is not running or is too slow.
    pub(crate) fn feed(&self, command: &[String], row: Vec<u8>) {
        let running = self.running.lock();
        if let Some(feed) = running.get(command) {
            feed.add(row);
        }
    }
}

fn start(file: &wire::AcctFile, watchdog: &Watchdog) -> PipeHandle {
    let (rows, waiting) = mpsc::unbounded_channel();
    let (waiting_bytes, lost) = (Arc::<AtomicUsize>::default(), Arc::<AtomicU64>::default());
    let pipe = Pipe {
        name: file.command.join(" "),
        command: file.command.clone(),
        header: Format::new(file).header(),
        write_timeout: Duration::from_millis(file.write_timeout_ms),
        retry_interval: Duration::from_millis(file.retry_interval_ms),
        rows: waiting,
        waiting_bytes: Arc::clone(&waiting_bytes),
        lost: Arc::clone(&lost),
    };
    tokio::spawn(watchdog.watch("accounting pipe", Affects::ACCOUNTING, pipe.run()));
    PipeHandle { definition: file.clone(), rows, waiting_bytes, lost }
}

struct Pipe {
    /// The command line, for log messages.
    name: String,
    command: Vec<String>,
    header: Vec<u8>,
    write_timeout: Duration,
    retry_interval: Duration,
    rows: mpsc::UnboundedReceiver<Vec<u8>>,
    waiting_bytes: Arc<AtomicUsize>,
    lost: Arc<AtomicU64>,
}

/// Why a program stopped receiving rows.
enum PipeExit {
    /// The configuration or the leadership changed.
    Closed,
    /// The operation that failed, and the error.
    Failed(&'static str, String),
}

impl Pipe {
    async fn run(mut self) {
        loop {
            match self.feed_once().await {
                PipeExit::Closed => return,
                PipeExit::Failed(doing, why) => error!("error {doing} \"{}\": {why}", self.name),
            }
            if !self.discard_until_retry().await {
                return;
            }
        }
    }

    /// Waits for the next buffered row. Returns `None` once the pipe is closed.
    async fn next(&mut self) -> Option<Vec<u8>> {
        let row = self.rows.recv().await?;
        self.waiting_bytes.fetch_sub(row.len(), Ordering::Relaxed);
        Some(row)
    }

    /// Starts the program and feeds it rows until it fails or the pipe is closed.
    async fn feed_once(&mut self) -> PipeExit {
        let (mut child, mut input) = match self.spawn().await {
            Ok(started) => started,
            Err(e) => return PipeExit::Failed("starting", e.to_string()),
        };
        let mut next = Some(self.header.clone());
        while let Some(row) = next {
            if let Err(why) = self.write(&mut input, &row).await {
                return self.write_failed(child, why).await;
            }
            self.report_lost();
            next = tokio::select! {
                row = self.next() => row,
                status = child.wait() => {
                    let why = status.map_or_else(|e| e.to_string(), |s| s.to_string());
                    return PipeExit::Failed("executing", why);
                }
            };
        }
        drop(input);
        if timeout(EXIT_TIMEOUT, child.wait()).await.is_err() {
            warn!("\"{}\" did not exit after its input was closed, killing it", self.name);
        }
        PipeExit::Closed
    }

    async fn spawn(&self) -> std::io::Result<(Child, ChildStdin)> {
        let (program, arguments) =
            self.command.split_first().ok_or(std::io::ErrorKind::InvalidInput)?;
        let mut command = Command::new(program);
        command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::null()).kill_on_drop(true);
        // Starting a program waits for the disk, which the heartbeats on this thread must not do.
        let mut child = tokio::task::spawn_blocking(move || command.spawn()).await??;
        let input = child.stdin.take().expect("the input is piped");
        Ok((child, input))
    }

    async fn write(&self, input: &mut ChildStdin, row: &[u8]) -> Result<(), String> {
        let written = timeout(self.write_timeout, async {
            input.write_all(row).await?;
            input.flush().await
        });
        match written.await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(e)) => Err(e.to_string()),
            Err(_) => Err(format!(
                "the program did not read its input within {} s",
                self.write_timeout.as_secs()
            )),
        }
    }

    /// Handles a failed write. Waits briefly for the program's exit status, which may explain the
    /// failure.
    async fn write_failed(&self, mut child: Child, why: String) -> PipeExit {
        match timeout(Duration::from_secs(1), child.wait()).await {
            Ok(Ok(status)) => PipeExit::Failed("writing to", format!("{why} ({status})")),
            Ok(Err(_)) | Err(_) => PipeExit::Failed("writing to", why),
        }
    }

    /// Discards rows until the retry interval has passed. Returns false if the pipe has been
    /// closed.
    async fn discard_until_retry(&mut self) -> bool {
        let pause = sleep(self.retry_interval);
        tokio::pin!(pause);
        loop {
            tokio::select! {
                () = &mut pause => return true,
                row = self.next() => match row {
                    Some(_) => { self.lost.fetch_add(1, Ordering::Relaxed); }
                    None => return false,
                },
            }
        }
    }

    fn report_lost(&self) {
        let lost = self.lost.swap(0, Ordering::Relaxed);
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
            retry_interval_ms: 1,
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
        let lost = pipes.running.lock()[&command].lost.load(Ordering::Relaxed);
        assert!(lost > 0, "the buffer is unbounded");
    }
}
