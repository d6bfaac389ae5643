//! Looks up what the submitters have attached to queued messages, for an export.

use std::collections::{HashMap, HashSet};

use bytes::Bytes;
use convoy_proto::accounting::Annotation;

use super::details::annotation;
use super::index::Index;
use super::reader::open;
use crate::machine::{MachineError, View};

/// The annotations that the history has of these messages, by id. Each message is given with the
/// time of its acceptance.
///
/// # Errors
///
/// Fails if the state cannot be read.
pub fn annotations(
    view: &dyn View,
    messages: &[(Bytes, u64)],
) -> Result<HashMap<Bytes, Annotation>, MachineError> {
    let mut found = HashMap::new();
    let Some((_, bounds)) = open(view)? else { return Ok(found) };
    let mut index = Index::new(view, &bounds);
    let end = index.end();
    let wanted: HashSet<&[u8]> = messages.iter().map(|(id, _)| &id[..]).collect();
    for (id, accepted_ms) in messages {
        if found.contains_key(id) {
            continue;
        }
        for event in index.annotated_chunk(id, *accepted_ms, end, &|it| wanted.contains(it))? {
            found.extend(annotation(&event).map(|given| (event.id.clone(), given.clone())));
        }
    }
    Ok(found)
}
