//! Handles the events that sessions send to their destination.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use actix::Context;
use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_base::id::GroupId;
use convoy_message::Outcome;
use convoy_state::model::DueCursor;

use super::pool::AssignedBatch;
use super::{CONNECT_HOLD_MAX, Destination, MIN_IDLE, PAUSE, Reachability};
use crate::messages::{BatchEnd, SessionEnd};
use crate::outcome::attempt::DeliveryPath;
use crate::outcome::classify::QueueFailure;
use crate::outcome::{record, retry};
use crate::route::departures::name_of;
use crate::schedule::memory::EarlyRetry;

/// A name that only `<domain *>` matches.
const ANY_DOMAIN: &str = "invalid";
/// The retry interval while other nodes reach a host, and the node of the source address does not.
const CUT_OFF_RETRY: Duration = Duration::from_secs(15);

impl Destination {
    pub(super) fn session_ready(
        &mut self,
        number: u64,
        unreachable: &[SocketAddr],
        source: Option<IpAddr>,
    ) {
        self.skip(unreachable);
        if !matches!(self.reachability, Reachability::DeferredByPattern(_)) {
            if self.failures > 0 {
                self.report_recovery();
            }
            self.reachability = Reachability::Open;
            self.failures = 0;
            self.shared.observer.status.reached(&self.queue);
        }
        self.report_smart_host(None);
        self.shared.schedule.memory(&self.queue, |it| {
            it.regain_source();
            (it.notified_at, it.early_retry) = (None, None);
        });
        self.sessions.opened(number, source);
    }

    /// Skips the given hosts for one retry interval.
    pub(super) fn skip(&mut self, hosts: &[SocketAddr]) {
        let until = self.skipped_until();
        for host in hosts {
            self.skipped_hosts.skip(*host, until, None);
        }
    }

    fn skipped_until(&self) -> Instant {
        monotonic() + retry::queue_wait(&self.settings, 1, 0.0)
    }

    pub(super) fn batch_ended(&mut self, number: u64, result: BatchEnd, last: bool) {
        let key = self.sessions.ended(number, last);
        if last {
            let left = self.sessions.take_unfinished(number);
            self.read_again(left);
        }
        // Recipients that were in flight during the last reroute sweep still have to be moved.
        self.must_move |= !self.reroute_targets.is_empty();
        match (result, key) {
            (BatchEnd::Reported { later: Some(later) }, Some(key)) => {
                self.lanes.add_work(key.group, later);
            }
            (BatchEnd::Reported { .. }, _) => {}
            (BatchEnd::Paused, key) => {
                self.begin_screening();
                self.read_again(key);
            }
            (BatchEnd::NotTried, key) => self.read_again(key),
            (BatchEnd::Lost, key) => {
                self.lanes.rewind();
                // A partition without a lease is not read again, so the others need not wait.
                if key.is_none_or(|key| self.has_lease(key.group)) {
                    self.read_hold = Some(monotonic() + PAUSE);
                }
            }
        }
    }

    /// Schedules unfinished batches to be read again. The cursor moves back only as far as these
    /// batches, because the earlier rows may mostly belong to a paused job and would be read for
    /// nothing.
    fn read_again(&mut self, left: impl IntoIterator<Item = AssignedBatch>) {
        for AssignedBatch { group, lane, due: at, recipients } in left {
            let message = recipients.first().map(|(message, _)| *message);
            self.lanes.add_lane_work(&lane, group, DueCursor { at, message });
        }
    }

    pub(super) fn session_gone(&mut self, number: u64, end: SessionEnd, ctx: &mut Context<Self>) {
        // The session reported no result for these batches.
        let left = self.sessions.remove(number);
        let had_batch = !left.is_empty();
        self.read_again(left);
        let has_waited = self.lanes.ready() == 0 || self.message_hold.is_some();
        match end {
            SessionEnd::Finished => {}
            SessionEnd::PassedOn => self.linger_until = Some(monotonic() + MIN_IDLE),
            // Not a failure: the server timed out an idle connection while there was nothing to
            // send.
            SessionEnd::Unused { .. } if has_waited && !had_batch => {}
            // The address may have arrived since, and its wake-up may have preceded this event.
            SessionEnd::Throttled { .. }
            | SessionEnd::Failed { failure: QueueFailure::NoSource(_), .. }
                if self.address_changes != self.shared.routing.address_changes() => {}
            SessionEnd::Throttled { until } => self.connect_hold = Some(until),
            // The session has counted each host that it could not connect to.
            SessionEnd::Failed { failure, path, .. } => self.failed(failure, path, ctx),
            SessionEnd::Unused { failure, path, skip: None } => {
                self.shared.store.counters().count_failed_connection(&self.queue, &path.source_ip);
                self.failed(failure, path, ctx);
            }
            SessionEnd::HostUnavailable { host, failure, path }
            | SessionEnd::Unused { failure, path, skip: host @ Some(_) } => {
                self.shared.store.counters().count_failed_connection(&self.queue, &path.source_ip);
                let outcome = failure.while_waiting();
                self.record(&outcome, &path);
                if let Some(host) = host {
                    let until = self.skipped_until();
                    self.skipped_hosts.skip(host, until, Some(outcome));
                }
            }
        }
        if self.sessions.len() == 0 && std::mem::take(&mut self.is_at_server_limit) {
            self.connect_hold = self.connect_hold.min(Some(monotonic() + PAUSE));
        }
        if self.sessions.len() == 0 && self.reachability == Reachability::Open {
            self.reachability = Reachability::Probing;
        }
    }

