//! Corrects the verdicts of a transaction where the context changes the meaning of a reply.
//!
//! `outcome::judge` sees one reply at a time. The other recipients' replies, or the number of
//! messages that this and earlier connections have carried, can show that a refusal only means "too
//! many at once". Such recipients stay due for the next transaction or connection, instead of
//! waiting for a retry. The other results are counted for adaptive shaping.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_config::model::reply_table::{Cause, Scope};
use convoy_smtp::client::{Failure, Phase, RcptResult};

use super::verdicts::{self, Transacted};
use crate::outcome::judge::{Deferral, Effect, Verdict};
use crate::schedule::setbacks::Finding;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::replies;
use crate::shaping::meter::{Answer, Mail, Meter, Throttled};
use crate::smtp_connection::SmtpConnection;

/// A connection that has worked is closed after this many unexplained deferrals of MAIL in a row,
/// since it may have reached a limit.
const REFUSALS_IN_A_ROW_MAX: u32 = 3;
/// Finding a limit on recipients again costs a few refused messages.
const RECIPIENT_LIMIT_LIFETIME: Duration = Duration::from_hours(1);

/// The verdict for each recipient. Call this before the transaction is added to `link.transfers`.
pub(super) fn react(
    session: &SessionContext,
    link: &mut SmtpConnection,
    transacted: Transacted<'_>,
    failure: Option<&Failure>,
) -> Vec<Verdict> {
    let mut verdicts = verdicts::of_recipients(session, link, transacted);
    let is_refused = verdicts.iter().any(|verdict| verdict.of_reply().is_some());
    if is_refused || failure.is_some() {
        verdicts::judge_other_replies(session, link, transacted);
        if matches!(failure, Some(Failure::ServiceClosed { phase: Phase::Rcpt, .. })) {
            spare_bystanders(link, transacted, &mut verdicts);
        }
        leave_excess(&mut verdicts);
        halve_after_excess(session, &mut verdicts);
        obey_stated_limit(link, &mut verdicts);
        for verdict in verdicts.iter_mut().filter(|verdict| verdict.is_at_server_limit) {
            verdict.leave_due();
            link.scope.is_single_use = true;
        }
        compare_unexplained(session, link, transacted, &mut verdicts);
        leave_after_greylisting(session, link, &verdicts);
        verdicts::apply_to_connection(session, link, transacted.results, &verdicts);
    }
    link.scope.refusals_in_a_row = if is_refused { link.scope.refusals_in_a_row + 1 } else { 0 };
    if let Some(meter) = link.driver.meter() {
        let envelope = &transacted.loaded.stored.envelope;
        let tenant = session.shared.store.metadata.borrow().shaped_tenant(envelope);
        count(meter, tenant, transacted.loaded, &verdicts);
    }
    verdicts
}

/// If a 421 to RCPT concerns one mailbox or domain, leaves the other recipients due.
fn spare_bystanders(
    link: &SmtpConnection,
    Transacted { loaded, results, .. }: Transacted<'_>,
    verdicts: &mut [Verdict],
) {
    let broken = || (0..results.len()).filter(|i| matches!(results[*i], RcptResult::Broken(_)));
    // The accepted recipients precede the one that got the reply.
    let Some(meant) = broken().nth(link.driver.client.accepted_before_failure()) else { return };
    let scope = verdicts[meant].reading.scope.filter(|_| verdicts[meant].is_confined);
    let is_bystander = |i: &usize| match scope {
        Some(Scope::Mailbox) => *i != meant,
        Some(Scope::RecipientDomain) => {
            loaded.address(*i).domain_key() != loaded.address(meant).domain_key()
        }
        Some(_) | None => false,
    };
    broken().filter(is_bystander).for_each(|i| verdicts[i].leave_due());
}

/// Leaves the recipients that were too many to another transaction, unless all of them were.
fn leave_excess(verdicts: &mut [Verdict]) {
    if !verdicts.iter().all(|verdict| verdict.is_excess) {
        let excess = verdicts.iter_mut().filter(|verdict| verdict.is_excess);
        excess.for_each(|verdict| verdict.effect = Effect::NextTransaction);
    }
}

/// Repeats a transaction with half of the recipients if the server has accepted them all, and has
/// then refused the message for their number.
fn halve_after_excess(session: &SessionContext, verdicts: &mut [Verdict]) {
    let is_late = |it: &&mut Verdict| {
        matches!(it.phase, Phase::Data | Phase::End) && it.reading.cause == Cause::TooManyRecipients
    };
    let refused: Vec<_> = verdicts.iter_mut().filter(is_late).collect();
    if refused.len() > 1 {
        let limit = (refused.len().div_ceil(2), monotonic() + RECIPIENT_LIMIT_LIFETIME);
        session.memory(|it| it.recipient_limit = Some(limit));
        for verdict in refused {
            (verdict.effect, verdict.node_fault) = (Effect::NextTransaction, None);
        }
    }
}

