//! The first transaction on a connection that was taken over from another queue.
//!
//! The server may have closed the connection, or may accept only one domain or tenant on each. A
//! refusal of the envelope therefore says nothing about the message: it is not recorded and not
//! matched against reply patterns, and the message is sent on a new connection.

use convoy_smtp::client::{Phase, RcptResult, RemoteReply};

use crate::observe::trace::LineKind;
use crate::schedule::next_connection::Preference;
use crate::session::context::SessionContext;
use crate::smtp_connection::SmtpConnection;

/// Judges a transaction that has ended. Returns true if its results must be discarded and the
/// connection closed. `has_sent_dot` says whether the server may have the message.
pub(crate) fn has_failed(
    session: &SessionContext,
    link: &mut SmtpConnection,
    verdicts: &[RcptResult],
    has_sent_dot: bool,
) -> bool {
    if !link.driver.withholds_replies() {
        return false;
    }
    if link.driver.is_interrupted() {
        // The server is not at fault, and a refusal so far is not conclusive.
        return !has_sent_dot;
    }
    let is_unsent = |verdict: &RcptResult| matches!(verdict, RcptResult::Lacks(_));
    if !verdicts.is_empty() && verdicts.iter().all(is_unsent) {
        // The server has not seen the message, so the next transaction is the first.
        return false;
    }
    let has_failed = !has_sent_dot && !verdicts.iter().any(is_conclusive);
    session.shared.offers.note_takeover(link.host, has_failed);
    if has_failed {
        let text = format!("leaving {}: the shared connection did not take the message", link.mta);
        link.driver.transcript.write(LineKind::Connection, &text);
        // A connection with a preference is always a new one. The source address stays the same,
        // because the refusal may be greylisting.
        let preference = Preference { source: link.source, ..Preference::default() };
        session.memory(|it| it.preference = it.preference.or(Some(preference)));
    } else {
        link.driver.release_replies();
    }
    has_failed
}

/// Whether a result shows that the server accepts the domain on this connection.
fn is_conclusive(verdict: &RcptResult) -> bool {
    match verdict {
        RcptResult::Accepted(_) | RcptResult::Refused { phase: Phase::Body | Phase::End, .. } => {
            true
        }
        RcptResult::Refused { phase: Phase::Rcpt, answer } => is_about_mailbox(answer),
        RcptResult::Refused { .. } | RcptResult::Lacks(_) | RcptResult::Broken(_) => false,
    }
}

/// Whether the mailbox is unknown, disabled or full (RFC 3463 3.2, 3.3). Asking again would double
/// the invalid recipients that the server counts against the sender.
fn is_about_mailbox(answer: &RemoteReply) -> bool {
    answer.enhanced.is_some_and(|code| matches!((code.1, code.2), (1, 1) | (2, 1 | 2)))
}
