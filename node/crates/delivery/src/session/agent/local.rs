//! Local delivery: `type discard`, `type file` and `type pipe`.

use convoy_base::clock::monotonic;
use convoy_config::settings::DeliveryType;
use convoy_message::{Class, Outcome, Status};
use tokio::sync::mpsc;

use super::{file, pipe};
use crate::messages::{Batch, BatchEnd, SessionEnd, SessionEvent};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify;
use crate::session::context::SessionContext;
use crate::session::record;
use crate::session::record::pending::InDoubtTransaction;
use crate::session::send::{no_attempt, personal, prepare};

pub(crate) async fn run(
    session: &SessionContext,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    session.notify(SessionEvent::Ready { unreachable: Vec::new(), source: None }).await;
    while let Some(batch) = next(session, assignments).await {
        let result = deliver(session, &batch).await;
        drop(batch);
        session.notify(SessionEvent::Ended { result, last: false }).await;
    }
    SessionEnd::Finished
}

/// Waits for the next batch. Returns `None` when the session must end.
pub(crate) async fn next(
    session: &SessionContext,
    assignments: &mut mpsc::Receiver<Batch>,
) -> Option<Batch> {
    tokio::select! {
        biased;
        () = session.shared.runtime.stopped() => None,
        () = session.permit.preempted() => None,
        batch = assignments.recv() => batch,
        () = session.stay_idle() => None,
    }
}

async fn deliver(session: &SessionContext, batch: &Batch) -> BatchEnd {
    session.begin_message();
    let mut loaded = match prepare::load(session, batch).await {
        Ok(loaded) => loaded,
        Err(end) => return end,
    };
    if session.settings.delivery_type == DeliveryType::Aside {
        return Box::pin(no_attempt::process_pseudo_queue(session, batch, loaded)).await;
    }
    if let Some(end) = no_attempt::defer_if_unscheduled(session, batch, &loaded).await {
        return end;
    }
    if !matches!(session.settings.delivery_type, DeliveryType::Discard { .. })
        && let Err(end) = personal::personalise(session, batch, &mut loaded).await
    {
        return end;
    }
    // Acquire the file writer permit before the transaction begins. A leadership transfer waits for
    // transactions in flight, and should not also have to wait for the permit.
    let _place = match &session.settings.delivery_type {
        DeliveryType::File { .. } => {
            let most = session.shared.config.load().server.total_max_file;
            session.shared.content.file_writers.acquire(most).await
        }
        DeliveryType::Pipe { .. }
        | DeliveryType::Discard { .. }
        | DeliveryType::Aside
        | DeliveryType::Smtp
        | DeliveryType::Http(_)
        | DeliveryType::Unavailable(_) => None,
    };
    let in_flight = session.shared.store.begin(batch.claim.locator.group, batch.term);
    if !in_flight.as_ref().is_some_and(|it| it.finish(&session.queue, None))
        || !batch.claim.mark_sent(loaded.numbers())
    {
        return BatchEnd::Lost;
    }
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
            doubt = InDoubtTransaction::begin(session, batch.term, &loaded);
            if doubt.is_none() {
                return BatchEnd::Lost;
            }
            match pipe::deliver(session, batch, &loaded, command).await {
                Some(outcomes) => ("pipe", outcomes),
                None => return BatchEnd::Lost,
            }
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
    let outcomes = outcomes.into_iter().enumerate().map(|(i, outcome)| (i, outcome, true));
    let end = record::report(session, batch, &loaded, &path, outcomes.collect()).await;
    if end != BatchEnd::Lost
        && let Some(doubt) = doubt
    {
        doubt.resolve();
    }
    end.with_recipients_left(loaded.is_split)
}
