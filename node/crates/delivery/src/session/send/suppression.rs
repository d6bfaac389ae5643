//! Checks a batch against the replicated suppression lists just before it is sent.
//!
//! Mail that the cluster generates is exempt: a DSN answers the sender's own message, and an
//! operator chose the addresses of `bcc-upon-delivery` copies.

use std::sync::atomic::Ordering;

use convoy_config::model::pseudo_queues::{PseudoQueue, sends_nothing};
use convoy_message::learning::DOMAIN_BOUNCE;
use convoy_message::{Origin, Reason};
use convoy_state::api::{ListsUnreadable, SuppressionQuery, Suppressions};
use convoy_state::model::OpenRecipient;

use super::no_attempt;
use crate::messages::{Batch, BatchEnd};
use crate::outcome::attempt::DeliveryPath;
use crate::session::context::SessionContext;
use crate::session::outgoing::LoadedBatch;
use crate::session::record::{self, Verdicts};

/// The lists to check, or `None` if they are empty or do not apply to the message.
fn lists<'a>(session: &'a SessionContext, loaded: &LoadedBatch) -> Option<&'a dyn Suppressions> {
    let envelope = &loaded.stored.envelope;
    let lists = session.shared.lists.as_deref()?;
    // A recipient that was suppressed at submission is looked up again, for the entry's reason.
    let is_exempt = |domain| {
        sends_nothing(domain)
            && !matches!(PseudoQueue::of(domain), Some(PseudoQueue::Suppressed(_)))
    };
    let applies = lists.may_have_entries(envelope.owner().unwrap_or_default())
        && envelope.origin != Origin::Internal
        && !is_exempt(&session.queue.domain);
    applies.then_some(lists)
}

/// Whether the lists must be read for this message. This reads only memory.
pub(super) fn applies(session: &SessionContext, loaded: &LoadedBatch) -> bool {
    lists(session, loaded).is_some()
}

/// The position in the batch and the verdict of each suppressed recipient.
pub(super) async fn find(
    session: &SessionContext,
    loaded: &LoadedBatch,
) -> Result<Verdicts, ListsUnreadable> {
    let Some(lists) = lists(session, loaded) else { return Ok(Vec::new()) };
    let envelope = &loaded.stored.envelope;
    let tenant = envelope.owner().unwrap_or_default();
    let address = |waiting: &OpenRecipient| &loaded.stored.recipient(waiting.recipient).address;
    let query = SuppressionQuery {
        tenant: tenant.to_owned(),
        transactional: envelope.transactional,
        addresses: loaded.waiting.iter().map(|waiting| address(waiting).to_string()).collect(),
    };
    let entries = lists.find(query).await?.into_iter().enumerate();
    let outcomes = entries.filter_map(|(i, entry)| {
        let entry = entry?;
        let has_bounced = matches!(entry.source.as_str(), "bounce" | DOMAIN_BOUNCE);
        // The DSN must not show a tenant the free text of the global list.
        let shows_reason = entry.tenant == tenant && !entry.reason.is_empty();
        let reason =
            if shows_reason { format!("{}: {}", entry.source, entry.reason) } else { entry.source };
        let list = if entry.tenant.is_empty() { "global" } else { "tenant" };
        let mut verdict = no_attempt::suppressed(&session.config, loaded, i, list);
        verdict.outcome.reason = reason.replace(char::is_control, " ");
        Some((
            i,
            if has_bounced { verdict.because(Reason::SuppressedAfterBounce) } else { verdict },
        ))
    });
    Ok(outcomes.collect())
}

/// Bounces the suppressed recipients and removes them from the batch. Returns how the batch ended
/// if none is left, or if the lists cannot be read and all are deferred.
pub(super) async fn remove_suppressed(
    session: &SessionContext,
    batch: &Batch,
    loaded: &mut LoadedBatch,
) -> Result<(), BatchEnd> {
    let outcomes = match find(session, loaded).await {
        Ok(outcomes) if outcomes.is_empty() => return Ok(()),
        Ok(outcomes) => outcomes,
        Err(error) => {
            return Err(no_attempt::defer(session, batch, loaded, error.to_string()).await);
        }
    };
    let found: Vec<usize> = outcomes.iter().map(|(i, ..)| *i).collect();
    if sends_nothing(&session.queue.domain) {
        for i in &found {
            let recipient = loaded.stored.recipient_mut(loaded.waiting[*i].recipient);
            no_attempt::restore_queue(session, recipient);
        }
    }
    let end = record::report(session, batch, loaded, &DeliveryPath::default(), outcomes).await;
    if end == BatchEnd::Lost {
        return Err(end);
    }
    session.shared.suppressed.fetch_add(found.len() as u64, Ordering::Relaxed);
    let all = std::mem::take(&mut loaded.waiting).into_iter().enumerate();
    loaded.waiting = all.filter(|(i, _)| found.binary_search(i).is_err()).map(|(_, w)| w).collect();
    if loaded.waiting.is_empty() { Err(end) } else { Ok(()) }
}
