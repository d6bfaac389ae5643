//! Stage 5, record: commits the results of a batch and updates the delivery statistics. A clean
//! success is committed in the background (`pending`) while the next message is sent.

mod early_retry;
mod log;
pub(super) mod pending;
pub(super) mod stalls;
pub(super) mod waves;

use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_config::DomainSettings;
use convoy_message::Class;
use convoy_message::sender_domains::SenderDomains;
use convoy_smtp::client::{Failure, Phase, RcptResult};
use convoy_state::model::{BatchDelay, BodyFault};

use self::pending::{InDoubtTransaction, PendingCommits};
use super::context::SessionContext;
use super::next_step::{NextStep, TransferResult, next_step, pattern_step};
use super::outgoing::{LoadedBatch, PreparedMessage};
use crate::backoff::ModeTrigger;
use crate::bulk::other_family;
use crate::messages::{Batch, BatchEnd};
use crate::observe::alignment::Alignment;
use crate::observe::causes::Counts;
use crate::outcome::attempt::{Attempt, DeliveryPath};
use crate::outcome::in_flight::InFlightGuard;
use crate::outcome::judge::{Effect, Verdict};
use crate::outcome::queue_failure::QueueFailure;
use crate::outcome::results::{self, AttemptResults, is_large};
use crate::outcome::{damaged_body, retry};
use crate::smtp_connection::SmtpConnection;
use crate::store::commit::commit_results;

/// How long a pipelined message may wait for the previous message's result to be committed.
const PIPELINE_STALL_TIMEOUT: Duration = Duration::from_secs(10);

/// The delays for a message whose DKIM key this node cannot open: before the first retry, by when a
/// reload of all nodes has usually finished, and before later ones.
const KEY_WAITS: [Duration; 2] = [Duration::from_secs(10), Duration::from_secs(60)];

/// Verdicts to be committed, each with its recipient's position in the transaction.
pub(super) type Verdicts = Vec<(usize, Verdict)>;

/// A transaction that has ended, with the results that are still to be committed.
pub(super) struct EndedTransaction {
    pub(super) prepared: PreparedMessage,
    /// The result of each recipient; empty if the connection failed before the transaction began.
    pub(super) results: Vec<RcptResult>,
    /// The verdict on each result.
    pub(super) verdicts: Vec<Verdict>,
    pub(super) failure: Option<Failure>,
    /// Set if the final dot was sent.
    pub(super) doubt: Option<InDoubtTransaction>,
}

impl EndedTransaction {
    /// Whether some recipients of the batch get no outcome and are still due.
    pub(super) fn leaves_some(&self) -> bool {
        self.prepared.loaded.is_partial || !self.verdicts.iter().all(Verdict::is_recorded)
    }

    /// Whether the server answered a RCPT command with 421 or by closing the connection.
    pub(super) const fn was_closed_at_rcpt(&self) -> bool {
        matches!(
            self.failure,
            Some(
                Failure::ServiceClosed { phase: Phase::Rcpt, .. }
                    | Failure::Closed { phase: Phase::Rcpt, .. }
            )
        )
    }

    /// If the server closed the connection at RCPT, the first recipient without a result.
    pub(super) fn closing_recipient(&self) -> Option<usize> {
        let first = self.results.iter().position(|result| matches!(result, RcptResult::Broken(_)));
        first.filter(|_| self.was_closed_at_rcpt())
    }
}

/// The verdicts of a transaction that are to be committed.
pub(super) fn recorded(verdicts: Vec<Verdict>) -> Verdicts {
    verdicts.into_iter().enumerate().filter(|(_, verdict)| verdict.is_recorded()).collect()
}

