//! Adds the rows of the accounting log to the queues of the layout's pipes.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::clock::Timestamp;
use convoy_message::Record;
use convoy_state::machine::{Changes, MachineError, View};
use convoy_state::pipes;
use tokio::sync::watch;

use crate::format::row::Format;
use crate::wire;

/// The pipes' part of the accounting group's state.
#[derive(Default)]
pub(super) struct PipeQueues {
    queues: Arc<Vec<wire::PipeQueue>>,
    /// The command, header line and row format of each configured pipe.
    formats: Vec<(Vec<String>, Bytes, Format)>,
}

impl PipeQueues {
    pub(super) fn open(view: &dyn View, layout: &wire::Layout) -> Result<Self, MachineError> {
        let mut opened = Self { queues: Arc::new(pipes::open(view)?), formats: Vec::new() };
        opened.set_layout(layout);
        Ok(opened)
    }

    pub(super) fn set_layout(&mut self, layout: &wire::Layout) {
        let format = |file: &wire::AcctFile| {
            let format = Format::new(file);
            (file.command.clone(), format.header().into(), format)
        };
        self.formats =
            layout.files.iter().filter(|it| !it.command.is_empty()).map(format).collect();
    }

    /// Removes the rows that the entry `index` acknowledges, and adds its new rows.
    pub(super) fn apply<'a>(
        &mut self,
        (index, entry): (u64, &wire::Entry),
        layout: &wire::Layout,
        rows: impl Iterator<Item = &'a Record>,
        changes: &mut dyn Changes,
    ) -> Result<(), MachineError> {
        if self.formats.is_empty() && self.queues.is_empty() {
            return Ok(());
        }
        let (mut queues, now) = (self.queues.to_vec(), Timestamp(entry.now_ms));
        if let Some(done) = &entry.pipe_done
            && let Some(queue) = queues.iter_mut().find(|it| pipes::command(it) == done.command)
        {
            pipes::acknowledge(queue, done, index, changes)?;
        }
        if let Some(max_bytes) = entry.pipe_max_bytes {
            pipes::configure(&mut queues, layout, now, changes);
            let rows: Vec<&Record> = rows.collect();
            for queue in &mut queues {
                let own = self.formats.iter().find(|(it, ..)| it == pipes::command(queue));
                let Some((_, header, format)) = own else { continue };
                let lines = format.rows(&rows, entry.utc_offset_s).map(|(_, line)| line.into());
                pipes::append(queue, index, header, lines, changes);
                pipes::limit(queue, max_bytes, now, changes)?;
            }
        }
        if queues != *self.queues {
            pipes::save(queues.clone(), changes);
            self.queues = Arc::new(queues);
        }
        Ok(())
    }

    /// Shows the queues to the tasks of the pipes, once their rows can be read from the store.
    pub(super) fn publish(&self, to: &watch::Sender<Arc<Vec<wire::PipeQueue>>>) {
        if !Arc::ptr_eq(&to.borrow(), &self.queues) {
            to.send_replace(Arc::clone(&self.queues));
        }
    }
}
