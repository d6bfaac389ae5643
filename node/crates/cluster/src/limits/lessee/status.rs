//! Status reporting for the lessee, and cleanup of unused limits.

use super::*;

/// The source of a node's current share of a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// The node is the only member and has the whole limit.
    Alone,
    /// The node holds a lease.
    Granted,
    /// The node holds a lease from a coordinator that is still learning what the other nodes hold.
    Learning,
    /// The node uses its safe share, without coordination.
    SafeShare,
    /// The node has not reached a coordinator for so long that it may use nothing.
    Nothing,
}

/// The status of one limit on this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LimitStatus {
    /// The key that identifies the limit.
    pub key: LimitKey,
    /// The limit for the whole cluster.
    pub limit: u64,
    /// The period of a rate limit; zero for a connection limit.
    pub period: Duration,
    /// What this node may use.
    pub granted: u64,
    /// Connections in use.
    pub used: u64,
    /// For a rate limit: the time until the next event is allowed on this node.
    pub wait: Duration,
    /// The group whose leader coordinates the limit.
    pub group: GroupId,
    /// The source of this node's share.
    pub state: State,
}

impl Lessee {
    /// Forgets limits that are no longer used. Call this periodically.
    pub fn tidy(&mut self, now: Instant) {
        let keys: Vec<LimitKey> = self.records.keys().cloned().collect();
        for key in &keys {
            self.refresh_allowance(key, now);
        }
        let later = |at: Option<Instant>| at.is_some_and(|at| at > now);
        let is_needed = |record: &Record| {
            record.lease.is_some()
                || record.used > 0
                || later(record.ready_at())
                || later(record.busy_until)
                || record.last_used + FORGET_AFTER > now
        };
        for (key, record) in self.records.extract_if(|_, record| !is_needed(record)) {
            if let Some(keys) = self.keys_by_group.get_mut(&record.group) {
                keys.remove(&key);
            }
        }
    }

    /// The status of all limits that are in use or leased on this node, sorted by name.
    #[must_use]
    pub fn sights(&self, now: Instant) -> Vec<LimitStatus> {
        let status = |record: &Record| LimitStatus {
            key: record.bound.key.clone(),
            limit: record.bound.units,
            period: record.bound.period,
            granted: if self.is_alone() {
                record.bound.units
            } else {
                self.allowed(record, now).open
            },
            used: record.used,
            wait: {
                let next = record.ready_at().max(record.busy_until);
                next.map_or(Duration::ZERO, |next| next.saturating_duration_since(now))
            },
            group: record.group,
            state: self.state(record, now),
        };
        let mut sights: Vec<LimitStatus> = self.records.values().map(status).collect();
        sights.sort_by(|a, b| a.key.cmp(&b.key));
        sights
    }

    fn state(&self, record: &Record, now: Instant) -> State {
        let link = self.links.get(&record.group);
        let live = |lease: Lease| now < lease.until.max(lease.next.map_or(now, |next| next.until));
        let is_entitled = link.and_then(|link| link.entitlement.as_ref());
        let is_entitled = is_entitled.is_some_and(|r| r.until.is_none_or(|until| until > now));
        match record.lease {
            _ if self.is_alone() => State::Alone,
            Some(lease) if live(lease) && link.is_some_and(|link| link.learning) => State::Learning,
            Some(lease) if live(lease) => State::Granted,
            Some(_) | None if is_entitled => State::SafeShare,
            Some(_) | None => State::Nothing,
        }
    }
}
