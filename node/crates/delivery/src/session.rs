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
use convoy_state::meta::queue_pattern::Held;
use tokio::sync::mpsc;

pub(crate) use self::agent::file::Writers;
use self::agent::{http, local};
use self::connect::hosts::{self, Link, Purpose, Unopened};
use self::connect::source_ip;
pub(crate) use self::result::commit::{LargeReports, settle, settle_results, until_recorded};
pub(crate) use self::result::pending::IN_DOUBT;
use self::result::pending::Recordings;
use self::send::prefetch::{Given, Supply};
use self::send::tls_optional;
use self::send::transfer::{self, After, Transferred};
use crate::context::Environment;
use crate::destination::Destination;
use crate::destination::cursor::Batch;
use crate::limits::{Bound, Permit};
use crate::messages::{BatchEnd, FromSession, SessionEnd, SessionEvent};
use crate::observe::trace::About;
use crate::outcome::classify::{self, QueueFailure};
use crate::tls::policy_lookup::Asker;

/// Timeout for a TLS handshake.
pub(crate) const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(60);

/// The parameters with which a session is started.
pub(crate) struct Spec {
    pub(crate) env: Arc<Environment>,
    pub(crate) config: Arc<Config>,
    /// The queue's settings at the start of the session.
    pub(crate) settings: Arc<DomainSettings>,
    /// Whether `settings` are the back-off settings.
    pub(crate) in_backoff: bool,
    /// Whether the queue belongs to a rollup, in which case each message goes to the MX hosts of
    /// its own domain.
    pub(crate) is_shared: bool,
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
    pub(crate) connects: Vec<Bound>,
    /// The limits to which the destination has already charged the first connection.
    pub(crate) counted: Vec<Bound>,
    /// The permit for the session's connection.
    pub(crate) permit: Permit,
    /// A liveness token. The destination sees from its drop that the session has ended.
    pub(crate) presence: Arc<()>,
    /// Dropped when the session ends, so that shutdown can wait for all sessions.
    pub(crate) alive: mpsc::Sender<()>,
}

