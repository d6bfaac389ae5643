//! Fits a message and a connection to each other: a retry may need another source address or host,
//! and the server may limit recipients and their domains (RFC 9422).

use convoy_base::clock::monotonic;
use convoy_message::{Outcome, Status};
use convoy_state::model::{Excerpt, OpenRecipient};

use super::other_node;
use crate::messages::BatchEnd;
use crate::outcome::retry::greylisting;
use crate::route::nodes::NodePath;
use crate::schedule::next_connection::Preference;
use crate::session::context::SessionContext;
use crate::session::next_step::{NextStep, TransferResult};
use crate::session::outgoing::LoadedBatch;
use crate::session::source_ip;
use crate::smtp_connection::SmtpConnection;

/// Leaves out the recipients that exceed the server's limits.
///
/// # Errors
///
/// Returns the result of the batch if it must wait for another connection.
pub(crate) fn keep_within_limits(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &mut LoadedBatch,
) -> Result<(), TransferResult> {
    if !is_within_limits(session, link, loaded) {
        let allowed = allowed_recipients(session, link, loaded);
        if allowed.is_empty() {
            return Err(TransferResult { result: BatchEnd::NotTried, after: NextStep::Quit });
        }
        (loaded.waiting, loaded.is_partial) = (allowed, true);
    }
    Ok(())
}

/// Whether the connection can carry the message as it is.
pub(super) fn is_fit(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
) -> bool {
    unmet_preference(session, link, loaded).is_none()
        && other_node::failed_on(session, loaded).is_none()
        && is_within_limits(session, link, loaded)
}

/// Counts a transaction against the server's limits.
pub(super) fn count(link: &mut SmtpConnection, loaded: &LoadedBatch) {
    link.messages += 1;
    if link.driver.client.limits().recipient_domains.is_some() {
        let domains = loaded.waiting.iter().map(|waiting| domain(&loaded.stored, waiting));
        link.scope.domains.extend(domains);
    }
}

/// The connection that a retry needs, if this one differs from it. A greylisted message keeps its
/// source address. A message on which this host dropped the connection goes to another host.
pub(crate) fn unmet_preference(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
) -> Option<Preference> {
    let waiting = loaded.waiting.first()?;
    let Outcome { status, reply, mta, .. } = waiting.last.as_ref()?;
    let was_dropped = *status == Status(4, 4, 2) && reply.is_empty() && *mta == link.mta;
    let avoided = (was_dropped && link.scope.has_other_hosts).then_some(link.host);
    let sources = session.sources();
    let failed_on = other_node::failed_on(session, loaded)
        .filter(|failed| other_node::has_other_address(session, *failed));
    // A message that is due at another node does not return to the address that has failed.
    let source = greylisting::source_of(&session.config, sources, &loaded.stored, waiting)
        .filter(|source| failed_on.is_none_or(|failed| failed.source != Some(*source)))
        .filter(|source| link.source != Some(*source) && source_ip::is_usable(session, *source));
    let is_here = |failed: &NodePath| link.scope.node_path.is_some_and(|it| it.node == failed.node);
    let failed_on = failed_on.filter(is_here);
    let preference = Preference { source, avoided, max_recipients: None, failed_on };
    (preference != Preference::default()).then_some(preference)
}

fn max_recipients(session: &SessionContext, link: &SmtpConnection) -> usize {
    let advertised = link.driver.client.limits().recipients.map(|most| most as usize);
    let observed = link.scope.preference.and_then(|preference| preference.max_recipients);
    let learned = session.memory(|it| it.recipient_limit).filter(|(_, until)| monotonic() < *until);
    advertised.into_iter().chain(observed).chain(learned.map(|it| it.0)).min().unwrap_or(usize::MAX)
}

fn is_within_limits(session: &SessionContext, link: &SmtpConnection, loaded: &LoadedBatch) -> bool {
    let count = loaded.waiting.len();
    match link.driver.client.limits().recipient_domains {
        None => count <= 1 || count <= max_recipients(session, link),
        Some(_) => allowed_recipients(session, link, loaded).len() == count,
    }
}

/// The recipients that the next transaction on this connection may have.
fn allowed_recipients(
    session: &SessionContext,
    link: &SmtpConnection,
    loaded: &LoadedBatch,
) -> Vec<OpenRecipient> {
    let limit = link.driver.client.limits().recipient_domains;
    let mut new_domains = Vec::new();
    let is_allowed = |waiting: &&OpenRecipient| {
        let Some(most) = limit else { return true };
        let domain = domain(&loaded.stored, waiting);
        if link.scope.domains.contains(&domain) || new_domains.contains(&domain) {
            return true;
        }
        let has_room = link.scope.domains.len() + new_domains.len() < most as usize;
        new_domains.extend(has_room.then_some(domain));
        has_room
    };
    loaded.waiting.iter().filter(is_allowed).take(max_recipients(session, link)).cloned().collect()
}

fn domain(stored: &Excerpt, waiting: &OpenRecipient) -> String {
    stored.recipient(waiting.recipient).address.domain_key()
}
