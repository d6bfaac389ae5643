//! Whether a queue's hosts can be reached, and when the queue is tried again if they cannot.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_config::model::reply_table::{Scope, Throttle};

use super::delays;
use super::lanes::Lanes;
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::judge::Verdict;
use crate::outcome::queue_failure::{FailureKind, QueueFailure};
use crate::outcome::skipped_hosts::{SkipSnapshot, SkippedHosts};
use crate::outcome::{record, retry};
use crate::queue_context::QueueContext;
use crate::route::departures::name_of;
use crate::schedule::memory::EarlyRetry;

/// Maximum delay before opening another connection when one has failed but others are working.
const CONNECT_HOLD_MAX: Duration = Duration::from_secs(60);
/// The retry interval after a failure that may be limited to the node of the source address.
const CUT_OFF_RETRY: Duration = Duration::from_secs(15);
/// After a throttled connection, the next one waits for this part of the control period.
const THROTTLED_RETRY_DIVISOR: u32 = 4;
/// A name that only `<domain *>` matches.
const ANY_DOMAIN: &str = "invalid";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Reachability {
    /// Unknown; a single connection is opened to find out.
    Unknown,
    Reachable,
    /// The next attempt is at this time. If a reply pattern has deferred the queue, a connection
    /// that succeeds meanwhile does not end the wait.
    Deferred {
        until: Timestamp,
        by_pattern: bool,
    },
}

pub(super) struct Hosts {
    state: Reachability,
    /// Consecutive failures to reach the hosts.
    failures: u32,
    skipped: SkippedHosts,
}

impl Hosts {
    pub(super) fn new(failures: u32) -> Self {
        Self { state: Reachability::Unknown, failures, skipped: SkippedHosts::default() }
    }

    pub(super) const fn failures(&self) -> u32 {
        self.failures
    }

    /// The time before which no attempt is made, if the queue is deferred.
    pub(super) const fn retry_at(&self) -> Option<Timestamp> {
        if let Reachability::Deferred { until, .. } = self.state { Some(until) } else { None }
    }

    /// How many sessions the queue may have.
    pub(super) fn max_sessions(&self, queue: &QueueContext) -> usize {
        match self.state {
            Reachability::Unknown => 1,
            Reachability::Reachable => {
                queue.settings.max_smtp_out.map_or(usize::MAX, |n| n as usize)
            }
            Reachability::Deferred { .. } => 0,
        }
    }

    /// Ends the queue's deferral, if it has one, and allows all hosts again.
    pub(super) fn retry_now(&mut self) {
        if self.retry_at().is_some() {
            self.state = Reachability::Unknown;
        }
        self.skipped.clear();
    }

    /// Ends the deferral after all waiting mail has bounced, so that each new message gets its own
    /// attempt.
    pub(super) const fn start_over(&mut self) {
        (self.state, self.failures) = (Reachability::Unknown, 0);
    }

    pub(super) fn last_session_ended(&mut self) {
        if self.state == Reachability::Reachable {
            self.state = Reachability::Unknown;
        }
    }

    /// Skips a host for one retry interval. `refusal` is its reply, if it was reachable.
    pub(super) fn skip(
        &mut self,
        queue: &QueueContext,
        host: SocketAddr,
        refusal: Option<Verdict>,
    ) {
        self.skipped.skip(host, monotonic() + retry::queue_wait(&queue.settings, 1, 0.0), refusal);
    }

    pub(super) fn skipped(&mut self) -> SkipSnapshot {
        self.skipped.snapshot(monotonic())
    }

    /// Records that a session has connected.
    pub(super) fn reached(&mut self, queue: &QueueContext) {
        if !matches!(self.state, Reachability::Deferred { by_pattern: true, .. }) {
            if self.failures > 0 {
                delays::report_recovery(queue);
            }
            (self.state, self.failures) = (Reachability::Reachable, 0);
            queue.shared.observer.status.reached(&queue.name);
        }
        report_smart_host(queue, None);
        queue.memory(|it| {
            it.regain_source();
            (it.notified_at, it.early_retry) = (None, None);
        });
    }

    /// Handles a failed connection while others work, so that the server may just be limiting their
    /// number. Returns the time before which no further one should be opened.
    pub(super) fn refused_one(
        &self,
        queue: &QueueContext,
        lanes: &Lanes,
        failure: &QueueFailure,
        path: &DeliveryPath,
    ) -> Instant {
        let max_wait = self.on_throttled(queue, failure, path).unwrap_or(Duration::MAX);
        let wait = retry::queue_wait(&queue.settings, 1, rand::random()).min(CONNECT_HOLD_MAX);
        let text = failure.verdict.text();
        queue.shared.observer.status.failed(&queue.name, Timestamp::now(), text, None);
        record(queue, lanes, &failure.while_waiting(), path);
        monotonic() + wait.min(max_wait)
    }

