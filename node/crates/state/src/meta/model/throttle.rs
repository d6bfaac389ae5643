//! Proposing and storing throttle settings: back-off modes of queues, and disabled source
//! addresses.

use convoy_base::clock::Timestamp;
use convoy_proto::storage as proto;
use convoy_proto::storage::cluster_change::Kind;

use super::bad_row::BadRow;
use super::codec::{address, octets};
use crate::meta::change::Change;
use crate::meta::throttle::{ThrottleExpiry, ThrottleSetting, ThrottleTarget, Throttles};

/// The stored end time of a setting that never expires.
const NEVER: u64 = u64::MAX;

/// A proposed throttle setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ThrottleProposal {
    /// The queues, and optionally the source address, that the setting applies to.
    pub subject: ThrottleTarget,
    /// The setting. Its index is assigned when the log entry is applied.
    pub word: ThrottleSetting,
    /// Makes the change conditional (compare-and-set): it applies only if the queue's latest
    /// setting has this log position, where 0 means that there is no setting. An operator's change
    /// has `None` and always applies.
    pub instead_of: Option<u64>,
}

impl Change {
    /// Applies throttle settings and yields how many were accepted. The others were stale or
    /// exceeded the limit on the number of settings.
    #[must_use]
    pub fn restrain(said: &[ThrottleProposal]) -> Self {
        let said = said.iter().map(|one| proto::cluster_change::Said {
            word: Some(row(&one.subject, &one.word)),
            instead_of: one.instead_of,
        });
        Self::of(Kind::Restrain(proto::cluster_change::Restrain { said: said.collect() }))
    }
}

/// Encodes a throttle setting as a row.
pub(crate) fn row(subject: &ThrottleTarget, word: &ThrottleSetting) -> proto::Restraint {
    proto::Restraint {
        source: subject.source.map(octets).unwrap_or_default(),
        queues: subject.queues.clone(),
        holds: word.holds,
        since: word.since.0,
        end: match word.end {
            ThrottleExpiry::Configured => 0,
            ThrottleExpiry::Never => NEVER,
            ThrottleExpiry::At(at) => at.0,
        },
        reason: word.reason.clone(),
        index: word.index,
    }
}

/// Decodes a throttle setting from its row.
pub fn read(row: proto::Restraint) -> Result<(ThrottleTarget, ThrottleSetting), BadRow> {
    let source = match row.source.is_empty() {
        true => None,
        false => Some(address(&row.source).ok_or(BadRow("a source address"))?),
    };
    let end = match row.end {
        0 => ThrottleExpiry::Configured,
        NEVER => ThrottleExpiry::Never,
        at => ThrottleExpiry::At(Timestamp(at)),
    };
    let (holds, since, reason, index) = (row.holds, Timestamp(row.since), row.reason, row.index);
    Ok((
        ThrottleTarget { source, queues: row.queues },
        ThrottleSetting { holds, since, end, reason, index },
    ))
}

/// The number of low bits of a setting's index that number the settings within one log entry.
const IN_ENTRY_BITS: u32 = 16;

/// Applies the settings of the log entry with index `entry`, skipping those that are rejected.
/// Calls `changed` for each setting added or removed, and returns how many settings were accepted.
pub fn restrain(
    restraints: &mut Throttles,
    entry: u64,
    change: proto::cluster_change::Restrain,
    mut changed: impl FnMut(&ThrottleTarget, Option<&ThrottleSetting>),
) -> Result<u64, BadRow> {
    let mut taken = 0;
    for (number, said) in (0..1 << IN_ENTRY_BITS).zip(change.said) {
        let Some(row) = said.word else { continue };
        let (subject, word) = read(row)?;
        let word = ThrottleSetting { index: entry << IN_ENTRY_BITS | number, ..word };
        let Ok(gone) = restraints.apply(subject.clone(), word, said.instead_of) else { continue };
        taken += 1;
        gone.iter().for_each(|subject| changed(subject, None));
        changed(&subject, restraints.get(&subject));
    }
    Ok(taken)
}
