//! A delivery session: the task that owns one outbound connection, from name resolution to QUIT.
//!
//! It receives batches from its destination one at a time. Results are committed while the next
//! message is being sent, and only a few may be uncommitted at once, so that few deliveries are in
//! doubt after a crash.

mod agent;
mod connect;
mod result;
mod rollup;
mod send;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use actix::Addr;
use actix::prelude::SendError;
use convoy_base::clock::Timestamp;
use convoy_base::id::QueueName;
use convoy_config::settings::DeliveryType;
use convoy_config::{Config, DomainSettings};
use convoy_message::{Class, Outcome, RequireTls, Status};
use convoy_smtp::client::{Event, Failure};
use convoy_state::meta::queue_pattern::PauseMatcher;
use tokio::sync::mpsc;

pub(crate) use self::agent::file::FileWriters;
use self::agent::{http, local};
use self::connect::hosts::{self, OpenError, Requirements, SmtpConnection};
use self::connect::source_ip;
pub(crate) use self::result::commit::{
    LargeReports, commit_reports, commit_results, retry_until_committed,
};
pub(crate) use self::result::pending::MAX_IN_DOUBT;
use self::result::pending::PendingCommits;
use self::send::prefetch::{MessageSource, NextMessage};
use self::send::tls_optional;
use self::send::transfer::{self, NextStep, TransferResult};
use crate::context::Environment;
use crate::destination::Destination;
use crate::destination::cursor::Batch;
use crate::limits::{LimitSpec, Permit};
use crate::messages::{BatchEnd, FromSession, SessionEnd, SessionEvent};
use crate::observe::trace::LineKind;
use crate::outcome::classify::{self, QueueFailure};
use crate::tls::policy_lookup::PolicyLookup;

/// Timeout for a TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameters with which a session is started.
pub(crate) struct SessionContext {
    pub(crate) env: Arc<Environment>,
    pub(crate) config: Arc<Config>,
    /// The queue's settings at the start of the session.
    pub(crate) settings: Arc<DomainSettings>,
    /// Whether `settings` are the back-off settings.
    pub(crate) in_backoff: bool,
    /// Whether the queue belongs to a rollup, in which case each message goes to the MX hosts of
    /// its own domain.
    pub(crate) is_rollup: bool,
    pub(crate) queue: QueueName,
    /// The session's number within its destination.
    pub(crate) number: u64,
    pub(crate) destination: Addr<Destination>,
    /// Consecutive failed attempts to reach the queue's hosts. The queue was deferred after each of
    /// them.
    pub(crate) failures: u32,
    /// Hosts to skip for now, each with its refusal if it gave one.
    pub(crate) skipped: Vec<(SocketAddr, Option<Outcome>)>,
    /// The queue's limits on the rate of new connections.
    pub(crate) connects: Vec<LimitSpec>,
    /// The limits to which the destination has already charged the first connection.
    pub(crate) counted: Vec<LimitSpec>,
    /// The permit for the session's connection.
    pub(crate) permit: Permit,
    /// A liveness token. The destination sees from its drop that the session has ended.
    pub(crate) liveness: Arc<()>,
    /// Dropped when the session ends, so that shutdown can wait for all sessions.
    pub(crate) alive: mpsc::Sender<()>,
}

impl SessionContext {
    /// The TLS policy lookup for a message with the given TLS requirement.
    fn policy_lookup(&self, require: RequireTls) -> PolicyLookup<'_> {
        PolicyLookup {
            env: &self.env,
            settings: &self.settings,
            use_dane: self.settings.use_dane,
            use_mta_sts: self.settings.use_mta_sts,
            require,
            waited: self.failures > 0,
        }
    }

    /// Whether the queue has entered back-off mode since the session started. The session then ends
    /// after its current message, since fewer connections may be allowed.
    fn entered_backoff(&self) -> bool {
        !self.in_backoff && self.env.modes.is_backoff(&self.queue, &self.settings)
    }

    /// Whether the session must end after its current message because its queue was paused or
    /// entered back-off mode.
    fn must_wind_down(&self) -> bool {
        self.entered_backoff() || self.is_paused()
    }

    fn is_paused(&self) -> bool {
        PauseMatcher::new(&self.env.switches.borrow()).paused_by(&self.queue).is_some()
    }

    /// The queue's settings in its current mode.
    fn settings_now(&self) -> Arc<DomainSettings> {
        if self.env.modes.is_backoff(&self.queue, &self.settings) == self.in_backoff {
            return Arc::clone(&self.settings);
        }
        self.env.modes.effective_settings(&self.config, &self.queue, Timestamp::now()).settings
    }

    /// Sends an event to the destination. Waits only if the destination's mailbox is full.
    async fn notify(&self, what: SessionEvent) {
        let message = FromSession { session: self.number, what };
        if let Err(SendError::Full(message)) = self.destination.try_send(message) {
            self.send_and_wait(message).await;
        }
    }

    /// Sends the final event and waits until the destination has handled it.
    async fn notify_end(&self, end: SessionEnd) {
        self.send_and_wait(FromSession { session: self.number, what: SessionEvent::Gone(end) })
            .await;
    }

    async fn send_and_wait(&self, message: FromSession) {
        // If the destination has stopped, the event is not needed.
        let _gone = self.destination.send(message).await;
    }
}

