//! Local delivery: `type discard`, `type file` and `type pipe`.

use convoy_config::settings::DeliveryType;
use convoy_message::{Class, Outcome, Status};
use tokio::sync::mpsc;

use super::{file, pipe};
use crate::destination::cursor::Batch;
use crate::messages::{BatchEnd, SessionEnd, SessionEvent};
use crate::outcome::classify;
use crate::outcome::in_flight::InFlightGuard as UnderWay;
use crate::outcome::record::DeliveryPath;
use crate::session::SessionContext;
use crate::session::result::in_doubt::InDoubtTransaction;
use crate::session::send::{no_attempt, prepare, transfer};

pub(crate) async fn run(
    spec: &SessionContext,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    spec.notify(SessionEvent::Ready { unreachable: Vec::new(), source: None }).await;
    while let Some(batch) = next(spec, assignments).await {
        let result = deliver(spec, &batch).await;
        drop(batch);
        spec.notify(SessionEvent::Ended { result, last: false }).await;
    }
    SessionEnd::Finished
}

/// Waits for the next batch. Returns `None` when the session must end.
pub(crate) async fn next(
    spec: &SessionContext,
    assignments: &mut mpsc::Receiver<Batch>,
) -> Option<Batch> {
    tokio::select! {
        biased;
        () = spec.env.stopped() => None,
        () = spec.permit.preempted() => None,
        batch = assignments.recv() => batch,
    }
}

async fn deliver(spec: &SessionContext, batch: &Batch) -> BatchEnd {
    let loaded = match prepare::load(spec, batch).await {
        Ok(loaded) => loaded,
        Err(end) => return end,
    };
    if spec.settings.delivery_type == DeliveryType::Aside {
        return Box::pin(no_attempt::process_pseudo_queue(spec, batch, loaded)).await;
    }
    if let Some(end) = no_attempt::defer_if_unscheduled(spec, batch, &loaded).await {
        return end;
    }
    // Acquire the writer permit before the transaction begins, so that a leadership transfer does
    // not wait for it.
    let _place = match &spec.settings.delivery_type {
        DeliveryType::File { .. } => {
            let most = spec.env.config.load().server.total_max_file;
            spec.env.writers.acquire(most).await
        }
        DeliveryType::Pipe { .. }
        | DeliveryType::Discard { .. }
        | DeliveryType::Aside
        | DeliveryType::Smtp
        | DeliveryType::Http(_)
        | DeliveryType::Unavailable(_) => None,
    };
    let under_way = spec.env.begin(batch.claim.locator.group, batch.term);
    if !under_way.as_ref().is_some_and(UnderWay::finish) {
        return BatchEnd::Lost;
    }
    let count = loaded.waiting.len();
    // Pipe deliveries are tracked as in doubt: after a crash, it is unknown what the command has
    // done.
    let mut doubt = None;
    let (dlv_type, outcomes): (_, Vec<Outcome>) = match &spec.settings.delivery_type {
        DeliveryType::File { format, destination } => {
            let preserve_case = spec.settings.macros_preserve_case;
            ("file", file::deliver(&loaded, *format, destination, preserve_case).await)
        }
        DeliveryType::Pipe { command } => {
            doubt = Some(InDoubtTransaction::begin(spec, batch.term, &loaded));
            match pipe::deliver(spec, batch, &loaded, command).await {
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
    let outcomes = outcomes.into_iter().enumerate().map(|(i, outcome)| (i, outcome, true));
    let end = transfer::report(spec, batch, &loaded, &path, outcomes.collect()).await;
    if end != BatchEnd::Lost
        && let Some(doubt) = doubt
    {
        doubt.resolve();
    }
    end
}
