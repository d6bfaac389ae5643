//! Adds the rows of the accounting log to the event stream, if the layout has one.

use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_message::Record;
use convoy_state::events::{self, Retention};
use convoy_state::machine::{Changes, MachineError, View};

use crate::format::row::Format;
use crate::wire;

/// The event stream's part of the accounting group's state.
#[derive(Default)]
pub(super) struct EventStream {
    /// `None` while the stream is turned off.
    settings: Option<(Format, Retention)>,
    bounds: wire::EventBounds,
}

fn settings(layout: &wire::Layout) -> Option<(Format, Retention)> {
    let section = layout.event_stream.as_ref()?;
    let max_age = section.delete_after_s.map(Duration::from_secs);
    Some((Format::new(section), Retention { max_bytes: section.max_size_bytes, max_age }))
}

impl EventStream {
    pub(super) fn open(view: &dyn View, layout: &wire::Layout) -> Result<Self, MachineError> {
        Ok(Self { settings: settings(layout), bounds: events::bounds(view)?.unwrap_or_default() })
    }

    /// Switches to a new layout. Turning the stream off removes its events.
    pub(super) fn set_layout(&mut self, layout: &wire::Layout, changes: &mut dyn Changes) {
        let was_on = std::mem::replace(&mut self.settings, settings(layout)).is_some();
        if was_on && self.settings.is_none() {
            events::clear(&mut self.bounds, changes);
        }
    }

    /// Adds the new rows of an entry of the log `log_id`, and removes expired events.
    pub(super) fn apply<'a>(
        &mut self,
        (log_id, entry): (u64, &wire::Entry),
        rows: impl Iterator<Item = &'a Record>,
        changes: &mut dyn Changes,
    ) -> Result<(), MachineError> {
        let Some((format, retention)) = &self.settings else { return Ok(()) };
        self.bounds.log_id = log_id;
        let rows: Vec<&Record> = rows.collect();
        let lines = format.rows(&rows, entry.utc_offset_s).map(|(_, line)| line);
        let records = lines.map(|line| String::from_utf8_lossy(line.trim_ascii_end()).into_owned());
        events::append(&mut self.bounds, records, (Timestamp(entry.now_ms), *retention), changes)
    }

    /// When an entry is needed to remove old events.
    pub(super) fn due(&self) -> Option<Timestamp> {
        self.settings.as_ref().and_then(|(_, retention)| retention.due(&self.bounds))
    }
}
