//! Reconnects when the current connection cannot carry a message, because the message needs
//! REQUIRETLS (RFC 8689) or another host. The new connection replaces the old one and is reused for
//! later messages that it suits.

use convoy_base::clock::Timestamp;

use super::prepare::LoadedBatch;
use super::transfer::{NextStep, TransferResult, report};
use crate::destination::cursor::Batch;
use crate::messages::BatchEnd;
use crate::observe::trace::LineKind;
use crate::outcome::classify::QueueFailure;
use crate::outcome::record::DeliveryPath;
use crate::session::connect::hosts::{self, OpenError, Requirements, SmtpConnection};
use crate::session::{SessionContext, rollup};

/// Closes the connection and opens one that can carry the message.
///
/// # Errors
///
/// If no connection can be opened, returns the result of the batch: the message is deferred or
/// bounced.
pub(crate) async fn reconnect(
    session: &SessionContext,
    link: &mut SmtpConnection,
    batch: &Batch,
    loaded: &LoadedBatch,
    purpose: Requirements<'_>,
) -> Result<(), TransferResult> {
    let why = match purpose.domain {
        Some(domain) => format!("the connection cannot carry mail for {domain}"),
        None => "a message requires authenticated TLS".to_owned(),
    };
    link.driver.transcript.write(LineKind::Tls, &format!("tls:leaving {}: {why}", link.mta));
    link.driver.quit().await;
    session.shared.limits.release_slots(&session.permit, &link.slot_limits);
    let opened = Box::pin(hosts::open(session, purpose)).await;
    let result = match opened {
        Ok((fit, _)) => {
            *link = fit;
            return Ok(());
        }
        Err(OpenError::Throttled { .. }) => BatchEnd::NotTried,
        Err(OpenError::NoRoute { failure, path, .. }) => {
            report_unreachable(session, batch, loaded, &path, &failure).await
        }
        Err(OpenError::Failed { failure, path, hosts, .. }) => {
            rollup::skip(session, &failure, hosts).await;
            report_unreachable(session, batch, loaded, &path, &failure).await
        }
    };
    Err(TransferResult { result, after: NextStep::Closed })
}

/// Defers or bounces a message for which no connection could be opened.
pub(crate) async fn report_unreachable(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
    path: &DeliveryPath,
    failure: &QueueFailure,
) -> BatchEnd {
    let waited = Timestamp::now().since(loaded.stored.envelope.received_at);
    let outcome = failure.for_message(waited);
    let all = (0..loaded.waiting.len()).map(|i| (i, outcome.clone(), true)).collect();
    report(session, batch, loaded, path, all).await
}
