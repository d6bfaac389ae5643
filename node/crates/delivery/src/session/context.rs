//! The parameters of one session, and its channel to the destination that started it.

use std::net::{IpAddr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use actix::Recipient;
use actix::prelude::SendError;
use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::id::{NodeId, QueueName};
use convoy_config::{Config, DomainSettings};
use convoy_message::{Envelope, RequireTls};
use convoy_proto::waves::{Attempts, Fault, WaveScope};
use convoy_state::activity::EventKind;
use convoy_state::lane::Lane;
use convoy_state::meta::queue_pattern::PauseMatcher;
use tokio::sync::{mpsc, watch};

use crate::backoff::reply_matcher::ReplyMatcher;
use crate::limits::{Activity, Owner, Permit};
use crate::messages::{Batch, FromSession, SessionEnd, SessionEvent};
use crate::outcome::skipped_hosts::SkipSnapshot;
use crate::queue_context::QueueContext;
use crate::route::nodes::{NodePath, Observation};
use crate::route::plan;
use crate::route::pool_members::OtherNodes;
use crate::tls::policy_lookup::PolicyLookup;
use crate::waves;
use crate::waves::origins::FAILURES;
use crate::waves::routing::hold_on;

/// Receivers answer within a second or two, and a pause before the greeting lasts a few.
const SLOW_REPLY: Duration = Duration::from_secs(15);

/// The parameters with which a session is started.
pub(crate) struct SessionContext {
    /// The queue and its settings at the start of the session, to which the session dereferences.
    pub(crate) context: Arc<QueueContext>,
    /// Whether the queue belongs to a rollup, in which case each message goes to the MX hosts of
    /// its own domain.
    pub(crate) is_rollup: bool,
    /// Whether the session was started for a probe, and so connects despite the adaptive rate.
    pub(crate) is_for_probe: bool,
    /// Whether the queue had no other session when this one started.
    pub(crate) is_first: bool,
    pub(crate) queue: QueueName,
    /// The session's number within its destination.
    pub(crate) number: u64,
    pub(crate) destination: Recipient<FromSession>,
    /// Consecutive failed attempts to reach the queue's hosts. The queue was deferred after each of
    /// them.
    pub(crate) failures: u32,
    /// Hosts to skip for now, each with its refusal if it gave one.
    pub(crate) skipped: SkipSnapshot,
    /// The permit for the session's connection.
    pub(crate) permit: Arc<Permit>,
    /// Whether the queue has due mail that is not assigned to a session.
    pub(crate) has_backlog: watch::Receiver<bool>,
    /// A liveness token. The destination holds a weak reference to it, and so can tell when the
    /// session's task has ended.
    pub(crate) liveness: Arc<()>,
    /// Dropped when the session ends, so that shutdown can wait for all sessions.
    pub(crate) alive: mpsc::Sender<()>,
}

impl Deref for SessionContext {
    type Target = QueueContext;

    fn deref(&self) -> &QueueContext {
        &self.context
    }
}

impl SessionContext {
    /// Whether the session authenticates, with a password or with OAuth.
    pub(crate) fn has_credentials(&self) -> bool {
        self.settings.auth.is_some() || self.settings.oauth.is_some()
    }

    /// The TLS policy lookup for a message with the given TLS requirement.
    pub(super) fn policy_lookup(&self, require: RequireTls) -> PolicyLookup<'_> {
        PolicyLookup {
            tls: &self.shared.tls,
            remote: None,
            resolver: self.shared.routing.resolver.as_ref(),
            settings: &self.settings,
            use_dane: self.shared.tls.dnssec.allows_dane(&self.settings),
            use_mta_sts: self.settings.use_mta_sts,
            require,
            waited: self.failures > 0,
        }
    }

    /// The name for EHLO on a connection from `source`.
    pub(super) fn helo(&self, source: Option<IpAddr>) -> String {
        let host = self.sources().iter().find(|host| Some(host.address) == source);
        plan::helo(&self.config, &self.queue.vmta, host)
    }

    /// The node that is best able to send, besides those that have `failed`.
    pub(super) fn sender_besides(&self, failed: &[NodeId]) -> Option<NodeId> {
        let (table, now) = (&self.shared.schedule.failed_nodes, monotonic());
        let senders = self.shared.routing.nodes()?.senders().into_iter();
        let able = senders.filter(|node| !failed.contains(node) && table.is_available(*node, now));
        able.min_by_key(|node| self.hold_on(*node, None).is_some())
    }

    /// The id of the latest hold on the queue's path from a source address, or from a node's default.
    pub(super) fn hold_on(&self, node: NodeId, source: Option<IpAddr>) -> Option<u64> {
        hold_on(&self.shared.waves.rows(), &self.queue.domain, (node, source)).map(|it| it.id)
    }

    pub(super) fn nodes_besides(&self, failed: NodeId) -> OtherNodes<'_> {
        let me = self.shared.routing.nodes().map_or(failed, |nodes| nodes.me());
        OtherNodes { egress: self.shared.routing.egress.as_ref(), me, failed }
    }

    /// Tells the cluster the result of an attempt for `domain`, or else for the queue's domain.
    pub(super) fn observe(&self, domain: Option<&str>, path: NodePath, has_failed: bool) {
        // What happens behind a proxy says nothing about a node.
        let is_proxied = self.sources().first().is_some_and(|source| source.way.is_some());
        let Some(nodes) = self.shared.routing.nodes().filter(|_| !is_proxied) else { return };
        let domain = domain.unwrap_or(&self.mx_domain).to_owned();
        let is_from_dns = self.settings.smtp_hosts.is_empty() && !domain.starts_with('[');
        nodes.observe(Observation { domain, is_from_dns, path, has_failed });
    }

    /// Keeps a failure to open a session for the holds. It counts for `weight` recipients, and
    /// against the node of `path` or, without one, against this node as the leader. It `is_total` if no
    /// mail may get through on that path.
    pub(super) fn count_unopened(
        &self,
        path: Option<NodePath>,
        text: &str,
        (weight, is_total): (usize, bool),
    ) {
        let waves = &self.shared.waves;
        if waves.counts(&self.config) {
            let source = path.and_then(|it| it.source).map(|it| it.to_string()).unwrap_or_default();
            let (node, leader) = path.map_or((0, waves.me()), |path| (path.node.0, 0));
            let mail = WaveScope { node, source, ..self.path_scope() };
            let mut sum = waves::mail::failure(mail, Fault::Connection, text, weight);
            sum.failures.iter_mut().for_each(|it| it.may_be_local = is_total);
            waves.add(Attempts { leader, choice: self.queue.vmta.clone(), ..sum });
        }
    }

    /// Waits for a server, and keeps for the holds if it takes longer than [`SLOW_REPLY`] on `path`.
    /// A slow connection makes few attempts, so that counts for several.
    pub(super) async fn timed<T>(
        &self,
        path: Option<NodePath>,
        mut reply: impl Future<Output = T> + Unpin,
    ) -> T {
        if path.is_some() && self.shared.waves.hold_all(&self.config) {
            if let Ok(early) = tokio::time::timeout(SLOW_REPLY, &mut reply).await {
                return early;
            }
            let text = format!("replies take more than {} s", SLOW_REPLY.as_secs());
            self.count_unopened(path, &text, (FAILURES.div_ceil(4), false));
        }
        reply.await
    }

    /// Ends the queue's wait after a failure on `path` when a source address moves or recovers.
    pub(super) fn retry_when_addresses_change(&self, path: NodePath) {
        if path.source.is_some() && self.shared.routing.has_peers() {
            self.memory(|it| it.awaited_address = Some(String::new()));
        }
    }

    /// Charges a batch that was assigned in advance to the rates, and waits no longer than
    /// `patience` for them. Returns whether it may be sent from `source`.
    pub(super) async fn charge_within(
        &self,
        batch: &mut Batch,
        source: Option<IpAddr>,
        patience: Duration,
    ) -> bool {
        let until = monotonic() + patience;
        while !batch.is_charged {
            match self.charge(batch, source, || *self.has_backlog.borrow()) {
                Err(when) if when > until || monotonic() > until => return false,
                Err(when) => tokio::time::sleep_until(when.into()).await,
                Ok(()) => {}
            }
        }
        true
    }

    /// Creates the reply matcher for a connection, if the queue has reply patterns or is shaped.
    pub(super) fn reply_matcher(
        &self,
        source: Option<IpAddr>,
        server: SocketAddr,
        mta: &str,
    ) -> Option<ReplyMatcher> {
        let patterns = self.config.patterns_of(&self.settings).cloned();
        let shaping = &self.shared.shaping;
        let meter = shaping.interval(&self.settings).zip(source).and_then(|(interval, source)| {
            // Without a controller, the patterns must start back-off mode.
            shaping.has_room_for(&self.queue.domain, source).then_some(())?;
            shaping.meters.meter(&self.queue, source, &self.settings, interval)
        });
        if patterns.is_none() && meter.is_none() && self.config.built_in_patterns().is_none() {
            return None;
        }
        let message_limit = meter.as_ref().and_then(|_| shaping.message_limit(&self.queue.domain));
        Some(ReplyMatcher {
            backoff: Arc::clone(&self.shared.backoff),
            config: Arc::clone(&self.shared.config),
            settings: Arc::clone(&self.settings),
            queue: self.queue.clone(),
            patterns,
            meter,
            message_limit,
            since: monotonic(),
            source,
            server,
            mta: mta.to_owned(),
            action: None,
        })
    }

    /// Records an event of the whole queue.
    pub(super) fn event(&self, text: &str) {
        self.shared.observer.status.event(&self.queue, EventKind::Queue, Timestamp::now(), text);
    }

    /// Records that the connection begins to work on a message.
    pub(super) fn begin_message(&self) {
        self.permit.set_activity(Activity::Sending(monotonic()));
    }

    /// Records that the server may have the message, and that its reply is awaited.
    pub(super) fn await_reply(&self) {
        self.permit.set_activity(Activity::AwaitingReply(monotonic()));
    }

    /// Records whose mail the connection carries.
    pub(super) fn carry(&self, envelope: &Envelope) {
        let tenant = envelope.owner().unwrap_or_default();
        self.permit.carry(tenant, || {
            let directory = self.shared.store.source.restraints().borrow().directory.clone();
            Owner::of(&Lane::new(0, tenant, ""), &directory)
        });
    }

    /// Resolves when the queue has no more mail to assign.
    pub(super) async fn backlog_ended(&self) {
        // An error means that the destination has stopped, and so assigns nothing either.
        drop(self.has_backlog.clone().wait_for(|has_backlog| !has_backlog).await);
    }

    /// Resolves when the queue has mail that it cannot assign yet, as under a rate limit.
    pub(super) async fn backlog_began(&self) {
        let mut backlog = self.has_backlog.clone();
        let has_begun = backlog.wait_for(|has_backlog| *has_backlog).await.is_ok();
        // The last value of a destination that has stopped means nothing.
        if !has_begun || backlog.has_changed().is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for the next batch. Returns `None` when the session must end.
    pub(crate) async fn next_batch(
        &self,
        assignments: &mut mpsc::Receiver<Batch>,
    ) -> Option<Batch> {
        tokio::select! {
            biased;
            () = self.shared.runtime.stopped() => None,
            () = self.permit.preempted() => None,
            batch = assignments.recv() => batch,
            () = self.stay_idle() => None,
        }
    }

    /// Lets other queues evict the session while its queue has no mail. Never resolves; for use in
    /// `select!` while waiting for a batch.
    pub(super) async fn stay_idle(&self) {
        loop {
            self.backlog_ended().await;
            let _mark = self.permit.mark_idle();
            self.backlog_began().await;
        }
    }

    /// Whether the queue has entered back-off mode since the session started. The session then ends
    /// after its current message, since fewer connections may be allowed.
    pub(super) fn entered_backoff(&self) -> bool {
        !self.in_backoff && self.shared.backoff.is_backoff(&self.queue, &self.settings)
    }

    /// Whether the session must end after its current message because its queue was paused or
    /// entered back-off mode.
    pub(super) fn must_wind_down(&self) -> bool {
        self.entered_backoff() || self.is_paused()
    }

    /// Whether a pause holds any of the recipients in `envelope`.
    pub(super) fn is_held(&self, envelope: &Envelope) -> bool {
        let held = PauseMatcher::new(&self.shared.store.pause_rules.borrow());
        envelope.recipients.iter().any(|recipient| held.holds_recipient(envelope, recipient))
    }

    pub(super) fn is_paused(&self) -> bool {
        let pauses = PauseMatcher::new(&self.shared.store.pause_rules.borrow());
        let mut queues = self.shared_queues.iter().map(|it| &it.0).chain([&self.queue]);
        queues.any(|queue| pauses.paused_by(queue).is_some())
    }

    /// The queue's settings in its current mode.
    pub(super) fn settings_now(&self) -> Arc<DomainSettings> {
        if self.shared.backoff.is_backoff(&self.queue, &self.settings) == self.in_backoff {
            return Arc::clone(&self.settings);
        }
        self.shared.backoff.effective_settings(&self.config, &self.queue, Timestamp::now()).settings
    }

    /// Sends an event to the destination. Waits only if the destination's mailbox is full.
    pub(super) async fn notify(&self, what: SessionEvent) {
        let message = FromSession { session: self.number, what };
        if let Err(SendError::Full(message)) = self.destination.try_send(message) {
            self.send_and_wait(message).await;
        }
    }

    /// Sends the final event and waits until the destination has handled it.
    pub(super) async fn notify_end(&self, end: SessionEnd) {
        self.send_and_wait(FromSession { session: self.number, what: SessionEvent::Gone(end) })
            .await;
    }

    async fn send_and_wait(&self, message: FromSession) {
        // If the destination has stopped, the event is not needed.
        let _gone = self.destination.send(message).await;
    }
}

/// The current configuration and queue settings. Rewriting and signing use these, even if the
/// session started under older ones.
pub(super) fn current_config(session: &SessionContext) -> (Arc<Config>, Arc<DomainSettings>) {
    let config = session.shared.config.load_full();
    let settings = if Arc::ptr_eq(&config, &session.config) {
        Arc::clone(&session.settings)
    } else {
        config.queue(&session.queue.domain, &session.queue.vmta)
    };
    (config, settings)
}

/// Charges a message to the limits of a source address. Returns false if they do not allow it now.
pub(super) fn charge_source(
    session: &SessionContext,
    source: Option<IpAddr>,
    batch: &mut Batch,
) -> bool {
    let Some(source) = source else { return true };
    let of_source = session.source_limits().for_probe(batch.is_probe);
    let limits = &session.shared.limits;
    let now = monotonic();
    let volume = limits.charge(of_source.volumes(source), batch.size_bytes, now);
    let Ok(volume) = volume else { return false };
    let count = u32::try_from(batch.claim.recipients.len()).unwrap_or(u32::MAX);
    if limits.spend(&of_source.messages(source), count, now).is_err() {
        return false;
    }
    batch.volumes.extend(volume);
    true
}
