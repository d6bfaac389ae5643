//! Hosts whose TLS is broken: where opportunistic encryption is configured, they are spared
//! another handshake for a while.
//!
//! A node remembers at once what it sees itself, and proposes it to the meta group in batches; what
//! is in the cluster's state, every node knows. Who proposes what is decided by [`Memory`], which
//! does no I/O.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use convoy_base::clock::Timestamp;
use convoy_state::api::Meta;
use convoy_state::meta::model::{BrokenHost, Change, Cluster};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::timeout;

use crate::context::Environment;

/// Hosts that this node remembers besides those that the cluster knows.
const OWN_MAX: usize = 4096;
/// Hosts in one proposal.
const BATCH: usize = 64;
/// Between two proposals: a batch gathers meanwhile.
const BETWEEN: Duration = Duration::from_secs(1);
/// A proposal that takes longer is made again.
const STEP: Duration = Duration::from_secs(10);
/// After one that failed: there is no quorum, and nothing to gain by haste.
const AFTER_FAILURE: Duration = Duration::from_secs(5);
/// Characters of a reason or name that are kept.
const TEXT_MAX: usize = 200;

/// A host, and whether its certificate had to verify.
type Key = (SocketAddr, bool);

fn key(host: &BrokenHost) -> Key {
    (host.host, host.verifies)
}

fn shortened(text: &str) -> String {
    text.chars().take(TEXT_MAX).collect()
}

/// What this node has seen itself and the cluster does not show yet.
#[derive(Debug, Default)]
struct Memory {
    own: BTreeMap<Key, Own>,
    /// Settings have changed since: what is older is no reason any more not to try.
    ignored_before: Timestamp,
    /// Hosts that took nothing in clear then: what is as old is no reason either.
    insisting: BTreeMap<SocketAddr, Timestamp>,
}

#[derive(Clone, Debug)]
struct Own {
    host: BrokenHost,
    proposed: bool,
}

impl Memory {
    /// Gives whether there is something new to propose.
    fn remember(&mut self, host: BrokenHost, cluster: &Cluster, now: Timestamp) -> bool {
        // One name per address is enough: others would take its place again and again.
        if host.until <= now || self.known(cluster, key(&host), None, now).is_some() {
            return false;
        }
        if self.own.len() >= OWN_MAX {
            self.own.retain(|_, own| own.host.until > now);
        }
        if self.own.len() >= OWN_MAX {
            return false;
        }
        self.own.insert(key(&host), Own { host, proposed: false });
        true
    }

