//! Applying throttle settings: back-off modes of queues, and disabled source addresses.

use std::sync::Arc;

use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Restrain;
use prost::Message;

use super::members::{At, each};
use super::{decode, keys};
use crate::machine::{Answer, Changes, MachineError, Table, View};
use crate::meta::model::{self, BadRow, Cluster, read_word, word_row};

/// Loads the throttle settings from the state.
pub(super) fn open(view: &dyn View, cluster: &mut Cluster) -> Result<(), MachineError> {
    let words = Arc::make_mut(&mut cluster.restraints);
    each(view, keys::WORDS, |_, value| {
        let (subject, word) = read_word(decode::<proto::Restraint>(value)?)?;
        words.insert(subject, word);
        Ok(())
    })
}

/// Applies the acceptable settings of a change and returns their number.
pub(super) fn restrain(
    cluster: &mut Cluster,
    at: At,
    change: Restrain,
    changes: &mut dyn Changes,
) -> Result<Answer, BadRow> {
    let words = Arc::make_mut(&mut cluster.restraints);
    let taken = model::restrain(words, at.index, change, |subject, word| {
        let key = keys::word(subject);
        match word {
            Some(word) => {
                changes.put(Table::State, &key, &word_row(subject, word).encode_to_vec());
            }
            None => changes.delete(Table::State, &key),
        }
    })?;
    Ok(Answer::Changed(taken))
}
