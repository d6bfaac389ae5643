//! Applying throttle settings: back-off modes of queues, and disabled source addresses.

use std::sync::Arc;

use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Restrain;
use prost::Message;

use super::keys;
use super::machine::EntryInfo;
use super::rows::{decode, for_each_row};
use crate::machine::{Changes, CommandResult, MachineError, Table, View};
use crate::meta::model::{self, BadRow, Cluster, read_word, word_row};

/// Loads the throttle settings from the state.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    let words = Arc::make_mut(&mut cluster.restraints);
    for_each_row(view, keys::THROTTLES, |_, value| {
        let (subject, word) = read_word(decode::<proto::Restraint>(value)?)?;
        words.insert(subject, word);
        Ok(())
    })
}

/// Applies the throttle settings of a change, skipping those that are rejected, and returns how
/// many were accepted.
pub(super) fn restrain(
    cluster: &mut Cluster,
    at: EntryInfo,
    change: Restrain,
    changes: &mut dyn Changes,
) -> Result<CommandResult, BadRow> {
    let words = Arc::make_mut(&mut cluster.restraints);
    let taken = model::restrain(words, at.index, change, |subject, word| {
        let key = keys::throttle(subject);
        match word {
            Some(word) => {
                changes.put(Table::State, &key, &word_row(subject, word).encode_to_vec());
            }
            None => changes.delete(Table::State, &key),
        }
    })?;
    Ok(CommandResult::Changed(taken))
}