    /// What is remembered, of this name if it matters: a certificate that did not verify for one name
    /// may verify for another that has the same address.
    fn known<'a>(
        &'a self,
        cluster: &'a Cluster,
        key: Key,
        name: Option<&str>,
        now: Timestamp,
    ) -> Option<&'a BrokenHost> {
        let insisted = self.insisting.get(&key.0).copied();
        let counts = |host: &&BrokenHost| {
            let same =
                !host.verifies || name.is_none_or(|name| host.name.eq_ignore_ascii_case(name));
            let is_news = host.at >= self.ignored_before && insisted.is_none_or(|at| host.at > at);
            host.until > now && is_news && same
        };
        let own = self.own.get(&key).map(|own| &own.host).filter(counts);
        own.or_else(|| cluster.broken_tls.get(&key).filter(counts))
    }

    /// The host takes nothing in clear, so that to spare it handshakes would gain nothing.
    fn insists(&mut self, host: SocketAddr, now: Timestamp) {
        self.own.retain(|(own, _), _| *own != host);
        if self.insisting.len() >= OWN_MAX {
            self.insisting.clear();
        }
        self.insisting.insert(host, now);
    }

    /// The next hosts to propose; they count as proposed.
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

    /// The proposal was lost: its hosts wait again.
    fn lost(&mut self, batch: &[BrokenHost]) {
        for host in batch {
            if let Some(own) = self.own.get_mut(&key(host)) {
                own.proposed = false;
            }
        }
    }

    /// Drops what the cluster shows: from then on it is the cluster's to keep and to forget.
    fn shown(&mut self, cluster: &Cluster) {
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

/// The memory of this node, and what the cluster knows.
pub(crate) struct BrokenHosts {
    memory: Mutex<Memory>,
    /// None where nothing is shared.
    meta: OnceLock<Arc<dyn Meta>>,
    news: Notify,
    /// Held while a batch is under way.
    proposing: tokio::sync::Mutex<()>,
}

impl Default for BrokenHosts {
    fn default() -> Self {
        Self {
            memory: Mutex::default(),
            meta: OnceLock::new(),
            news: Notify::new(),
            proposing: tokio::sync::Mutex::new(()),
        }
    }
}

impl BrokenHosts {
    fn cluster(&self) -> Arc<Cluster> {
        self.meta.get().map(|meta| Arc::clone(&meta.cluster().borrow())).unwrap_or_default()
    }

    /// Remembers a host by address and by whether its certificate had to verify, for `memory`.
    pub(crate) fn remember(
        &self,
        host: SocketAddr,
        verifies: bool,
        name: &str,
        reason: &str,
        memory: Duration,
    ) {
        let at = Timestamp::now();
        let (name, reason, until) = (shortened(name), shortened(reason), at + memory);
        let host = BrokenHost { host, verifies, until, name, reason, at };
        if self.memory.lock().remember(host, &self.cluster(), at) {
            self.news.notify_one();
        }
    }

    /// The host takes nothing in clear: its TLS is tried again with the next connection.
    pub(crate) fn insists(&self, host: SocketAddr) {
        self.memory.lock().insists(host, Timestamp::now());
    }

    /// Is it to be spared a handshake? Says when its TLS failed, and how.
    pub(crate) fn reason(&self, host: SocketAddr, verifies: bool, name: &str) -> Option<String> {
        let (cluster, memory) = (self.cluster(), self.memory.lock());
        let name = shortened(name);
        let known = memory.known(&cluster, (host, verifies), Some(&name), Timestamp::now())?;
        Some(format!("{} at {}", known.reason, known.at))
    }

    /// Settings have changed: here, everything may work again.
    pub(crate) fn clear(&self) {
        let mut memory = self.memory.lock();
        memory.own.clear();
        memory.ignored_before = Timestamp::now();
    }

    /// What this node alone knows.
    pub(crate) fn own(&self) -> Vec<BrokenHost> {
        let (now, cluster) = (Timestamp::now(), self.cluster());
        let mut memory = self.memory.lock();
        memory.shown(&cluster);
        let own = memory.own.values().map(|own| own.host.clone());
        own.filter(|host| host.until > now).collect()
    }

    /// Forgets what this node alone knows of a name or address, `*` for all; gives how many. What
    /// is being proposed is in the cluster's state when this resolves, or will be proposed no more.
    pub(crate) async fn forget(&self, word: &str) -> u64 {
        let _none_under_way = self.proposing.lock().await;
        let cluster = self.cluster();
        let mut memory = self.memory.lock();
        // What all know is counted once, by the cluster.
        memory.shown(&cluster);
        memory.forget(word)
    }
}

/// Proposes what this node sees, until it stops.
pub(crate) async fn share(env: Arc<Environment>, meta: Arc<dyn Meta>) {
    let hosts = &env.broken_tls;
    let mut cluster = meta.cluster();
    if hosts.meta.set(Arc::clone(&meta)).is_err() {
        return;
    }
    loop {
        tokio::select! {
            () = env.stopped() => return,
            () = hosts.news.notified() => {}
            changed = cluster.changed() => {
                if changed.is_err() {
                    return;
                }
                hosts.memory.lock().shown(&cluster.borrow_and_update());
                continue;
            }
        }
        while let Some(proposed) = propose(hosts, meta.as_ref()).await {
            hosts.memory.lock().shown(&cluster.borrow_and_update());
            let pause = if proposed { BETWEEN } else { AFTER_FAILURE };
            tokio::select! {
                () = env.stopped() => return,
                () = tokio::time::sleep(pause) => {}
            }
        }
    }
}

/// Proposes one batch; gives whether it is in the cluster's state, and nothing if there is none.
async fn propose(hosts: &BrokenHosts, meta: &dyn Meta) -> Option<bool> {
    let _under_way = hosts.proposing.lock().await;
    let batch = hosts.memory.lock().batch(Timestamp::now());
    if batch.is_empty() {
        return None;
    }
    let proposed = timeout(STEP, meta.change(Change::broken_tls(&batch))).await;
    let done = matches!(proposed, Ok(Ok(_)));
    if !done {
        hosts.memory.lock().lost(&batch);
    }
    Some(done)
}

#[cfg(test)]
mod tests;