/// Runs a session to its end.
pub(crate) async fn run(spec: SessionContext, mut assignments: mpsc::Receiver<Batch>) {
    let end = match &spec.settings.delivery_type {
        DeliveryType::Smtp => Box::pin(smtp(&spec, &mut assignments)).await,
        DeliveryType::Discard { .. }
        | DeliveryType::File { .. }
        | DeliveryType::Pipe { .. }
        | DeliveryType::Aside => local::run(&spec, &mut assignments).await,
        DeliveryType::Http(to) => Box::pin(http::run(&spec, to, &mut assignments)).await,
        DeliveryType::Unavailable(name) => {
            let reason = format!("delivery type {name} lacks a setting for this domain");
            failed(classify::local_outcome(Class::Deferred, Status(4, 3, 3), reason))
        }
    };
    let by_domain = matches!(end, SessionEnd::Failed { by_domain: true, .. });
    // Release the claims of unstarted batches before the destination re-reads them.
    drop(assignments);
    spec.notify_end(end).await;
    if by_domain {
        Box::pin(tls_optional::deliver(&spec)).await;
    }
    drop((spec.permit, spec.liveness, spec.alive));
}

fn failed(outcome: Outcome) -> SessionEnd {
    let failure = QueueFailure::Retry(outcome);
    SessionEnd::Failed { failure, path: Box::default(), by_domain: false }
}

