//! The report has the replies that the receivers gave, by receiver and source address.
//!
//! Each reply that a fault may have cut off is identified, and widens the range that the report
//! must be in. Without such a fault, the numbers must be equal.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::time::Duration;

use super::{Invariant, Tolerance, Violation};
use crate::history::InterruptionKind::{Crash, Path, Quorum};
use crate::history::{At, History, Interruption, Recipient, Refusal};

/// How long after an interruption the nodes may still be looking for the collector.
const RECOVERY: Duration = Duration::from_secs(10);

/// Numbers of replies, each counted once for every recipient that it decides.
#[derive(Clone, Copy, Debug, Default)]
pub struct Replies {
    /// `250` after the final dot.
    pub accepted: u64,
    /// Negative replies.
    pub refused: u64,
}

/// The replies by the number of the receiver and by source address.
pub type Reported = BTreeMap<(u8, IpAddr), Replies>;

/// Checks the figures of a report against the history.
#[must_use]
pub fn check(history: &History, reported: &Reported, tolerance: Tolerance) -> Vec<Violation> {
    let (least, most) = bounds(history, tolerance);
    let mut found = Vec::new();
    for key in BTreeSet::from_iter(most.keys().chain(reported.keys())) {
        let all = [&least, reported, &most].map(|it| it.get(key).copied().unwrap_or_default());
        let kinds =
            [("accepted", all.map(|it| it.accepted)), ("refused", all.map(|it| it.refused))];
        for (kind, [least, count, most]) in kinds {
            if !(least..=most).contains(&count) {
                let (receiver, source) = key;
                let what = format!(
                    "receiver {receiver} has {kind} {least} to {most} from {source}, and the \
                     report has {count}"
                );
                found.push(Violation::new(Invariant::RepliesCounted, what));
            }
        }
    }
    found
}

/// The fewest and the most replies that a report may have.
fn bounds(history: &History, tolerance: Tolerance) -> (Reported, Reported) {
    let (mut least, mut most) = (Reported::new(), Reported::new());
    let accepted = || history.transactions.iter().filter(|it| it.accepted);
    let mut copies = HashMap::<Recipient, u32>::new();
    accepted().flat_map(|it| &it.recipients).for_each(|to| *copies.entry(*to).or_default() += 1);
    for transaction in accepted() {
        // A delivery whose result is lost is repeated, which `NoDuplicates` judges.
        let repeated = transaction.recipients.iter().filter(|to| copies[*to] > 1).count() as u64;
        // The copies for other recipients than those of the load cannot be matched.
        let settled = transaction.replied.map_or(At::MAX, |replied| replied + tolerance.settle);
        let cuts_off = |it: &Interruption| it.from <= settled && transaction.dot <= it.until;
        let certain = match history.interruptions.iter().any(cuts_off) {
            true => transaction.recipients.len() as u64,
            false => transaction.envelope_size,
        };
        let key = (transaction.receiver, transaction.source);
        least.entry(key).or_default().accepted += certain - repeated;
        most.entry(key).or_default().accepted += transaction.envelope_size;
    }
    for refusal in &history.refusals {
        let (fewest, highest) = times_counted(refusal, &history.interruptions, tolerance);
        let key = (refusal.receiver, refusal.source);
        least.entry(key).or_default().refused += fewest * refusal.recipients;
        most.entry(key).or_default().refused += highest * refusal.recipients;
    }
    (least, most)
}

/// The fewest and the most times that a report may count a refusal.
fn times_counted(refusal: &Refusal, all: &[Interruption], tolerance: Tolerance) -> (u64, u64) {
    let settled = refusal.ended.map_or(At::MAX, |ended| ended + tolerance.settle);
    let overlaps = |from: At, it: &Interruption| from <= settled && refusal.at <= it.until;
    let (mut is_lost, mut is_doubled) = (false, false);
    for it in all {
        is_lost |= it.kind == Crash && overlaps(unsent_since(it, all), it);
        is_lost |= refusal.read_by.is_none() && overlaps(it.from, it);
        // A result counts without its record if the node cannot learn that it was committed.
        is_doubled |= matches!(it.kind, Crash | Quorum) && overlaps(it.from, it);
    }
    (u64::from(!is_lost), 1 + u64::from(is_doubled))
}

/// Since when a node that crashes may have been unable to reach the collector.
fn unsent_since(crash: &Interruption, all: &[Interruption]) -> At {
    let hinders = |it: &&Interruption| it.kind != Path && crash.from <= it.until + RECOVERY;
    all.iter().filter(hinders).map(|it| it.from).fold(crash.from, At::min)
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    #[test]
    fn only_a_fault_that_can_cut_off_a_refusal_excuses_a_wrong_count() {
        let (source, s) = (IpAddr::from(Ipv4Addr::LOCALHOST), At::from_secs);
        // The refusal is sent at second 20.
        for (faults, was_read, expected) in [
            (&[][..], false, &[2][..]),
            (&[(Crash, 21, 22)], true, &[0, 2, 4]),
            (&[(Crash, 10, 11)], true, &[2]),
            (&[(Crash, 25, 26)], true, &[2]),
            (&[(Quorum, 10, 30), (Crash, 25, 26)], true, &[0, 2, 4]),
            (&[(Quorum, 10, 30)], true, &[2, 4]),
            (&[(Path, 10, 30)], true, &[2]),
            (&[(Path, 10, 30)], false, &[0, 2]),
        ] {
            let (at, ended, read_by) = (s(20), Some(s(20)), was_read.then_some(s(20)));
            let fault =
                |&(kind, from, until)| Interruption { kind, from: s(from), until: s(until) };
            let history = History {
                refusals: vec![Refusal { receiver: 0, source, recipients: 2, at, read_by, ended }],
                interruptions: faults.iter().map(fault).collect(),
                ..History::default()
            };
            let passes = |refused: &u64| {
                let replies = Replies { accepted: 0, refused: *refused };
                check(&history, &[((0, source), replies)].into(), Tolerance::default()).is_empty()
            };
            let passed = Vec::from_iter([0, 2, 4, 6].into_iter().filter(passes));
            assert_eq!(passed, expected, "{faults:?}");
        }
    }
}
