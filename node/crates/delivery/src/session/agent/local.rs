//! Local delivery: `type discard`, `type file` and `type pipe`.

use convoy_base::clock::monotonic;
use convoy_config::settings::DeliveryType;
use convoy_message::{Class, Outcome, Status};
use tokio::sync::mpsc;

use super::{file, pipe};
use crate::messages::{Batch, BatchEnd, SessionEnd, SessionEvent};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::outcome::in_flight::InFlightGuard;
use crate::outcome::judge::Verdict;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::record;
use crate::session::record::pending::InDoubtTransaction;
use crate::session::send::{make_uncancellable, no_attempt, personal, prepare};

pub(crate) async fn run(
    session: &SessionContext,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    session.notify(SessionEvent::Ready { unreachable: Vec::new(), source: None }).await;
    while let Some(batch) = session.next_batch(assignments).await {
        let (Ok(result) | Err(result)) = deliver(session, &batch).await;
        drop(batch);
        session.notify(SessionEvent::Ended { result, last: false }).await;
    }
    SessionEnd::Finished
}

/// Begins a transaction that cannot be cancelled.
pub(super) fn begin(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
) -> Result<InFlightGuard, BatchEnd> {
    let group = batch.claim.locator.group;
    let in_flight = session.shared.store.begin(group, batch.term).ok_or(BatchEnd::Lost)?;
    make_uncancellable(session, batch, loaded, &in_flight, None).map(|()| in_flight)
}

/// Returns `Err` if the batch ends without the result of an attempt.
async fn deliver(session: &SessionContext, batch: &Batch) -> Result<BatchEnd, BatchEnd> {
    session.begin_message();
    let mut loaded = prepare::load(session, batch).await?;
    if session.settings.delivery_type == DeliveryType::Aside {
        return Err(Box::pin(no_attempt::process_pseudo_queue(session, batch, loaded)).await);
    }
    if let Some(end) = no_attempt::defer_if_unscheduled(session, batch, &loaded).await {
        return Err(end);
    }
    if !matches!(session.settings.delivery_type, DeliveryType::Discard { .. }) {
        personal::personalise(session, batch, &mut loaded).await?;
    }
    // Acquire the file writer permit before the transaction begins. A leadership transfer waits for
    // transactions in flight, and should not also have to wait for the permit.
    let is_file = matches!(session.settings.delivery_type, DeliveryType::File { .. });
    let most = session.shared.config.load().server.total_max_file.filter(|_| is_file);
    let _place = session.shared.content.file_writers.acquire(most).await;
    let _in_flight = begin(session, batch, &loaded)?;
    let (count, began) = (loaded.waiting.len(), monotonic());
    // Pipe deliveries are tracked as in doubt: after a crash, it is unknown what the command has
    // done.
    let mut doubt = None;
    let (dlv_type, outcomes): (_, Vec<Outcome>) = match &session.settings.delivery_type {
        DeliveryType::File { format, destination } => {
            let preserve_case = session.settings.macros_preserve_case;
            ("file", file::deliver(&loaded, *format, destination, preserve_case).await)
        }
        DeliveryType::Pipe { command } => {
            let begun = InDoubtTransaction::begin(session, batch.term, &loaded).await;
            doubt = Some(begun.ok_or(BatchEnd::Lost)?);
            ("pipe", pipe::deliver(session, batch, &loaded, command).await.ok_or(BatchEnd::Lost)?)
        }
        DeliveryType::Discard { .. }
        | DeliveryType::Aside
        | DeliveryType::Smtp
        | DeliveryType::Http(_)
        | DeliveryType::Unavailable(_) => {
            let outcome = classify::local_outcome(Class::Delivered, Status(2, 0, 0), "discarded");
            ("discard", vec![outcome; count])
        }
    };
    let path = DeliveryPath { dlv_type, is_final: true, ..DeliveryPath::default() };
    if let Some(outcome) = outcomes.first().filter(|it| it.class == Class::Deferred)
        && dlv_type == "pipe"
        && record::stalls::is_slow(session, began)
    {
        record::stalls::note(session, &loaded, &path, began, &outcome.reason);
    }
    let outcomes = outcomes.into_iter().map(|it| Verdict::from(it).attempted()).enumerate();
    let end = record::report(session, batch, &loaded, &path, outcomes.collect()).await;
    if end != BatchEnd::Lost {
        record::resolve_doubt(doubt);
    }
    Ok(end.with_recipients_left(loaded.is_split))
}
