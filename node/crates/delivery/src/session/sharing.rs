//! Passes idle connections between queues that have the same next hop.
//!
//! A session that has nothing to send lists its connection in `Offers` and keeps it, with all its
//! slots. A new session of another queue plans its own route, selects its source address and looks
//! up its TLS policy as usual. Just before it would connect, it asks for a listed connection with
//! the same [`Terms`], and may wait briefly for one. The session that gives up its connection ends.
//!
//! A connection is listed only when all its results are committed, so the bound on in-doubt
//! messages per connection holds across queues.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::monotonic;
use convoy_dns::mx_route::Candidate;
use tokio::sync::oneshot;

use super::context::SessionContext;
use crate::limits::{IdleMark, LimitSpec};
use crate::observe::trace::{LineKind, Transcript};
use crate::queue_limits::SourceLimits;
use crate::route::origin::Origin;
use crate::smtp_connection::offers::{Offered, Request};
use crate::smtp_connection::terms::Terms;
use crate::smtp_connection::{Shareable, SmtpConnection};
use crate::tls::policy_lookup::HostTlsPolicy;

/// A connection is not offered once it is this old. Without a bound, a trickle of mail would keep
/// one connection, and the result of its certificate check, indefinitely.
const AGE_MAX: Duration = Duration::from_secs(300);
/// How long a connection that has passed on its slot waits for the queue that received the slot.
const SUCCESSOR_WAIT: Duration = Duration::from_secs(1);
/// How long a connection waits for the reply to QUIT while another queue waits for its slot.
pub(super) const QUIT_WAIT: Duration = Duration::from_millis(200);

/// The state of a session whose queue has nothing to send. While it exists, the session can lose
/// its slot or its connection to another queue.
pub(super) struct IdleSession<'a> {
    session: &'a SessionContext,
    offered: Option<Offered<'a>>,
    _mark: IdleMark<'a>,
}

impl<'a> IdleSession<'a> {
    pub(super) fn new(session: &'a SessionContext, link: &SmtpConnection) -> Self {
        let is_proven = link.transfers > 0 && !link.scope.is_single_use;
        let shareable = link.scope.shareable.as_ref();
        let offered = shareable
            .filter(|shareable| is_proven && monotonic() < shareable.opened_at + AGE_MAX)
            .map(|shareable| session.shared.offers.add(&shareable.terms, shareable.thread));
        Self { session, offered, _mark: session.permit.mark_idle() }
    }

    /// Waits until another session asks for the connection. This method is cancel safe.
    pub(super) async fn requested(idle: Option<&mut Self>) -> Option<Request> {
        match idle.and_then(|idle| idle.offered.as_mut()) {
            Some(offered) => offered.requested().await,
            None => std::future::pending().await,
        }
    }

    /// Handles preemption. A queue that waits for a slot has not planned its route yet, so it gets
    /// the slot first and then asks for the connection, to use it or to close it. Otherwise no
    /// connection would be shared while queues are waiting.
    ///
    /// Returns the request for the connection, or else how long QUIT may wait for its reply.
    pub(super) async fn preempted(mut self) -> Result<Request, Duration> {
        let passed = self.offered.as_mut().and_then(|offered| {
            self.session.permit.pass_on(offered.number).map(|abandoned| (offered, abandoned))
        });
        let Some((offered, abandoned)) = passed else { return Err(QUIT_WAIT) };
        let request = tokio::select! {
            biased;
            request = offered.requested() => request,
            _ = abandoned => None,
            () = tokio::time::sleep(SUCCESSOR_WAIT) => None,
        };
        // The connection has no slot, so it must not stay open for the reply to QUIT.
        request.ok_or(Duration::ZERO)
    }
}

/// Gives the connection to the session that asked for it, or closes it if that session has ended.
pub(super) async fn give(session: &SessionContext, mut link: SmtpConnection, request: Request) {
    let own = limits_of_queue(session, link.source);
    session.shared.limits.release_slots(&session.permit, &own);
    link.slot_limits.retain(|held| own.iter().all(|bound| bound.key != held.key));
    session.permit.move_slots(&link.slot_limits, &request.permit);
    let text = format!("done {}, passing on the connection to {}", session.queue, link.mta);
    link.driver.transcript.write(LineKind::Connection, &text);
    if let Err(mut link) = request.reply.send(Box::new(link)) {
        link.quit_within(Duration::ZERO).await;
    }
}

