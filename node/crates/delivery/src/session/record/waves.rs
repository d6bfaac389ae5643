//! Reports a transaction's results to the detection of holds (see `crate::waves`). Before the
//! results are committed, it turns the bounces that a hold covers into deferrals.

use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Timestamp, monotonic};
use convoy_config::model::reply_table::{Cause, Scope};
use convoy_message::{Class, Origin, Reason, Status};
use convoy_proto::waves::{Attempts, Fault, Refusal, ReplyKind, Wave, WaveScope};
use convoy_smtp::client::Phase;
use convoy_state::blocker::scope_of;
use convoy_state::model::OpenRecipient;

use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::{Deferral, Effect, Greylisting, NodeFault, Verdict};
use crate::outcome::retry::LIMITED_DEFERRALS;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::waves::mail::{kind_of, quoted, route_of};
use crate::waves::origins::FAILURES;
use crate::waves::progress::FIRST_PROBE;
use crate::waves::ruling::{Answer, Before, Ruling, is_outage};
use crate::waves::{due_time, hash};

/// A transaction whose results are not committed yet.
#[derive(Clone, Copy)]
pub(crate) struct Sent<'a> {
    pub(crate) session: &'a SessionContext,
    pub(crate) loaded: &'a LoadedBatch,
    pub(crate) path: &'a DeliveryPath,
}

/// Counts the verdicts, and turns the bounces that belong to a wave into deferrals.
pub(super) async fn apply(sent: Sent<'_>, verdicts: &mut [(usize, Verdict)]) {
    let Sent { session, loaded, .. } = sent;
    let (waves, envelope) = (&session.shared.waves, &loaded.stored.envelope);
    let config = session.shared.config.load_full();
    if envelope.origin == Origin::Internal || !waves.counts(&config) {
        return;
    }
    let mut answers: Vec<_> = verdicts.iter().map(|(i, it)| sent.answer(*i, it)).collect();
    for ((i, verdict), answer) in verdicts.iter().zip(&answers).filter(|it| it.1.refusal.is_none())
    {
        sent.count(answer.mail.clone(), *i, verdict);
    }
    let (mut rows, mut is_judged) = (waves.rows(), true);
    if answers.iter().any(|answer| answer.refusal.is_some()) {
        let positions = verdicts.iter().map(|(i, _)| *i).collect();
        (rows, is_judged) = Box::pin(look_up(sent, &mut answers, positions)).await;
    }
    let now = Timestamp::now();
    if rows.iter().any(|wave| wave.is_active(now.0)) {
        sent.note_server(&rows, answers.iter().any(|it| it.is_delivered));
        let interval = session.settings.retry_after.first().copied().unwrap_or(Duration::ZERO);
        let interval = if waves.hold_all(&config) { interval.min(FIRST_PROBE) } else { interval };
        let kind = kind_of(envelope);
        if waves.tally.lock().note((&answers, kind), &rows, interval, now) {
            waves.news.notify_one();
        }
    }
    let rule = |it: &Answer<'_>| {
        let fault = it.refusal.as_ref()?.fault();
        Some((it.rule(&rows, now), is_judged || !is_outage(fault)))
    };
    let rulings: Vec<_> = answers.iter().map(rule).collect();
    let held = rulings.iter().flatten();
    let held = held.filter_map(|it| if let Ruling::Hold(wave) = it.0 { Some(wave) } else { None });
    let until = held.map(due_time).min();
    for ((i, verdict), ruling) in verdicts.iter_mut().zip(rulings) {
        if let Some(ruling) = ruling {
            amend(sent, verdict, &loaded.waiting[*i], ruling, until);
        }
    }
}

