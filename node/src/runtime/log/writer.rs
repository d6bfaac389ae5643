//! The thread that writes the log.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::time::Duration;

use convoy_base::clock::{self, Timestamp};
use tokio::sync::oneshot;
use tracing::Level;

use super::file::{LogSettings, Target};

/// How often the idle thread wakes up to rotate at midnight and to report dropped lines.
const IDLE: Duration = Duration::from_secs(1);

/// Maximum number of lines to write between checks for commands.
const BATCH: usize = 1024;
/// Capacity of the channel of lines waiting to be written.
pub(super) const LINE_CAPACITY: usize = 16 * 1024;

/// A control command for the writer thread.
pub(crate) enum Command {
    Rotate(oneshot::Sender<io::Result<()>>),
    Reopen(oneshot::Sender<io::Result<()>>),
    Configure(LogSettings, oneshot::Sender<io::Result<()>>),
    Flush(oneshot::Sender<()>),
    Stop,
}

/// An item in the channel that the writer thread blocks on.
pub(crate) enum Item {
    Line(Timestamp, Level, String),
    /// Wakes the thread so that it checks for commands.
    Nudge,
}

/// Writes lines until a stop command arrives or all senders are dropped.
pub(super) fn run(
    mut target: Target,
    lines: &Receiver<Item>,
    commands: &Receiver<Command>,
    dropped: &AtomicU64,
) {
    loop {
        let ended = match lines.recv_timeout(IDLE) {
            Ok(item) => {
                write(&mut target, dropped, item);
                write_waiting(&mut target, lines, dropped, BATCH);
                false
            }
            Err(RecvTimeoutError::Timeout) => false,
            Err(RecvTimeoutError::Disconnected) => true,
        };
        rotate_at_midnight(&mut target, dropped, Timestamp::now());
        report_dropped(&mut target, dropped);
        count_error(dropped, target.flush());
        for command in commands.try_iter() {
            if execute(&mut target, lines, dropped, command) == Flow::Stop {
                return;
            }
        }
        if ended {
            return;
        }
    }
}

/// Writes up to `max_lines` pending lines.
fn write_waiting(
    target: &mut Target,
    lines: &Receiver<Item>,
    dropped: &AtomicU64,
    max_lines: usize,
) {
    for item in lines.try_iter().take(max_lines) {
        write(target, dropped, item);
    }
}

fn write(target: &mut Target, dropped: &AtomicU64, item: Item) {
    match item {
        Item::Line(at, level, text) => {
            rotate_at_midnight(target, dropped, at);
            count_error(dropped, target.write(at, level, &text));
        }
        Item::Nudge => {}
    }
}

/// Rotation deletes the oldest file, so it needs a time that is confirmed and was not corrected.
fn rotate_at_midnight(target: &mut Target, dropped: &AtomicU64, at: Timestamp) {
    if clock::is_confirmed() && at.agrees_with(Timestamp::now()) {
        count_error(dropped, target.rotate_at_midnight(at));
    }
}

/// Counts an I/O error as one dropped line, since there is nowhere else to report it.
fn count_error(dropped: &AtomicU64, result: io::Result<()>) {
    if result.is_err() {
        dropped.fetch_add(1, Ordering::Relaxed);
    }
}

/// Logs the number of lines dropped since the last such report.
fn report_dropped(target: &mut Target, dropped: &AtomicU64) {
    let lost = dropped.load(Ordering::Relaxed);
    if lost == 0 {
        return;
    }
    let text =
        format!("{lost} log line(s) were dropped here: the log could not be written in time");
    if target.write(Timestamp::now(), Level::WARN, &text).and_then(|()| target.flush()).is_ok() {
        dropped.fetch_sub(lost, Ordering::Relaxed);
    }
}

#[derive(PartialEq, Eq)]
enum Flow {
    Continue,
    Stop,
}

/// Executes a command, after writing the lines that were logged before it.
fn execute(
    target: &mut Target,
    lines: &Receiver<Item>,
    dropped: &AtomicU64,
    command: Command,
) -> Flow {
    write_waiting(target, lines, dropped, LINE_CAPACITY);
    report_dropped(target, dropped);
    count_error(dropped, target.flush());
    // The caller may have stopped waiting; the command is executed anyway.
    match command {
        Command::Rotate(answer) => drop(answer.send(target.rotate())),
        Command::Reopen(answer) => drop(answer.send(target.reopen())),
        Command::Configure(settings, answer) => {
            drop(answer.send(target.configure(settings, Timestamp::now())));
        }
        Command::Flush(answer) => drop(answer.send(())),
        Command::Stop => return Flow::Stop,
    }
    Flow::Continue
}