    /// Defers the whole queue after a failure, and returns for how long.
    pub(super) fn defer(
        &mut self,
        queue: &QueueContext,
        lanes: &Lanes,
        failure: &QueueFailure,
        path: &DeliveryPath,
    ) -> Duration {
        let (outcome, now, jitter) = (failure.outcome(), Timestamp::now(), rand::random());
        let max_wait = self.on_throttled(queue, failure, path).unwrap_or(Duration::MAX);
        self.failures = self.failures.saturating_add(1);
        let wait = match failure.kind {
            FailureKind::RetryDns => retry::dns_wait(&queue.settings, jitter),
            _ => retry::queue_wait(&queue.settings, self.failures, jitter),
        };
        let mut wait = wait.min(max_wait);
        if path.retries_soon {
            wait = wait.min(CUT_OFF_RETRY);
        }
        let is_probed = failure.verdict.probed_as(&queue.settings).is_some();
        if is_probed && failure.kind == FailureKind::Retry && !queue.in_backoff {
            let ages = &queue.settings.retry_after_greylisting;
            wait = wait.min(retry::greylisting_wait(ages, self.failures).unwrap_or(wait));
        }
        // A back-off retry interval must not extend past the end of back-off mode.
        let until = queue.mode_until.map_or(now + wait, |end| end.min(now + wait));
        self.state = Reachability::Deferred { until, by_pattern: failure.is_from_pattern() };
        if queue.settings.retry_upon_new_mail {
            let is_unreached = matches!(failure.kind, FailureKind::Retry | FailureKind::RetryDns);
            let retry = EarlyRetry { failed_at: monotonic(), is_scheduled: false };
            queue.memory(|it| it.early_retry = is_unreached.then_some(retry));
        }
        let (text, retry_at) = (failure.verdict.text(), (!failure.bounces_all()).then_some(until));
        queue.shared.observer.status.failed(&queue.name, now, text, retry_at);
        // A smart host with a temporary reply works, and so does one whose greeting a pattern matches.
        if !outcome.reply.starts_with(['2', '4']) && failure.kind != FailureKind::NoSource {
            report_smart_host(queue, Some((text, wait + CONNECT_HOLD_MAX)));
        }
        tracing::info!("{}: {text}", queue.name);
        if !failure.bounces_all() {
            delays::report_failure(queue, outcome, text, until);
            // If no host was contacted and the failure only repeats a skipped host's earlier
            // refusal, write no accounting record, because that refusal already has one.
            if !(path.destination_ip.is_empty() && self.skipped.has_refusal(outcome)) {
                record(queue, lanes, &failure.while_waiting(), path);
            }
        }
        until.since(now)
    }

    /// If a connection of a shaped queue failed because of throttling, charges it to its address's
    /// rate and returns the longest delay before the next one. The controller learns only from
    /// attempts, so `retry-after` would leave it without evidence. The delay doubles with each
    /// failure in a row. In back-off mode, `backoff-retry-after` applies instead.
    fn on_throttled(
        &self,
        queue: &QueueContext,
        failure: &QueueFailure,
        path: &DeliveryPath,
    ) -> Option<Duration> {
        let QueueContext { shared, settings, .. } = queue;
        let interval = shared.shaping.interval(settings)?;
        let verdict = (failure.kind == FailureKind::Retry).then_some(&failure.verdict)?;
        let is_about_address = match verdict.throttle {
            Some(Throttle::Rate(scope)) => scope.is_none_or(|it| it == Scope::SourceAddress),
            Some(Throttle::Connections) => true,
            None if verdict.is_dropped_greeting() => true,
            Some(Throttle::MessagesPerConnection) | None => return None,
        };
        let source = path.source_ip.parse().ok().filter(|_| is_about_address);
        let rate = source.and_then(|ip| shared.shaping.messages(&queue.name.domain, ip));
        let _is_used_up = shared.limits.spend(rate.as_slice(), 1, monotonic());
        let delay =
            (interval / THROTTLED_RETRY_DIVISOR).saturating_mul(2u32.saturating_pow(self.failures));
        (!shared.backoff.is_backoff(&queue.name, settings)).then_some(delay)
    }
}

/// Tells the node how the smart host is doing, if the queue uses the one for all domains.
fn report_smart_host(queue: &QueueContext, failure: Option<(&str, Duration)>) {
    let hosts = &queue.settings.smtp_hosts;
    if let Some(first) = hosts.iter().flatten().next()
        && let Some(dependencies) = queue.shared.routing.dependencies()
        && queue.config.queue(ANY_DOMAIN, &queue.name.vmta).smtp_hosts == *hosts
    {
        dependencies.smart_host(&name_of(first), failure);
    }
}

/// Writes the `tq` accounting record for a failure of the whole queue.
pub(super) fn record(queue: &QueueContext, lanes: &Lanes, verdict: &Verdict, path: &DeliveryPath) {
    let QueueContext { shared, config, settings, name, .. } = queue;
    let row = record::of_queue(config, settings, name, path, verdict, Timestamp::now());
    let (work, led) = (Arc::clone(&shared.store.source), shared.store.source.led());
    let group = lanes.groups().into_iter().find(|group| led.iter().any(|(it, _)| it == group));
    let (Some(row), Some(group)) = (row, group) else { return };
    // Spawn outside the actor, which may stop before the record is written.
    shared.runtime.arbiter().spawn(async move {
        if let Err(error) = work.commit_records(group, vec![row]).await {
            tracing::warn!("cannot write an accounting record of type tq: {error}");
        }
    });
}
