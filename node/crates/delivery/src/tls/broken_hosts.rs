//! A cache of hosts with broken TLS. Under opportunistic TLS, the handshake with these hosts is
//! skipped for a while.
//!
//! A node applies its own observations immediately and proposes them to the meta group in batches;
//! once they are in the cluster state, every node uses them. `LocalHosts` decides what to propose
//! and does no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use convoy_base::clock::{Timestamp, monotonic};
use convoy_base::serial::Mutex;
use convoy_state::api::Meta;
use convoy_state::meta::model::{BrokenHost, Change, Cluster};
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::bounded_map::BoundedMap;
use crate::runtime::Runtime;

/// Maximum number of hosts that this node keeps in addition to those in the cluster state.
const LOCAL_MAX: usize = 4096;
/// How many handshakes with a host must fail in a row, unless its TLS is certainly incompatible.
const FAILURES_IN_A_ROW: u8 = 3;
/// Maximum number of hosts in one proposal.
const BATCH: usize = 64;
/// Interval between proposals, during which the next batch accumulates.
const PROPOSAL_INTERVAL: Duration = Duration::from_secs(1);
/// A proposal that takes longer than this is retried.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(10);
/// Delay after a failed proposal. There is probably no quorum, so retrying sooner would not help.
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// Maximum length of a stored reason or host name, in characters.
const TEXT_MAX: usize = 200;

/// The host's address, and whether verification was required, which only 0.6 records.
type Key = (SocketAddr, bool);

fn key(host: &BrokenHost) -> Key {
    (host.host, host.verifies)
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

/// TLS failures that this node has observed and that are not yet in the cluster state.
#[derive(Debug, Default)]
struct LocalHosts {
    own: BTreeMap<Key, LocalEntry>,
    /// The time of the last configuration reload. Older failures are ignored.
    ignored_before: Timestamp,
    /// When each of these hosts last refused plaintext. Its failures up to that time are ignored.
    refused_plaintext_at: BoundedMap<SocketAddr, Timestamp, LOCAL_MAX>,
    /// How many handshakes with each host have failed since the last success, and when the last did.
    failures: BoundedMap<SocketAddr, (u8, Instant), LOCAL_MAX>,
}

#[derive(Clone, Debug)]
struct LocalEntry {
    host: BrokenHost,
    proposed: bool,
}

impl LocalHosts {
    /// Adds a host. Returns true if it is new and needs to be proposed.
    fn remember(&mut self, host: BrokenHost, cluster: &Cluster, now: Timestamp) -> bool {
        if host.until <= now || self.known(cluster, key(&host), now).is_some() {
            return false;
        }
        if self.own.len() >= LOCAL_MAX {
            self.own.retain(|_, own| own.host.until > now);
        }
        if self.own.len() >= LOCAL_MAX {
            return false;
        }
        self.own.insert(key(&host), LocalEntry { host, proposed: false });
        true
    }

    /// Looks up an unexpired entry.
    fn known<'a>(
        &'a self,
        cluster: &'a Cluster,
        key: Key,
        now: Timestamp,
    ) -> Option<&'a BrokenHost> {
        let refused_at = self.refused_plaintext_at.get(&key.0).copied();
        let counts = |host: &&BrokenHost| {
            let is_recent =
                host.at >= self.ignored_before && refused_at.is_none_or(|at| host.at > at);
            host.until > now && is_recent
        };
        let own = self.own.get(&key).map(|own| &own.host).filter(counts);
        own.or_else(|| cluster.broken_tls.get(&key).filter(counts))
    }

    /// Records that the host refuses plaintext, so that skipping the handshake would be pointless.
    fn refuses_plaintext(&mut self, host: SocketAddr, now: Timestamp) {
        self.own.retain(|(own, _), _| *own != host);
        self.refused_plaintext_at.insert(host, now);
    }

    /// Returns the next batch of hosts to propose and marks them as proposed.
    fn batch(&mut self, now: Timestamp) -> Vec<BrokenHost> {
        self.own.retain(|_, own| own.host.until > now);
        let waiting = self.own.values_mut().filter(|own| !own.proposed).take(BATCH);
        waiting
            .map(|own| {
                own.proposed = true;
                own.host.clone()
            })
            .collect()
    }

    /// Marks the hosts of a failed proposal to be proposed again.
    fn requeue(&mut self, batch: &[BrokenHost]) {
        for host in batch {
            if let Some(own) = self.own.get_mut(&key(host)) {
                own.proposed = false;
            }
        }
    }

    /// Drops local entries that have appeared in the cluster state, which is authoritative from
    /// then on.
    fn drop_replicated(&mut self, cluster: &Cluster) {
        self.own.retain(|key, own| {
            cluster.broken_tls.get(key).is_none_or(|known| known.at < own.host.at)
        });
    }

    fn forget(&mut self, word: &str) -> u64 {
        let before = self.own.len();
        self.own.retain(|_, own| !own.host.is_meant_by(word));
        (before - self.own.len()) as u64
    }
}

