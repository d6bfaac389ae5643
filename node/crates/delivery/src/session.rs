//! A delivery session: the task that owns one outbound connection, from name resolution to QUIT.
//!
//! [`run`] is the entry point, and `stages` is the driver that takes a delivery through its five
//! stages. The modules form three layers, and each module imports only those listed after it.
//!
//! Above the driver, these decide when stages run:
//!
//! - `agent`: the delivery types other than SMTP.
//! - `tls_optional`: mail with `TLS-Required: no`, while the TLS policy blocks its queue.
//! - `rollup`: a session that needs its first message before it can connect.
//! - `message_loop`: waits for batches, and closes the connection.
//! - `transfer`: takes one batch through its transactions.
//! - `reconnect`: goes back to stage 1 for a message that needs another connection.
//! - `any_node`: runs stages 1 to 3 from a second node if they fail on the first.
//!
//! The driver uses `race` to run stages 1 and 2 for several addresses at once. The stages never go
//! back themselves:
//!
//! 1. `route`: resolves the hosts, and selects each with its TLS policy and a source address.
//! 2. `connect`: opens a TCP connection, or takes over another queue's idle one.
//! 3. `secure`: greeting, EHLO, TLS and AUTH.
//! 4. `send`: prepares a message and runs its transaction.
//! 5. `record`: commits the result, while the next message is being sent.
//!
//! Below them is the state that they share: `next_step`, `outgoing`, `replies`, `watched`,
//! `opening`, `inconclusive`, `sharing`, `source_ip`, `sending_node` and `context`.

mod agent;
mod any_node;
mod connect;
mod context;
mod inconclusive;
mod message_loop;
mod next_step;
mod opening;
mod outgoing;
mod race;
mod reconnect;
mod record;
mod replies;
mod rollup;
mod route;
mod secure;
mod send;
mod sending_node;
mod sharing;
mod source_ip;
mod stages;
mod tls_optional;
mod transfer;
mod watched;

use convoy_config::settings::DeliveryType;
use convoy_message::Status;
use tokio::sync::mpsc;

use self::agent::{http, local};
pub(crate) use self::context::SessionContext;
use self::opening::{OpenError, Requirements};
pub(crate) use self::record::pending::MAX_IN_DOUBT;
pub(crate) use self::send::preview::preview;
use crate::messages::{Batch, SessionEnd};
use crate::outcome::queue_failure::QueueFailure;

/// Runs a session to its end.
pub(crate) async fn run(session: SessionContext, mut assignments: mpsc::Receiver<Batch>) {
    if session.settings.delivery_type != DeliveryType::Smtp {
        Box::pin(sharing::close_predecessor(&session)).await;
    }
    let end = match &session.settings.delivery_type {
        DeliveryType::Smtp => Box::pin(run_smtp(&session, &mut assignments)).await,
        DeliveryType::Discard { .. }
        | DeliveryType::File { .. }
        | DeliveryType::Pipe { .. }
        | DeliveryType::Aside => local::run(&session, &mut assignments).await,
        DeliveryType::Http(to) => Box::pin(http::run(&session, to, &mut assignments)).await,
        DeliveryType::Unavailable(name) => {
            let reason = format!("delivery type {name} lacks a setting for this domain");
            let failure = QueueFailure::deferred(Status(4, 3, 3), reason);
            SessionEnd::Failed { failure, path: Box::default(), by_domain: false }
        }
    };
    let by_domain = matches!(end, SessionEnd::Failed { by_domain: true, .. });
    // Release the claims of unstarted batches before the destination re-reads them.
    drop(assignments);
    session.notify_end(end).await;
    if by_domain {
        Box::pin(tls_optional::deliver(&session)).await;
    }
    drop((session.permit, session.liveness, session.alive));
}

/// Opens a connection, and then sends messages until the session ends.
async fn run_smtp(session: &SessionContext, assignments: &mut mpsc::Receiver<Batch>) -> SessionEnd {
    if session.is_rollup {
        return Box::pin(rollup::run(session, assignments)).await;
    }
    // Stages 1 to 3: route, connect and secure.
    let opened = tokio::select! {
        opened = any_node::open(session, Requirements::QUEUE) => opened,
        () = session.shared.runtime.stopped() => return SessionEnd::Finished,
        // Stop connecting when preempted; unresponsive hosts would otherwise hold the slot for a
        // long time.
        () = session.permit.preempted() => return SessionEnd::Finished,
    };
    if !opened.as_ref().is_err_and(OpenError::is_domain_policy) {
        session.memory(|it| it.tls_search = None);
    }
    let (link, unreachable) = match opened {
        Ok(opened) => opened,
        Err(
            OpenError::Failed { failure, path, by_domain, .. }
            | OpenError::NoRoute { failure, path, by_domain },
        ) => {
            return SessionEnd::Failed { failure, path, by_domain };
        }
        Err(OpenError::Throttled { until }) => return SessionEnd::Throttled { until },
    };
    // Stages 4 and 5, send and record, for one message after another.
    message_loop::serve(session, link, unreachable, None, assignments).await
}
