//! Passes a server's reply, or a failed connection, to `outcome::judge`, and acts on the verdict.
//!
//! The verdict on a negative reply goes to the queue's reply patterns, which may slow the queue or
//! disable an address, and to warm-up. For a transaction, `send::verdicts` supplies the input.

use std::net::IpAddr;

use convoy_base::clock::monotonic;
use convoy_base::id::MessageId;
use convoy_config::model::reply_table::{Cause, Echoes, Throttle};
use convoy_config::model::smtp_patterns::ModeAction;
use convoy_smtp::client::{Failure, Phase, RcptResult};

use super::context::SessionContext;
use super::inconclusive;
use crate::backoff::culprits::Culprit;
use crate::backoff::reply_matcher::ReplyMatcher;
use crate::context::SharedContext;
use crate::limits::Ends;
use crate::outcome::classify;
use crate::outcome::judge::{Facts, Verdict, judge};
use crate::schedule::setbacks::{Finding, Setback};
use crate::smtp_connection::SmtpConnection;
use crate::smtp_connection::driver::Driver;
use crate::warm_up::Sighting;

/// The facts for a result of the connection to `mta`.
pub(super) fn facts<'a>(
    session: &'a SessionContext,
    mta: &'a str,
    echoes: &'a Echoes,
) -> Facts<'a> {
    Facts {
        config: &session.config,
        settings: &session.settings,
        provider: &session.queue.domain,
        mta,
        echoes,
        is_retry: session.failures > 0
            && !crate::outcome::retry::is_queue_probed(&session.settings, session.failures),
        disabled_before: None,
        transaction: None,
    }
}

/// Judges a failure of a connection, and takes no action.
pub(super) fn of_failure(session: &SessionContext, mta: &str, failure: &Failure) -> Verdict {
    judge(&RcptResult::Broken(failure.clone()), &facts(session, mta, &Echoes::default()))
}

/// Judges a result of the connection from `source`, and takes the actions that its reply calls for.
pub(super) fn judge_and_act(
    session: &SessionContext,
    (driver, source): (&mut Driver, Option<IpAddr>),
    result: &RcptResult,
    facts: &Facts<'_>,
    culprit: Option<Culprit<'_>>,
) -> Verdict {
    let mut verdict = judge(result, facts);
    let Some(answer) = classify::refusal(result) else { return verdict };
    if let Some(Err(earlier)) =
        driver.matcher.as_mut().map(|it| it.apply(&verdict, answer, culprit))
    {
        // This fact is settled only by the attempt to disable the address, because other sessions
        // may have the same message.
        return judge(result, &Facts { disabled_before: Some(earlier), ..*facts });
    }
    // In whatever words a server refuses to greet, it may mean the connections that it has accepted.
    let may_be_limit = verdict.phase == Phase::Greeting
        && (verdict.reading.cause == Cause::Unknown && answer.is_transient())
        && verdict.pattern.is_none();
    if verdict.throttle == Some(Throttle::Connections) || may_be_limit {
        verdict.is_at_server_limit = learn_server_limit(session, driver);
    }
    let sighting = Sighting {
        source,
        is_shaped: driver.meter().is_some(),
        disables_source: verdict.actions().disable_source.is_some(),
        backs_off: matches!(verdict.actions().mode, Some(ModeAction::Backoff(_))),
    };
    session.shared.warm_up.on_reply(&session.queue, verdict.text(), verdict.reading, sighting);
    verdict
}

/// Records that the server has refused a shaped connection as one too many. Returns whether this
/// node's other connections to it explain that.
fn learn_server_limit(session: &SessionContext, driver: &mut Driver) -> bool {
    let Some(ReplyMatcher { meter: Some(meter), source: Some(source), server, .. }) =
        &mut driver.matcher
    else {
        return false;
    };
    let SharedContext { limits, shaping, .. } = &*session.shared;
    let others =
        limits.refused_by_server(&session.permit, Ends { source: *source, server: *server });
    let of_provider = limits.taken(&shaping.connections(&session.queue.domain, *source).key);
    if others >= of_provider.max(1) {
        meter.ignore_refused_connection();
    }
    others > 0
}

/// Judges the negative replies of a connection that has no transaction. Returns the verdict on
/// `failure`, with which the connection has ended if it is given. `on_reply` sees each reply's.
pub(super) fn judge_outside_transaction(
    session: &SessionContext,
    (driver, source): (&mut Driver, Option<IpAddr>),
    mta: &str,
    failure: Option<&Failure>,
    mut on_reply: impl FnMut(&Verdict),
) -> Option<Verdict> {
    let (echoes, ending) = (Echoes::default(), failure.cloned().map(RcptResult::Broken));
    let mut act = |driver: &mut Driver, result: &RcptResult| {
        let facts = facts(session, mta, &echoes);
        let verdict = judge_and_act(session, (driver, source), result, &facts, None);
        if let (Some(throttle), Some(meter)) = (verdict.throttle, driver.meter()) {
            meter.on_refusal(throttle, verdict.text());
        }
        if verdict.of_reply().is_some() {
            on_reply(&verdict);
        }
        verdict
    };
    let mut verdict = None;
    while let Some((phase, answer)) = driver.take_refusal() {
        match ending
            .as_ref()
            .filter(|it| verdict.is_none() && classify::refusal(it) == Some(&answer))
        {
            Some(ending) => verdict = Some(act(driver, ending)),
            None => drop(act(driver, &RcptResult::Refused { phase, answer })),
        }
    }
    verdict.or_else(|| match driver.withholds_replies() {
        true => failure.map(|failure| of_failure(session, mta, failure)),
        false => ending.map(|result| act(driver, &result)),
    })
}

/// Counts an open connection that has ended outside a transaction. That is no failed attempt if it
/// has carried mail, unless a pattern gives the reply a meaning.
pub(super) fn count_ending(session: &SessionContext, link: &SmtpConnection, verdict: &Verdict) {
    if (link.transfers == 0 || verdict.pattern.is_some()) && !link.driver.is_interrupted() {
        inconclusive::count_connection(session, link.local, verdict.clone());
    }
}

/// Counts a connection that the server has closed before its greeting.
pub(super) fn count_dropped_greeting(session: &SessionContext, driver: &Driver, verdict: &Verdict) {
    let is_throttling = verdict.is_dropped_greeting()
        && note_setback(session, driver, None, 0, true) == Finding::Throttling;
    if let Some(meter) = driver.meter().filter(|_| is_throttling) {
        meter.on_refusal(Throttle::Rate(None), verdict.text());
    }
}

/// Records an unexplained failure of a shaped connection, and tells what it means.
pub(super) fn note_setback(
    session: &SessionContext,
    driver: &Driver,
    message: Option<MessageId>,
    carried: u32,
    is_silent: bool,
) -> Finding {
    let shaped = driver.matcher.as_ref().filter(|matcher| matcher.meter.is_some());
    let Some((source, opened_at)) = shaped.and_then(|it| Some((it.source?, it.since))) else {
        return Finding::Isolated;
    };
    let setback = Setback { at: monotonic(), opened_at, carried, message, is_silent };
    let finding = session.shared.schedule.setbacks.record(&session.queue.domain, source, setback);
    if finding == Finding::Throttling {
        session.shared.warm_up.on_silent_disconnect(&session.queue, source);
    }
    finding
}
