//! Applies waves of refusals to the verdicts of a transaction, before they are committed.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::model::reply_table::Cause;
use convoy_message::address::Address;
use convoy_message::{Class, Origin, Reason, Status};
use convoy_schema::waves::{Refusal, ReplyKind, Wave};
use convoy_smtp::client::Phase;
use convoy_state::model::OpenRecipient;

use crate::outcome::judge::Verdict;
use crate::outcome::retry::LIMITED_DEFERRALS;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::waves::ruling::{Answer, Before, Ruling, Transaction};
use crate::waves::{due_time, hash};

const QUOTED_BYTES: usize = 300;

/// Turns the bounces that belong to a wave into deferrals.
pub(super) async fn apply(
    session: &SessionContext,
    loaded: &LoadedBatch,
    verdicts: &mut [(usize, Verdict)],
) {
    let (waves, envelope) = (&session.shared.waves, &loaded.stored.envelope);
    if envelope.origin == Origin::Internal || !waves.are_on(&session.shared.config.load()) {
        return;
    }
    let mut sent = Transaction {
        provider: &session.queue.domain,
        tenant: envelope.tenant.as_deref().unwrap_or_default(),
        message: hash(envelope.id),
        answers: verdicts.iter().map(|(i, verdict)| answer(loaded, *i, verdict)).collect(),
    };
    let (mut rows, mut is_judged) = (waves.rows(), true);
    if sent.answers.iter().any(|answer| answer.refusal.is_some()) {
        let addresses = verdicts.iter().map(|(i, _)| loaded.address(*i)).collect();
        (rows, is_judged) = Box::pin(look_up(session, &mut sent, addresses)).await;
    } else {
        waves.tally.lock().count(&sent, &rows, Timestamp::now());
    }
    let interval = session.settings.retry_after.first().copied().unwrap_or(Duration::ZERO);
    let now = Timestamp::now();
    if !rows.is_empty() && waves.tally.lock().note(&sent, &rows, interval, now) {
        waves.news.notify_one();
    }
    let rule = |it: &Answer<'_>| it.refusal.as_ref().map(|_| sent.rule(it, &rows, now));
    let rulings: Vec<_> = sent.answers.iter().map(rule).collect();
    let held = rulings
        .iter()
        .filter_map(|it| if let Some(Ruling::Hold(wave)) = it { Some(wave) } else { None });
    let until = held.map(|wave| due_time(wave)).min();
    for ((i, verdict), ruling) in verdicts.iter_mut().zip(rulings) {
        let waiting = &loaded.waiting[*i];
        let may_defer = waiting.limited_deferrals < LIMITED_DEFERRALS;
        let is_unexplained = verdict.phase == Phase::Mail
            && verdict.reading.cause == Cause::Unknown
            && before(waiting) != Before::Held;
        match ruling {
            Some(Ruling::Hold(_)) => {
                verdict.defer(Reason::WaveHeld);
                verdict.due = until;
            }
            Some(Ruling::Recheck | Ruling::Bounce) if !is_judged && may_defer => {
                verdict.defer(Reason::WaveUnjudged);
            }
            Some(Ruling::Recheck) => verdict.defer(Reason::WaveRecheck),
            Some(Ruling::Expire) => {
                verdict.outcome.status = Status(4, 4, 7);
                verdict.explain(Reason::WaveExpired);
            }
            Some(Ruling::Bounce) if is_unexplained && may_defer => {
                verdict.defer(Reason::UnknownSenderRefusal);
            }
            Some(Ruling::Bounce) | None => {}
        }
    }
}

