//! Invariants 1 to 3 and 8: no mail is lost or changed, no rejected mail is delivered, and no mail
//! is duplicated without a fault.

use std::collections::{HashMap, HashSet};

use super::{Invariant, RunCounts, Tolerance, Violation, is_in_flight, is_unsettled};
use crate::history::{Fault, History, Recipient, Sent, Transaction};

/// The number of results that a session may have left uncommitted.
const MAX_UNCOMMITTED: usize = 2;

/// Every copy that a receiver accepted, by recipient, ordered by the time of the final dot.
type Copies<'a> = HashMap<Recipient, Vec<&'a Transaction>>;

pub(super) fn check(
    history: &History,
    tolerance: Tolerance,
    counts: &mut RunCounts,
) -> Vec<Violation> {
    let copies = copies(history);
    let bounced: HashSet<Recipient> =
        history.rows.iter().filter(|row| !row.delivered).map(|row| row.recipient).collect();
    let mut violations = lost(history, &copies, &bounced, counts);
    violations.extend(changed(history));
    violations.extend(refused(history, &copies));
    violations.extend(duplicates(history, &copies, tolerance, counts));
    counts.in_flight = in_flight(history, tolerance);
    violations
}

fn copies(history: &History) -> Copies<'_> {
    let mut copies: Copies<'_> = HashMap::new();
    for transaction in history.transactions.iter().filter(|t| t.accepted) {
        for recipient in &transaction.recipients {
            copies.entry(*recipient).or_default().push(transaction);
        }
    }
    for found in copies.values_mut() {
        found.sort_by_key(|transaction| transaction.dot);
    }
    copies
}

/// Counts, over all faults, the transactions that were between the final dot and the commit of
/// their result.
fn in_flight(history: &History, tolerance: Tolerance) -> usize {
    let at = |fault: &Fault| {
        history.transactions.iter().filter(|t| is_in_flight(t, fault, tolerance)).count()
    };
    history.faults.iter().map(at).sum()
}

fn lost(
    history: &History,
    copies: &Copies<'_>,
    bounced: &HashSet<Recipient>,
    counts: &mut RunCounts,
) -> Vec<Violation> {
    let mut unaccounted = Vec::new();
    for sent in &history.sent {
        if !sent.is_accepted() {
            let doubt = sent.attempts.iter().any(|attempt| attempt.result.is_in_doubt());
            counts.in_doubt += if doubt { usize::from(sent.recipients) } else { 0 };
            continue;
        }
        for recipient in sent.recipients() {
            counts.accepted += 1;
            if copies.contains_key(&recipient) {
                counts.delivered += 1;
            } else if bounced.contains(&recipient) {
                counts.bounced += 1;
            } else {
                unaccounted.push(recipient);
            }
        }
    }
    counts.queued = history.queued;
    counts.lost = unaccounted.len().saturating_sub(history.queued);
    if counts.lost == 0 {
        return Vec::new();
    }
    let what = format!("accepted, and neither delivered nor bounced; {} queued", history.queued);
    Violation::about(Invariant::NothingLost, &what, &unaccounted).into_iter().collect()
}

fn changed(history: &History) -> Option<Violation> {
    let changed = history.transactions.iter().filter(|t| !t.intact);
    let recipients: Vec<_> = changed.flat_map(|t| t.recipients.iter().copied()).collect();
    Violation::about(Invariant::BodiesIntact, "arrived changed or badly signed", &recipients)
}

fn refused(history: &History, copies: &Copies<'_>) -> Option<Violation> {
    let surely = |sent: &&Sent| {
        !sent.is_accepted() && !sent.attempts.iter().any(|attempt| attempt.result.is_in_doubt())
    };
    let refused = history.sent.iter().filter(surely).flat_map(Sent::recipients);
    let came: Vec<_> = refused.filter(|recipient| copies.contains_key(recipient)).collect();
    Violation::about(Invariant::RefusedStaysOut, "rejected, but delivered to a receiver", &came)
}

/// For each message, how many extra copies the load generator may have stored in the cluster by
/// resubmitting it.
pub(super) fn resubmissions(history: &History) -> HashMap<u32, usize> {
    let again = |sent: &Sent| {
        let stored = |n: &crate::history::Attempt| {
            n.result.is_in_doubt() || n.result == crate::history::SubmitResult::Accepted
        };
        sent.attempts.iter().filter(|attempt| stored(attempt)).count().saturating_sub(1)
    };
    history.sent.iter().map(|sent| (sent.id, again(sent))).filter(|(_, n)| *n > 0).collect()
}

/// Whether later results of its session may have been committed before this one, which a session
/// allows even within one partition. The fault must then have caused no more duplicates on that
/// connection than a session has uncommitted results.
fn may_be_overtaken(
    transaction: &Transaction,
    fault: &Fault,
    copies: &Copies<'_>,
    tolerance: Tolerance,
) -> bool {
    let is_exposed = |other: &Transaction| {
        other.connection == transaction.connection
            && other.dot < fault.from
            && is_unsettled(other, fault, tolerance)
    };
    let pairs = copies.values().flat_map(|found| found.windows(2));
    let repeated = pairs.filter(|pair| is_exposed(pair[0]) && fault.from <= pair[1].dot);
    is_exposed(transaction)
        && repeated.map(|pair| pair[0].dot).collect::<HashSet<_>>().len() <= MAX_UNCOMMITTED
}

fn duplicates(
    history: &History,
    copies: &Copies<'_>,
    tolerance: Tolerance,
    counts: &mut RunCounts,
) -> Option<Violation> {
    let repeats = resubmissions(history);
    let mut wrong = Vec::new();
    for (recipient, found) in copies {
        let mut by_source = repeats.get(&recipient.id).copied().unwrap_or(0);
        for pair in found.windows(2) {
            let (earlier, later) = (pair[0], pair[1]);
            let explained = earlier.replied.is_none()
                || history.faults.iter().any(|fault| {
                    fault.from <= later.dot
                        && (is_in_flight(earlier, fault, tolerance)
                            || may_be_overtaken(earlier, fault, copies, tolerance))
                });
            if explained {
                counts.duplicates += 1;
            } else if by_source > 0 {
                by_source -= 1;
                counts.repeated += 1;
            } else {
                counts.duplicates += 1;
                wrong.push((*recipient, earlier, later));
            }
        }
    }
    wrong.sort_by_key(|(recipient, ..)| *recipient);
    let (_, earlier, later) = wrong.first()?;
    let [earlier, later] = [earlier, later].map(|it| format!("{:?} by {:?}", it.dot, it.node));
    let what =
        format!("delivered again, and no fault explains it (first: at {earlier}, at {later})");
    let recipients: Vec<_> = wrong.iter().map(|(recipient, ..)| *recipient).collect();
    Violation::about(Invariant::NoDuplicates, &what, &recipients)
}
