//! Test doubles for delivery and what it looks up: DNS and TLS policies.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_base::id::{Locator, NodeId, QueueName};
use convoy_dns::{DnsError, Mx, Resolve};
use convoy_message::{Attempts, Outcomes, RecentTlsStats, TlsStats};
use convoy_proto::admin as proto;
use convoy_state::activity::Activity;
use convoy_state::api::ReportError;
use convoy_state::meta::model::BrokenHost;
use convoy_state::meta::model::tls::StsPolicy;
use convoy_state::model::{BounceResult, Target};
use futures_util::FutureExt as _;
use futures_util::future::{BoxFuture, ready};
use parking_lot::Mutex;
use tokio::sync::mpsc;

use crate::node::window::Tally;
use crate::ports::*;

/// A recorded reroute: the message, its recipients and the target virtual MTAs.
pub(crate) type Rerouted = (Locator, Vec<u16>, Vec<String>);

/// A fake delivery engine that sends nothing.
#[derive(Default)]
pub(crate) struct Delivery {
    pub(crate) connections: Mutex<ConnectionCounts>,
    pub(crate) activity: Mutex<HashMap<QueueName, Activity>>,
    pub(crate) lately: Mutex<Vec<(QueueName, Outcomes)>>,
    pub(crate) by_source: Mutex<Vec<(String, IpAddr, Outcomes)>>,
    pub(crate) on_hold: Mutex<Vec<QueueName>>,
    pub(crate) woken: Mutex<Vec<QueueName>>,
    pub(crate) trace: Mutex<Option<mpsc::Receiver<(Timestamp, String)>>>,
    pub(crate) visits: Mutex<Vec<HostProbe>>,
    pub(crate) tls: Mutex<RecentTlsStats>,
    pub(crate) broken: Mutex<Vec<BrokenHost>>,
    pub(crate) rerouted: Mutex<Vec<Rerouted>>,
    pub(crate) used_keys: Mutex<Vec<(String, String)>>,
    /// The recipients that were bounced; `None` makes the port refuse to bounce.
    pub(crate) bounced: Mutex<Option<Vec<Target>>>,
}

impl DeliveryPort for Delivery {
    fn delivered(&self) -> Tally {
        Tally::default()
    }

    fn attempts(&self) -> Attempts {
        Attempts::default()
    }

    fn take_used_keys(&self) -> Vec<(String, String)> {
        std::mem::take(&mut *self.used_keys.lock())
    }

    fn lately(&self) -> Vec<(QueueName, Outcomes)> {
        self.lately.lock().clone()
    }

    fn lately_by_source(&self) -> Vec<(String, IpAddr, Outcomes)> {
        self.by_source.lock().clone()
    }

    fn connections(&self) -> ConnectionCounts {
        *self.connections.lock()
    }

    fn reset_top(&self) {}

    fn activity(&self) -> HashMap<QueueName, Activity> {
        self.activity.lock().clone()
    }

    fn is_on_hold(&self, queue: &QueueName) -> bool {
        self.on_hold.lock().contains(queue)
    }

    fn trace(&self, queue: QueueName) -> Result<mpsc::Receiver<(Timestamp, String)>, Refusal> {
        let lines = self.trace.lock().take();
        lines.ok_or_else(|| Refusal::Unavailable(format!("{queue} is traced already")))
    }

    fn visit(&self, visit: HostProbe) -> mpsc::Receiver<proto::ResolveStep> {
        self.visits.lock().push(visit);
        let (steps, receiver) = mpsc::channel(4);
        let seen = [
            (proto::StepKind::Fact, "visited"),
            (proto::StepKind::Sent, "EHLO mx.example.com"),
            (proto::StepKind::Received, "250 x\u{7}"),
            (proto::StepKind::Problem, "nothing more"),
        ];
        for (kind, text) in seen {
            steps.try_send(proto::ResolveStep { kind: kind.into(), text: text.into() }).unwrap();
        }
        receiver
    }

    fn tls(&self) -> RecentTlsStats {
        self.tls.lock().clone()
    }

    fn tls_since_start(&self) -> TlsStats {
        let mut all = TlsStats::default();
        self.tls.lock().domains.values().for_each(|tally| all.merge(tally));
        all
    }

    fn signatures(&self) -> (u64, u64) {
        (18, 19)
    }

    fn broken_tls(&self) -> Vec<BrokenHost> {
        self.broken.lock().clone()
    }

    fn forget_broken_tls<'a>(&'a self, word: &'a str) -> BoxFuture<'a, u64> {
        let mut broken = self.broken.lock();
        let before = broken.len();
        broken.retain(|host| !host.is_meant_by(word));
        ready((before - broken.len()) as u64).boxed()
    }

