//! Commits the results of a batch and updates the delivery statistics.

use convoy_base::clock::Timestamp;
use convoy_config::DomainSettings;
use convoy_message::{Class, Outcome, Outcomes};
use convoy_state::model::{BodyFault, RecipientResult};

use super::commit::settle_results;
use super::log;
use crate::backoff::Occasion;
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::outcome::damaged_body;
use crate::outcome::record::{Attempt, Path};
use crate::outcome::report::{self, Tried};
use crate::outcome::results::Results;
use crate::session::Spec;
use crate::session::send::prepare::Loaded;

/// Builds and commits the results of a batch.
pub(crate) async fn report(
    spec: &Spec,
    batch: &Batch,
    loaded: &Loaded,
    path: &Path,
    outcomes: Vec<(usize, Outcome, bool)>,
) -> BatchEnd {
    let settings = spec.settings_now();
    let tried = outcomes
        .into_iter()
        .map(|(i, outcome, counts)| Tried { waiting: &loaded.waiting[i], outcome, counts })
        .collect();
    let results = report::reports(&attempt(spec, &settings, loaded, path), tried, rand::random());
    record(spec, &settings, batch, loaded, results).await
}

/// Defers or bounces a batch whose message has no readable body.
pub(crate) async fn report_fault(
    spec: &Spec,
    batch: &Batch,
    loaded: &Loaded,
    fault: BodyFault,
) -> BatchEnd {
    let (settings, path) = (spec.settings_now(), Path::default());
    let attempt = attempt(spec, &settings, loaded, &path);
    let results = damaged_body::results(&attempt, loaded.waiting.iter(), fault);
    record(spec, &settings, batch, loaded, results).await
}

fn attempt<'a>(
    spec: &'a Spec,
    settings: &'a DomainSettings,
    loaded: &'a Loaded,
    path: &'a Path,
) -> Attempt<'a> {
    let Loaded { stored, body, .. } = loaded;
    Attempt { config: &spec.config, settings, stored, body, path, now: Timestamp::now() }
}

async fn record(
    spec: &Spec,
    settings: &DomainSettings,
    batch: &Batch,
    loaded: &Loaded,
    results: Results<'_>,
) -> BatchEnd {
    let of = |class| results.remaining().filter(move |result| result.outcome.class == class);
    let later = of(Class::Deferred).map(|result| result.next_due).min();
    let delivered = of(Class::Delivered).count();
    let in_all: Outcomes = results.remaining().map(RecipientResult::outcomes).sum();
    let after = Timestamp::now().since(loaded.stored.envelope.received_at);
    log::refusals(spec, &results, loaded);
    let line = settings.log_messages.then(|| log::line(spec, &results, loaded));
    if delivered > 0 {
        batch.delivered();
    }
    if !settle_results(&spec.env, batch.term, results).await {
        return BatchEnd::Lost;
    }
    if let Some(line) = line {
        tracing::info!("{line}");
    }
    spec.env.board.counters.count(&spec.queue, in_all);
    spec.env.board.counters.count_delivery(delivered, loaded.body.len(), after);
    if delivered > 0 && settings.backoff.to_normal_after_delivery {
        let reason = "a message was delivered";
        spec.env.modes.note(&spec.queue, settings, Occasion::Delivered, reason);
    }
    BatchEnd::Reported { later }
}
