//! Commits delivery results to the queue, retrying until they are committed or another node takes
//! over.

use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_base::id::{Locator, QueueName};
use convoy_proto::admin::watch_event::Event;
use convoy_state::api::ReportError;
use convoy_state::codec::entry_size::split_report;
use convoy_state::model::{AttemptReport, BatchDelay};

use super::{QueueStore, hold, retry_until_committed};
use crate::observe::status::Reported;
use crate::outcome::results::AttemptResults;

/// How long the commit of a result waits for an earlier, interrupted attempt to be marked in the
/// queue as having an unknown result.
const MARK_TIMEOUT: Duration = Duration::from_secs(5);
/// How often to check whether the earlier attempt has been marked.
const MARK_POLL: Duration = Duration::from_millis(5);

/// Commits `reports`. A sent message whose result is not committed would be sent again, so this
/// keeps retrying while this node is responsible for the partition. Returns false if it no longer
/// is, or if recipients had to be put on hold because their result cannot be committed.
pub(crate) async fn commit_reports(
    store: &QueueStore,
    term: u64,
    reports: Vec<AttemptReport>,
) -> bool {
    let parts: Vec<AttemptReport> = reports.into_iter().flat_map(split_report).collect();
    record_all(store, term, None, parts.into_iter()).await
}

/// Like `commit_reports`, for the results of an attempt. If they are large, the caller must keep
/// polling this future, because it holds a permit that other tasks wait for. The results count in
/// the rates of `queue`.
pub(crate) async fn commit_results(
    store: &QueueStore,
    term: u64,
    queue: Option<&QueueName>,
    results: AttemptResults<'_>,
    wait: BatchDelay,
) -> bool {
    let group = results.locator().group;
    let _permit = if results.is_large() { store.large_reports.permit(group).await } else { None };
    let watch = store.watches.of_message(results.message().envelope.id);
    let watched = watch.and_then(|watch| Some(Box::new((watch, results.for_watch()?))));
    let about = Reported { message: results.message(), queue, is_tried: results.are_tried() };
    let reports = results.map(|report| AttemptReport { wait, ..report });
    let is_committed = record_all(store, term, Some(about), reports).await;
    if let Some(watched) = watched.filter(|_| is_committed) {
        let (watch, result) = *watched;
        watch.send(0, Event::Result(result));
    }
    is_committed
}

async fn record_all(
    store: &QueueStore,
    term: u64,
    about: Option<Reported<'_>>,
    reports: impl Iterator<Item = AttemptReport>,
) -> bool {
    let mut is_complete = true;
    for report in reports {
        wait_for_marks(store, report.locator, term).await;
        let group = report.locator.group;
        match retry_until_committed(store, group, term, || {
            store.source.commit_report(term, &report)
        })
        .await
        {
            Ok(()) => about.into_iter().for_each(|it| store.counters().count_report(&report, it)),
            Err(ReportError::TooLarge) => {
                is_complete = false;
                if !Box::pin(hold::after_refusal(store, term, &report)).await {
                    return false;
                }
            }
            Err(ReportError::Stopping | ReportError::LostLeadership) => return false,
        }
    }
    is_complete
}

/// Waits until any interrupted earlier attempt at the message has been marked in the queue as
/// having an unknown result. A new leader may deliver the message before the previous leader's
/// attempt is marked. Waiting ensures that the accounting record of the new result is flagged as a
/// possible duplicate.
pub(crate) async fn wait_for_marks(store: &QueueStore, message: Locator, term: u64) {
    let until = monotonic() + MARK_TIMEOUT;
    while store.in_doubt.awaits_mark(message, term)
        && store.source.is_responsible(message.group, term)
        && !store.is_stopping()
        && monotonic() < until
    {
        tokio::time::sleep(MARK_POLL).await;
    }
}
