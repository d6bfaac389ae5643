//! Reads of some recipients of a message, at a cost that does not depend on how many others it has.

use std::sync::Arc;

use bytes::Bytes;
use convoy_base::id::Locator;
use convoy_proto::storage as proto;
use convoy_state::api::DeliverySource as _;
use convoy_state::codec::{self, Unreadable};
use convoy_state::machine::{MachineError, Table};
use convoy_state::model::{Excerpt, LoadedMessage};
use convoy_state::partition::keys;
use prost::Message as _;

use super::reads::StateReader;
use crate::db::envelopes::IndexedRow;
use crate::queue::Queue;

type Result<T> = std::result::Result<T, MachineError>;

/// Message rows shorter than this are read each time instead of being cached.
const CACHED_ROW_BYTES: usize = 2048;
/// A read that includes a recipient with a number below this loads the complete message, which may
/// still be in memory. That covers nearly all mail, and at most this many queues of any message.
const FIRST_RECIPIENTS: u16 = 4;

/// Whether a read of these recipients loads the complete message.
fn reads_all(numbers: &[u16]) -> bool {
    numbers.iter().any(|number| *number < FIRST_RECIPIENTS)
}

impl Queue {
    pub(super) async fn read_excerpt(&self, at: Locator, numbers: &[u16]) -> Option<Excerpt> {
        let numbers = numbers.to_vec();
        self.read(at.group, move |state| state.excerpt(at, &numbers)).await
    }

    pub(super) async fn read_excerpt_and_body(
        &self,
        at: Locator,
        numbers: &[u16],
        max_bytes: u64,
    ) -> Option<(Excerpt, Option<Bytes>)> {
        if reads_all(numbers) {
            let LoadedMessage { stored, body } = self.load_whole(at, max_bytes).await?;
            return Some((Excerpt::of(stored, numbers), body));
        }
        let excerpt = self.read_excerpt(at, numbers).await?;
        if excerpt.waiting.is_empty() || excerpt.envelope.size_bytes > max_bytes {
            return Some((excerpt, None));
        }
        let body = self.read_body(at).await;
        // Without a fault, a missing body means that the message was finished between the reads.
        (body.is_some() || self.faults.of(at).is_some()).then_some((excerpt, body))
    }
}

impl StateReader<'_> {
    /// The row of a message, from which the recipients may have been removed.
    pub(super) fn short_row(&self, at: Locator) -> Result<Option<Vec<u8>>> {
        if let Some(cached) = self.cached_row(at)? {
            return Ok(Some(cached.short_row.clone()));
        }
        match self.row(Table::Message, &keys::message(at))? {
            Some(row) if row.len() >= CACHED_ROW_BYTES => {
                Ok(Some(self.index_row(at, row)?.short_row.clone()))
            }
            row => Ok(row),
        }
    }

    pub(super) fn excerpt(&self, at: Locator, numbers: &[u16]) -> Result<Option<Excerpt>> {
        let row = match self.cached_row(at)? {
            Some(cached) => cached,
            None => match self.row(Table::Message, &keys::message(at))? {
                Some(row) => self.index_row(at, row)?,
                None => return Ok(None),
            },
        };
        let numbers = Excerpt::select(numbers, row.count());
        let envelope = codec::read_envelope(&row.envelope_with(&numbers))?;
        let mut excerpt = Excerpt::new(at, envelope, numbers.clone());
        for number in numbers {
            let Some(row) = self.row(Table::Recipient, &keys::recipient(at, number))? else {
                continue;
            };
            let row = proto::RecipientRow::decode(row.as_slice());
            let row = row.map_err(|_| Unreadable("recipient"))?;
            // The recipient may have been moved to another queue since it was stored.
            excerpt.recipient_mut(number).queue = codec::read_queue_name(row.queue.clone())?;
            excerpt.waiting.push(codec::read_waiting(number, row)?);
        }
        Ok(Some(excerpt))
    }

    /// The cached row of a message, unless the message is finished.
    fn cached_row(&self, at: Locator) -> Result<Option<Arc<IndexedRow>>> {
        let Some(cached) = self.database.envelopes.get(at) else { return Ok(None) };
        Ok(self.row(Table::Message, &keys::open_count(at))?.map(|_| cached))
    }

    fn index_row(&self, at: Locator, row: Vec<u8>) -> Result<Arc<IndexedRow>> {
        let is_long = row.len() >= CACHED_ROW_BYTES;
        let row = Arc::new(IndexedRow::parse(row).map_err(|_| Unreadable("envelope"))?);
        // Only a message with several recipients has the count that `cached_row` looks for.
        if is_long && row.count() > 1 {
            self.database.envelopes.insert(at, Arc::clone(&row));
        }
        Ok(row)
    }
}

#[cfg(test)]
mod tests;