async fn smtp(spec: &SessionContext, assignments: &mut mpsc::Receiver<Batch>) -> SessionEnd {
    if spec.is_rollup {
        return Box::pin(rollup::run(spec, assignments)).await;
    }
    let opened = tokio::select! {
        opened = hosts::open(spec, Requirements::QUEUE) => opened,
        () = spec.env.stopped() => return SessionEnd::Finished,
        // Stop connecting when preempted; unresponsive hosts would otherwise hold the slot for a
        // long time.
        () = spec.permit.preempted() => return SessionEnd::Finished,
    };
    if !opened.as_ref().is_err_and(OpenError::is_domain_policy) {
        spec.env.held_up.remove(&spec.queue);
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
    serve(spec, link, unreachable, None, assignments).await
}

/// Sends messages over an open connection until it ends, starting with `first`, the batch for which
/// it was opened.
async fn serve(
    spec: &SessionContext,
    link: SmtpConnection,
    unreachable: Vec<SocketAddr>,
    first: Option<Batch>,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    spec.env.board.connected(&spec.queue);
    let source = link.source;
    spec.notify(SessionEvent::Ready { unreachable, source }).await;
    let first = match first {
        Some(batch) => rollup::admit(spec, source, batch).await.map(NextMessage::Batch),
        None => None,
    };
    let supply = MessageSource { assignments: Some(assignments), next: first };
    let end = Box::pin(work(spec, link, supply)).await;
    spec.env.board.disconnected(&spec.queue);
    end
}

/// The next action of an open session.
enum SessionAction {
    Message(NextMessage),
    Leave,
    Closed(Failure),
}

async fn work(
    spec: &SessionContext,
    link: SmtpConnection,
    supply: MessageSource<'_>,
) -> SessionEnd {
    let mut recordings = PendingCommits::default();
    let end = message_loop(spec, link, supply, &mut recordings).await;
    // Wait for the commits only after the connection has closed, since its slot may be needed.
    if !recordings.all().await {
        notify_lost(spec).await;
    }
    end
}

/// Reports that a result could not be committed. The message is still due, possibly on another
/// node.
async fn notify_lost(spec: &SessionContext) {
    spec.notify(SessionEvent::Ended { result: BatchEnd::Lost, last: true }).await;
}

async fn message_loop<'a>(
    spec: &'a SessionContext,
    mut link: SmtpConnection,
    mut supply: MessageSource<'_>,
    recordings: &mut PendingCommits<'a>,
) -> SessionEnd {
    let mut stopped = pin!(spec.env.stopped());
    let mut recalled = pin!(spec.permit.preempted());
    let end = loop {
        let turn = tokio::select! {
            biased;
            () = &mut stopped => SessionAction::Leave,
            () = &mut recalled => SessionAction::Leave,
            given = supply.wait() => given.map_or(SessionAction::Leave, SessionAction::Message),
            end = recordings.next() => {
                if end != BatchEnd::Lost {
                    continue;
                }
                // Release the claims of prefetched batches before the destination re-reads them.
                supply.close();
                notify_lost(spec).await;
                SessionAction::Leave
            }
            event = link.event_or_leave() => event.map_or(SessionAction::Leave, idle_event),
        };
        let given = match turn {
            SessionAction::Message(given) => given,
            SessionAction::Leave => {
                link.driver.quit().await;
                break SessionEnd::Finished;
            }
            // The server closed the idle connection.
            SessionAction::Closed(failure) => break closed(spec, &link, &failure),
        };
        let TransferResult { result, after } =
            transfer::transfer(spec, &mut link, given, &mut supply, recordings).await;
        // Report the batch and the unavailable host in one event, so that the next connection skips
        // that host.
        if let NextStep::HostUnavailable(failure) = after {
            link.quit().await;
            break host_unavailable(spec, &link, failure);
        }
        let last = !matches!(after, NextStep::Ready);
        if last {
            supply.close();
        }
        spec.notify(SessionEvent::Ended { result, last }).await;
        match after {
            NextStep::Ready => {}
            NextStep::Quit => {
                link.driver.quit().await;
                break SessionEnd::Finished;
            }
            NextStep::QueueFailed(failure) => {
                link.quit().await;
                break ended(&link, failure);
            }
            NextStep::Closed | NextStep::HostUnavailable(_) => break SessionEnd::Finished,
        }
    };
    let text =
        format!("closed {} in={} out={}", link.mta, link.driver.bytes_in, link.driver.bytes_out);
    link.driver.transcript.write(LineKind::Connection, &text);
    link.driver.transcript.write(LineKind::Connection, &format!("done {}", spec.queue));
    end
}

fn idle_event(event: Event) -> SessionAction {
    match event {
        Event::Failed(failure) => SessionAction::Closed(failure),
        // The SMTP client emits no other events while it is idle.
        Event::Hello
        | Event::TlsRefused(_)
        | Event::StartTls
        | Event::Ready
        | Event::Finishing
        | Event::Done(_)
        | Event::Next
        | Event::Closed => SessionAction::Leave,
    }
}

/// Classifies a connection that the server closed while idle. If it never carried a message, that
/// is a failure of the host, unless the destination had nothing to send.
fn closed(spec: &SessionContext, link: &SmtpConnection, failure: &Failure) -> SessionEnd {
    match transfer::pattern_step(link) {
        Some(NextStep::HostUnavailable(failure)) => return host_unavailable(spec, link, failure),
        Some(NextStep::QueueFailed(failure)) => return ended(link, failure),
        Some(NextStep::Ready | NextStep::Quit | NextStep::Closed) | None => {}
    }
    if link.transfers > 0 {
        return SessionEnd::Finished;
    }
    let failure = classify::session(failure, &link.mta, &spec.settings);
    SessionEnd::Unused { failure, path: Box::new((*link.path).clone()) }
}

fn ended(link: &SmtpConnection, failure: QueueFailure) -> SessionEnd {
    SessionEnd::Failed { failure, path: Box::new((*link.path).clone()), by_domain: false }
}

fn host_unavailable(
    spec: &SessionContext,
    link: &SmtpConnection,
    failure: QueueFailure,
) -> SessionEnd {
    let path = Box::new((*link.path).clone());
    let may_another =
        transfer::is_disabled(spec, link) && source_ip::has_enabled_source(spec, link.host);
    SessionEnd::HostUnavailable { host: (!may_another).then_some(link.host), failure, path }
}