    /// Handles a failed connection attempt.
    pub(super) fn failed(
        &mut self,
        failure: QueueFailure,
        path: Box<DeliveryPath>,
        ctx: &mut Context<Self>,
    ) {
        // If the queue is already deferred, another connection has reported the same failure.
        let waits = self.reachability.until().is_some();
        if waits && (!failure.bounces_all() || !failure.is_from_pattern() || self.sweeping) {
            return;
        }
        let outcome = failure.outcome();
        let text = if outcome.reply.is_empty() { &outcome.reason } else { &outcome.reply };
        let now = Timestamp::now();
        let jitter = rand::random();
        let max_wait = self.on_throttled_connection(&failure, &path).unwrap_or(Duration::MAX);
        self.is_at_server_limit |= path.is_extra;
        if (self.sessions.working() > 0 || path.is_extra) && !failure.is_from_pattern() {
            // Other sessions are working, so the server may just be limiting concurrent
            // connections.
            self.shared.observer.status.failed(&self.queue, now, text, None);
            let wait = retry::queue_wait(&self.settings, 1, jitter).min(CONNECT_HOLD_MAX);
            self.connect_hold = Some(monotonic() + wait.min(max_wait));
            self.record(&failure.while_waiting(), &path);
            return;
        }
        self.failures = self.failures.saturating_add(1);
        let wait = match &failure {
            QueueFailure::RetryDns(_) => retry::dns_wait(&self.settings, jitter),
            _ => retry::queue_wait(&self.settings, self.failures, jitter),
        };
        let wait = wait.min(if path.retries_soon { CUT_OFF_RETRY } else { max_wait });
        // A back-off retry interval must not extend past the end of back-off mode.
        let until = self.mode_until.map_or(now + wait, |end| end.min(now + wait));
        self.reachability = if failure.is_from_pattern() {
            Reachability::DeferredByPattern(until)
        } else {
            Reachability::Waiting(until)
        };
        if self.settings.retry_upon_new_mail {
            let is_unreached =
                matches!(failure, QueueFailure::Retry(_) | QueueFailure::RetryDns(_));
            let retry = EarlyRetry { failed_at: monotonic(), is_scheduled: false };
            let retry = is_unreached.then_some(retry);
            self.shared.schedule.memory(&self.queue, |it| it.early_retry = retry);
        }
        let retry_at = (!failure.bounces_all()).then_some(until);
        self.shared.observer.status.failed(&self.queue, now, text, retry_at);
        if let Some(until) = retry_at {
            self.report_failure(outcome, until);
        }
        // A temporary reply comes from a smart host that works, and usually asks for less mail.
        if !outcome.reply.starts_with('4') && !matches!(failure, QueueFailure::NoSource(_)) {
            self.report_smart_host(Some((text, wait + CONNECT_HOLD_MAX)));
        }
        tracing::info!("{}: {text}", self.queue);
        // If no host was contacted and the failure only repeats a skipped host's earlier refusal,
        // write no accounting record, because that refusal already has one.
        let is_known = path.destination_ip.is_empty() && self.skipped_hosts.has_refusal(outcome);
        if !failure.bounces_all() && !is_known {
            self.record(&failure.while_waiting(), &path);
        }
        self.sweep(&failure, path, ctx);
    }

    /// Tells the node how the smart host is doing, if the queue uses the one for all domains.
    fn report_smart_host(&self, failure: Option<(&str, Duration)>) {
        let hosts = &self.settings.smtp_hosts;
        if let Some(first) = hosts.iter().flatten().next()
            && let Some(dependencies) = self.shared.routing.dependencies()
            && self.config.queue(ANY_DOMAIN, &self.queue.vmta).smtp_hosts == *hosts
        {
            dependencies.smart_host(&name_of(first), failure);
        }
    }

    /// Writes the `tq` accounting record for a failure of the whole queue.
    fn record(&self, outcome: &Outcome, path: &DeliveryPath) {
        let now = Timestamp::now();
        let row = record::of_queue(&self.config, &self.settings, &self.queue, path, outcome, now);
        let led: Vec<GroupId> =
            self.shared.store.source.led().into_iter().map(|(group, _)| group).collect();
        let of_queue = self.lanes.groups().into_iter().find(|group| led.contains(group));
        let (Some(row), Some(group)) = (row, of_queue) else { return };
        let work = Arc::clone(&self.shared.store.source);
        let recording = async move {
            if let Err(error) = work.commit_records(group, vec![row]).await {
                tracing::warn!("cannot write an accounting record of type tq: {error}");
            }
        };
        // Spawn outside the actor, which may stop before the record is written.
        self.shared.runtime.arbiter().spawn(recording);
    }
}
