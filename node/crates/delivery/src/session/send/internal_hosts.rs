//! Keeps the mail of tenants from hosts in internal networks (`restrict-tenant-delivery`).
//!
//! A queue and its connections carry the mail of all tenants and of the operator, so each message
//! is checked against the connection that it would use.

use convoy_http::guard;
use convoy_message::{Class, Status};
use convoy_state::model::OpenRecipient;

use super::domains;
use crate::messages::{Batch, BatchEnd};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::Verdict;
use crate::route::plan;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::record;
use crate::smtp_connection::SmtpConnection;

const REASON: &str = "the host has an internal address, which restrict-tenant-delivery forbids";

/// Whether the message must not be sent to the connection's host.
pub(crate) fn is_forbidden(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
) -> bool {
    let is_configured = |waiting: &OpenRecipient| {
        let domain = if session.is_rollup {
            domains::domain_of(session, loaded, waiting)
        } else {
            session.mx_domain.clone()
        };
        plan::is_configured(&session.config, &session.settings, &domain)
    };
    // Unlike a webhook, mail may go to the cluster's own public addresses, as reports do.
    loaded.stored.envelope.owner().is_some()
        && session.config.esp.restricts_tenant_delivery
        && !guard::permits(link.host.ip(), |_| false, |_| false)
        && !loaded.waiting.iter().all(is_configured)
}

/// Defers a forbidden message, so that it is not lost if the operator then configures its route.
/// The result does not name the host.
pub(crate) async fn defer(
    session: &SessionContext,
    batch: &Batch,
    loaded: &LoadedBatch,
) -> BatchEnd {
    let verdict = Verdict::local(Class::Deferred, Status(4, 7, 1), REASON).untried();
    let end = record::report_all(session, batch, loaded, &DeliveryPath::default(), verdict).await;
    end.with_recipients_left(loaded.is_partial)
}