/// The limits on a connection that belong to the session's queue, and do not pass to another one.
fn limits_of_queue(session: &SessionContext, source: Option<IpAddr>) -> Vec<LimitSpec> {
    source.map(|source| session.source_limits().connections(source)).unwrap_or_default()
}

async fn ask(
    session: &SessionContext,
    offer: oneshot::Sender<Request>,
) -> Option<Box<SmtpConnection>> {
    let (reply, link) = oneshot::channel();
    offer.send(Request { permit: Arc::clone(&session.permit), reply }).ok()?;
    link.await.ok()
}

/// Takes over an idle connection that was opened from `origin` on `terms`, if there is one.
pub(crate) async fn take_over(
    session: &SessionContext,
    (origin, terms): (Origin<'_>, &Arc<Terms>),
    (candidate, tls): (&Candidate, &HostTlsPolicy),
    transcript: &Arc<Transcript>,
) -> Option<Box<SmtpConnection>> {
    // An operator who traces the queue is shown a whole connection.
    if transcript.has_readers() {
        return None;
    }
    // The slots come first, or the connection would have to be closed for lack of one.
    let is_limited = session.source_limits().any();
    let source = is_limited.then(|| origin.address_towards(candidate.address)).flatten();
    let own = limits_of_queue(session, source);
    if !session.shared.limits.extend(&session.permit, &own) {
        return None;
    }
    let Some(mut link) = find(session, terms).await else {
        session.shared.limits.release_slots(&session.permit, &own);
        return None;
    };
    link.slot_limits.extend(own);
    transcript.write(LineKind::Connection, &format!("reusing a connection to {}", link.mta));
    link.driver.transcript = Arc::clone(transcript);
    link.driver.matcher = session.reply_matcher(link.local, link.host, &link.mta);
    link.driver.withhold_replies();
    link.scope.preference = None;
    if let Some(Shareable { tls_result: (result, detail), .. }) = &link.scope.shareable {
        let reached = Some((link.host.ip(), link.path.source_ip.parse().ok()));
        let event = tls.event(candidate, &session.queue.domain, reached, *result, detail);
        event.into_iter().for_each(|event| session.shared.tls.reports.note(event));
    }
    Some(link)
}

async fn find(session: &SessionContext, terms: &Arc<Terms>) -> Option<Box<SmtpConnection>> {
    let predecessor = session.permit.predecessor();
    if predecessor.is_some_and(|number| !session.shared.offers.fits(number, terms)) {
        close_predecessor(session).await;
    }
    loop {
        let offer = match session.shared.offers.take_fitting(terms, predecessor) {
            Some(offer) => offer,
            // A queue that needs several connections would not give them up for each other.
            None if session.is_first => session.shared.offers.next_fitting(terms).await?,
            None => return None,
        };
        if let Some(link) = ask(session, offer).await {
            return Some(link);
        }
    }
}

/// Closes the connection whose slot this session has received, unless a session has taken it over.
pub(crate) async fn close_predecessor(session: &SessionContext) {
    let number = session.permit.predecessor();
    let Some(offer) = number.and_then(|number| session.shared.offers.take(number)) else { return };
    let Some(mut link) = ask(session, offer).await else { return };
    link.quit_within(QUIT_WAIT).await;
    link.driver.transcript.write(LineKind::Connection, &format!("closed {}", link.mta));
    let slot_limits = std::mem::take(&mut link.slot_limits);
    drop(link);
    session.shared.limits.release_slots(&session.permit, &slot_limits);
}

/// The terms of the session's connection from `origin` to a host, or `None` if it cannot be shared.
pub(super) fn terms(
    session: &SessionContext,
    origin: Origin<'_>,
    candidate: &Candidate,
    tls: &HostTlsPolicy,
) -> Option<Terms> {
    if !may_share(session) {
        return None;
    }
    Terms::of((&session.config, &session.settings), &session.queue.vmta, origin, candidate, tls)
}

/// Whether a session may give and take connections. A queue with a limit on new connections keeps
/// its own, because it could not replace them at once.
fn may_share(session: &SessionContext) -> bool {
    session.settings.share_connections
        && !session.is_rollup
        && !session.in_backoff
        && session.failures == 0
        && session.limits.connects.is_empty()
        && session.limits.charged_upfront.is_empty()
        && !SourceLimits::new(&session.settings, &session.queue).any_configured()
}
