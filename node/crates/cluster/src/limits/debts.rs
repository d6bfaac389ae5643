//! Spares a node the wait for its first event under a slow rate limit that has room.
//!
//! A node that obtains a share must assume that its last holder has just used it, and has a debt:
//! the time that its events take at the rate. Where that would mean a long wait, the node asks all
//! members for their actual debts, and waits only for those. If one does not answer, the assumption
//! stands. Each node keeps its long debts in a file, so that it can answer after a restart.

use std::collections::HashMap;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use convoy_base::clock::{Instant, Timestamp, monotonic};
use convoy_outbound::limits::{LimitKey, LimitSpec, Share};
use convoy_proto::limits::{Debt, DebtList};
use prost::Message as _;

/// A wait up to this is not worth a question, nor a debt a place in the file.
pub(super) const SHORT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub(super) struct Debts {
    started: Instant,
    /// The debts from before the start, each with the limit at that time.
    former: HashMap<String, (u64, Instant)>,
    /// The assumed ends of waits about which the members are being asked.
    asked: HashMap<LimitKey, Instant>,
    /// The ends of waits about which they have been asked.
    settled: HashMap<LimitKey, Instant>,
}

impl Debts {
    /// Reads the file, if there is one.
    pub(super) fn open(path: Option<&Path>) -> Self {
        let read = |path| Ok::<_, io::Error>(DebtList::decode(&std::fs::read(path)?[..])?);
        let list = match path.map(read) {
            Some(Ok(list)) => list,
            Some(Err(error)) if error.kind() != io::ErrorKind::NotFound => {
                tracing::warn!(
                    "cannot read what was sent under rate limits before the start: {error}"
                );
                DebtList::default()
            }
            _ => DebtList::default(),
        };
        let (started, now) = (monotonic(), Timestamp::now());
        let former = |it: Debt| (it.key, (it.units, started + Timestamp(it.until_ms).since(now)));
        let (asked, settled) = Default::default();
        Self { started, former: list.debts.into_iter().map(former).collect(), asked, settled }
    }

    /// Adds this node's former debt to a share. Returns `None` while the members are to be asked.
    pub(super) fn check(&mut self, bound: &LimitSpec, share: Share, now: Instant) -> Option<Share> {
        let is_open = |at: &Instant| self.settled.get(&bound.key).is_none_or(|known| at > known);
        if let Some(at) = share.ready_at.filter(|at| *at > now + SHORT).filter(is_open) {
            self.asked.entry(bound.key.clone()).or_insert(at);
            return None;
        }
        let former = self.former.get(bound.key.as_str()).filter(|it| it.0 == bound.units);
        Some(Share { ready_at: share.ready_at.max(former.map(|it| it.1)), ..share })
    }

    pub(super) fn asked(&self) -> Vec<(LimitKey, Instant)> {
        self.asked.iter().map(|(key, at)| (key.clone(), *at)).collect()
    }

    /// Ends a question. The node waits until `ready_at`.
    pub(super) fn settle(&mut self, key: LimitKey, ready_at: Instant) {
        self.asked.remove(&key);
        self.settled.insert(key, ready_at);
    }

    /// When the debts from before the start are paid off at the latest.
    pub(super) fn former(&self, key: &str) -> Instant {
        self.former.get(key).map_or(self.started, |it| it.1).max(self.started + SHORT)
    }

    /// The content of the file, given the long debts of this run. Forgets what has ended.
    pub(super) fn list(
        &mut self,
        current: Vec<(LimitSpec, Instant)>,
        now: Instant,
    ) -> HashMap<String, (u64, Instant)> {
        self.former.retain(|_, it| it.1 > now);
        self.settled.retain(|_, at| *at > now);
        let mut all = self.former.clone();
        all.extend(
            current.into_iter().map(|(it, at)| (it.key.as_str().to_owned(), (it.units, at))),
        );
        all
    }
}

/// Replaces the file.
pub(super) async fn save(path: PathBuf, debts: &HashMap<String, (u64, Instant)>) -> io::Result<()> {
    let (now, time) = (monotonic(), Timestamp::now());
    let debt = |(key, (units, at)): (&String, &(u64, Instant))| {
        let until_ms = (time + at.saturating_duration_since(now)).0;
        Debt { key: key.clone(), units: *units, until_ms, wait_ms: 0 }
    };
    let bytes = DebtList { debts: debts.iter().map(debt).collect() }.encode_to_vec();
    tokio::task::spawn_blocking(move || convoy_state::durable::replace(&path, 0o600, &[&bytes]))
        .await?
}