/// Commits the results of a transaction and decides how the session continues.
pub(super) async fn commit<'a>(
    session: &'a SessionContext,
    link: &mut SmtpConnection,
    ended: EndedTransaction,
    commits: &mut PendingCommits<'a>,
) -> ControlFlow<TransferResult, Batch> {
    let (apart, some_left) = (ended.closing_recipient(), ended.leaves_some());
    let EndedTransaction { prepared, verdicts, failure, doubt, .. } = ended;
    let verdicts = recorded(verdicts);
    let PreparedMessage { batch, in_flight, mut loaded, .. } = prepared;
    // Only small results are committed in the background. A large result holds a permit that other
    // tasks wait for, and a background commit is not polled continuously, so it could hold that
    // permit for too long.
    let is_small = || !is_large(&session.config, &loaded.body, verdicts.len());
    if failure.is_none() && !some_left && is_clean_success(session, link, &verdicts) && is_small() {
        let path = Arc::clone(&link.path);
        (loaded.is_in_background, loaded.can_wait) = (true, commits.are_done());
        let delivered = DeliveredBatch { batch, in_flight, loaded, path, verdicts, doubt };
        commits.begin(Box::pin(delivered.record(session))).await;
        let result = BatchEnd::Reported { later: None };
        return ControlFlow::Break(TransferResult { result, after: NextStep::Ready });
    }
    // The rate limits were charged for all recipients of the batch, so their copies follow at once.
    // Data volume was charged for only one copy.
    let has_next_copy = loaded.is_split && !verdicts.is_empty() && batch.volumes.is_empty();
    let (result, left_early) = if failure.is_some() {
        let reporting = report_after_failure(session, &batch, &loaded, &link.path, verdicts, apart);
        (Box::pin(reporting).await, false)
    } else {
        report_or_close(session, link, &batch, &loaded, verdicts).await
    };
    if result != BatchEnd::Lost {
        resolve_doubt(doubt);
    }
    let result = result.with_recipients_left(some_left);
    let closed = left_early.then_some(NextStep::Closed);
    let ordered = pattern_step(link).filter(|_| result != BatchEnd::Lost);
    let after =
        ordered.or(closed).unwrap_or_else(|| next_step(session, link, failure.as_ref(), result));
    if has_next_copy && matches!(after, NextStep::Ready) && !session.shared.store.is_stopping() {
        return ControlFlow::Continue(batch);
    }
    ControlFlow::Break(TransferResult { result, after })
}

/// The result of a transaction, with the claims and guards that must be held until it is committed.
struct DeliveredBatch {
    batch: Batch,
    in_flight: InFlightGuard,
    loaded: LoadedBatch,
    path: Arc<DeliveryPath>,
    verdicts: Verdicts,
    doubt: Option<InDoubtTransaction>,
}

impl DeliveredBatch {
    /// Commits the result. If the future is dropped early, the result is lost.
    async fn record(self, session: &SessionContext) -> BatchEnd {
        let Self { batch, in_flight, loaded, path, verdicts, doubt } = self;
        let end = report(session, &batch, &loaded, &path, verdicts).await;
        if end != BatchEnd::Lost
            && let Some(doubt) = doubt
        {
            doubt.resolve();
        }
        drop((batch, in_flight));
        end
    }
}

/// Commits the results of a failed session. Recipient `apart` is committed separately, and so gets
/// its own retry time and transaction: if the server closes the connection because of that address,
/// it must not keep blocking the recipients after it.
pub(super) async fn report_after_failure(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    verdicts: Verdicts,
    apart: Option<usize>,
) -> BatchEnd {
    let apart = apart.filter(|apart| verdicts.iter().any(|(i, _)| i > apart));
    let (alone, others): (Vec<_>, Vec<_>) =
        verdicts.into_iter().partition(|(i, _)| Some(*i) == apart);
    let result = report(session, batch, loaded, path, others).await;
    if alone.is_empty() || result == BatchEnd::Lost {
        return result;
    }
    report(session, batch, loaded, path, alone).await.with_recipients_left(true)
}

/// Whether the message was delivered to all recipients and the session can simply continue.
fn is_clean_success(session: &SessionContext, link: &SmtpConnection, verdicts: &Verdicts) -> bool {
    let recorded = BatchEnd::Reported { later: None };
    verdicts.iter().all(|(_, verdict)| verdict.outcome.class == Class::Delivered)
        && pattern_step(link).is_none()
        && matches!(next_step(session, link, None, recorded), NextStep::Ready)
}

