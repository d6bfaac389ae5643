//! After an SMTP transaction, gets the verdict of `outcome::judge` for each recipient. It also ends
//! the use of the connection if a verdict shows that the next one must be opened differently.

use std::collections::HashSet;

use convoy_config::model::reply_table::Echoes;
use convoy_message::Reason;
use convoy_smtp::client::{Phase, RcptResult};

use crate::backoff::culprits::Culprit;
use crate::outcome::classify::{phase, refusal};
use crate::outcome::judge::route_fault::{Encryption, Route};
use crate::outcome::judge::{Facts, Transaction, Verdict};
use crate::outcome::retry::LIMITED_DEFERRALS;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::replies;
use crate::smtp_connection::SmtpConnection;

/// A transaction as the SMTP client has ended it.
#[derive(Clone, Copy)]
pub(super) struct Transacted<'a> {
    pub(super) loaded: &'a LoadedBatch,
    pub(super) results: &'a [RcptResult],
    pub(super) has_sent_dot: bool,
}

/// The verdict for each recipient.
pub(super) fn of_recipients(
    session: &SessionContext,
    link: &mut SmtpConnection,
    Transacted { loaded, results, has_sent_dot }: Transacted<'_>,
) -> Vec<Verdict> {
    // A reply to MAIL or DATA applies to many recipients. Those with the same facts share a
    // verdict.
    let mut shared: Vec<((Transaction, bool), Verdict)> = Vec::new();
    let verdict = |(i, result): (usize, &RcptResult)| {
        if let RcptResult::Accepted(_) = result {
            return judge_one(session, link, loaded, result, &Echoes::default(), None);
        }
        let of = transaction(session, link, (loaded, i), has_sent_dot);
        let key = (of, loaded.waiting[i].attempts > 0 && !loaded.is_probed(i, &session.settings));
        let mut judge = |echoes| judge_one(session, link, loaded, result, &echoes, Some(key));
        match result {
            _ if refusal(result).is_none() => judge(Echoes::default()),
            RcptResult::Refused { phase: Phase::Rcpt, .. } => judge(loaded.echoes(i..i + 1)),
            _ => {
                let at = shared.iter().position(|(known, _)| *known == key).unwrap_or(shared.len());
                if at == shared.len() {
                    shared.push((key, judge(echoes_at(loaded, phase(result)))));
                }
                shared[at].1.clone()
            }
        }
    };
    results.iter().enumerate().map(verdict).collect()
}

/// Has the replies judged that decide no recipient, such as that to DATA after all recipients were
/// refused, since patterns apply to them too. Those after the final dot's belong to the next
/// message.
pub(super) fn judge_other_replies(
    session: &SessionContext,
    link: &mut SmtpConnection,
    Transacted { loaded, results, .. }: Transacted<'_>,
) {
    let known: HashSet<_> =
        results.iter().filter_map(refusal).map(|reply| (reply.code, &reply.lines)).collect();
    for (phase, answer) in link.driver.take_refusals_of_transaction() {
        if !known.contains(&(answer.code, &answer.lines)) {
            let (result, echoes) =
                (RcptResult::Refused { phase, answer }, echoes_at(loaded, phase));
            judge_one(session, link, loaded, &result, &echoes, None);
        }
    }
}

/// `recipient` has the transaction and whether it is a retry.
fn judge_one(
    session: &SessionContext,
    link: &mut SmtpConnection,
    loaded: &LoadedBatch,
    result: &RcptResult,
    echoes: &Echoes,
    recipient: Option<(Transaction, bool)>,
) -> Verdict {
    let facts = Facts {
        transaction: recipient.map(|it| it.0),
        is_retry: recipient.is_some_and(|it| it.1),
        ..replies::facts(session, &link.mta, echoes)
    };
    let culprit = Culprit { id: loaded.stored.envelope.id, waiting: &loaded.waiting };
    replies::judge_and_act(session, (&mut link.driver, link.local), result, &facts, Some(culprit))
}

