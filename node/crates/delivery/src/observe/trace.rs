//! SMTP transcripts of outbound connections. They go to the log, as far as the queue's settings
//! enable it, to operators who trace a queue's next connection, and to watches on messages.

use std::collections::HashMap;

use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_base::serial::Mutex;
use convoy_config::DomainSettings;
use convoy_proto::admin::watch_event::Event;
use convoy_smtp::client::ClientTranscriptLine;
use tokio::sync::mpsc;
use tracing::info;

use super::watch::Watches;

/// Maximum number of lines buffered per reader. Further lines are dropped.
const LINES_MAX: usize = 1000;
/// Maximum number of waiting readers.
const READERS_MAX: usize = 64;

/// A transcript line with its timestamp.
pub type TraceLine = (Timestamp, String);

/// The readers that are waiting to trace a queue's next connection.
#[derive(Debug, Default)]
pub(crate) struct Traces {
    waiting: Mutex<HashMap<QueueName, Vec<mpsc::Sender<TraceLine>>>>,
}

impl Traces {
    /// Subscribes to the transcript of the queue's next connection. Returns `None` if there are too
    /// many subscribers.
    pub(crate) fn subscribe(&self, queue: QueueName) -> Option<mpsc::Receiver<TraceLine>> {
        let mut waiting = self.waiting.lock();
        for readers in waiting.values_mut() {
            readers.retain(|reader| !reader.is_closed());
        }
        waiting.retain(|_, readers| !readers.is_empty());
        if waiting.values().map(Vec::len).sum::<usize>() >= READERS_MAX {
            return None;
        }
        let (sender, receiver) = mpsc::channel(LINES_MAX);
        waiting.entry(queue).or_default().push(sender);
        Some(receiver)
    }

    fn take(&self, queue: &QueueName) -> Vec<mpsc::Sender<TraceLine>> {
        self.waiting.lock().remove(queue).unwrap_or_default()
    }
}

/// The category of a transcript line, which selects the directive that enables logging it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineKind {
    Connection,
    Command,
    Resolution,
    Tls,
}

/// Writes the transcript of one connection to the log and to its subscribers.
#[derive(Debug)]
pub(crate) struct Transcript {
    number: u64,
    connections: bool,
    commands: bool,
    resolution: bool,
    tls: bool,
    readers: Mutex<Vec<mpsc::Sender<TraceLine>>>,
    /// The watches that follow the connection now.
    pub(crate) watches: Watches,
}

impl Transcript {
    /// Creates the transcript of connection `number`, attaching the queue's waiting subscribers.
    pub(crate) fn new(
        traces: &Traces,
        queue: &QueueName,
        settings: &DomainSettings,
        number: u64,
    ) -> Self {
        Self {
            number,
            connections: settings.log_connections,
            commands: settings.log_commands,
            resolution: settings.log_resolution,
            tls: settings.log_tls,
            readers: Mutex::new(traces.take(queue)),
            watches: Watches::default(),
        }
    }

    /// Creates a transcript that goes to a single reader and is not logged.
    pub(crate) fn for_reader(reader: mpsc::Sender<TraceLine>) -> Self {
        Self {
            number: 0,
            connections: false,
            commands: false,
            resolution: false,
            tls: false,
            readers: Mutex::new(vec![reader]),
            watches: Watches::default(),
        }
    }

    /// Whether the log or a subscriber needs commands and replies.
    pub(crate) fn wants_commands(&self) -> bool {
        self.commands || self.has_readers() || self.watches.has_any()
    }

    /// Reports an event to the watches that follow the connection.
    pub(crate) fn notify(&self, event: impl Fn() -> Event) {
        self.watches.send(self.number, event);
    }

    /// Whether an operator is tracing the connection.
    pub(crate) fn has_readers(&self) -> bool {
        !self.readers.lock().is_empty()
    }

    /// Writes a command or reply. As in PowerMTA, `>>>` marks received lines and `<<<` sent ones.
    pub(crate) fn line(&self, line: &ClientTranscriptLine) {
        match line {
            ClientTranscriptLine::Received(text) => {
                self.write(LineKind::Command, &format!(">>> {text}"))
            }
            ClientTranscriptLine::Sent(text) => {
                self.write(LineKind::Command, &format!("<<< {text}"))
            }
        }
    }

    pub(crate) fn write(&self, kind: LineKind, text: &str) {
        let logged = match kind {
            LineKind::Connection => self.connections,
            LineKind::Command => self.commands,
            LineKind::Resolution => self.resolution,
            LineKind::Tls => self.tls,
        };
        if logged {
            info!("({:>3}) {text}", self.number);
        }
        self.notify(|| Event::Line(text.to_owned()));
        let mut readers = self.readers.lock();
        if readers.is_empty() {
            return;
        }
        let now = Timestamp::now();
        readers.retain(|reader| !reader.is_closed());
        for reader in readers.iter() {
            // A slow reader misses lines; delivery never waits for it.
            drop(reader.try_send((now, text.to_owned())));
        }
    }
}
