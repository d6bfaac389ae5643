//! Splits the open file limit into reserves and per-consumer shares. Performs no I/O.

/// Larger limits, including "unlimited", are clamped to this value.
const MAX_LIMIT: u32 = 1 << 30;
/// The store is given a quarter of the open file limit, but at least this many descriptors.
const STORE_MIN: u32 = 48;
/// Descriptors that RocksDB opens outside its table cache: write-ahead logs, the manifest,
/// directories, and the output files of flushes and compactions.
const STORE_OVERHEAD: u32 = 24;
/// The lower and upper bounds of the process reserve, which is otherwise a sixteenth of the open
/// file limit. The reserve is in addition to the descriptors open at startup. It covers listeners,
/// connections between nodes, accounting files, webhooks and files that the process reads.
const PROCESS_MIN: u32 = 24;
const PROCESS_MAX: u32 = 1024;

/// A category of descriptor use that grows with the number of clients or the mail volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Consumer {
    /// A client of an SMTP listener or of the submission API.
    Inbound,
    /// A delivery session.
    Outbound,
    /// A child process for pipe delivery.
    Pipe,
    /// An outbound connection opened on behalf of another node.
    Tunnel,
    /// A DNS lookup.
    Dns,
    /// A download of an MTA-STS policy.
    MtaSts,
    /// A client of the dummy SMTP service.
    Dummy,
    /// A client of the health listener.
    Health,
    /// A client of the web monitor.
    Web,
    /// A connection to the cluster listener that has not finished its TLS handshake.
    Handshake,
    /// A connection from a node that is joining the cluster or has been removed from it.
    Joining,
    /// `mtactl`, on the Unix socket or on the cluster listener.
    Admin,
    /// A connection to a content filter.
    Filter,
}

impl Consumer {
    /// Every consumer, in the order of declaration.
    pub const ALL: [Self; 13] = [
        Self::Inbound,
        Self::Outbound,
        Self::Pipe,
        Self::Tunnel,
        Self::Dns,
        Self::MtaSts,
        Self::Dummy,
        Self::Health,
        Self::Web,
        Self::Handshake,
        Self::Joining,
        Self::Admin,
        Self::Filter,
    ];

    /// The value of the label `consumer` in metrics.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Inbound => "inbound",
            Self::Outbound => "outbound",
            Self::Pipe => "pipe",
            Self::Tunnel => "tunnel",
            Self::Dns => "dns",
            Self::MtaSts => "mta-sts",
            Self::Dummy => "dummy-smtp",
            Self::Health => "health",
            Self::Web => "web",
            Self::Handshake => "cluster-handshake",
            Self::Joining => "cluster-join",
            Self::Admin => "admin",
            Self::Filter => "content-filter",
        }
    }

    /// Descriptors per lease. A DNS lookup queries two servers and retries from new sockets. A
    /// child process needs two pipes, its input and a process descriptor.
    pub(super) const fn cost(self) -> u32 {
        match self {
            Self::Dns | Self::Pipe => 4,
            _ => 1,
        }
    }

    /// The minimum and the maximum number of leases reserved for this consumer. The minimum applies
    /// even under the lowest open file limit, and the maximum applies when the limit is ample.
    const fn guarantee(self) -> (u32, u32) {
        match self {
            Self::Inbound | Self::Outbound => (2, 64),
            Self::Dns | Self::Tunnel | Self::Handshake | Self::Filter => (1, 8),
            // One more lease than usual is needed, because the node connects to its own Unix socket
            // while it is the accounting collector.
            Self::Admin => (3, 8),
            Self::Health => (2, 4),
            Self::Pipe | Self::MtaSts | Self::Dummy | Self::Web | Self::Joining => (1, 2),
        }
    }
}

/// An open file limit, split into the reserves and the pool.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Budget {
    limit: u32,
    open: u32,
}

impl Budget {
    /// Creates the budget for a process that has `open` descriptors open before it opens its store.
    #[must_use]
    pub fn new(limit: u64, open: u32) -> Self {
        Self { limit: u32::try_from(limit).unwrap_or(u32::MAX).min(MAX_LIMIT), open }
    }

    /// The limit on open files.
    #[must_use]
    pub const fn limit(self) -> u32 {
        self.limit
    }

    /// The number of descriptors reserved for the store.
    #[must_use]
    pub fn store(self) -> u32 {
        (self.limit / 4).max(STORE_MIN)
    }

