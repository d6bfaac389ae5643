//! Commits the results of a batch and updates the delivery statistics.

use convoy_base::clock::Timestamp;
use convoy_config::DomainSettings;
use convoy_message::{Class, Outcome, Outcomes};
use convoy_state::model::{BodyFault, RecipientResult};

use super::log;
use crate::backoff::ModeTrigger;
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::outcome::damaged_body;
use crate::outcome::record::{Attempt, DeliveryPath};
use crate::outcome::records_and_dsns::{self, RecipientOutcome};
use crate::outcome::results::AttemptResults;
use crate::outcome::unavailable_key;
use crate::session::SessionContext;
use crate::session::send::alignment;
use crate::session::send::prepare::LoadedBatch;
use crate::store::commit::commit_results;

/// Builds and commits the results of a batch.
pub(crate) async fn report(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    outcomes: Vec<(usize, Outcome, bool)>,
) -> BatchEnd {
    let settings = session.settings_now();
    let with_alignment = loaded.alignment.map(|found| {
        let alignment = alignment::account(session, found, outcomes.len());
        Box::new(DeliveryPath { alignment, ..path.clone() })
    });
    let path = with_alignment.as_deref().unwrap_or(path);
    let tried = outcomes
        .into_iter()
        .map(|(i, outcome, counts)| RecipientOutcome {
            waiting: &loaded.waiting[i],
            outcome,
            counts,
        })
        .collect();
    let results = records_and_dsns::reports(
        &attempt(session, &settings, loaded, path),
        tried,
        rand::random(),
    );
    record(session, &settings, batch, loaded, results).await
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
    outcome: &Outcome,
) -> BatchEnd {
    let (settings, path) = (session.settings_now(), DeliveryPath::default());
    let attempt = attempt(session, &settings, loaded, &path);
    let results = unavailable_key::results(&attempt, &loaded.waiting, outcome);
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
    let learns = store.learning(current.learning.defaults, &stored.envelope).hard_bounces;
    let feeds_breakers = store.feeds_breakers(&current, &stored.envelope);
    let (now, keeps_history) = (Timestamp::now(), store.source.keeps_history());
    Attempt {
        config: &session.config,
        settings,
        stored,
        body,
        path,
        now,
        learns,
        keeps_history,
        feeds_breakers,
    }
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
    let in_all: Outcomes = results.remaining().map(RecipientResult::outcomes).sum();
    let by_domain = results.of_other_domains(&session.queue);
    let source = results.source_ip();
    let after = Timestamp::now().since(loaded.stored.envelope.received_at);
    log::record_failures(session, &results, loaded);
    let line = settings.log_messages.then(|| log::log_line(session, &results, loaded));
    if delivered > 0 {
        batch.delivered();
    }
    if !commit_results(&session.shared.store, batch.term, results).await {
        return BatchEnd::Lost;
    }
    session.shared.observer.status.counters.count_domains(by_domain);
    if let Some(line) = line {
        tracing::info!("{line}");
    }
    session.shared.observer.status.counters.count(&session.queue, in_all);
    session.shared.observer.status.counters.count_source(&session.queue, source, in_all);
    session.shared.observer.status.counters.count_delivery(delivered, loaded.body.len(), after);
    if delivered > 0 && settings.backoff.to_normal_after_delivery {
        let reason = "a message was delivered";
        session.shared.backoff.on_trigger(&session.queue, settings, ModeTrigger::Delivered, reason);
    }
    BatchEnd::Reported { later }
}