/// Looks up the refused recipients, and has the leader count them. Returns the waves, and false if
/// the history or the leader has not answered.
async fn look_up(
    session: &SessionContext,
    sent: &mut Transaction<'_>,
    addresses: Vec<&Address>,
) -> (Arc<Vec<Wave>>, bool) {
    let waves = &session.shared.waves;
    let (rows, now) = (waves.rows(), Timestamp::now());
    let is_open = |it: &Answer<'_>| it.refusal.is_some() && sent.settled(it, &rows, now).is_none();
    let open: Vec<usize> = (0..addresses.len()).filter(|i| is_open(&sent.answers[*i])).collect();
    if !open.is_empty() {
        let addresses = open.iter().map(|i| addresses[*i].to_string()).collect();
        let Some(found) = waves.were_delivered(addresses).await else { return (rows, false) };
        for (i, was_accepted) in open.into_iter().zip(found) {
            if let Some(refusal) = &mut sent.answers[i].refusal {
                refusal.was_accepted = was_accepted;
            }
        }
    }
    let rows = waves.rows();
    let Some(request) = waves.tally.lock().count(sent, &rows, now) else { return (rows, true) };
    match waves.ask(&session.shared.config.load_full(), request).await {
        Ok(active) => {
            let known = rows.iter().filter(|wave| wave.provider() == sent.provider).cloned();
            let known = known.filter(|wave| active.iter().all(|newer| newer.id != wave.id));
            (Arc::new(known.chain(active.iter().cloned()).collect()), true)
        }
        Err(error) => {
            tracing::debug!("cannot count refusals at {}: {error}", sent.provider);
            (waves.rows(), false)
        }
    }
}

fn answer<'a>(loaded: &LoadedBatch, i: usize, verdict: &'a Verdict) -> Answer<'a> {
    Answer {
        domain: loaded.address(i).domain_key(),
        before: before(&loaded.waiting[i]),
        reply: &verdict.outcome.reply,
        is_delivered: verdict.outcome.class == Class::Delivered,
        refusal: refusal(loaded, i, verdict),
    }
}

fn before(waiting: &OpenRecipient) -> Before {
    match waiting.reason {
        Some(Reason::WaveHeld) => Before::Held,
        Some(Reason::WaveRecheck) => Before::Rechecked,
        Some(Reason::WaveUntried) => Before::Postponed,
        _ if waiting.attempts == 0 => Before::Untried,
        _ => Before::Deferred,
    }
}

/// The refusal of a transaction, unless the operator's pattern has decided it or the message is too
/// large, which no wait can change.
fn refusal(loaded: &LoadedBatch, i: usize, verdict: &Verdict) -> Option<Refusal> {
    let (outcome, cause) = (&verdict.outcome, verdict.reading.cause);
    let code = outcome.reply.get(..3)?.parse().ok().filter(|code| *code >= 500)?;
    let is_plain =
        verdict.is_permanent && verdict.phase != Phase::Greeting && verdict.reason.is_none();
    let is_too_large = matches!(outcome.status, Status(_, 3, 4) | Status(_, 2, 3));
    (outcome.class == Class::Bounced && is_plain && !is_too_large).then(|| {
        let (address, status) = (loaded.address(i), outcome.status.to_string());
        Refusal {
            recipient: hash(address.unquoted().to_lowercase()),
            domain: address.domain_key(),
            kind: Some(ReplyKind { code, status, cause: cause.name().to_owned() }),
            reply: quoted(&outcome.reply, address.local()),
            was_accepted: false,
            is_unknown: cause == Cause::Unknown,
        }
    })
}

/// The beginning of a reply, without addresses and without the recipient's local part.
fn quoted(reply: &str, local: &str) -> String {
    let local = local.trim_matches('"').to_lowercase();
    let is_name = |word: &str| {
        let word = word.to_lowercase();
        let is_inner = |at: Option<char>| at.is_some_and(char::is_alphanumeric);
        let is_whole = |(at, _): (usize, &str)| {
            let (before, after) = (&word[..at], &word[at + local.len()..]);
            !is_inner(before.chars().next_back()) && !is_inner(after.chars().next())
        };
        word.contains('@') || word.match_indices(&local).any(is_whole)
    };
    let words = reply.split_whitespace().take(QUOTED_BYTES / 2);
    let words: Vec<_> = words.map(|word| if is_name(word) { "<address>" } else { word }).collect();
    let text = words.join(" ");
    text[..text.floor_char_boundary(QUOTED_BYTES)].to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quoted_reply_names_no_recipient() {
        for name in ["<Ann@a.example>:", "ann", "(ANN)", "'ann'...", "user=ann", "ann%40a.example"]
        {
            let reply = format!("550 5.1.1 {name} cannot be found");
            assert_eq!(quoted(&reply, "ann"), "550 5.1.1 <address> cannot be found");
        }
    }
}