/// Commits a result. If the connection is preempted meanwhile, it is closed without waiting,
/// because a commit can take a long time without a quorum. Also returns whether the connection was
/// closed.
async fn report_or_close(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &Batch,
    loaded: &LoadedBatch,
    verdicts: Verdicts,
) -> (BatchEnd, bool) {
    let SmtpConnection { driver, path, .. } = link;
    let mut reporting = pin!(report(session, batch, loaded, path, verdicts));
    tokio::select! {
        biased;
        result = &mut reporting => (result, false),
        () = session.permit.preempted() => {
            let (result, ()) = tokio::join!(reporting, driver.quit());
            (result, true)
        }
        // The next message is already pipelined and is waiting for this commit. Close the
        // connection before the server times it out, because that timeout would be treated as a
        // failure of the server.
        () = tokio::time::sleep(PIPELINE_STALL_TIMEOUT), if !driver.client.may_quit() => {
            driver.quit().await;
            (reporting.await, true)
        }
    }
}

/// Ends the in-doubt state, if a final dot was sent, because its result is committed or irrelevant.
pub(super) fn resolve_doubt(doubt: Option<InDoubtTransaction>) {
    if let Some(doubt) = doubt {
        doubt.resolve();
    }
}

/// Commits the same verdict for all recipients of a batch.
pub(crate) async fn report_all(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    verdict: Verdict,
) -> BatchEnd {
    let all = std::iter::repeat_n(verdict, loaded.waiting.len()).enumerate().collect();
    report(session, batch, loaded, path, all).await
}

/// Builds and commits the results of a batch.
pub(crate) async fn report(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    mut verdicts: Verdicts,
) -> BatchEnd {
    let settings = session.settings_now();
    let with_alignment = loaded.alignment.map(|found| {
        let alignment = count_alignment(session, found, verdicts.len());
        Box::new(DeliveryPath { alignment, ..path.clone() })
    });
    let path = with_alignment.as_deref().unwrap_or(path);
    let is_confirmed = path.is_unconfirmed
        && retry::expires_at(&settings, &loaded.stored.envelope) <= Timestamp::now()
        && session
            .shared
            .routing
            .confirms_alone(&loaded.address(0).domain_key(), path.destination_ip.parse().ok())
            .await;
    let confirmed =
        is_confirmed.then(|| Box::new(DeliveryPath { is_unconfirmed: false, ..path.clone() }));
    let path = confirmed.as_deref().unwrap_or(path);
    if path.dlv_type == "smtp" {
        waves::apply(waves::Sent { session, loaded, path }, &mut verdicts).await;
        early_retry::apply(session, loaded, path, &mut verdicts);
    }
    let attempts =
        verdicts.iter().filter(|it| path.dlv_type == "smtp" && it.1.effect == Effect::Attempt);
    let counts = Counts::of(attempts.map(|(_, verdict)| (&verdict.outcome, verdict.of_reply())));
    let failed =
        loaded.unrecorded.as_ref().map(|it| (it, Vec::from_iter(verdicts.iter().map(|it| it.0))));
    let of = |class| verdicts.iter().filter(move |(_, verdict)| verdict.outcome.class == class);
    let domains = of(Class::Delivered).map(|(i, _)| loaded.address(*i).domain_key());
    session.memory(|it| it.stalls.delivered(domains));
    if !loaded.head.is_empty() && of(Class::Deferred).next().is_some() {
        session.shared.content.signer.keep_deferred(loaded.stored.locator);
    }
    let tried = verdicts.into_iter().map(|(i, verdict)| (&loaded.waiting[i], verdict));
    let results =
        results::reports(&attempt(session, &settings, loaded, path), tried, rand::random());
    let end = record(session, &settings, batch, loaded, results).await;
    if end != BatchEnd::Lost {
        failed.inspect(|(unrecorded, positions)| unrecorded.remove(positions));
        count_attempts(session, loaded, path, &counts);
    }
    end
}

fn count_attempts(
    session: &SessionContext,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    counts: &Counts,
) {
    let (senders, envelope) =
        (SenderDomains::of(loaded.stored_sender(), &loaded.body), &loaded.stored.envelope);
    let [job, tenant] = [envelope.job.as_deref(), envelope.owner()].map(Option::unwrap_or_default);
    let route = (session.queue.domain.as_str(), path.source_ip.as_str());
    session.shared.store.counters().count_attempts(route, (&senders, job, tenant), counts);
}