/// Hosts with broken TLS, from this node's own observations and from the cluster state.
#[derive(Default)]
pub(crate) struct BrokenHosts {
    memory: Mutex<LocalHosts>,
    /// Unset if the list is not shared with a cluster.
    meta: OnceLock<Arc<dyn Meta>>,
    has_pending: Notify,
    /// Held while a proposal is in flight.
    proposing: tokio::sync::Mutex<()>,
}

impl BrokenHosts {
    fn cluster(&self) -> Arc<Cluster> {
        self.meta.get().map(|meta| Arc::clone(&meta.cluster().borrow())).unwrap_or_default()
    }

    /// Counts a failed handshake, and returns whether enough have failed in a row to list the host.
    /// Attempts that overlap count once, because one passing fault can end them all.
    pub(crate) fn failed(&self, host: SocketAddr, began: Instant) -> bool {
        let mut memory = self.memory.lock();
        let (count, last) = memory.failures.get_or_insert_with(host, || (0, began));
        if began >= *last {
            (*count, *last) = (count.saturating_add(1), monotonic());
        }
        *count >= FAILURES_IN_A_ROW
    }

    /// Records that TLS with the host works.
    pub(crate) fn succeeded(&self, host: SocketAddr) {
        self.memory.lock().failures.remove(&host);
    }

    /// Lists a host as broken for the duration `memory`.
    pub(crate) fn remember(&self, host: SocketAddr, name: &str, reason: &str, memory: Duration) {
        let at = Timestamp::now();
        let (name, reason, until) = (shortened(name), shortened(reason), at + memory);
        let host = BrokenHost { host, verifies: false, until, name, reason, at };
        if self.memory.lock().remember(host, &self.cluster(), at) {
            self.has_pending.notify_one();
        }
    }

    /// Records that the host refuses plaintext, so that the next connection tries TLS again.
    pub(crate) fn refuses_plaintext(&self, host: SocketAddr) {
        self.memory.lock().refuses_plaintext(host, Timestamp::now());
    }

    /// If the handshake with this host should be skipped, returns how and when its TLS failed.
    pub(crate) fn reason(&self, host: SocketAddr) -> Option<String> {
        let (cluster, memory) = (self.cluster(), self.memory.lock());
        let known = memory.known(&cluster, (host, false), Timestamp::now())?;
        Some(format!("{} at {}", known.reason, known.at))
    }

    /// Makes this node ignore all earlier failures, because new settings may have fixed them.
    pub(crate) fn clear(&self) {
        let mut memory = self.memory.lock();
        memory.own.clear();
        memory.ignored_before = Timestamp::now();
    }

    /// The entries that are not yet in the cluster state.
    pub(crate) fn own(&self) -> Vec<BrokenHost> {
        let (now, cluster) = (Timestamp::now(), self.cluster());
        let mut memory = self.memory.lock();
        memory.drop_replicated(&cluster);
        let own = memory.own.values().map(|own| own.host.clone());
        own.filter(|host| host.until > now).collect()
    }

    /// Removes the local entries for a host name or address (`*` for all) and returns how many
    /// there were. When this resolves, any proposal that was in flight has either reached the
    /// cluster state or will not be retried.
    pub(crate) async fn forget(&self, word: &str) -> u64 {
        let _no_proposal = self.proposing.lock().await;
        let cluster = self.cluster();
        let mut memory = self.memory.lock();
        // First drop the entries that are already in the cluster state. The cluster counts those
        // when it removes them, so they must not be counted here as well.
        memory.drop_replicated(&cluster);
        memory.forget(word)
    }
}

/// Proposes this node's observations to the meta group until the node stops.
pub(crate) async fn share(hosts: Arc<BrokenHosts>, runtime: Arc<Runtime>, meta: Arc<dyn Meta>) {
    let mut cluster = meta.cluster();
    if hosts.meta.set(Arc::clone(&meta)).is_err() {
        return;
    }
    loop {
        tokio::select! {
            () = runtime.stopped() => return,
            () = hosts.has_pending.notified() => {}
            changed = cluster.changed() => {
                if changed.is_err() {
                    return;
                }
                hosts.memory.lock().drop_replicated(&cluster.borrow_and_update());
                continue;
            }
        }
        while let Some(proposed) = propose(&hosts, meta.as_ref()).await {
            hosts.memory.lock().drop_replicated(&cluster.borrow_and_update());
            let pause = if proposed { PROPOSAL_INTERVAL } else { RETRY_DELAY };
            tokio::select! {
                () = runtime.stopped() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

/// Proposes one batch and returns whether it was committed, or `None` if there was nothing to
/// propose.
async fn propose(hosts: &BrokenHosts, meta: &dyn Meta) -> Option<bool> {
    let _proposing = hosts.proposing.lock().await;
    let batch = hosts.memory.lock().batch(Timestamp::now());
    if batch.is_empty() {
        return None;
    }
    let proposed = timeout(PROPOSAL_TIMEOUT, meta.change(Change::broken_tls(&batch))).await;
    let done = matches!(proposed, Ok(Ok(_)));
    if !done {
        hosts.memory.lock().requeue(&batch);
    }
    Some(done)
}

#[cfg(test)]
mod tests;