/// Leaves recipients to the next connection if the server says that this one has carried enough
/// messages, or is bound to the domain of an earlier one.
fn obey_stated_limit(link: &mut SmtpConnection, verdicts: &mut [Verdict]) {
    // A new connection would fare no better than one that has carried nothing.
    if link.transfers == 0 || verdicts.is_empty() {
        return;
    }
    let states_limit = |verdict: &Verdict| verdict.reading.cause == Cause::MessagesPerConnection;
    let is_bound = verdicts.iter().all(|it| it.reading.cause == Cause::DomainsPerTransaction);
    let is_full = verdicts.iter().any(states_limit);
    verdicts.iter_mut().filter(|it| is_bound || states_limit(it)).for_each(Verdict::leave_due);
    link.scope.is_single_use |= is_full || is_bound;
    if let Some(meter) = link.driver.meter().filter(|_| is_full) {
        meter.on_message_limit(link.transfers);
    }
}

/// Ends a connection that may be greylisted as a whole. postscreen refuses all mail on a new client's
/// first connection, with a status about the mail system, and accepts it on the next. A refusal in
/// unknown words may also be a limit on the messages of a connection.
fn leave_after_greylisting(
    session: &SessionContext,
    link: &mut SmtpConnection,
    verdicts: &[Verdict],
) {
    let is_early = |it: &&Verdict| it.phase != Phase::End || it.reading.cause == Cause::Unknown;
    let probed = |it: &Verdict| Some((it.probed_as(&session.settings)?, it.outcome.status.1 == 3));
    if let Some((kind, blames_system)) = verdicts.iter().filter(is_early).find_map(probed)
        && let Some(first) = session.settings.retry_after_greylisting.first()
    {
        let is_long = session.shared.schedule.greylists.outlasts((link.host.ip(), kind), *first);
        let before = link.scope.refusals_in_a_row;
        link.scope.is_single_use |= match kind {
            Deferral::Greylisting => blames_system || !is_long,
            // A single refusal may concern only its mailbox.
            Deferral::Unknown => before > 0 && (link.transfers > before || !is_long),
        };
    }
}

/// Compares a disconnect without a reply, or a deferral of the whole transaction that names no
/// scope, with the ones before it.
fn compare_unexplained(
    session: &SessionContext,
    link: &mut SmtpConnection,
    Transacted { loaded, results, has_sent_dot }: Transacted<'_>,
    verdicts: &mut [Verdict],
) {
    if link.driver.meter().is_none() || link.driver.is_interrupted() || verdicts.is_empty() {
        return;
    }
    let is_silent =
        results.iter().all(|it| matches!(it, RcptResult::Broken(Failure::Closed { .. })));
    if !is_silent && !verdicts.iter().all(Verdict::is_unexplained_deferral) {
        return;
    }
    let before = link.scope.refusals_in_a_row;
    if before > 0 {
        // The earlier refusal has been compared, or explains the disconnect.
        link.scope.is_single_use |= before + 1 >= REFUSALS_IN_A_ROW_MAX
            && link.transfers > before
            && verdicts[0].throttle.is_none();
        return;
    }
    // A reply that names a rate is no limit on messages. And the server may have a message that was
    // not answered, so that cannot simply be sent again.
    let names_rate = verdicts[0].reading.cause == Cause::Rate;
    let carried = if names_rate || (is_silent && has_sent_dot) { 0 } else { link.transfers };
    let message = Some(loaded.stored.envelope.id);
    let finding = replies::note_setback(session, &link.driver, message, carried, is_silent);
    match finding {
        Finding::PossibleLimit | Finding::Limit => {
            link.scope.is_single_use = true;
            verdicts.iter_mut().for_each(Verdict::leave_due);
        }
        // Without a deferral, the message would end one connection after another.
        Finding::SameMessage if names_rate => verdicts.iter_mut().for_each(Verdict::confine),
        Finding::Throttling => verdicts.iter_mut().for_each(Verdict::count_as_throttling),
        Finding::SameMessage | Finding::Isolated => {}
    }
    if let Some(meter) = link.driver.meter().filter(|_| finding == Finding::Limit) {
        meter.on_message_limit(carried);
    }
}

/// Counts the recipients that the server has answered or has throttled by disconnecting.
fn count(meter: &Meter, tenant: &str, loaded: &LoadedBatch, verdicts: &[Verdict]) {
    let answers = verdicts.iter().enumerate().filter_map(|(i, verdict)| {
        let (phase, reply) = (verdict.phase, verdict.text());
        let throttled = verdict.throttle.map(|throttle| Throttled { phase, throttle, reply });
        let (recipient, is_retry) = (loaded.address(i), loaded.waiting[i].attempts > 0);
        let is_answered = !verdict.outcome.reply.is_empty() || throttled.is_some();
        let counts =
            is_answered && (verdict.effect != Effect::NextConnection || verdict.is_at_server_limit);
        counts.then_some(Answer { recipient, is_retry, throttled })
    });
    let mail = Mail {
        id: loaded.stored.envelope.id,
        sender: loaded.stored_sender(),
        tenant,
        header: &loaded.body,
    };
    meter.on_transaction(mail, answers);
}