/// Defers, bounces or moves a message for which no connection could be opened.
pub(crate) async fn report_unreachable(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    failure: &QueueFailure,
) -> BatchEnd {
    let (shared, queue, stored) = (&session.shared, &session.queue, &loaded.stored);
    if path.lacks_family
        && let Some(is_committed) =
            Box::pin(other_family::move_mail(shared, queue, batch.term, stored, &loaded.waiting))
                .await
    {
        return if is_committed { BatchEnd::NotTried } else { BatchEnd::Lost };
    }
    let waited = Timestamp::now().since(stored.envelope.received_at);
    report_all(session, batch, loaded, path, failure.for_message(waited).untried()).await
}

/// Defers or bounces a batch whose message has no readable body.
pub(crate) async fn report_fault(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    fault: BodyFault,
) -> BatchEnd {
    let (settings, path) = (session.settings_now(), DeliveryPath::default());
    let attempt = attempt(session, &settings, loaded, &path);
    let results = damaged_body::results(&attempt, loaded.waiting.iter(), fault);
    record(session, &settings, batch, loaded, results).await
}

/// Defers a message that cannot be signed through a fault of this node.
pub(crate) async fn report_unavailable_key(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    verdict: &Verdict,
) -> BatchEnd {
    let (settings, path) = (session.settings_now(), DeliveryPath::default());
    let attempt = attempt(session, &settings, loaded, &path);
    let results = results::after_own_fault(&attempt, &loaded.waiting, verdict, KEY_WAITS);
    record(session, &settings, batch, loaded, results).await
}

fn attempt<'a>(
    session: &'a SessionContext,
    settings: &'a DomainSettings,
    loaded: &'a LoadedBatch,
    path: &'a DeliveryPath,
) -> Attempt<'a> {
    let LoadedBatch { stored, body, .. } = loaded;
    let (store, current) = (&session.shared.store, session.shared.config.load());
    let learns = store.learning(&current, &stored.envelope).hard_bounces;
    let feeds_breakers = store.feeds_breakers(&current, &stored.envelope);
    let counts_deferrals = feeds_breakers && store.counts_deferrals(&current);
    let attempt = store.attempt((&session.config, settings), (stored, body), path);
    let needs_confirmation = learns && session.shared.waves.hold_all(&current);
    Attempt { learns, needs_confirmation, feeds_breakers, counts_deferrals, ..attempt }
}

async fn record(
    session: &SessionContext,
    settings: &DomainSettings,
    batch: &Batch,
    loaded: &LoadedBatch,
    results: AttemptResults<'_>,
) -> BatchEnd {
    let of = |class| results.remaining().filter(move |result| result.outcome.class == class);
    let later = of(Class::Deferred).map(|result| result.next_due).min();
    let delivered = of(Class::Delivered).count();
    let after = Timestamp::now().since(loaded.stored.envelope.received_at);
    log::record_failures(session, &results, loaded);
    let line = settings.log_messages.then(|| log::log_line(session, &results, loaded));
    if delivered > 0 {
        batch.delivered();
    }
    let is_signed = !loaded.head.is_empty();
    let counted = is_signed.then(|| session.shared.content.pacer.count_commit(&batch.lane));
    let has_backlog = counted.iter().flatten().any(|commit| commit.has_backlog);
    let wait = match (has_backlog, loaded.can_wait) {
        // The connection's next message has to wait for the signers anyway.
        (true, _) if loaded.is_in_background => BatchDelay::Long,
        (_, true) => BatchDelay::Brief,
        (_, false) => BatchDelay::No,
    };
    if !commit_results(&session.shared.store, batch.term, Some(&session.queue), results, wait).await
    {
        return BatchEnd::Lost;
    }
    drop(counted);
    if let Some(line) = line {
        tracing::info!("{line}");
    }
    session.shared.observer.status.counters.count_delivery(delivered, loaded.body.len(), after);
    if delivered > 0 && settings.backoff.to_normal_after_delivery {
        let reason = "a message was delivered";
        session.shared.backoff.on_trigger(
            &session.queue,
            settings,
            ModeTrigger::Delivered,
            reason,
            None,
        );
    }
    BatchEnd::Reported { later }
}

/// Counts the recipients of an attempt, and returns the value of their field `dmarcAlignment`.
fn count_alignment(
    session: &SessionContext,
    alignment: Alignment,
    recipients: usize,
) -> &'static str {
    session.shared.alignment.count(alignment, recipients);
    alignment.name()
}
