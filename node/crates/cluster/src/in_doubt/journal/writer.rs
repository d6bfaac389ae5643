//! The thread that writes the in-doubt journal's file. No other thread uses the file after startup,
//! so a hung disk blocks only this one.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread::{self, JoinHandle};

use convoy_base::serial::{Mutex, Part, Scope};
use convoy_state::model::FinalDot;
use tokio::sync::watch;

use super::State;
use crate::in_doubt::record;

/// The file is compacted when it is larger than this and also more than twice as large as the
/// records of the open transactions.
pub(super) const COMPACT_BYTES: u64 = 1 << 20;

/// Appends the journal's unwritten records to its file.
pub(super) struct Writer {
    path: PathBuf,
    file: File,
    bytes: u64,
    /// The records of the current write.
    buffer: Vec<u8>,
    /// Whether the last write failed, so that a failure is logged only once.
    failed: bool,
}

impl Writer {
    /// Replaces the file at `path` with one that has only the `open` transactions.
    pub(super) fn create(path: &Path, open: &BTreeMap<u64, FinalDot>) -> io::Result<Self> {
        let (file, bytes) = rewrite(path, open)?;
        Ok(Self { path: path.to_owned(), file, bytes, buffer: Vec::new(), failed: false })
    }

    /// Starts the thread, which writes whenever it is unparked. After each write, even a failed
    /// one, it sets `written` to the first ticket that the write did not cover.
    pub(super) fn start(
        mut self,
        state: Arc<Mutex<State>>,
        written: watch::Sender<u64>,
    ) -> io::Result<JoinHandle<()>> {
        thread::Builder::new().name("in-doubt".to_owned()).spawn(move || {
            loop {
                written.send_replace(self.write(&state));
                if state.lock().is_closed {
                    break;
                }
                thread::park();
            }
            self.write(&state);
            if state.lock().open.is_empty() {
                // Empty the file. Otherwise, if its obsolete records were damaged, the next startup
                // would report lost data.
                let _emptied = self.file.set_len(0);
            }
        })
    }

    /// Writes the unwritten records, and compacts the file if it has grown too large. Returns the
    /// next ticket.
    fn write(&mut self, state: &Mutex<State>) -> u64 {
        let _step = Part::thread("in-doubt journal", Scope::Node).frequent().step();
        let mut state = state.lock();
        std::mem::swap(&mut state.unwritten, &mut self.buffer);
        let live = (state.recipients + state.open.len()) as u64 * record::RECORD_BYTES as u64;
        let is_too_large = self.bytes + self.buffer.len() as u64 > COMPACT_BYTES.max(2 * live);
        let (compact_to, next) = (is_too_large.then(|| state.open.clone()), state.next);
        drop(state);
        let written = self.append(compact_to.as_ref());
        self.buffer.clear();
        if let (Err(error), false) = (&written, self.failed) {
            let path = self.path.display();
            tracing::warn!(
                "cannot write {path}: {error}; after a crash, messages that are sent twice \
                 will not be listed as unknown"
            );
        }
        self.failed = written.is_err();
        next
    }

    /// Appends the buffer, and then rewrites the file with only `compact_to`, if that is given.
    fn append(&mut self, compact_to: Option<&BTreeMap<u64, FinalDot>>) -> io::Result<()> {
        self.file.write_all(&self.buffer)?;
        self.bytes += self.buffer.len() as u64;
        if let Some(open) = compact_to {
            (self.file, self.bytes) = rewrite(&self.path, open)?;
        }
        Ok(())
    }
}

/// Writes a new journal file with only the open transactions, and renames it over the old one.
fn rewrite(path: &Path, open: &BTreeMap<u64, FinalDot>) -> io::Result<(File, u64)> {
    let mut bytes = Vec::new();
    for (ticket, dot) in open {
        record::begin(&mut bytes, *ticket, dot);
    }
    let beside = path.with_extension("new");
    let mut file = OpenOptions::new().create(true).write(true).truncate(true).open(&beside)?;
    file.write_all(&bytes)?;
    std::fs::rename(&beside, path)?;
    Ok((file, bytes.len() as u64))
}
