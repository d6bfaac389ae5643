//! Compares the nodes' delivery results, to find a node that cannot reach receivers that others
//! can.
//!
//! A partition's leader sees the results, also of attempts made through other nodes. It sends each
//! node the evidence about that node, which judges it (`blame`) and publishes the result in its
//! health report.

use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use convoy_base::clock::{Instant, monotonic};
use convoy_base::id::NodeId;
use convoy_outbound::nodes::{DefaultSource, Lookups, NodePath, Nodes, Observation};
use convoy_proto::machine::probe_client::ProbeClient;
use convoy_proto::machine::{DeliveryEvidence, ObserveRequest, Outage};
use convoy_state::dependencies::Target;
use futures_util::future::{BoxFuture, join_all};
use tokio::time::{sleep, timeout};

use super::blame::{Checked, Scope};
use super::checks::CHECK_TIME;
use super::evidence::Evidence;
use super::state::{Inner, Monitor, TICK};
use crate::remote_lookups;

/// The number of deliveries in one call, and the number of failures.
const BATCH_MAX: usize = 64;
const CALL_TIMEOUT: Duration = Duration::from_secs(3);

impl Nodes for Monitor {
    fn me(&self) -> NodeId {
        self.0.deps.me
    }

    fn senders(&self) -> Vec<NodeId> {
        self.0.deps.health.judgement(self.0.deps.me).senders()
    }

    fn lookups(&self, node: NodeId) -> Lookups {
        remote_lookups::lookups(Arc::clone(&self.0.deps.peers), self.0.deps.runtime.clone(), node)
    }

    fn default_source(
        &self,
        node: NodeId,
        host: SocketAddr,
    ) -> BoxFuture<'_, Option<DefaultSource>> {
        let (peers, runtime) = (Arc::clone(&self.0.deps.peers), self.0.deps.runtime.clone());
        Box::pin(remote_lookups::default_source(peers, runtime, node, host))
    }

    fn observe(&self, observation: Observation) {
        self.0.note_attempt(&observation);
        let found = self.0.attempts.lock().observe(observation, monotonic());
        for (node, evidence) in found {
            if node == self.0.deps.me {
                self.0.add_evidence(evidence);
            } else {
                add_to_batch(self.0.batches.lock().entry(node).or_default(), evidence);
            }
        }
    }

    fn confirms_alone(&self, domain: String, host: Option<IpAddr>) -> BoxFuture<'static, bool> {
        if !self.0.is_alone() {
            return Box::pin(std::future::ready(false));
        }
        let this = Arc::clone(&self.0);
        let task = self.0.deps.runtime.spawn(async move {
            match host {
                Some(host) => this.confirms_host(&domain, host).await,
                None => this.confirms_lookup(&domain).await,
            }
        });
        Box::pin(async move { task.await.unwrap_or(false) })
    }
}

impl Monitor {
    /// Answers the call `Observe`.
    pub(crate) fn receive(&self, request: ObserveRequest) {
        let all = request.evidence.into_iter().take(2 * BATCH_MAX);
        all.filter_map(|it| decode(it, monotonic())).for_each(|it| self.0.add_evidence(it));
    }
}

fn add_to_batch(batch: &mut Vec<Evidence>, new: Evidence) {
    let is_alike = |it: &Evidence| it.error.is_some() == new.error.is_some();
    batch.retain(|it| !is_alike(it) || (it.host, it.is_lookup) != (new.host, new.is_lookup));
    if batch.iter().filter(|it| is_alike(it)).count() < BATCH_MAX {
        batch.push(new);
    }
}

fn encode(evidence: Evidence, now: Instant) -> DeliveryEvidence {
    let Evidence { at, is_lookup, domain, host, source, error } = evidence;
    let age_ms = u32::try_from((now - at).as_millis()).unwrap_or(u32::MAX);
    let (host, source) = (host.to_string(), source.map(|it| it.to_string()));
    DeliveryEvidence { age_ms, is_lookup, domain, host, source, error }
}

