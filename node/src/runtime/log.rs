//! The log writer. Lines have the form `YYYY-MM-DD HH:MM:SS text`, or are JSON objects, and go to
//! `log-file`, or to standard error if that is not set.
//!
//! Logging never blocks: lines go into a bounded channel, and a dedicated thread writes them. If
//! the channel is full or a write fails, lines are dropped and counted, and the count is logged as
//! soon as possible. Operator commands (rotate, reload) are never dropped.

mod file;
mod json;
mod tail;
mod text;
mod writer;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use convoy_base::clock::Timestamp;
use convoy_base::serial::Mutex;
use tokio::sync::oneshot;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

pub use self::file::LogSettings;
use self::writer::{Command, Item, LINE_CAPACITY};

/// Capacity of the command channel. Each command has a caller that waits for its result.
const COMMAND_CAPACITY: usize = 16;

/// The sending side, shared by the layer and the handle.
#[derive(Debug)]
struct Queue {
    lines: SyncSender<Item>,
    dropped: Arc<AtomicU64>,
    tail: tail::Tail,
}

/// The minimum level to log for an event's target. `openraft` is silenced because it logs internal
/// details (a message superseded by an election, or a failed write once for every group); the queue
/// logs what operators need to know. The DNSSEC validator would print whole packets each time that
/// a node asks whether its name servers return signatures.
fn min_level(target: &str) -> LevelFilter {
    if target.starts_with("convoy") || target.starts_with("mta") {
        LevelFilter::INFO
    } else if target.starts_with("openraft") || target.starts_with("hickory_net::dnssec") {
        LevelFilter::OFF
    } else {
        LevelFilter::WARN
    }
}

/// A `tracing` layer that turns events into log lines: Convoy's from level `info`, and those of
/// libraries from `warn`.
#[derive(Debug)]
pub struct LogLayer {
    queue: Arc<Queue>,
}

impl<S: Subscriber> Layer<S> for LogLayer {
    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let metadata = event.metadata();
        if *metadata.level() > min_level(metadata.target()) {
            return;
        }
        let (at, level, text) = (Timestamp::now(), *metadata.level(), text::of(event));
        self.queue.tail.push(at, level, &text);
        let line = Item::Line(at, level, text);
        if self.queue.lines.try_send(line).is_err() {
            self.queue.dropped.fetch_add(1, Ordering::Relaxed);
        }
    }
}

/// The handle of the log.
#[derive(Debug)]
pub struct Log {
    queue: Arc<Queue>,
    commands: SyncSender<Command>,
    thread: Mutex<Option<std::thread::JoinHandle<()>>>,
}

/// The error for a writer thread that has exited.
fn closed_error() -> io::Error {
    io::Error::other("the log has been closed")
}

impl Log {
    /// Opens the log and starts the writer thread.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened or the thread cannot be started.
    pub fn start(settings: LogSettings) -> io::Result<(Self, LogLayer)> {
        Self::start_with_capacity(settings, LINE_CAPACITY)
    }

    fn start_with_capacity(settings: LogSettings, capacity: usize) -> io::Result<(Self, LogLayer)> {
        let (lines, waiting): (_, Receiver<Item>) = sync_channel(capacity);
        let (commands, command_receiver) = sync_channel(COMMAND_CAPACITY);
        let dropped = Arc::new(AtomicU64::new(0));
        let queue =
            Arc::new(Queue { lines, dropped: Arc::clone(&dropped), tail: tail::Tail::default() });
        let target = file::Target::open(settings, Timestamp::now())?;
        let thread = std::thread::Builder::new()
            .name("log".to_owned())
            .spawn(move || writer::run(target, &waiting, &command_receiver, &dropped))?;
        let layer = LogLayer { queue: Arc::clone(&queue) };
        Ok((Self { queue, commands, thread: Mutex::new(Some(thread)) }, layer))
    }

    /// Rotates the log: `log` becomes `log.1`, and so on. Without `log-rotate`, it only reopens the
    /// file, which supports external rotation.
    ///
    /// # Errors
    ///
    /// Fails if a file cannot be renamed or opened.
    pub async fn rotate(&self) -> io::Result<()> {
        let (answer, answered) = oneshot::channel();
        self.command(Command::Rotate(answer))?;
        answered.await.map_err(|_| closed_error())?
    }

    /// Opens the file again by its name, which another program may have given to a new file.
    ///
    /// # Errors
    ///
    /// Fails if the file cannot be opened. The old one then stays in use.
    pub(crate) async fn reopen(&self) -> io::Result<()> {
        let (answer, answered) = oneshot::channel();
        self.command(Command::Reopen(answer))?;
        answered.await.map_err(|_| closed_error())?
    }

    /// The latest lines other than transcripts, oldest first.
    pub(crate) fn recent(&self) -> Vec<(Timestamp, Level, String)> {
        self.queue.tail.lines()
    }

    /// Applies new settings.
    ///
    /// # Errors
    ///
    /// Fails if the new file cannot be opened. The old one then stays in use.
    pub async fn configure(&self, settings: LogSettings) -> io::Result<()> {
        let (answer, answered) = oneshot::channel();
        self.command(Command::Configure(settings, answer))?;
        answered.await.map_err(|_| closed_error())?
    }

    /// Waits until all lines logged so far are written.
    ///
    /// # Errors
    ///
    /// Fails if the log has been closed.
    pub async fn flush(&self) -> io::Result<()> {
        let (answer, answered) = oneshot::channel();
        self.command(Command::Flush(answer))?;
        answered.await.map_err(|_| closed_error())
    }

    /// Writes the pending lines and stops the thread. Blocks until the writes are done.
    pub fn stop(&self) {
        let thread = self.thread.lock().take();
        if let Some(thread) = thread
            && self.command(Command::Stop).is_ok()
        {
            // If the thread panicked, the panic has already been printed, and there is no log left
            // to report it to.
            let _panicked = thread.join();
        }
    }

    fn command(&self, command: Command) -> io::Result<()> {
        self.commands.try_send(command).map_err(|_| closed_error())?;
        // If the channel is full, the thread is already awake.
        let _full = self.queue.lines.try_send(Item::Nudge);
        Ok(())
    }
}

impl Drop for Log {
    fn drop(&mut self) {
        self.stop();
    }
}

#[cfg(test)]
mod tests;