/// What the server has seen of the transaction in `phase`.
fn echoes_at(loaded: &LoadedBatch, phase: Phase) -> Echoes {
    let echoes = loaded.echoes(0..loaded.waiting.len());
    match phase {
        Phase::Body | Phase::End => echoes.with_header(loaded.header()),
        _ => echoes,
    }
}

fn transaction(
    session: &SessionContext,
    link: &SmtpConnection,
    (loaded, i): (&LoadedBatch, usize),
    has_sent_dot: bool,
) -> Transaction {
    let (client, offered) = (&link.driver.client, link.driver.client.extensions());
    let is_queued_elsewhere =
        || !session.is_rollup && loaded.address(i).domain_key() != session.mx_domain;
    let route = Route {
        encryption: encryption(session, link),
        is_smart_host: !session.settings.smtp_hosts.is_empty() || is_queued_elsewhere(),
        // With credentials, a session is ready only after AUTH has succeeded.
        is_authenticated: session.has_credentials(),
        may_offer_auth: !offered.auth.is_empty() || (offered.starttls && link.path.tls.is_none()),
        may_retry_tls: loaded.waiting[i].limited_deferrals < LIMITED_DEFERRALS,
        uses_bdat: client.uses_bdat(),
    };
    Transaction {
        route,
        has_sent_dot,
        is_interrupted: link.driver.is_interrupted(),
        is_behind_pix: client.is_behind_pix(),
        skips_ehlo: client.skips_ehlo(),
    }
}

fn encryption(session: &SessionContext, link: &SmtpConnection) -> Encryption {
    let client = &link.driver.client;
    if link.path.tls.is_some() {
        Encryption::Active
    } else if !session.settings.use_starttls {
        Encryption::SwitchedOff
    } else if client.extensions().starttls || client.skips_ehlo() {
        Encryption::FellBack
    } else {
        Encryption::NotOffered
    }
}

/// Counts the connection's errors, and ends its use if the next one must be opened differently.
pub(super) fn apply_to_connection(
    session: &SessionContext,
    link: &mut SmtpConnection,
    results: &[RcptResult],
    verdicts: &[Verdict],
) {
    retire_refused_token(link, results);
    for (result, verdict) in results.iter().zip(verdicts).filter(|it| it.1.is_recorded()) {
        link.errors += u32::from(matches!(result, RcptResult::Refused { .. }));
        if matches!(verdict.reason, Some(Reason::FellBackToPlaintext | Reason::DeniedInPlaintext)) {
            session.shared.tls.broken_hosts.refuses_plaintext(link.host);
            link.scope.is_single_use = true;
        }
        // The server may have taken the lines of the message for commands.
        link.scope.is_single_use |= verdict.reason == Some(Reason::BdatRefused);
    }
}

/// Makes the next connection use a new OAuth token if the server refuses the current one after
/// AUTH, as it does when the token has expired or been revoked.
fn retire_refused_token(link: &mut SmtpConnection, results: &[RcptResult]) {
    let Some(token) = &link.scope.token else { return };
    let Some(RcptResult::Refused { phase: Phase::Mail, answer }) = results.first() else { return };
    let names_token = |line: &String| line.to_ascii_lowercase().contains("token");
    if matches!(answer.code, 530 | 535) || answer.lines.iter().any(names_token) {
        token.retire();
        link.scope.is_single_use = true;
    }
}

/// Whether the server answered 530 for all recipients after a fallback to plaintext. That is a
/// rejection of the connection, not of the message (RFC 3207 4).
pub(super) fn refuses_plaintext(
    session: &SessionContext,
    link: &SmtpConnection,
    results: &[RcptResult],
) -> bool {
    results.iter().all(|result| refusal(result).is_some_and(|answer| answer.code == 530))
        && encryption(session, link) == Encryption::FellBack
}