fn decode(evidence: DeliveryEvidence, now: Instant) -> Option<Evidence> {
    let DeliveryEvidence { age_ms, is_lookup, domain, host, source, error } = evidence;
    let at = now.checked_sub(Duration::from_millis(age_ms.into()))?;
    let source = source.map(|it| it.parse::<IpAddr>()).transpose().ok()?;
    Some(Evidence { at, is_lookup, domain, host: host.parse().ok()?, source, error })
}

impl Inner {
    /// Records what an attempt shows without a comparison.
    fn note_attempt(self: &Arc<Self>, seen: &Observation) {
        let NodePath { node, source, host: Some(host), .. } = seen.path else { return };
        if let Some(source) = source {
            self.deps.health.note_domain(host, &seen.domain);
            self.deps.health.note_source(node, source, host, seen.error.as_deref());
        }
        if seen.is_from_dns {
            *self.resolved.lock() = Some(seen.domain.clone());
        }
        let has_failed_here = node == self.deps.me && seen.error.is_some();
        if has_failed_here && self.references.lock().failed(host, &seen.domain) {
            self.follow(Target::Host(host));
        }
    }

    fn add_evidence(&self, evidence: Evidence) {
        if evidence.error.is_none() {
            self.references.lock().delivered(&evidence);
        }
        self.blame.lock().add(evidence);
    }

    /// Checks whether any of `receivers` works, and records the result.
    async fn check_receivers(self: &Arc<Self>, scope: Scope, receivers: Vec<Evidence>) {
        let works = |it: Evidence| async move {
            match scope {
                Scope::Lookups => self.resolves(&it.domain).await,
                Scope::Connections(_) => self.greets(it.host, it.source, CHECK_TIME).await.is_ok(),
            }
        };
        let result = if join_all(receivers.into_iter().map(works)).await.contains(&true) {
            Checked::Passed
        } else if scope == Scope::Lookups
            && self.check(&Target::Resolver, monotonic()).await.is_err()
        {
            // The other node may have delivered from its cache, so the resolvers are compared.
            self.follow(Target::Resolver);
            Checked::Passed
        } else {
            Checked::Failed
        };
        self.blame.lock().checked(scope, result, monotonic());
    }

    fn replace_outages(&self, old: &[Outage], new: &[Outage]) {
        for one in new.iter().filter(|one| !old.contains(one)) {
            self.publish((one.dependency(), &one.subject), Some(one.clone()));
        }
        for one in old {
            let next = new.iter().find(|it| it.subject == one.subject).map(Outage::dependency);
            if next != Some(one.dependency()) {
                self.publish((one.dependency(), &one.subject), None);
            }
            if next.is_none() {
                self.announce_recovery();
            }
        }
    }
}

/// Sends the other nodes the evidence about them, until the monitor is dropped. A lost batch is not
/// sent again, because a fault that lasts yields more.
pub(super) async fn keep_reporting(monitor: Weak<Inner>) {
    loop {
        sleep(TICK).await;
        let Some(this) = monitor.upgrade() else { return };
        let batches = std::mem::take(&mut *this.batches.lock());
        for (node, batch) in batches {
            let Ok(channel) = this.deps.peers.channel(node) else { continue };
            let evidence = batch.into_iter().map(|it| encode(it, monotonic())).collect();
            let request = ObserveRequest { evidence };
            this.deps.runtime.spawn(async move {
                let mut client = ProbeClient::new(channel);
                let _may_be_lost = timeout(CALL_TIMEOUT, client.observe(request)).await;
            });
        }
    }
}

/// Keeps this node's blame in its report, until the monitor is dropped.
pub(super) async fn keep_judging(monitor: Weak<Inner>) {
    let mut published: Vec<Outage> = Vec::new();
    loop {
        sleep(TICK).await;
        let Some(this) = monitor.upgrade() else { return };
        let due = this.blame.lock().advance(monotonic());
        join_all(due.into_iter().map(|(scope, all)| this.check_receivers(scope, all))).await;
        let outages = this.blame.lock().outages(monotonic());
        this.replace_outages(&published, &outages);
        published = outages;
    }
}
