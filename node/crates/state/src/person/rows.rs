//! Erases a person from the rows that a command names, in any group.

use std::collections::BTreeSet;

use convoy_proto::erasure::EraseRows;

use super::Person;
use crate::machine::{Changes, MachineError, Row, Table};

/// The key in [`Table::State`] that each erasure writes. It tells the store that the group's log
/// and files may hold erased data.
pub const MARK: &[u8] = b"erased";
pub(crate) const PAGE_BYTES: usize = 1 << 20;

/// The rows of one `Place`.
pub(crate) struct Rows {
    pub(crate) table: Table,
    pub(crate) from: &'static [u8],
    pub(crate) to: &'static [u8],
    /// Erases the person from a row, and returns the number of items that had the address.
    pub(crate) erase: fn(&Person, &Row, &mut dyn Changes) -> Result<u64, MachineError>,
}

/// What the rows of a tenant show to be its own.
#[derive(Default)]
pub struct Owned {
    /// Those of the addresses to erase that are its recipients.
    pub recipients: BTreeSet<String>,
    /// The masked VERP senders of its mail to them, and to people who were erased earlier.
    pub verp_senders: BTreeSet<String>,
}

impl Owned {
    /// The most VERP senders that an erasure follows.
    pub const MAX_SENDERS: usize = 1000;

    /// Adds what another part of the store has.
    pub fn add(&mut self, part: Self) {
        self.recipients.extend(part.recipients);
        self.verp_senders.extend(part.verp_senders);
        while self.verp_senders.len() > Self::MAX_SENDERS {
            self.verp_senders.pop_last();
        }
    }
}

pub(crate) fn key_after(rows: &[Row]) -> Option<Vec<u8>> {
    rows.last().map(|row| [&row.key[..], &[0]].concat())
}

/// Applies a command to the rows of its place. Returns the number of items that had the address.
pub(crate) fn erase_rows(
    command: &EraseRows,
    rows: Option<Rows>,
    changes: &mut dyn Changes,
) -> Result<u64, MachineError> {
    changes.put(Table::State, MARK, &[]);
    let subject = command.subject.as_ref().filter(|_| !command.keys.is_empty());
    let person = subject.and_then(|subject| Person::new(subject).ok());
    let Some((person, rows)) = person.zip(rows) else { return Ok(0) };
    let mut count = 0;
    for key in &command.keys {
        if let Some(value) = changes.get(rows.table, key)? {
            count += (rows.erase)(&person, &Row { key: key.to_vec(), value }, changes)?;
        }
    }
    Ok(count)
}
