//! The invariants of a run in which no fault destroys mail, checked once the cluster has recovered:
//! every recipient gets the result that it would get without faults, as a row and as an event.

use std::collections::HashSet;

use super::{Invariant, Violation};
use crate::history::{History, Recipient, Row, Sent};

/// Checks the result of every recipient, and the events of every node.
#[must_use]
pub fn check_results(history: &History) -> Vec<Violation> {
    let events =
        history.events.iter().map(|(node, events)| differing(*node, events, &history.rows));
    let mail = [bounced(history), unfinished(history), unsuppressed(history)];
    mail.into_iter().chain(events).flatten().collect()
}

fn bounced(history: &History) -> Option<Violation> {
    let refused = |sent: &Sent| -> Vec<Recipient> {
        sent.recipients().filter(|to| sent.refused.contains(&to.n)).collect()
    };
    let expected: HashSet<Recipient> = history.sent.iter().flat_map(refused).collect();
    let bounced = history.rows.iter().filter(|row| !row.delivered).map(|row| row.recipient);
    let wrong: Vec<_> = bounced.filter(|to| !expected.contains(to)).collect();
    Violation::about(Invariant::NothingBounced, "bounced, but no receiver rejects them", &wrong)
}

fn unfinished(history: &History) -> Option<Violation> {
    let finished: HashSet<Recipient> = history.rows.iter().map(|row| row.recipient).collect();
    let accepted = history.sent.iter().filter(|sent| sent.is_accepted()).flat_map(Sent::recipients);
    let waiting: Vec<_> = accepted.filter(|to| !finished.contains(to)).collect();
    Violation::about(Invariant::MailFlows, "without a result after the recovery", &waiting)
}

fn unsuppressed(history: &History) -> Option<Violation> {
    let suppressed: HashSet<&Recipient> = history.suppressed.iter().collect();
    let sent = history.transactions.iter().flat_map(|transaction| &transaction.recipients);
    let wrong: Vec<_> = sent.filter(|to| suppressed.contains(to)).copied().collect();
    Violation::about(Invariant::Suppressed, "suppressed, but sent to a receiver", &wrong)
}

fn differing(node: u8, events: &[Row], rows: &[Row]) -> Option<Violation> {
    let same = events.iter().zip(rows).take_while(|(event, row)| event == row).count();
    let counts = format!("{} events for {} rows", events.len(), rows.len());
    let what = format!("node {node} has {counts}, of which the first {same} agree");
    (events != rows).then(|| Violation::new(Invariant::EventsOnce, what))
}
