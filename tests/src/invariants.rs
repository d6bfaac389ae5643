//! The invariants that a cluster must maintain under any fault, checked against the externally
//! observed history.
//!
//! 1. Every message accepted with `250` is delivered, bounced or still queued.
//! 2. A rejected message is never delivered.
//! 3. A message is delivered twice only if a fault occurred between its final dot and the commit of
//!    its result.
//! 4. Every result has exactly one accounting row, and all replicas of the accounting files are
//!    identical.
//! 5. Limits hold across the whole cluster.
//! 6. Nothing is sent in plaintext where TLS is required.
//! 7. No node replies `250` without a quorum.
//! 8. A delivered body equals the submitted one, and campaign mail has a valid DKIM signature.
//!
//! [`check_results`] adds those that hold once a cluster has recovered from its faults, and
//! [`replies::check`] compares its report with what the receivers have said.

mod accounting;
mod limits;
mod mail;
pub mod replies;
mod results;

use std::fmt;

use serde::{Deserialize, Serialize};

pub use self::limits::Peak;
pub use self::results::check_results;
use crate::history::{At, Fault, History, Recipient, Transaction};

/// The invariant that was violated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Invariant {
    /// An accepted message was lost.
    NothingLost,
    /// A message arrived with another body than was submitted, or without a valid signature.
    BodiesIntact,
    /// A rejected message was delivered.
    RefusedStaysOut,
    /// A message was delivered twice, and no fault explains it.
    NoDuplicates,
    /// An accounting row is missing, duplicated, or differs between replicas.
    RowsOnce,
    /// The cluster exceeded a limit for a receiver.
    Limits,
    /// Mail was sent in plaintext although TLS was required.
    Encrypted,
    /// A node replied `250` without a quorum.
    Quorum,
    /// A draining node rejected mail with a code other than `421`.
    Drain,
    /// Planned maintenance made an ordinary submission or delivery wait for too long.
    ShortPauses,
    /// Planned maintenance made an ordinary client's submission fail.
    NoErrors,
    /// An acknowledged change to a tenant, API key or suppression list is missing on a node.
    ChangesKept,
    /// A recipient bounced although its receiver would have accepted it.
    NothingBounced,
    /// A suppressed address got mail.
    Suppressed,
    /// A node's event stream differs from the accounting files.
    EventsOnce,
    /// The report lacks a reply that a receiver gave, or has one that none gave.
    RepliesCounted,
    /// A healthy majority did not accept, deliver or account for mail in time.
    MailFlows,
    /// Mail stayed in the queue although a connected majority had a node that could deliver it.
    MailLeaves,
    /// A floating listener accepted no mail although a connected majority had a node that could.
    ListenerAccepts,
    /// A leadership moved although no node was worse off than the others.
    NothingMoves,
    /// A faulty node kept a role for too long.
    HandOver,
    /// Mail caused a failed write, or its space was not freed in time.
    DiskSpace,
    /// Two nodes had one address at the same time.
    OneOwner,
    /// An address left a node without a cause.
    AddressStays,
    /// Mail left from another address than that of its virtual MTA, or its pool rerouted it.
    SameAddress,
    /// A planned move of an address caused a duplicate or a deferral.
    PlannedMove,
    /// After a power cut, a node did not start, reported damage, or had inconsistent files.
    Recovers,
    /// After a power cut, an export or a salvage failed or lacked mail.
    Rescue,
}

/// A violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Violation {
    /// The violated invariant.
    pub invariant: Invariant,
    /// A human-readable description.
    pub what: String,
    /// The affected recipients, limited to the first hundred.
    pub recipients: Vec<Recipient>,
}

impl Violation {
    const MAX_RECIPIENTS: usize = 100;

    /// A violation that is not about specific recipients.
    #[must_use]
    pub fn new(invariant: Invariant, what: impl Into<String>) -> Self {
        Self { invariant, what: what.into(), recipients: Vec::new() }
    }

    /// A violation that affects these recipients; `None` if the list is empty.
    #[must_use]
    pub fn about(invariant: Invariant, what: &str, recipients: &[Recipient]) -> Option<Self> {
        let shown = recipients.iter().take(Self::MAX_RECIPIENTS).copied().collect();
        let what = format!("{}: {what}", recipients.len());
        (!recipients.is_empty()).then_some(Self { invariant, what, recipients: shown })
    }
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}: {}", self.invariant, self.what)?;
        for (n, recipient) in self.recipients.iter().enumerate() {
            write!(f, "{}{recipient}", if n == 0 { " [" } else { " " })?;
        }
        if self.recipients.is_empty() { Ok(()) } else { f.write_str("]") }
    }
}

/// Tolerances for the timing uncertainty of the harness.
#[derive(Clone, Copy, Debug)]
pub struct Tolerance {
    /// The time after a reply within which a node is assumed to have committed the result.
    pub settle: At,
    /// The error in a receiver's timestamps. A receiver may see a connection end this long after
    /// the next one starts, and may see two events this much closer together than they really were.
    pub skew: At,
}

