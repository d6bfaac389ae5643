//! Decodes the row of a chunk: all of its events, or only those of some messages.
//!
//! A damaged row has no events, because an error would stop every reader at that chunk.

use bytes::Bytes;
use convoy_proto::accounting::{HistoryChunk, RecipientEvent};
use prost::{DecodeError, Message};

use super::details::annotation;
use crate::undecodable;

const ID_BYTES: u8 = 16;
/// The key and length with which the field `id` begins an encoded event.
const ID_HEADER: [u8; 2] = [0x0a, ID_BYTES];

/// Selects messages by id.
pub(super) type IsWanted<'a> = &'a dyn Fn(&[u8]) -> bool;

/// A [`HistoryChunk`] whose events are still encoded.
#[derive(Message)]
struct EncodedChunk {
    #[prost(bytes = "bytes", repeated, tag = "1")]
    events: Vec<Bytes>,
}

/// All events of the chunk with this segment and number, as they are stored.
pub(super) fn decode(at: (u64, u16), row: &[u8]) -> Vec<RecipientEvent> {
    or_empty(at, HistoryChunk::decode(row).map(|chunk| chunk.events))
}

/// The events of the wanted messages, each with the metadata that it shares with an earlier event.
pub(super) fn decode_wanted(
    at: (u64, u16),
    row: Bytes,
    is_wanted: IsWanted<'_>,
) -> Vec<RecipientEvent> {
    or_empty(at, EncodedChunk::decode(row).and_then(|chunk| chunk.select(is_wanted)))
}

impl EncodedChunk {
    fn select(&self, is_wanted: IsWanted<'_>) -> Result<Vec<RecipientEvent>, DecodeError> {
        let mut selected = Vec::new();
        for encoded in &self.events {
            let id = encoded.strip_prefix(&ID_HEADER).and_then(|it| it.get(..ID_BYTES.into()));
            if id.is_some_and(|id| !is_wanted(id)) {
                continue;
            }
            // Decoding from a slice copies the id, which would otherwise keep the row in memory.
            let mut event = RecipientEvent::decode(&encoded[..])?;
            if is_wanted(&event.id) {
                self.restore_metadata(&mut event)?;
                selected.push(event);
            }
        }
        Ok(selected)
    }

    /// Undoes [`super::details::share_metadata`].
    fn restore_metadata(&self, event: &mut RecipientEvent) -> Result<(), DecodeError> {
        if let Some(own) = event.details.as_mut().and_then(|details| details.annotation.as_mut())
            && let Some(index) = own.metadata_of.take()
            && let Some(earlier) = self.events.get(index as usize)
            && let Some(earlier) = annotation(&RecipientEvent::decode(&earlier[..])?)
        {
            own.metadata.clone_from(&earlier.metadata);
        }
        Ok(())
    }
}

fn or_empty(
    (segment, chunk): (u64, u16),
    decoded: Result<Vec<RecipientEvent>, DecodeError>,
) -> Vec<RecipientEvent> {
    decoded.unwrap_or_else(|error| {
        undecodable::log::<HistoryChunk>(&format_args!("chunk {segment}.{chunk}: {error}"));
        Vec::new()
    })
}

#[cfg(test)]
mod tests {
    use convoy_proto::accounting::{Annotation, EventDetails};

    use super::*;

    fn event(id: u8, metadata: &str, metadata_of: Option<u32>) -> RecipientEvent {
        let given = Annotation { metadata: metadata.into(), metadata_of, ..Annotation::default() };
        let details = EventDetails { annotation: Some(given), ..EventDetails::default() };
        RecipientEvent { id: vec![id; 16].into(), details: Some(details), ..Default::default() }
    }

    #[test]
    fn a_wanted_event_gets_its_metadata_from_one_that_is_not_wanted() {
        let events = vec![RecipientEvent::default(), event(1, "{}", None), event(2, "", Some(1))];
        let row = HistoryChunk { events }.encode_to_vec().into();
        assert_eq!(decode_wanted((0, 0), row, &|id| id == [2; 16]), [event(2, "{}", None)]);
    }

    #[test]
    fn the_events_of_other_messages_are_not_decoded() {
        let [mut damaged, intact] = [1, 2].map(|id| event(id, "", None).encode_to_vec());
        damaged.pop();
        let row = EncodedChunk { events: vec![damaged.into(), intact.into()] }.encode_to_vec();
        assert_eq!(decode((0, 0), &row), []);
        assert_eq!(decode_wanted((0, 0), row.into(), &|id| id == [2; 16]), [event(2, "", None)]);
    }
}