    /// RocksDB's `max_open_files`.
    #[must_use]
    pub fn max_open_files(self) -> i32 {
        i32::try_from(self.store() - STORE_OVERHEAD).unwrap_or(i32::MAX)
    }

    /// The number of descriptors left for all consumers after the reserves.
    #[must_use]
    pub fn pool(self) -> u32 {
        let process = self.open.saturating_add((self.limit / 16).clamp(PROCESS_MIN, PROCESS_MAX));
        self.limit.saturating_sub(self.store()).saturating_sub(process)
    }

    /// The number of descriptors reserved for this consumer. If the maximum guarantees of all
    /// consumers would take more than half of the pool, they are scaled down to fit that half. No
    /// guarantee falls below its minimum, so that every consumer can always make progress.
    pub(super) fn guaranteed(self, consumer: Consumer) -> u32 {
        let all: u32 = Consumer::ALL.iter().map(|one| one.guarantee().1 * one.cost()).sum();
        let (least, most) = consumer.guarantee();
        (most * (self.pool() / 2).min(all) / all).max(least) * consumer.cost()
    }

    fn all_guaranteed(self) -> u32 {
        Consumer::ALL.into_iter().map(|consumer| self.guaranteed(consumer)).sum()
    }

    /// The number of pool descriptors that any consumer may use.
    pub(super) fn shared(self) -> u32 {
        self.pool().saturating_sub(self.all_guaranteed())
    }

    /// The maximum number of leases that a consumer can hold, reached when all other consumers are
    /// idle.
    #[must_use]
    pub fn most(self, consumer: Consumer) -> u32 {
        self.guaranteed(consumer) / consumer.cost() + self.shared() / consumer.cost()
    }

    /// Whether the reserves for the store and the process are safe from consumers. Returns false if
    /// the pool is too small even for the minimum guarantees, in which case consumers could use up
    /// reserved descriptors.
    #[must_use]
    pub fn protects_reserves(self) -> bool {
        self.all_guaranteed() <= self.pool()
    }

    /// Whether all listed consumers can hold their given numbers of leases at the same time.
    #[must_use]
    pub fn covers(self, demands: &[(Consumer, u32)]) -> bool {
        let beyond = |(consumer, leases): &(Consumer, u32)| {
            let wanted = u64::from(*leases) * u64::from(consumer.cost());
            wanted.saturating_sub(self.guaranteed(*consumer).into())
        };
        self.protects_reserves() && demands.iter().map(beyond).sum::<u64>() <= self.shared().into()
    }

    /// The smallest open file limit that is a power of two and would cover these demands.
    #[must_use]
    pub fn sufficient_limit(self, demands: &[(Consumer, u32)]) -> Option<u32> {
        let mut limits = (0..=MAX_LIMIT.ilog2()).map(|bits| 1 << bits);
        limits.find(|&limit| Self { limit, ..self }.covers(demands))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULTS: [(Consumer, u32); 2] = [(Consumer::Inbound, 100), (Consumer::Outbound, 1200)];

    #[test]
    fn consumers_are_listed_in_the_order_of_declaration() {
        assert!(Consumer::ALL.into_iter().enumerate().all(|(at, one)| one as usize == at));
    }

    #[test]
    fn leases_never_use_the_reserves() {
        for limit in (128..5000).chain([65_536, 262_144, u64::MAX]) {
            let budget = Budget::new(limit, 24);
            assert!(budget.protects_reserves(), "{limit}");
            let leased = budget.all_guaranteed() + budget.shared();
            assert!(leased + budget.store() + 24 + PROCESS_MIN <= budget.limit(), "{limit}");
            // RocksDB raises smaller values to 20.
            assert!(budget.max_open_files() >= 20, "{limit}");
        }
    }

    #[test]
    fn too_low_a_limit_is_detected_and_still_gives_every_consumer_a_lease() {
        let budget = Budget::new(64, 24);
        assert!(!budget.protects_reserves() && !budget.covers(&[]));
        assert!(Consumer::ALL.into_iter().all(|consumer| budget.most(consumer) >= 1));
    }

    #[test]
    fn the_default_limits_need_more_than_1024_files() {
        let budget = Budget::new(1024, 24);
        assert!(!budget.covers(&DEFAULTS));
        assert_eq!(budget.sufficient_limit(&DEFAULTS), Some(2048));
        assert!(Budget::new(2048, 24).covers(&DEFAULTS));
        assert_eq!(budget.sufficient_limit(&[(Consumer::Inbound, u32::MAX)]), None);
    }
}