    fn limits(&self) -> Vec<LimitUsage> {
        let limit = |queue: &str, source: &str| LimitUsage {
            name: "max-smtp-out".into(),
            queue: queue.parse().unwrap(),
            source: source.into(),
            limit: 20,
            period: Duration::ZERO,
            granted: 7,
            used: 2,
            wait: Duration::ZERO,
            coordinator: Some(NodeId(3)),
            state: proto::LimitState::Granted,
        };
        vec![limit("yahoo.com/vm1", ""), limit("gmail.com", "10.0.0.1"), limit("*/vm1", "")]
    }

    fn home(&self, queue: QueueName) -> BoxFuture<'_, QueueName> {
        let is_shared = queue.domain == "firm.example";
        let domain = if is_shared { "big.rollup".to_owned() } else { queue.domain };
        ready(QueueName { domain, vmta: queue.vmta }).boxed()
    }

    /// Message 0 is treated as always in flight, so it is never moved.
    fn reroute(&self, messages: Vec<(Locator, Vec<u16>)>, to: Vec<String>) -> BoxFuture<'_, u64> {
        let free = messages.into_iter().filter(|(at, _)| at.index > 0);
        let free: Vec<_> = free.map(|(at, recipients)| (at, recipients, to.clone())).collect();
        let moved: u64 = free.iter().map(|(_, recipients, _)| recipients.len() as u64).sum();
        self.rerouted.lock().extend(free);
        ready(moved).boxed()
    }

    /// Recipient 0 of message 0 is treated as always in flight.
    fn bounce_targets(
        &self,
        targets: Vec<Target>,
        _: convoy_message::Outcome,
    ) -> Option<BoxFuture<'_, Result<BounceResult, ReportError>>> {
        let is_in_flight = |one: &Target| (one.locator.index, one.recipient) == (0, 0);
        let (in_flight, free): (_, Vec<_>) = targets.into_iter().partition(is_in_flight);
        let recipients = free.len() as u64;
        self.bounced.lock().as_mut()?.extend(free);
        Some(ready(Ok(BounceResult { recipients, notified: recipients, in_flight })).boxed())
    }

    fn wake(&self, queue: QueueName) {
        self.woken.lock().push(queue);
    }
}

/// A fake with no MTA-STS policies and no TLS reports.
pub(super) struct NoTls;

impl TlsPort for NoTls {
    fn refresh_policy(&self, _: String) -> BoxFuture<'_, Result<Option<StsPolicy>, Refusal>> {
        ready(Ok(None)).boxed()
    }

    fn preview_report(&self, _: u32, domain: String) -> BoxFuture<'_, Result<String, Refusal>> {
        ready(Err(Refusal::Refused(format!("nothing was counted for {domain}")))).boxed()
    }
}

/// A fake resolver. It knows yahoo.com with two MX hosts, one of which is this host, null.example
/// with a null MX, and policy.example with an SPF policy.
#[derive(Default)]
pub(crate) struct Dns {
    pub(crate) cleared: Mutex<bool>,
    /// The names that were removed from the cache individually.
    pub(crate) forgotten: Mutex<Vec<String>>,
}

impl Resolve for Dns {
    fn mx(&self, domain: String) -> BoxFuture<'_, Result<Vec<Mx>, DnsError>> {
        let mx = |preference, host: &str| Mx { preference, host: host.into() };
        let found = match domain.as_str() {
            "yahoo.com" => Ok(vec![mx(20, "mx2.yahoo.com"), mx(10, "mx1.yahoo.com")]),
            "null.example" => Ok(vec![mx(0, "")]),
            "policy.example" => Ok(vec![mx(10, "mx1.yahoo.com")]),
            "plain.example" => Err(DnsError::NoRecords),
            _ => Err(DnsError::NoSuchDomain),
        };
        ready(found).boxed()
    }

    fn addresses(&self, host: String) -> BoxFuture<'_, Result<Vec<IpAddr>, DnsError>> {
        let found = match host.as_str() {
            "mx1.yahoo.com" => Ok(vec![IpAddr::V4(Ipv4Addr::LOCALHOST)]),
            _ => Err(DnsError::Temporary("time-out".into())),
        };
        ready(found).boxed()
    }

    fn names(&self, _: IpAddr) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        ready(Err(DnsError::NoRecords)).boxed()
    }

    fn texts(&self, name: String) -> BoxFuture<'_, Result<Vec<String>, DnsError>> {
        let found = match name.as_str() {
            "policy.example" => Ok(vec!["v=spf1 ip4:192.0.2.0/24 mx -all".to_owned()]),
            _ => Err(DnsError::NoRecords),
        };
        ready(found).boxed()
    }

    fn clear_cache(&self) {
        *self.cleared.lock() = true;
    }

    fn forget(&self, name: &str) {
        self.forgotten.lock().push(name.to_owned());
    }
}