fn amend(
    sent: Sent<'_>,
    verdict: &mut Verdict,
    waiting: &OpenRecipient,
    (ruling, is_judged): (Ruling<'_>, bool),
    until: Option<Timestamp>,
) {
    let may_defer = waiting.limited_deferrals < LIMITED_DEFERRALS;
    let is_unexplained = verdict.phase == Phase::Mail
        && verdict.reading.cause == Cause::Unknown
        && before(waiting) != Before::Held;
    match ruling {
        Ruling::Hold(_) => {
            verdict.defer(Reason::WaveHeld);
            verdict.due = until;
        }
        Ruling::Recheck | Ruling::Bounce if !is_judged && may_defer => {
            verdict.defer(Reason::WaveUnjudged);
        }
        Ruling::Recheck => verdict.defer(Reason::WaveRecheck),
        Ruling::Expire => {
            verdict.outcome.status = Status(4, 4, 7);
            verdict.explain(Reason::WaveExpired);
        }
        Ruling::Bounce if is_unexplained && may_defer && sent.may_probe(waiting) => {
            verdict.defer(Reason::UnknownSenderRefusal)
        }
        Ruling::Bounce => {}
    }
}

/// Looks up the refused recipients, and has the leader count them. Returns the waves, and false if
/// the history or the leader has not answered.
async fn look_up(
    sent: Sent<'_>,
    answers: &mut [Answer<'_>],
    positions: Vec<usize>,
) -> (Arc<Vec<Wave>>, bool) {
    let shared = &sent.session.shared;
    let (waves, rows, now) = (&shared.waves, shared.waves.rows(), Timestamp::now());
    // Mail that waits may still show that only some origins fail.
    let is_of_mail = |it: Ruling<'_>| matches!(it, Ruling::Hold(wave) if wave.origin().is_none());
    let waits = |it: &&Answer<'_>| it.settled(&rows, now).is_some_and(is_of_mail);
    for answer in answers.iter().filter(waits) {
        let failures = Vec::from_iter(answer.refusal.clone());
        waves.add(Attempts { is_held: true, ..sent.sum(answer.mail.clone(), 0, failures) });
    }
    let is_open = |it: &Answer<'_>| it.refusal.is_some() && it.settled(&rows, now).is_none();
    let mut open: Vec<_> = answers.iter_mut().zip(positions).filter(|it| is_open(it.0)).collect();
    let refusals = open.iter_mut().filter_map(|(it, i)| Some((it.refusal.as_mut()?, *i)));
    let (refusals, addresses): (Vec<_>, Vec<_>) = refusals
        .filter(|(refusal, _)| is_outage(refusal.fault()))
        .map(|(refusal, i)| (refusal, sent.loaded.address(i).to_string()))
        .unzip();
    if !addresses.is_empty() {
        let Some(found) = waves.were_delivered(addresses).await else { return (rows, false) };
        refusals.into_iter().zip(found).for_each(|(it, was)| it.was_accepted = was);
    }
    let holds_all = waves.hold_all(&sent.session.config);
    let is_verdict = |it: &Answer<'_>| {
        it.refusal.as_ref().is_some_and(|it| it.fault() == Fault::Other && !it.may_be_local)
    };
    let is_new =
        |it: &&Answer<'_>| it.before != Before::Rechecked && (holds_all || !is_verdict(it));
    let sum = |it: &Answer<'_>| sent.sum(it.mail.clone(), 0, Vec::from_iter(it.refusal.clone()));
    let sums: Vec<_> = open.iter().map(|it| &*it.0).filter(is_new).map(sum).collect();
    if sums.is_empty() {
        return (rows, true);
    }
    match waves.ask(&shared.config.load_full(), sums).await {
        Ok(active) => {
            let known = waves.rows();
            let known = known.iter().filter(|wave| active.iter().all(|newer| newer.id != wave.id));
            (Arc::new(known.chain(&active).cloned().collect()), true)
        }
        Err(error) => {
            tracing::debug!("cannot count refusals at {}: {error}", sent.session.queue.domain);
            (waves.rows(), !open.iter().any(|(answer, _)| answer.suggests_outage()))
        }
    }
}

impl Sent<'_> {
    /// Counts the failure of a transaction that gives no recipient a result.
    pub(crate) fn count_unrecorded(self, verdict: &Verdict) {
        if self.session.shared.waves.counts(&self.session.config) {
            self.count(self.mail(0), 0, verdict);
        }
    }

    /// Whether a refused recipient may be offered again outside a hold, which may be from another
    /// address. With `hold-failing-mail`, only a few of each server are.
    fn may_probe(self, waiting: &OpenRecipient) -> bool {
        let Self { session, path, .. } = self;
        let is_new = session.shared.waves.hold_all(&session.config) && waiting.attempts == 0;
        let Some(server) = path.destination_ip.parse().ok().filter(|_| is_new) else { return true };
        let table = &session.shared.schedule.failed_nodes;
        let may_offer = table.may_offer_again(server, monotonic());
        if may_offer {
            table.count_second_offer(server, monotonic());
        }
        may_offer
    }

    /// Keeps a result for the leader, which need not judge it before it is committed.
    fn count(self, mail: WaveScope, i: usize, verdict: &Verdict) {
        let waves = &self.session.shared.waves;
        if verdict.outcome.class == Class::Delivered {
            return waves.add(self.sum(mail, 1, Vec::new()));
        }
        // Otherwise the dead addresses would form a run while a server greylists the others.
        let is_first = before(&self.loaded.waiting[i]) == Before::Untried;
        if verdict.of_reply().is_some() && is_first {
            waves.add(Attempts { deferred: 1, ..self.sum(mail.clone(), 0, Vec::new()) });
        }
        let settings = &self.session.settings;
        let is_probed = verdict.probed_as(settings).is_some() && self.loaded.is_probed(i, settings);
        let greylists =
            |server| self.session.shared.schedule.greylists.is_known((server, Deferral::Unknown));
        // These replies are the business of shaping and of the retry schedule. After a mailing, the
        // retries of full mailboxes can be all that a healthy node sends.
        let is_expected = verdict.throttle.is_some()
            || verdict.is_excess
            || verdict.greylisting() == Greylisting::Stated
            || is_probed && self.path.destination_ip.parse().is_ok_and(greylists)
            || verdict.reading.cause == Cause::MailboxFull && !is_first;
        let source = self.path.nodes.and_then(|it| it.source);
        let may_move = waves.hold_all(&self.session.config)
            || source.is_some_and(|it| self.session.shared.routing.egress.fails_over(it))
            || verdict.node_fault.is_some_and(|it| {
                it.allows_other_node(self.session.config.retries_from_other_node)
            });
        if may_move && !is_expected && matches!(verdict.effect, Effect::Attempt | Effect::NextHost)
        {
            // A reply that stops the queue or its address is the last one for a while.
            let actions = verdict.actions();
            let stops = actions.course.is_some()
                || actions.mode.is_some()
                || actions.disable_source.is_some();
            let weight = if stops { FAILURES.div_ceil(2) } else { 1 };
            let failures = vec![self.failure(i, verdict, Fault::Other); weight];
            // A probe tests the receiver already, and a hold would delay the first attempts that
            // start a greylisting delay. So only the origin is in question.
            waves.add(Attempts { is_held: is_probed, ..self.sum(mail, 0, failures) });
        }
    }

    /// Remembers the queue's server. A delivery to another one counts as a probe of a held server.
    fn note_server(self, waves: &[Wave], has_delivered: bool) {
        let (old, new) = (self.session.path_scope(), self.path_scope());
        let is_left =
            |scope: &WaveScope| has_delivered && scope.has_path(&old) && !scope.has_path(&new);
        for wave in waves.iter().filter(|wave| wave.scope.as_ref().is_some_and(is_left)) {
            self.session.shared.waves.tally.lock().moved(wave.id);
        }
        if !new.server.is_empty() {
            self.session.memory(|it| it.server = (new.server, new.host));
        }
    }

    fn mail(self, i: usize) -> WaveScope {
        let stored = &self.loaded.stored;
        let WaveScope { provider, server, host, route, node, source, .. } = self.path_scope();
        let mail = scope_of(&stored.envelope, stored.recipient(self.loaded.waiting[i].recipient));
        WaveScope { provider, server, host, route, node, source, ..mail }
    }

    fn path_scope(self) -> WaveScope {
        let Self { session, path, .. } = self;
        let source = path.nodes.and_then(|it| it.source).map(|it| it.to_string());
        WaveScope {
            provider: session.queue.domain.clone(),
            server: path.destination_ip.clone(),
            host: path.host_name.clone(),
            route: route_of(&session.settings),
            node: path.nodes.map_or(0, |it| it.node.0),
            source: source.unwrap_or_default(),
            ..WaveScope::default()
        }
    }

    fn sum(self, mail: WaveScope, accepted: u32, failures: Vec<Refusal>) -> Attempts {
        let (leader, message) =
            (self.session.shared.waves.me(), hash(self.loaded.stored.envelope.id));
        let pool = self.loaded.stored.envelope.vmta_pool.as_ref();
        let choice = pool.unwrap_or(&self.session.queue.vmta).clone();
        Attempts {
            mail: Some(mail),
            leader,
            accepted,
            failures,
            message,
            choice,
            ..Default::default()
        }
    }

    fn answer(self, i: usize, verdict: &Verdict) -> Answer<'_> {
        Answer {
            mail: self.mail(i),
            leader: self.session.shared.waves.me(),
            before: before(&self.loaded.waiting[i]),
            reply: &verdict.outcome.reply,
            is_delivered: verdict.outcome.class == Class::Delivered,
            refusal: self.refusal(i, verdict),
        }
    }

    /// The refusal of a transaction, unless the operator's pattern has decided it or the message is
    /// too large, which no wait can change.
    fn refusal(self, i: usize, verdict: &Verdict) -> Option<Refusal> {
        let (Verdict { outcome, reading, phase, .. }, session) = (verdict, self.session);
        let is_plain =
            verdict.is_permanent && *phase != Phase::Greeting && verdict.reason.is_none();
        let is_too_large = matches!(outcome.status, Status(_, 3, 4) | Status(_, 2, 3));
        let is_refusal = outcome.class == Class::Bounced && outcome.reply.starts_with('5');
        let config =
            (is_refusal && is_plain && !is_too_large).then(|| session.shared.config.load())?;
        let holds_all =
            session.shared.waves.are_on(&config).then(|| session.shared.waves.hold_all(&config))?;
        let fault = match (reading.cause, reading.scope) {
            (Cause::BadMailbox, _) => Fault::Mailbox,
            (Cause::Unknown, _) | (Cause::Policy, Some(Scope::RecipientDomain)) => Fault::Receiver,
            // The verdicts on content and reputation. A policy that has seen the content is one too.
            (Cause::Content | Cause::Reputation | Cause::Listed | Cause::Blocked, _) => {
                Fault::Other
            }
            (Cause::Policy, _) if *phase == Phase::End => Fault::Other,
            _ if !holds_all => Fault::Other,
            (Cause::MailboxFull, _) => Fault::Mailbox,
            (Cause::Authentication | Cause::InvalidSender, _) => Fault::Sender,
            _ => Fault::Receiver,
        };
        let envelope = &self.loaded.stored.envelope;
        let learns = session.shared.store.learning(&config, envelope).hard_bounces;
        let address =
            (learns && holds_all && is_outage(fault)).then(|| self.loaded.address(i).to_string());
        Some(Refusal { address: address.unwrap_or_default(), ..self.failure(i, verdict, fault) })
    }

    fn failure(self, i: usize, verdict: &Verdict, fault: Fault) -> Refusal {
        let (address, cause) = (self.loaded.address(i), verdict.reading.cause);
        let code =
            verdict.outcome.reply.get(..3).and_then(|it| it.parse().ok()).unwrap_or_default();
        let status = verdict.outcome.status.to_string();
        Refusal {
            recipient: hash(address.unquoted().to_lowercase()),
            kind: Some(ReplyKind { code, status, cause: cause.name().to_owned() }),
            reply: quoted(verdict.text(), address.local()),
            is_unknown: cause == Cause::Unknown,
            fault: fault.into(),
            may_be_local: verdict.node_fault.is_some_and(|it| it != NodeFault::Throttling),
            was_held: before(&self.loaded.waiting[i]) == Before::Held,
            ..Refusal::default()
        }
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
