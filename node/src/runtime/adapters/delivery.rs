//! Adapter that implements the admin service's delivery operations.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use convoy_admin::node::window::Tally;
use convoy_admin::ports::{
    ConnectionCounts, DeliveryPort, HostProbe, LimitUsage, NextHop, Refusal, SourcePlace,
};
use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, MessageId, NodeId, QueueName};
use convoy_cluster::limits::{self, LimitStatus, State};
use convoy_config::Config;
use convoy_delivery as delivery;
use convoy_delivery::{Delivery, ProbeEvent};
use convoy_dns::mx_cache::MxCache;
use convoy_dns::mx_route::Candidate;
use convoy_message::attempt_stats::LabelledAttempts;
use convoy_message::{Attempts, Outcome, Outcomes, RecentTlsStats, TlsStats};
use convoy_proto::admin as proto;
use convoy_proto::deferrals::{self, CauseCount, ExplainReplyRequest, ReplyExplanation};
use convoy_state::activity::Activity;
use convoy_state::api::{ReportError, Withdrawal};
use convoy_state::erasure::Person;
use convoy_state::meta::model::BrokenHost;
use convoy_state::model::{BounceResult, Composed, Target};
use convoy_state::preview::Preview;
use futures_util::FutureExt as _;
use futures_util::future::BoxFuture;
use tokio::runtime::Handle;
use tokio::sync::mpsc;

/// Capacity of the channel that passes the results of a host probe to the client.
const STEPS_MAX: usize = 64;

/// How long an admin request waits for the MX lookup of a domain.
const MX_LOOKUP_TIMEOUT: Duration = Duration::from_secs(3);

/// The admin service's view of delivery.
pub(crate) struct DeliveryAdapter {
    pub(crate) config: Arc<ArcSwap<Config>>,
    pub(crate) delivery: Arc<Delivery>,
    pub(crate) limits: Arc<limits::Driver>,
    pub(crate) mx_cache: Arc<MxCache>,
    pub(crate) runtime: Handle,
}

impl DeliveryPort for DeliveryAdapter {
    fn delivered(&self) -> Tally {
        let (recipients, messages, bytes) = self.delivery.counters().delivered();
        Tally { recipients, messages, bytes }
    }

    fn attempts(&self) -> Attempts {
        self.delivery.counters().attempts()
    }

    fn labelled_attempts(&self) -> Vec<LabelledAttempts> {
        self.delivery.counters().labelled_attempts()
    }

    fn connections_by_queue(&self) -> Vec<(QueueName, u64)> {
        self.delivery.connections_by_queue()
    }

    fn lately(&self) -> Vec<(QueueName, Outcomes)> {
        self.delivery.counters().lately()
    }

    fn lately_in_shared_queues(&self) -> Vec<((QueueName, String), Outcomes)> {
        self.delivery.counters().lately_in_shared_queues()
    }

    fn lately_by_source(&self) -> Vec<(String, IpAddr, Outcomes)> {
        self.delivery.counters().lately_by_source()
    }

    fn last_hour(&self, is_selected: &dyn Fn(&str) -> bool) -> Vec<deferrals::Row> {
        self.delivery.counters().last_hour(is_selected)
    }

    fn failures_by_cause(&self) -> Vec<(String, Vec<CauseCount>)> {
        self.delivery.counters().failures_by_cause()
    }

    fn failures(&self) -> Vec<(QueueName, Activity)> {
        self.delivery.failures()
    }

    fn connections(&self) -> ConnectionCounts {
        let counters = self.delivery.counters();
        ConnectionCounts { current: counters.connections(), top: counters.connections_top() }
    }

    fn reset_top(&self) {
        self.delivery.counters().reset_top();
    }

    fn activity(&self) -> HashMap<QueueName, Activity> {
        self.delivery.activity()
    }

    fn activity_of(&self, queue: &QueueName) -> Activity {
        self.delivery.activity_of(queue)
    }

    fn next_due(&self, queue: &QueueName) -> Option<Timestamp> {
        self.delivery.next_due(queue)
    }

    fn is_on_hold(&self, queue: &QueueName) -> bool {
        self.delivery.is_on_hold(queue)
    }

    fn server_limit(&self, queue: &QueueName) -> Option<u64> {
        self.delivery.server_limit(queue)
    }

    fn lacks_memory(&self, queue: &QueueName) -> bool {
        self.delivery.lacks_memory(queue)
    }

    fn trace(&self, queue: QueueName) -> Result<mpsc::Receiver<(Timestamp, String)>, Refusal> {
        let too_many = || Refusal::Unavailable("too many traces are already pending".to_owned());
        self.delivery.trace(queue).ok_or_else(too_many)
    }

    fn watch(
        &self,
        id: MessageId,
        domains: Vec<String>,
    ) -> Option<mpsc::Receiver<proto::WatchEvent>> {
        self.delivery.watch(id, domains)
    }

    fn locate(&self, source: IpAddr) -> SourcePlace {
        match self.delivery.locate(source) {
            location if location.here => SourcePlace::Here,
            location if location.is_somewhere() => SourcePlace::OtherNode,
            _ if self.delivery.fails_over(source) => SourcePlace::OtherNode,
            _ => SourcePlace::Nowhere,
        }
    }