impl Default for Tolerance {
    fn default() -> Self {
        Self { settle: At::from_secs(2), skew: At::from_millis(250) }
    }
}

/// The counts of a run. They count recipients unless stated otherwise.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunCounts {
    /// Recipients accepted with `250`.
    pub accepted: usize,
    /// Accepted recipients that reached a receiver.
    pub delivered: usize,
    /// Accepted recipients that have a bounce row.
    pub bounced: usize,
    /// Recipients still queued at the end.
    pub queued: usize,
    /// Accepted recipients that were not delivered, bounced or queued.
    pub lost: usize,
    /// Recipients that were lost because the store of a single node was damaged, in a run in which
    /// `mtad --salvage` reported a loss.
    pub lost_and_reported: usize,
    /// Recipients whose final dot got no reply or a `4xx` reply.
    pub in_doubt: usize,
    /// Extra deliveries that were not caused by a resubmission.
    pub duplicates: usize,
    /// Extra deliveries caused by the load generator resubmitting a message.
    pub repeated: usize,
    /// Transactions that were between the final dot and the commit of their result when a fault
    /// occurred.
    pub in_flight: usize,
    /// Delivery and bounce rows in the accounting files.
    pub rows: usize,
    /// Results without an accounting row.
    pub rows_missing: usize,
    /// Results with more than one accounting row.
    pub rows_twice: usize,
    /// The peak value observed for each limit.
    pub peaks: Vec<Peak>,
}

/// The result of checking the invariants.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct CheckResult {
    /// The counts of the run.
    pub counts: RunCounts,
    /// The violations; empty if all invariants hold.
    pub violations: Vec<Violation>,
}

/// Checks all invariants.
#[must_use]
pub fn check_invariants(history: &History, tolerance: Tolerance) -> CheckResult {
    let mut counts = RunCounts::default();
    let mut violations = mail::check(history, tolerance, &mut counts);
    violations.extend(accounting::check(history, &mut counts));
    violations.extend(limits::check(history, tolerance, &mut counts));
    violations.extend(encrypted(history));
    violations.extend(quorum(history));
    CheckResult { counts, violations }
}

/// Whether the fault hit the sending node within `tolerance.settle` of this transaction's reply.
fn is_unsettled(transaction: &Transaction, fault: &Fault, tolerance: Tolerance) -> bool {
    let concerned = fault.node.is_none() || transaction.node.is_none();
    let concerned = concerned || fault.node == transaction.node;
    let settled = transaction.replied.is_some_and(|at| at + tolerance.settle < fault.from);
    concerned && transaction.accepted && transaction.dot <= fault.until && !settled
}

/// Whether the sending node may not yet have committed this transaction's result when the fault
/// occurred, provided that its session commits results in the order of their messages.
///
/// A session has at most two uncommitted results. So this result was committed if the second
/// following message on the connection ended before the fault. Otherwise, the result is assumed to
/// have been committed within `tolerance.settle` of the reply.
#[must_use]
pub fn is_in_flight(transaction: &Transaction, fault: &Fault, tolerance: Tolerance) -> bool {
    let recorded = transaction.recorded.is_some_and(|at| at < fault.from);
    is_unsettled(transaction, fault, tolerance) && !recorded
}

fn encrypted(history: &History) -> Vec<Violation> {
    let required = |receiver: u8| history.encrypted_only.contains(&receiver);
    let clear = |t: &&Transaction| required(t.receiver) && !t.encrypted;
    let messages = history.transactions.iter().filter(clear);
    let recipients: Vec<_> = messages.flat_map(|t| t.recipients.iter().copied()).collect();
    let invariant = Invariant::Encrypted;
    let mut found: Vec<_> =
        Violation::about(invariant, "sent in plaintext", &recipients).into_iter().collect();
    let envelopes: u32 = history
        .connections
        .iter()
        .filter(|connection| required(connection.receiver))
        .map(|connection| connection.plaintext_mails)
        .sum();
    if envelopes > 0 {
        found.push(Violation::new(invariant, format!("{envelopes} envelopes sent in plaintext")));
    }
    found
}

fn quorum(history: &History) -> Option<Violation> {
    let without = |sent: &crate::history::Sent| {
        sent.attempts.iter().any(|attempt| {
            let accepted = attempt.result == crate::history::SubmitResult::Accepted;
            let within = history.minorities.iter().any(|minority| {
                minority.node == attempt.node
                    && attempt.dot.is_some_and(|dot| dot >= minority.from)
                    && attempt.ended < minority.until
            });
            accepted && within
        })
    };
    let wrong = history.sent.iter().filter(|sent| without(sent));
    let recipients: Vec<_> = wrong.flat_map(crate::history::Sent::recipients).collect();
    Violation::about(Invariant::Quorum, "accepted by a node that had no quorum", &recipients)
}

#[cfg(test)]
mod tests;