impl Spec {
    /// The TLS policy lookup for a message with the given TLS requirement.
    fn asker(&self, require: RequireTls) -> Asker<'_> {
        Asker {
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
    fn is_too_fast(&self) -> bool {
        !self.in_backoff && self.env.modes.is_backoff(&self.queue, &self.settings)
    }

    /// Whether the session must end after its current message because its queue was paused or
    /// entered back-off mode.
    fn is_restrained(&self) -> bool {
        self.is_too_fast() || self.is_paused()
    }

    fn is_paused(&self) -> bool {
        Held::new(&self.env.switches.borrow()).paused_by(&self.queue).is_some()
    }

    /// The queue's settings in its current mode.
    fn settings_now(&self) -> Arc<DomainSettings> {
        if self.env.modes.is_backoff(&self.queue, &self.settings) == self.in_backoff {
            return Arc::clone(&self.settings);
        }
        self.env.modes.in_force(&self.config, &self.queue, Timestamp::now()).settings
    }

    /// Sends an event to the destination. Waits only if the destination's mailbox is full.
    async fn tell(&self, what: SessionEvent) {
        let message = FromSession { session: self.number, what };
        if let Err(SendError::Full(message)) = self.destination.try_send(message) {
            self.told(message).await;
        }
    }

    /// Sends the final event and waits until the destination has handled it.
    async fn tell_end(&self, end: SessionEnd) {
        self.told(FromSession { session: self.number, what: SessionEvent::Gone(end) }).await;
    }

    async fn told(&self, message: FromSession) {
        // If the destination has stopped, the event is not needed.
        let _gone = self.destination.send(message).await;
    }
}

/// Runs a session to its end.
pub(crate) async fn run(spec: Spec, mut assignments: mpsc::Receiver<Batch>) {
    let end = match &spec.settings.delivery_type {
        DeliveryType::Smtp => Box::pin(smtp(&spec, &mut assignments)).await,
        DeliveryType::Discard { .. }
        | DeliveryType::File { .. }
        | DeliveryType::Pipe { .. }
        | DeliveryType::Aside => local::run(&spec, &mut assignments).await,
        DeliveryType::Http(to) => Box::pin(http::run(&spec, to, &mut assignments)).await,
        DeliveryType::Unavailable(name) => {
            let reason = format!("delivery type {name} lacks a setting for this domain");
            failed(classify::own(Class::Deferred, Status(4, 3, 3), reason))
        }
    };
    let by_domain = matches!(end, SessionEnd::Failed { by_domain: true, .. });
    // Release the claims of unstarted batches before the destination re-reads them.
    drop(assignments);
    spec.tell_end(end).await;
    if by_domain {
        Box::pin(tls_optional::deliver(&spec)).await;
    }
    drop((spec.permit, spec.presence, spec.alive));
}

fn failed(outcome: Outcome) -> SessionEnd {
    let failure = QueueFailure::Retry(outcome);
    SessionEnd::Failed { failure, path: Box::default(), by_domain: false }
}

async fn smtp(spec: &Spec, assignments: &mut mpsc::Receiver<Batch>) -> SessionEnd {
    if spec.is_shared {
        return Box::pin(rollup::run(spec, assignments)).await;
    }
    let opened = tokio::select! {
        opened = hosts::open(spec, Purpose::QUEUE) => opened,
        () = spec.env.stopped() => return SessionEnd::Finished,
        // Stop connecting when preempted; unresponsive hosts would otherwise hold the slot for a
        // long time.
        () = spec.permit.recalled() => return SessionEnd::Finished,
    };
    if !opened.as_ref().is_err_and(Unopened::is_by_domain) {
        spec.env.held_up.free(&spec.queue);
    }
    let (link, unreachable) = match opened {
        Ok(opened) => opened,
        Err(
            Unopened::Failed { failure, path, by_domain, .. }
            | Unopened::Astray { failure, path, by_domain },
        ) => {
            return SessionEnd::Failed { failure, path, by_domain };
        }
        Err(Unopened::Held { until }) => return SessionEnd::Held { until },
    };
    serve(spec, link, unreachable, None, assignments).await
}

/// Sends messages over an open connection until it ends, starting with `first`, the batch for which
/// it was opened.
async fn serve(
    spec: &Spec,
    link: Link,
    unreachable: Vec<SocketAddr>,
    first: Option<Batch>,
    assignments: &mut mpsc::Receiver<Batch>,
) -> SessionEnd {
    spec.env.board.connected(&spec.queue);
    let source = link.source;
    spec.tell(SessionEvent::Ready { unreachable, source }).await;
    let first = match first {
        Some(batch) => rollup::admit(spec, source, batch).await.map(Given::Batch),
        None => None,
    };
    let supply = Supply { assignments: Some(assignments), next: first };
    let end = Box::pin(work(spec, link, supply)).await;
    spec.env.board.disconnected(&spec.queue);
    end
}

/// The next action of an open session.
enum Turn {
    Message(Given),
    Leave,
    Closed(Failure),
}

async fn work(spec: &Spec, link: Link, supply: Supply<'_>) -> SessionEnd {
    let mut recordings = Recordings::default();
    let end = converse(spec, link, supply, &mut recordings).await;
    // Wait for the commits only after the connection has closed, since its slot may be needed.
    if !recordings.all().await {
        tell_lost(spec).await;
    }
    end
}

/// Reports that a result could not be committed. The message is still due, possibly on another
/// node.
async fn tell_lost(spec: &Spec) {
    spec.tell(SessionEvent::Ended { result: BatchEnd::Lost, last: true }).await;
}

async fn converse<'a>(
    spec: &'a Spec,
    mut link: Link,
    mut supply: Supply<'_>,
    recordings: &mut Recordings<'a>,
) -> SessionEnd {
    let mut stopped = pin!(spec.env.stopped());
    let mut recalled = pin!(spec.permit.recalled());
    let end = loop {
        let turn = tokio::select! {
            biased;
            () = &mut stopped => Turn::Leave,
            () = &mut recalled => Turn::Leave,
            given = supply.wait() => given.map_or(Turn::Leave, Turn::Message),
            end = recordings.next() => {
                if end != BatchEnd::Lost {
                    continue;
                }
                // Release the claims of prefetched batches before the destination re-reads them.
                supply.close();
                tell_lost(spec).await;
                Turn::Leave
            }
            event = link.event_or_leave() => event.map_or(Turn::Leave, idle_event),
        };
        let given = match turn {
            Turn::Message(given) => given,
            Turn::Leave => {
                link.driver.quit().await;
                break SessionEnd::Finished;
            }
            // The server closed the idle connection.
            Turn::Closed(failure) => break closed(spec, &link, &failure),
        };
        let Transferred { result, after } =
            transfer::transfer(spec, &mut link, given, &mut supply, recordings).await;
        // Report the batch and the unavailable host in one event, so that the next connection skips
        // that host.
        if let After::HostUnavailable(failure) = after {
            link.leave().await;
            break host_unavailable(spec, &link, failure);
        }
        let last = !matches!(after, After::Ready);
        if last {
            supply.close();
        }
        spec.tell(SessionEvent::Ended { result, last }).await;
        match after {
            After::Ready => {}
            After::Quit => {
                link.driver.quit().await;
                break SessionEnd::Finished;
            }
            After::Ordered(failure) => {
                link.leave().await;
                break ended(&link, failure);
            }
            After::Closed | After::HostUnavailable(_) => break SessionEnd::Finished,
        }
    };
    let text =
        format!("closed {} in={} out={}", link.mta, link.driver.bytes_in, link.driver.bytes_out);
    link.driver.dialogue.say(About::Connection, &text);
    link.driver.dialogue.say(About::Connection, &format!("done {}", spec.queue));
    end
}

fn idle_event(event: Event) -> Turn {
    match event {
        Event::Failed(failure) => Turn::Closed(failure),
        // The SMTP client emits no other events while it is idle.
        Event::Hello
        | Event::TlsRefused(_)
        | Event::StartTls
        | Event::Ready
        | Event::Finishing
        | Event::Done(_)
        | Event::Next
        | Event::Closed => Turn::Leave,
    }
}

/// Classifies a connection that the server closed while idle. If it never carried a message, that
/// is a failure of the host, unless the destination had nothing to send.
fn closed(spec: &Spec, link: &Link, failure: &Failure) -> SessionEnd {
    match transfer::ordered(link) {
        Some(After::HostUnavailable(failure)) => return host_unavailable(spec, link, failure),
        Some(After::Ordered(failure)) => return ended(link, failure),
        Some(After::Ready | After::Quit | After::Closed) | None => {}
    }
    if link.transfers > 0 {
        return SessionEnd::Finished;
    }
    let failure = classify::session(failure, &link.mta, &spec.settings);
    SessionEnd::Unused { failure, path: Box::new((*link.path).clone()) }
}

fn ended(link: &Link, failure: QueueFailure) -> SessionEnd {
    SessionEnd::Failed { failure, path: Box::new((*link.path).clone()), by_domain: false }
}

fn host_unavailable(spec: &Spec, link: &Link, failure: QueueFailure) -> SessionEnd {
    let path = Box::new((*link.path).clone());
    let may_another = transfer::is_disabled(spec, link) && source_ip::is_left(spec, link.host);
    SessionEnd::HostUnavailable { host: (!may_another).then_some(link.host), failure, path }
}
