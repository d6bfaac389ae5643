//! TLS statistics for SMTP sessions. Statistics of several nodes or domains can be merged. Every
//! list has a size limit, because remote servers control some of the names that are counted.

use std::collections::BTreeMap;
use std::time::Duration;

use convoy_base::clock::Timestamp;

/// Maximum number of distinct names in one list. Further names are counted under [`OTHER`].
const NAMES_MAX: usize = 24;
/// Maximum stored length of a failure reason, in characters.
const REASON_MAX: usize = 200;
/// The name of the overflow entry in a full list.
const OTHER: &str = "other";

/// A bounded set of counters, keyed by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Counts(Vec<(String, u64)>);

impl Counts {
    /// Adds `count` to the counter for `name`.
    pub fn add(&mut self, name: &str, count: u64) {
        if let Some((_, known)) = self.0.iter_mut().find(|(known, _)| known == name) {
            *known += count;
        } else if self.0.len() < NAMES_MAX || name == OTHER {
            self.0.push((name.to_owned(), count));
        } else {
            self.add(OTHER, count);
        }
    }

    /// Names with their counts.
    pub fn iter(&self) -> impl Iterator<Item = (&str, u64)> {
        self.0.iter().map(|(name, count)| (name.as_str(), *count))
    }

    /// The count for `name`, or zero.
    #[must_use]
    pub fn of(&self, name: &str) -> u64 {
        self.iter().find(|(known, _)| *known == name).map_or(0, |(_, count)| count)
    }

    fn merge(&mut self, other: &Self) {
        other.iter().for_each(|(name, count)| self.add(name, count));
    }
}

/// Statistics for one kind of TLS failure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFailures {
    /// The number of failures.
    pub count: u64,
    /// The time of the latest failure.
    pub last_at: Timestamp,
    /// The reason for the latest failure, as it was logged.
    pub last_reason: String,
}

/// Counts of sessions and failures.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsStats {
    /// Sessions that used TLS.
    pub encrypted: u64,
    /// TLS sessions that resumed an earlier session.
    pub resumed: u64,
    /// Plaintext sessions.
    pub clear: u64,
    /// Connection attempts in which a TLS failure prevented a session.
    pub failed: u64,
    /// Sessions by TLS protocol version.
    pub protocols: Counts,
    /// Sessions by cipher suite, with OpenSSL names.
    pub ciphers: Counts,
    /// Sessions by key exchange group.
    pub groups: Counts,
    /// Sessions by certificate verification result.
    pub verdicts: Counts,
    /// Plaintext sessions by the reason why TLS was not used.
    pub clear_reasons: Counts,
    /// Failures by kind.
    pub failures: Vec<(String, TlsFailures)>,
}

impl TlsStats {
    /// The total number of sessions, encrypted or not.
    #[must_use]
    pub const fn sessions(&self) -> u64 {
        self.encrypted + self.clear
    }

    /// Counts a failure that happened at `at`.
    pub fn fail(&mut self, kind: &str, at: Timestamp, reason: &str) {
        let last_reason = reason.chars().take(REASON_MAX).collect();
        self.add_failures(kind, TlsFailures { count: 1, last_at: at, last_reason });
    }

    fn add_failures(&mut self, kind: &str, more: TlsFailures) {
        if let Some((_, known)) = self.failures.iter_mut().find(|(known, _)| known == kind) {
            known.count += more.count;
            if more.last_at >= known.last_at {
                known.last_at = more.last_at;
                known.last_reason = more.last_reason;
            }
        } else if self.failures.len() < NAMES_MAX || kind == OTHER {
            self.failures.push((kind.to_owned(), more));
        } else {
            self.add_failures(OTHER, more);
        }
    }

    /// Adds the statistics of `other` to these.
    pub fn merge(&mut self, other: &Self) {
        self.encrypted += other.encrypted;
        self.resumed += other.resumed;
        self.clear += other.clear;
        self.failed += other.failed;
        self.protocols.merge(&other.protocols);
        self.ciphers.merge(&other.ciphers);
        self.groups.merge(&other.groups);
        self.verdicts.merge(&other.verdicts);
        self.clear_reasons.merge(&other.clear_reasons);
        for (kind, failures) in &other.failures {
            self.add_failures(kind, failures.clone());
        }
    }
}

/// Recent TLS statistics, by domain.
#[derive(Clone, Debug, Default)]
pub struct RecentTlsStats {
    /// The time window that the statistics cover.
    pub window: Duration,
    /// Statistics for each domain.
    pub domains: BTreeMap<String, TlsStats>,
    /// Combined statistics of the domains that exceed the limit on individually tracked domains.
    pub others: TlsStats,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn merging_adds_counts_and_keeps_the_latest_failure_reason() {
        let mut one = TlsStats { encrypted: 2, clear: 1, ..TlsStats::default() };
        one.protocols.add("TLSv1.3", 2);
        one.fail("handshake", Timestamp(20), "later");
        let mut two = TlsStats { encrypted: 1, resumed: 1, failed: 3, ..TlsStats::default() };
        two.protocols.add("TLSv1.3", 1);
        two.protocols.add("TLSv1.2", 5);
        two.fail("handshake", Timestamp(10), "earlier");
        two.fail("certificate", Timestamp(10), "expired");
        one.merge(&two);
        assert_eq!((one.encrypted, one.resumed, one.clear, one.failed), (3, 1, 1, 3));
        assert_eq!(one.protocols.iter().collect::<Vec<_>>(), [("TLSv1.3", 3), ("TLSv1.2", 5)]);
        let handshake = &one.failures[0].1;
        assert_eq!((handshake.count, handshake.last_reason.as_str()), (2, "later"));
        assert_eq!(one.failures.len(), 2);
    }

    #[test]
    fn lists_are_bounded() {
        let mut stats = TlsStats::default();
        for n in 0..100 {
            stats.groups.add(&format!("group {n}"), 1);
            stats.fail(&format!("kind {n}"), Timestamp(n), &"x".repeat(1000));
        }
        assert_eq!(stats.groups.0.len(), NAMES_MAX + 1);
        assert_eq!(stats.groups.of(OTHER), 100 - NAMES_MAX as u64);
        assert_eq!(stats.failures.len(), NAMES_MAX + 1);
        let (kind, other) = stats.failures.last().unwrap();
        assert_eq!((kind.as_str(), other.count), (OTHER, 100 - NAMES_MAX as u64));
        assert_eq!((other.last_at, other.last_reason.len()), (Timestamp(99), REASON_MAX));
    }
}
