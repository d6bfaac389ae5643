//! Words about restraints on queues, as they are proposed and kept.

use super::codec::{address, octets};
use super::*;
use crate::meta::throttle::{End, Restraints, Subject, Word};

/// How the end of a restraint is written that has none.
const NEVER: u64 = u64::MAX;

/// A word on its way into the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Said {
    /// What it is about.
    pub subject: Subject,
    /// The word. Its index is given to it by the log.
    pub word: Word,
    /// It counts only if the last word about its queue has this index, 0 if there is none. An
    /// operator's counts in any case.
    pub instead_of: Option<u64>,
}

impl Change {
    /// Says words about restraints; gives how many were taken. The others came late, or there is no
    /// place for them.
    #[must_use]
    pub fn restrain(said: &[Said]) -> Self {
        let said = said.iter().map(|one| proto::cluster_change::Said {
            word: Some(row(&one.subject, &one.word)),
            instead_of: one.instead_of,
        });
        change(Kind::Restrain(proto::cluster_change::Restrain { said: said.collect() }))
    }
}

/// A word as a row.
pub(crate) fn row(subject: &Subject, word: &Word) -> proto::Restraint {
    proto::Restraint {
        source: subject.source.map(octets).unwrap_or_default(),
        queues: subject.queues.clone(),
        holds: word.holds,
        since: word.since.0,
        end: match word.end {
            End::Configured => 0,
            End::Never => NEVER,
            End::At(at) => at.0,
        },
        reason: word.reason.clone(),
        index: word.index,
    }
}

/// Reads a row.
pub fn read(row: proto::Restraint) -> Result<(Subject, Word), BadRow> {
    let source = match row.source.is_empty() {
        true => None,
        false => Some(address(&row.source).ok_or(BadRow("a source address"))?),
    };
    let end = match row.end {
        0 => End::Configured,
        NEVER => End::Never,
        at => End::At(Timestamp(at)),
    };
    let (holds, since, reason, index) = (row.holds, Timestamp(row.since), row.reason, row.index);
    Ok((Subject { source, queues: row.queues }, Word { holds, since, end, reason, index }))
}

/// Words of one entry are told apart by the low bits of their index.
const IN_ENTRY_BITS: u32 = 16;

/// Takes the words that count, out of the log entry with this index, and tells what has changed;
/// gives their number.
pub fn restrain(
    restraints: &mut Restraints,
    entry: u64,
    change: proto::cluster_change::Restrain,
    mut changed: impl FnMut(&Subject, Option<&Word>),
) -> Result<u64, BadRow> {
    let mut taken = 0;
    for (number, said) in (0..1 << IN_ENTRY_BITS).zip(change.said) {
        let Some(row) = said.word else { continue };
        let (subject, word) = read(row)?;
        let word = Word { index: entry << IN_ENTRY_BITS | number, ..word };
        let Ok(gone) = restraints.say(subject.clone(), word, said.instead_of) else { continue };
        taken += 1;
        gone.iter().for_each(|subject| changed(subject, None));
        changed(&subject, restraints.get(&subject));
    }
    Ok(taken)
}
