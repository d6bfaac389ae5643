//! Chooses the alternative after a failed transaction, within the same attempt: fewer recipients,
//! or the next host (RFC 5321 5.1).
//!
//! The failure may be specific to the message, so the host is not skipped for the queue's other
//! mail. A message that the server may have accepted is never sent again here, and neither is one
//! whose reply names the message, its sender or its recipient as the cause.

use std::net::SocketAddr;

use crate::messages::BatchEnd;
use crate::observe::trace::LineKind;
use crate::outcome::judge::Verdict;
use crate::route::nodes::NodePath;
use crate::schedule::next_connection::Preference;
use crate::session::context::SessionContext;
use crate::session::next_step::{NextStep, TransferResult, pattern_step};
use crate::session::record::EndedTransaction;
use crate::smtp_connection::SmtpConnection;

/// Maximum number of hosts that refuse a message in one attempt. A provider that throttles a sender
/// gives the same reply on all of its hosts, and asking each would multiply the load.
const REFUSALS_MAX: u32 = 3;

/// What to try after a failed transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alternative {
    /// Reconnect and send at most this many recipients per transaction.
    FewerRecipients(usize),
    NextHost,
    /// Repeat the transaction with other nodes than those of `path`. The message `waits` instead if
    /// another one is already trying a second address after a block.
    OtherNode {
        path: NodePath,
        waits: bool,
    },
}

/// What has been tried for one batch.
#[derive(Default)]
pub(crate) struct Failover {
    pub(crate) tried: Vec<SocketAddr>,
    /// How many of those hosts gave a negative reply, as opposed to dropping the connection.
    refusals: u32,
    /// Whether some recipients got their result in an earlier transaction.
    pub(crate) has_reported: bool,
    /// The lowest number of recipients per transaction that has been tried.
    fewest: Option<usize>,
}

impl Failover {
    /// The alternative for a transaction, if it needs and has one.
    pub(super) fn choose(
        &self,
        session: &SessionContext,
        link: &SmtpConnection,
        ended: &EndedTransaction,
    ) -> Option<Alternative> {
        if link.driver.is_interrupted() || !ended.verdicts.iter().any(Verdict::tries_next_host) {
            return None;
        }
        let is_restrained = pattern_step(link).is_some()
            || session.must_wind_down()
            || session.is_disabled(link.local);
        let accepted = link.driver.client.accepted_before_failure();
        let is_fewer = accepted > 0 && self.fewest.is_none_or(|fewest| accepted < fewest);
        if is_fewer && ended.was_closed_at_rcpt() {
            let fewer = Alternative::FewerRecipients(accepted);
            if is_restrained {
                leave_to_next_connection(session, preference(link, fewer));
            }
            return (!is_restrained).then_some(fewer);
        }
        let most = session.settings.mx_connection_attempts.unwrap_or(u32::MAX) as usize;
        let may_go_on = self.tried.len() + 1 < most && self.refusals + 1 < REFUSALS_MAX;
        (may_go_on && link.scope.has_other_hosts && !is_restrained).then_some(Alternative::NextHost)
    }

    /// Records that `alternative` is being tried.
    pub(crate) fn note(
        &mut self,
        link: &SmtpConnection,
        ended: &EndedTransaction,
        alternative: Alternative,
    ) {
        let text = match alternative {
            Alternative::FewerRecipients(most) => {
                self.fewest = Some(most);
                format!("reconnecting to send at most {most} recipients per transaction")
            }
            Alternative::OtherNode { path, .. } => {
                format!("leaving {} to try another node", path.node)
            }
            Alternative::NextHost => {
                self.fewest = None;
                self.tried.push(link.host);
                let has_replied = ended.failure.as_ref().is_none_or(|f| f.answer().is_some());
                self.refusals += u32::from(has_replied);
                format!("leaving {} to try the next host", link.mta)
            }
        };
        link.driver.transcript.write(LineKind::Connection, &text);
    }

    /// Adjusts the result of the batch's last transaction for the earlier ones.
    pub(crate) fn finish(&self, last: TransferResult) -> TransferResult {
        let is_deferred = matches!(last.result, BatchEnd::Reported { later: Some(_) });
        let after = match last.after {
            // This host is no better than the preferred one.
            NextStep::Ready if is_deferred && !self.tried.is_empty() => NextStep::Quit,
            after => after,
        };
        // Reading the batch again finds the retry times of the earlier results.
        TransferResult { result: last.result.with_recipients_left(self.has_reported), after }
    }
}

/// The source address stays the same, because the failure may be greylisting.
pub(crate) const fn preference(link: &SmtpConnection, alternative: Alternative) -> Preference {
    let max_recipients = match alternative {
        Alternative::FewerRecipients(most) => Some(most),
        Alternative::NextHost | Alternative::OtherNode { .. } => None,
    };
    Preference { source: link.source, avoided: None, max_recipients, failed_on: None }
}

pub(crate) fn leave_to_next_connection(session: &SessionContext, preference: Preference) {
    session.memory(|it| it.preference = Some(preference));
}