    fn next_hops<'a>(
        &'a self,
        queue: &'a QueueName,
        source: Option<IpAddr>,
    ) -> BoxFuture<'a, Result<Vec<NextHop>, String>> {
        let hop = |(Candidate { host, address, .. }, local)| NextHop { host, address, local };
        let hops = self.delivery.next_hops(queue, source);
        hops.map(move |hops| Ok(hops?.into_iter().map(hop).collect())).boxed()
    }

    fn visit(&self, visit: HostProbe) -> mpsc::Receiver<proto::ResolveStep> {
        self.visit_from(visit, None)
    }

    fn visit_from(
        &self,
        visit: HostProbe,
        source: Option<IpAddr>,
    ) -> mpsc::Receiver<proto::ResolveStep> {
        let HostProbe { queue, host, address, domain, connect, use_dane, use_mta_sts } = visit;
        let candidate = Candidate { host, address, preference: 0, domain };
        let visit = delivery::ProbeOptions { queue, candidate, connect, use_dane, use_mta_sts };
        let (steps, receiver) = mpsc::channel(STEPS_MAX);
        let mut seen = self.delivery.visit_from(visit, source);
        self.runtime.spawn(async move {
            loop {
                let event = tokio::select! {
                    event = seen.recv() => event,
                    () = steps.closed() => None,
                };
                let Some(event) = event else { return };
                let _gone = steps.send(step(event)).await;
            }
        });
        receiver
    }

    fn tls(&self) -> RecentTlsStats {
        self.delivery.tls_lately()
    }

    fn tls_since_start(&self) -> TlsStats {
        self.delivery.tls_since_start()
    }

    fn signatures(&self) -> (u64, u64) {
        self.delivery.signatures()
    }

    fn suppressed_recipients(&self) -> u64 {
        self.delivery.suppressed_recipients()
    }

    fn unsigned_messages(&self) -> Vec<(&'static str, u64, u64)> {
        self.delivery.unsigned_messages()
    }

    fn unsigned_reasons(&self) -> Vec<String> {
        self.delivery.unsigned_reasons()
    }

    fn take_used_keys(&self) -> Vec<(String, String)> {
        self.delivery.take_used_keys()
    }

    fn alignment_counts(&self) -> Vec<(&'static str, u64)> {
        self.delivery.alignment_counts()
    }

    fn preview_message<'a>(
        &'a self,
        message: Composed,
        queue: &'a QueueName,
    ) -> BoxFuture<'a, Option<Preview>> {
        self.delivery.preview_message(message, queue).boxed()
    }

    fn explain_replies(&self, replies: &[ExplainReplyRequest]) -> Vec<ReplyExplanation> {
        self.delivery.explain_replies(replies)
    }

    fn broken_tls(&self) -> Vec<BrokenHost> {
        self.delivery.broken_tls()
    }

    fn erase(&self, person: &Person, dry_run: bool) -> u64 {
        self.delivery.erase(person, dry_run)
    }

    fn unverified_logins(&self) -> Vec<(QueueName, String)> {
        self.delivery.unverified_logins()
    }

    fn forget_broken_tls<'a>(&'a self, word: &'a str) -> BoxFuture<'a, u64> {
        self.delivery.forget_broken_tls(word).boxed()
    }

    fn limits(&self) -> Vec<LimitUsage> {
        self.limits.sights().into_iter().map(limit).collect()
    }

    fn home(&self, queue: QueueName) -> BoxFuture<'_, QueueName> {
        async move {
            let config = self.config.load_full();
            let QueueName { domain, vmta } = queue;
            let lookup = self.mx_cache.home(&config, &domain, &vmta);
            let domain = match tokio::time::timeout(MX_LOOKUP_TIMEOUT, lookup).await {
                Ok(Ok(home)) => home,
                Ok(Err(_)) | Err(_) => self.mx_cache.queue_domain(&config, &domain, &vmta),
            };
            QueueName { domain, vmta }
        }
        .boxed()
    }

    fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: Vec<String>) -> BoxFuture<'_, u64> {
        async move { self.delivery.reroute(messages, &to).await }.boxed()
    }

    fn withdraw(&self, targets: &[Target]) -> Withdrawal {
        self.delivery.withdraw(targets)
    }

    fn bounce_targets(
        &self,
        targets: Vec<Target>,
        outcome: Outcome,
    ) -> Option<BoxFuture<'_, Result<BounceResult, ReportError>>> {
        Some(async move { self.delivery.bounce_targets(targets, &outcome).await }.boxed())
    }

    fn wake(&self, queue: QueueName) {
        self.delivery.wake(queue);
    }
}

fn step(event: ProbeEvent) -> proto::ResolveStep {
    let (kind, text) = match event {
        ProbeEvent::Fact(text) => (proto::StepKind::Fact, text),
        ProbeEvent::Problem(text) => (proto::StepKind::Problem, text),
        ProbeEvent::Sent(text) => (proto::StepKind::Sent, text),
        ProbeEvent::Received(text) => (proto::StepKind::Received, text),
    };
    proto::ResolveStep { kind: kind.into(), text }
}

/// Converts a limit's state for the admin service. Its key consists of a directive, a queue and
/// optionally a source address.
fn limit((status, coordinator): (LimitStatus, Option<NodeId>)) -> LimitUsage {
    let mut words = status.key.as_str().split(' ').map(str::to_owned);
    let name = words.next().unwrap_or_default();
    let Ok(queue) = words.next().unwrap_or_default().parse::<QueueName>();
    LimitUsage {
        name,
        queue,
        source: words.next().unwrap_or_default(),
        limit: status.limit,
        period: status.period,
        granted: status.granted,
        used: status.used,
        wait: status.wait,
        coordinator,
        state: match status.state {
            State::Alone => proto::LimitState::Alone,
            State::Granted => proto::LimitState::Granted,
            State::Learning => proto::LimitState::Learning,
            State::SafeShare => proto::LimitState::SafeShare,
            State::Nothing => proto::LimitState::Nothing,
        },
    }
}
