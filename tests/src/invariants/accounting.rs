//! Invariant 4: exactly one accounting row per result, in files that are identical on all replicas.

use std::collections::{HashMap, HashSet};

use super::mail::resubmissions;
use super::{Invariant, RunCounts, Violation};
use crate::history::{History, Recipient, Replica, Row, Sent};

pub(super) fn check(history: &History, counts: &mut RunCounts) -> Vec<Violation> {
    let mut rows: HashMap<Recipient, Vec<bool>> = HashMap::new();
    for Row { recipient, delivered } in &history.rows {
        rows.entry(*recipient).or_default().push(*delivered);
    }
    counts.rows = history.rows.len();
    let mut found = Vec::new();
    found.extend(missing(history, &rows, counts));
    found.extend(twice(history, &rows, counts));
    found.extend(phantom_deliveries(history, &rows));
    found.extend(differing(&history.replicas));
    found
}

/// Finds accepted recipients without an accounting row. Queued recipients have no row yet, so it is
/// a violation only if more rows are missing than recipients are queued.
fn missing(
    history: &History,
    rows: &HashMap<Recipient, Vec<bool>>,
    counts: &mut RunCounts,
) -> Option<Violation> {
    let accepted = history.sent.iter().filter(|sent| sent.is_accepted());
    let all = accepted.flat_map(Sent::recipients);
    let missing: Vec<_> = all.filter(|recipient| !rows.contains_key(recipient)).collect();
    counts.rows_missing = missing.len().saturating_sub(history.queued);
    let wrong = if counts.rows_missing == 0 { &[][..] } else { &missing };
    Violation::about(Invariant::RowsOnce, "accepted recipients have no row", wrong)
}

fn twice(
    history: &History,
    rows: &HashMap<Recipient, Vec<bool>>,
    counts: &mut RunCounts,
) -> Option<Violation> {
    let repeats = resubmissions(history);
    let allowed = |recipient: &Recipient| 1 + repeats.get(&recipient.id).copied().unwrap_or(0);
    let over = rows.iter().filter(|(recipient, found)| found.len() > allowed(recipient));
    let mut wrong: Vec<_> = over.map(|(recipient, _)| *recipient).collect();
    wrong.sort();
    counts.rows_twice = wrong.len();
    Violation::about(Invariant::RowsOnce, "recipients have more than one terminal row", &wrong)
}

/// Finds delivery rows for deliveries that no receiver saw.
fn phantom_deliveries(
    history: &History,
    rows: &HashMap<Recipient, Vec<bool>>,
) -> Option<Violation> {
    let taken = history.transactions.iter().filter(|transaction| transaction.accepted);
    let came: HashSet<Recipient> = taken.flat_map(|t| t.recipients.iter().copied()).collect();
    let claims = rows.iter().filter(|(_, found)| found.contains(&true));
    let mut wrong: Vec<_> =
        claims.map(|(recipient, _)| *recipient).filter(|r| !came.contains(r)).collect();
    wrong.sort();
    Violation::about(Invariant::RowsOnce, "rows record deliveries that no receiver saw", &wrong)
}

fn differing(replicas: &[Replica]) -> Vec<Violation> {
    let Some((first, others)) = replicas.split_first() else { return Vec::new() };
    let mut found = Vec::new();
    for other in others {
        if let Some(what) = difference(first, other) {
            let nodes = format!("files of nodes {} and {}", first.node, other.node);
            found.push(Violation::new(Invariant::RowsOnce, format!("{nodes} differ: {what}")));
        }
    }
    found
}

fn difference(one: &Replica, other: &Replica) -> Option<String> {
    let names = |replica: &Replica| -> Vec<String> {
        replica.files.iter().map(|(name, _)| name.clone()).collect()
    };
    if names(one) != names(other) {
        return Some(format!("{:?} and {:?}", names(one), names(other)));
    }
    one.files.iter().zip(&other.files).find_map(|((name, a), (_, b))| {
        let same = a.iter().zip(b).take_while(|(a, b)| a == b).count();
        (a != b).then(|| {
            format!("{name}, {} and {} bytes, first difference at byte {same}", a.len(), b.len())
        })
    })
}
